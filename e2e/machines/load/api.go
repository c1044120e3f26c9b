package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

func loadAPI(arguments []string) {
	config := must(clientcmd.BuildConfigFromFlags("", arguments[0]))
	config.QPS = -1
	client := must(dynamic.NewForConfig(config))
	resource := func(group, name string) dynamic.ResourceInterface {
		return client.Resource(schema.GroupVersionResource{Group: group, Version: "v1", Resource: name}).Namespace(arguments[1])
	}
	var events, writes atomic.Int64
	configMaps := resource("", "configmaps")
	inform("configmaps", configMaps, &events)
	inform("secrets", resource("", "secrets"), new(atomic.Int64))
	inform("widgets", resource("example.com", "widgets"), new(atomic.Int64))
	wrote := func(operation string, err error) bool {
		if err == nil {
			writes.Add(1)
		}
		return record(operation, err)
	}
	repeat(200*time.Millisecond, 1, func(ctx context.Context, number int) {
		object := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "ConfigMap"}}
		object.SetName(fmt.Sprint("load-", number))
		object.SetLabels(map[string]string{"load": "created"})
		object, err := configMaps.Create(ctx, object, meta.CreateOptions{})
		if !wrote("create", err) {
			return
		}
		object.SetLabels(map[string]string{"load": "updated"})
		_, err = configMaps.Update(ctx, object, meta.UpdateOptions{})
		wrote("update", err)
		_, err = resource("example.com", "widgets").List(ctx, meta.ListOptions{})
		record("list", err)
		wrote("delete", configMaps.Delete(ctx, object.GetName(), meta.DeleteOptions{}))
	})
	expectEvents(&events, writes.Load())
}

// inform starts an informer that counts the events of objects with the label "load".
// It is a failure if it requests the whole state again.
func inform(name string, resource dynamic.ResourceInterface, events *atomic.Int64) {
	var synced atomic.Bool
	listed := func() {
		if synced.Load() {
			record("informer of "+name, errors.New("it lists again"))
		}
	}
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options meta.ListOptions) (runtime.Object, error) {
			listed()
			options.LabelSelector = "load"
			return resource.List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options meta.ListOptions) (watch.Interface, error) {
			if options.SendInitialEvents != nil {
				listed()
			}
			options.LabelSelector = "load"
			return resource.Watch(ctx, options)
		},
	}
	informer := cache.NewSharedInformer(source, &unstructured.Unstructured{}, 0)
	count := func(any) { events.Add(1) }
	handler := must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: count, UpdateFunc: func(_, object any) { count(object) }, DeleteFunc: count,
	}))
	go informer.Run(nil)
	cache.WaitForCacheSync(nil, handler.HasSynced)
	synced.Store(true)
}
