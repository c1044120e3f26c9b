package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/retry"
)

const (
	writers     = 4
	leastWrites = 50 // while an apiserver is restarted
)

// For as long as a rolling restart may take.
var patience = wait.Backoff{Steps: 3000, Duration: 10 * time.Millisecond, Factor: 1, Jitter: 1}

// Several change one object all the time while one apiserver after the other is restarted; a shared informer follows. It must be
// told of every state that was acknowledged, in order, and ask for the whole state only once.
func informInRestart(ctx context.Context, s *stage) error {
	maps := s.typed.CoreV1().ConfigMaps(namespace)
	if _, err := maps.Create(ctx, configMap("counter", "counter"), metav1.CreateOptions{}); err != nil {
		return err
	}
	heard := &told{versions: map[string]bool{}, marks: map[string]chan struct{}{}}
	selected := informers.WithTweakListOptions(func(options *metav1.ListOptions) { options.LabelSelector = "role=counter" })
	factory := informers.NewSharedInformerFactoryWithOptions(s.informing, 0, informers.WithNamespace(namespace), selected)
	informer := factory.Core().V1().ConfigMaps()
	handlers := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { heard.state(nil, object) },
		UpdateFunc: heard.state,
		DeleteFunc: func(any) { heard.fail(errors.New("nobody deletes the counter")) },
	}
	if _, err := informer.Informer().AddEventHandler(handlers); err != nil {
		return err
	}
	following, stop := context.WithCancel(ctx)
	defer factory.Shutdown()
	defer stop()
	factory.Start(following.Done())
	factory.WaitForCacheSync(ctx.Done())

	// After a watch that ended at once and empty client-go asks for the state again, whoever the server is; so each apiserver is
	// heard before it is restarted.
	acknowledged, err := heard.follow(ctx, maps, "begin")
	for _, mark := range []string{"half-way", "end"} {
		if err != nil {
			return err
		}
		var written, marked []string
		if written, err = writeUntilRestarted(ctx, maps); err == nil {
			marked, err = heard.follow(ctx, maps, mark)
		}
		acknowledged = append(append(acknowledged, written...), marked...)
	}
	if err != nil {
		return err
	}
	live, err := maps.Get(ctx, "counter", metav1.GetOptions{})
	if err != nil {
		return err
	}
	kept, err := informer.Lister().ConfigMaps(namespace).Get("counter")
	if err != nil || kept.ResourceVersion != live.ResourceVersion {
		return fmt.Errorf("the informer keeps %v, there is %v: %w", kept, live, err)
	}
	if streamed, listed := s.asked.streamed.Load(), s.asked.listed.Load(); streamed != 1 || listed != 0 {
		return fmt.Errorf("the state was streamed %d times and listed %d times", streamed, listed)
	}
	fmt.Println(len(acknowledged), "writes, each told once")
	return heard.compare(acknowledged)
}

// What handlers were told.
type told struct {
	lock     sync.Mutex
	last     int
	versions map[string]bool
	wrong    error
	// Closed when a state has the key.
	marks map[string]chan struct{}
}

// Writes a mark, and waits until handlers were told.
func (t *told) follow(ctx context.Context, maps typedcorev1.ConfigMapInterface, key string) ([]string, error) {
	mark := make(chan struct{})
	t.lock.Lock()
	t.marks[key] = mark
	t.lock.Unlock()
	version, err := set(ctx, maps, key, "now")
	if err != nil {
		return nil, err
	}
	select {
	case <-mark:
		return []string{version}, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("the informer has not heard of %q", key)
	}
}

func (t *told) state(_, object any) {
	now := object.(*corev1.ConfigMap)
	version, err := strconv.Atoi(now.ResourceVersion)
	t.lock.Lock()
	defer t.lock.Unlock()
	if err != nil || version <= t.last {
		t.wrong = fmt.Errorf("resource version %s came behind %d", now.ResourceVersion, t.last)
	}
	t.last, t.versions[now.ResourceVersion] = version, true
	for key, mark := range t.marks {
		if now.Data[key] != "" {
			close(mark)
			delete(t.marks, key)
		}
	}
}

func (t *told) fail(err error) {
	t.lock.Lock()
	defer t.lock.Unlock()
	t.wrong = err
}

func (t *told) compare(acknowledged []string) error {
	t.lock.Lock()
	defer t.lock.Unlock()
	for _, version := range acknowledged {
		if !t.versions[version] {
			return fmt.Errorf("resource version %s was never told", version)
		}
	}
	return t.wrong
}

// What the harness says.
var answers = bufio.NewReader(os.Stdin)

// Asks for a restart and writes until it is over; tells the resource versions of all that was answered.
func writeUntilRestarted(ctx context.Context, maps typedcorev1.ConfigMapInterface) ([]string, error) {
	restarted, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		_, err := answers.ReadString('\n')
		stop(err)
	}()
	fmt.Println("restart the next apiserver")
	var (
		group        sync.WaitGroup
		lock         sync.Mutex
		acknowledged []string
		failed       error
	)
	write := func(key, value string) {
		version, err := set(ctx, maps, key, value)
		lock.Lock()
		defer lock.Unlock()
		acknowledged, failed = append(acknowledged, version), errors.Join(failed, err)
	}
	for writer := range writers {
		group.Go(func() {
			for count := 1; restarted.Err() == nil || count <= leastWrites/writers; count++ {
				write(fmt.Sprint("writer-", writer), strconv.Itoa(count))
			}
		})
	}
	group.Wait()
	return acknowledged, failed
}

// Changes a value whatever happens on the way: if no answer came, what is there tells whether it was done.
func set(ctx context.Context, maps typedcorev1.ConfigMapInterface, key, value string) (version string, err error) {
	err = retry.OnError(patience, isPassing, func() error {
		now, err := maps.Get(ctx, "counter", metav1.GetOptions{})
		if err == nil && now.Data[key] != value {
			if now.Data == nil {
				now.Data = map[string]string{}
			}
			now.Data[key] = value
			now, err = maps.Update(ctx, now, metav1.UpdateOptions{})
		}
		if err == nil {
			version = now.ResourceVersion
		}
		return err
	})
	return version, err
}

func isPassing(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return !errors.Is(err, context.DeadlineExceeded)
	}
	code := status.Status().Code
	return code == http.StatusConflict || code == http.StatusTooManyRequests || code >= http.StatusInternalServerError
}
