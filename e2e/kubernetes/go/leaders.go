package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// The one that leads to the end.
type leading struct {
	stopped atomic.Bool
}

// A lock whose updates are not cancelled. client-go releases a Lease only once, and that fails with a conflict if a renewal
// that was cancelled in flight takes effect in between.
type uncancelled struct {
	resourcelock.Interface
}

func (lock uncancelled) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return lock.Interface.Update(context.WithoutCancel(ctx), record)
}

// Two stand for one Lease; when the first steps down, the second follows at once, and leads from then on.
func electLeaders(ctx context.Context, s *stage) error {
	terms := make(chan string, 2)
	stand := func(ctx context.Context, identity string, stopped func()) {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: uncancelled{&resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Name: "captain", Namespace: namespace},
				Client:     s.typed.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: identity},
			}},
			LeaseDuration:   15 * time.Second,
			RenewDeadline:   10 * time.Second,
			RetryPeriod:     500 * time.Millisecond,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { terms <- identity },
				OnStoppedLeading: stopped,
			},
		})
	}
	first, stepDown := context.WithCancel(ctx)
	defer stepDown()
	go stand(first, "one", func() {})
	if leader := <-terms; leader != "one" {
		return fmt.Errorf("%s leads", leader)
	}
	s.leading = &leading{}
	go stand(ctx, "two", func() { s.leading.stopped.Store(true) })
	stepDown()
	select {
	case <-terms:
		return nil
	// Less than the LeaseDuration, after which the second would lead anyway.
	case <-time.After(10 * time.Second):
		return fmt.Errorf("nobody leads long after the first has stepped down")
	}
}

func leadsStill(ctx context.Context, s *stage) error {
	lease, err := s.typed.CoordinationV1().Leases(namespace).Get(ctx, "captain", metav1.GetOptions{})
	if err != nil {
		return err
	}
	holder, transitions := *lease.Spec.HolderIdentity, *lease.Spec.LeaseTransitions
	if s.leading.stopped.Load() || holder != "two" || transitions != 1 {
		return fmt.Errorf("%s leads after %d transitions", holder, transitions)
	}
	return nil
}
