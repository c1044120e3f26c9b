// What users of client-go do, against apiservers that are restarted under them. Usage: program KUBECONFIG
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	namespace = "client-go"
	within    = 50 * time.Second // all of it
)

// All that the parts need.
type stage struct {
	typed   kubernetes.Interface
	dynamic dynamic.Interface
	// A client of its own for informers, and what it asked for.
	informing kubernetes.Interface
	asked     *asked
	leading   *leading
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if err := play(ctx, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println("all passed")
}

func play(ctx context.Context, kubeconfig string) error {
	s, err := connect(kubeconfig)
	if err != nil {
		return err
	}
	home := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}
	if _, err := s.typed.CoreV1().Namespaces().Create(ctx, home, metav1.CreateOptions{}); err != nil {
		return err
	}
	for _, part := range []struct {
		name string
		play func(context.Context, *stage) error
	}{
		{"objects", objects},
		{"server-side apply", serverSideApply},
		{"dynamic client", customResources},
		{"leader election", electLeaders},
		{"informers in a rolling restart", informInRestart},
		{"the leader", leadsStill},
	} {
		if err := part.play(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
		fmt.Println(part.name, "passed")
	}
	return nil
}

func connect(kubeconfig string) (*stage, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	// The server's bounds count here, not the client's.
	config.QPS = -1
	s := &stage{asked: &asked{}}
	if s.dynamic, err = dynamic.NewForConfig(config); err != nil {
		return nil, err
	}
	// As controllers do.
	config.ContentType = runtime.ContentTypeProtobuf
	config.AcceptContentTypes = runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON
	if s.typed, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	informing := rest.CopyConfig(config)
	informing.Wrap(func(next http.RoundTripper) http.RoundTripper {
		s.asked.next = next
		return s.asked
	})
	s.informing, err = kubernetes.NewForConfig(informing)
	return s, err
}

// Counts what a client asks for whole states.
type asked struct {
	next             http.RoundTripper
	streamed, listed atomic.Int32
}

func (a *asked) RoundTrip(request *http.Request) (*http.Response, error) {
	switch query := request.URL.RawQuery; {
	case strings.Contains(query, "sendInitialEvents=true"):
		a.streamed.Add(1)
	case !strings.Contains(query, "watch=true"):
		a.listed.Add(1)
	}
	return a.next.RoundTrip(request)
}
