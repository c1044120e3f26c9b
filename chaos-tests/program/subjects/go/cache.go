package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const reportEvery = 200 * time.Millisecond

func digest(keys map[string]string) string {
	hash := sha256.New()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		fmt.Fprintf(hash, "%s\n%s\n", key, keys[key])
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// listAndWatch keeps keys current until the watch ends. The client resumes it after a lost connection, but not after a compaction.
func (r *replica) listAndWatch(keys map[string]string) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
	defer cancel()
	prefix := r.prefix + "data/"
	listing, cancelList := context.WithTimeout(ctx, requestTimeout)
	defer cancelList()
	list, err := r.client.Get(listing, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	if r.mistake != relistKeepsDeleted {
		clear(keys)
	}
	for _, kv := range list.Kvs {
		keys[string(kv.Key)] = string(kv.Value)
	}
	revision := list.Header.Revision

	options := []clientv3.OpOption{clientv3.WithPrefix()}
	if r.mistake != watchFromNow {
		options = append(options, clientv3.WithRev(revision+1))
	}
	watch := r.client.Watch(ctx, prefix, options...)
	for {
		r.report("cache", revision, digest(keys))
		select {
		case <-time.After(reportEvery):
		case response, isOpen := <-watch:
			if !isOpen {
				return errors.New("the watch was closed")
			}
			if err := response.Err(); err != nil {
				return err
			}
			for _, event := range response.Events {
				if event.Type == clientv3.EventTypeDelete {
					delete(keys, string(event.Kv.Key))
				} else {
					keys[string(event.Kv.Key)] = string(event.Kv.Value)
				}
				revision = event.Kv.ModRevision
			}
		}
	}
}
