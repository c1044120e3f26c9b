// A member of the store, and a client that counts the reads on the wire.

package main

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// traffic counts requests of Range over several keys, calls of RangeStream, and the messages that the store sent in those.
type traffic struct {
	ranges, streams, chunks atomic.Int64
}

type countedStream struct {
	grpc.ClientStream
	chunks *atomic.Int64
}

func (s countedStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if err == nil {
		s.chunks.Add(1)
	}
	return err
}

func (c *traffic) unary(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method == "/etcdserverpb.KV/Range" && len(request.(interface{ GetRangeEnd() []byte }).GetRangeEnd()) > 0 {
		c.ranges.Add(1)
	}
	return next(ctx, method, request, response, conn, opts...)
}

func (c *traffic) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := next(ctx, desc, conn, method, opts...)
	if err != nil || method != "/etcdserverpb.KV/RangeStream" {
		return stream, err
	}
	c.streams.Add(1)
	return countedStream{stream, &c.chunks}, nil
}

// startMember returns a client of a new member that serves. The member ends with the test.
func startMember(t *testing.T, counts *traffic, flags []string) *kubernetes.Client {
	require.NotEmpty(t, *program, "specify -store")
	directory := t.TempDir()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	url, peer := "http://"+listener.Addr().String(), "unix://peer:2380"
	require.NoError(t, listener.Close())
	log, err := os.Create(filepath.Join(directory, "log"))
	require.NoError(t, err)
	defer log.Close()

	member := exec.Command(*program, append(flags, "--listen-client-urls="+url, "--advertise-client-urls="+url,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)...)
	member.Dir, member.Stderr, member.SysProcAttr = directory, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(t, member.Start())
	t.Cleanup(func() {
		_ = member.Process.Kill()
		_ = member.Wait()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the member's log:\n%s", text)
		}
	})

	redial := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(counts.unary),
		grpc.WithChainStreamInterceptor(counts.stream),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: time.Minute}),
	}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = client.KV.Get(ctx, "ready")
	require.NoError(t, err)
	return client
}
