// Load for parts/restart.sh, from etcd's Go client and from client-go. Neither repeats a write that it has sent.
//
//	load store INTERVAL URL...     a put and a read each INTERVAL, a watch and a lease; TLS files from ETCDCTL_CACERT, _CERT and _KEY
//	load api KUBECONFIG NAMESPACE  a create, an update and a delete every 200 ms, and three informers
//
// It prints "ready", and runs until SIGTERM. It then prints its counts, and exits with 1 if anything has failed.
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
)

const patience = 30 * time.Second

var succeeded, failed atomic.Int64

// record counts a result, and returns whether it is a success.
func record(operation string, err error) bool {
	if err != nil {
		failed.Add(1)
		log.Printf("failed: %s: %v", operation, err)
		return false
	}
	succeeded.Add(1)
	return true
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// repeat starts work at a fixed rate until SIGTERM, and waits for all of it. At most `workers` run at once, so that a slow
// machine is not overloaded.
func repeat(interval time.Duration, workers int, work func(ctx context.Context, number int)) {
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	fmt.Println("ready")
	var running sync.WaitGroup
	ticks, busy := time.Tick(interval), make(chan struct{}, workers)
	for number := 0; stop.Err() == nil; number++ {
		busy <- struct{}{}
		running.Go(func() {
			defer func() { <-busy }()
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			work(ctx, number)
		})
		<-ticks
	}
	running.Wait()
}

// expectEvents waits until a watch has seen one event for each write.
func expectEvents(events *atomic.Int64, writes int64) {
	for deadline := time.Now().Add(patience); events.Load() < writes && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	if seen := events.Load(); seen != writes {
		record("watch", fmt.Errorf("%d events for %d writes", seen, writes))
	}
}

func main() {
	log.SetFlags(log.Lmicroseconds)
	map[string]func([]string){"store": loadStore, "api": loadAPI}[os.Args[1]](os.Args[2:])
	fmt.Printf("%d succeeded, %d failed\n", succeeded.Load(), failed.Load())
	if failed.Load() > 0 || succeeded.Load() == 0 {
		os.Exit(1)
	}
}
