// Increments counters with etcd's client, for conformance/failover.
//
//	counters [-all] PREFIX PAUSE LEADER FOLLOWER FOLLOWER
//
// With -all, each client has all endpoints, keeps a lease of ten seconds alive, and watches its counters.
// It echoes each line of its input once every client of the followers has completed further requests.
// At the end of its input it prints the results as JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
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
	LastFailure  int64    `json:"last_failure"` // When the last failed increment began, in Unix milliseconds.
	attempts     atomic.Int64
	watched      atomic.Int64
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
			c.LastFailure = start.UnixMilli()
		} else {
			c.Acknowledged++
		}
		cancel()
		c.Slowest = max(c.Slowest, time.Since(start).Seconds())
		c.attempts.Add(1)
		time.Sleep(pause)
	}
}

// Exits if the watch ends, or misses or repeats an increment.
func (c *counter) watch(client *clientv3.Client) {
	for response := range client.Watch(context.Background(), c.Key, clientv3.WithRev(1)) {
		for _, event := range response.Events {
			if expected := c.watched.Add(1); event.Kv.Version != expected {
				log.Fatalf("the watch of %s has got version %d instead of %d", c.Key, event.Kv.Version, expected)
			}
		}
	}
	log.Fatalf("the watch of %s has ended", c.Key)
}

func (c *counter) awaitEvents() {
	for start := time.Now(); c.watched.Load() < int64(c.Acknowledged); time.Sleep(5 * time.Millisecond) {
		if time.Since(start) > requestTimeout {
			log.Fatalf("the watch of %s is silent", c.Key)
		}
	}
}

// Exits if the lease expires.
func holdLease(client *clientv3.Client) {
	lease, err := client.Grant(context.Background(), 10)
	if err != nil {
		log.Fatal(err)
	}
	renewals, err := client.KeepAlive(context.Background(), lease.ID)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for range renewals {
		}
		log.Fatalf("the lease %x has expired", lease.ID)
	}()
}

func main() {
	all := flag.Bool("all", false, "give each client all endpoints")
	flag.Parse()
	pause, err := time.ParseDuration(flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	prefix, members := flag.Arg(0), flag.Args()[2:]
	clients := map[string][]string{"leader": members[:1], "first": members[1:2], "second": members[2:], "both": members[1:]}
	if *all {
		clear(clients)
		// With so many, each member gets some of the streams.
		for number := range 12 {
			clients[strconv.Itoa(number)] = members
		}
	}
	running, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	var counters []*counter
	for name, endpoints := range clients {
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
		if err != nil {
			log.Fatal(err)
		}
		if *all {
			holdLease(client)
		}
		for kind, step := range map[string]increment{"put": put, "txn": compareAndSwap} {
			c := &counter{Key: prefix + name + "/" + kind, AtLeader: name == "leader"}
			counters = append(counters, c)
			if *all {
				go c.watch(client)
			}
			writers.Go(func() {
				c.run(running, client, step, pause)
				if *all {
					c.awaitEvents()
				}
			})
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
