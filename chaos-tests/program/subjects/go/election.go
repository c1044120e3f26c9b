package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	ttlSeconds = 2
	writeEvery = 100 * time.Millisecond
)

var errDeposed = errors.New("not the leader")

// campaignAndLead returns at the first error. Each attempt has its own lease, so a failed one leaves no key in the queue.
func (r *replica) campaignAndLead() error {
	session, err := concurrency.NewSession(r.client, concurrency.WithTTL(ttlSeconds))
	if err != nil {
		return err
	}
	defer session.Close()
	name := r.prefix + "election"
	election := concurrency.NewElection(session, name)
	waiting := session.Ctx()
	if r.mistake == uncheckedCampaign {
		waiting = context.Background()
	}
	// Campaign returns once no older key is left, even if our own key has expired meanwhile.
	if err := election.Campaign(waiting, os.Getenv("CHAOS_REPLICA")); err != nil {
		return err
	}
	for count := 0; ; count++ {
		if err := r.write(election, count); err != nil {
			return err
		}
		r.report("act", name, election.Rev())
		time.Sleep(writeEvery)
	}
}

func (r *replica) write(election *concurrency.Election, count int) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	put := clientv3.OpPut(r.prefix+"state", fmt.Sprintf("%d:%d", election.Rev(), count))

	switch {
	case r.mistake == uncheckedCampaign && count == 0:
		// "Campaign has just returned, so we lead."
		_, err := r.client.Do(ctx, put)
		return err
	case r.mistake == unfencedWrite:
		// "We check that we still lead before each write."
		leader, err := election.Leader(ctx)
		if err != nil {
			return err
		}
		if string(leader.Kvs[0].Key) != election.Key() {
			return errDeposed
		}
		_, err = r.client.Do(ctx, put)
		return err
	}

	isOwner := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	response, err := r.client.Txn(ctx).If(isOwner).Then(put).Commit()
	if err == nil && !response.Succeeded {
		return errDeposed
	}
	return err
}
