// Increments counters with etcd's client, for conformance/failover.
//
//	counters PREFIX PAUSE LEADER FOLLOWER FOLLOWER
//
// It echoes each line of its input once every client of the followers has completed further requests.
// At the end of its input it prints the results as JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Longer than the server's own timeout, so that its error is seen.
const requestTimeout = 15 * time.Second

// A counter has one writer.
type counter struct {
	Key          string   `json:"key"`
	AtLeader     bool     `json:"at_leader"`
	Acknowledged int      `json:"acknowledged"`
	Errors       []string `json:"errors,omitempty"`
	Slowest      float64  `json:"slowest"`
	attempts     atomic.Int64
}

// An increment raises the version of its key by one.
type increment func(context.Context, *clientv3.Client, string) error

// If a put is applied twice, the version rises by two.
func put(ctx context.Context, client *clientv3.Client, key string) error {
	_, err := client.Put(ctx, key, "")
	return err
}

// With one writer, the comparison fails only after a stale read, or a write that was applied twice or late.
func compareAndSwap(ctx context.Context, client *clientv3.Client, key string) error {
	read, err := client.Get(ctx, key)
	if err != nil {
		return err
	}
	var count int64
	if len(read.Kvs) > 0 {
		count = read.Kvs[0].Version
	}
	unchanged := clientv3.Compare(clientv3.Version(key), "=", count)
	response, err := client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, strconv.FormatInt(count+1, 10))).Commit()
	if err == nil && !response.Succeeded {
		return fmt.Errorf("the counter is no longer at %d", count)
	}
	return err
}

func (c *counter) run(running context.Context, client *clientv3.Client, step increment, pause time.Duration) {
	// Only a request to a follower must be awaited at the end.
	parent := context.Background()
	if c.AtLeader {
		parent = running
	}
	for running.Err() == nil {
		ctx, cancel := context.WithTimeout(parent, requestTimeout)
		start := time.Now()
		if err := step(ctx, client, c.Key); err != nil {
			c.Errors = append(c.Errors, err.Error())
		} else {
			c.Acknowledged++
		}
		cancel()
		c.Slowest = max(c.Slowest, time.Since(start).Seconds())
		c.attempts.Add(1)
		time.Sleep(pause)
	}
}

func main() {
	pause, err := time.ParseDuration(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	prefix, members := os.Args[1], os.Args[3:]
	clients := map[string][]string{"leader": members[:1], "first": members[1:2], "second": members[2:], "both": members[1:]}
	running, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	var counters []*counter
	for name, endpoints := range clients {
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
		if err != nil {
			log.Fatal(err)
		}
		for kind, step := range map[string]increment{"put": put, "txn": compareAndSwap} {
			c := &counter{Key: prefix + name + "/" + kind, AtLeader: name == "leader"}
			counters = append(counters, c)
			writers.Go(func() { c.run(running, client, step, pause) })
		}
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		for _, c := range counters {
			// The first of the two may have begun earlier.
			for goal := c.attempts.Load() + 2; !c.AtLeader && c.attempts.Load() < goal; {
				time.Sleep(5 * time.Millisecond)
			}
		}
		fmt.Println(input.Text())
	}
	stop()
	writers.Wait()
	if err := json.NewEncoder(os.Stdout).Encode(counters); err != nil {
		log.Fatal(err)
	}
}
