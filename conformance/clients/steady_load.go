// Puts and linearizable reads at a fixed rate, whatever becomes of them, until SIGTERM. The arguments are the endpoints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	requestsPerSecond = 4000
	patience          = 5 * time.Second
)

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:], Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	running, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	var open sync.WaitGroup
	var failed atomic.Int64
	begun, sent := time.Now(), 0
	for ; running.Err() == nil; sent++ {
		time.Sleep(time.Until(begun.Add(time.Duration(sent) * time.Second / requestsPerSecond)))
		key := fmt.Sprint("key/", sent/2%1000)
		operation := []clientv3.Op{clientv3.OpPut(key, "value"), clientv3.OpGet(key)}[sent%2]
		open.Go(func() {
			limited, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			if _, err := client.Do(limited, operation); err != nil {
				failed.Add(1)
				log.Printf("put=%t: %v", operation.IsPut(), err)
			}
		})
	}
	open.Wait()
	fmt.Println(sent, "requests,", failed.Load(), "failed")
	os.Exit(int(min(failed.Load(), 1)))
}
