package main

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func loadStore(arguments []string) {
	interval, endpoints := arguments[0], arguments[1:]
	config := etcd.Config{Endpoints: endpoints, Logger: zap.NewNop()}
	if ca := os.Getenv("ETCDCTL_CACERT"); ca != "" {
		files := transport.TLSInfo{TrustedCAFile: ca, CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
		config.TLS = must(files.ClientConfig())
	}
	client := must(etcd.New(config))
	background := etcd.WithRequireLeader(context.Background())
	lease := must(client.Grant(background, 30))
	renewals := must(client.KeepAlive(background, lease.ID))
	go func() {
		for range renewals {
		}
		record("keep-alive", errors.New("it has ended"))
	}()
	var events, writes atomic.Int64
	go func() {
		for response := range client.Watch(background, "load", etcd.WithRev(lease.Revision+1)) {
			events.Add(int64(len(response.Events)))
		}
		record("watch", errors.New("it has ended"))
	}()
	repeat(must(time.ParseDuration(interval)), 8, func(ctx context.Context, number int) {
		if number%2 == 0 {
			ctx = etcd.WithRequireLeader(ctx)
		}
		if _, err := client.Put(ctx, "load", "", etcd.WithLease(lease.ID)); record("put", err) {
			writes.Add(1)
		}
		_, err := client.Get(ctx, "load")
		record("get", err)
	})
	expectEvents(&events, writes.Load())
}
