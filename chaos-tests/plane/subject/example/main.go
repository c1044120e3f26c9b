// An example operator for `fairlead chaos run controller`. It gives each Database a PersistentVolumeClaim and deletes the
// claim with the Database.
//
// It has a deliberate stale-read bug, which --fixed corrects. See docs/chaos/testing-an-operator.md.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"slices"

	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/workqueue"
)

const finalizer = "example.fairlead.io/delete-claim"

var (
	databases = schema.GroupVersionResource{Group: "example.fairlead.io", Version: "v1", Resource: "databases"}
	claims    = schema.GroupVersionResource{Version: "v1", Resource: "persistentvolumeclaims"}
)

type operator struct {
	client dynamic.Interface
	cache  cache.Store
	fixed  bool
}

func (o *operator) reconcile(ctx context.Context, key string) error {
	cached, exists, err := o.cache.GetByKey(key)
	if err != nil || !exists {
		return err
	}
	db := cached.(*unstructured.Unstructured).DeepCopy()
	api := o.client.Resource(databases).Namespace(db.GetNamespace())

	if db.GetDeletionTimestamp() != nil {
		if err := o.deleteClaim(ctx, db); err != nil && !errors.IsNotFound(err) {
			return err
		}
		db.SetFinalizers(slices.DeleteFunc(db.GetFinalizers(), func(name string) bool { return name == finalizer }))
		_, err := api.Update(ctx, db, metav1.UpdateOptions{})
		return err
	}
	if !slices.Contains(db.GetFinalizers(), finalizer) {
		db.SetFinalizers(append(db.GetFinalizers(), finalizer))
		_, err := api.Update(ctx, db, metav1.UpdateOptions{})
		return err
	}
	if err := o.createClaim(ctx, db); err != nil && !errors.IsAlreadyExists(err) {
		return err
	}
	if _, ready := db.Object["status"]; !ready {
		db.Object["status"] = map[string]any{"claim": claimName(db)}
		_, err = api.UpdateStatus(ctx, db, metav1.UpdateOptions{})
	}
	return err
}

func claimName(db *unstructured.Unstructured) string {
	return "data-" + db.GetName()
}

func (o *operator) createClaim(ctx context.Context, db *unstructured.Unstructured) error {
	size, _, _ := unstructured.NestedString(db.Object, "spec", "size")
	claim := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1",
		"kind":       "PersistentVolumeClaim",
		"spec": map[string]any{
			"accessModes": []any{"ReadWriteOnce"},
			"resources":   map[string]any{"requests": map[string]any{"storage": size}},
		},
	}}
	claim.SetName(claimName(db))
	claim.SetOwnerReferences([]metav1.OwnerReference{*metav1.NewControllerRef(db, db.GroupVersionKind())})
	_, err := o.client.Resource(claims).Namespace(db.GetNamespace()).Create(ctx, claim, metav1.CreateOptions{})
	return err
}

func (o *operator) deleteClaim(ctx context.Context, db *unstructured.Unstructured) error {
	api := o.client.Resource(claims).Namespace(db.GetNamespace())
	if !o.fixed {
		// The bug: db comes from a cache. It may be long gone, and the claim may belong to a new Database of its name.
		return api.Delete(ctx, claimName(db), metav1.DeleteOptions{})
	}
	claim, err := api.Get(ctx, claimName(db), metav1.GetOptions{})
	if err != nil || !metav1.IsControlledBy(claim, db) {
		return err
	}
	return api.Delete(ctx, claim.GetName(), *metav1.NewPreconditionDeleteOptions(string(claim.GetUID())))
}

func main() {
	fixed := flag.Bool("fixed", false, "correct the stale-read bug")
	flag.Parse()
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		log.Fatal(err)
	}
	config.QPS = -1
	ctx, client := context.Background(), dynamic.NewForConfigOrDie(config)

	informer := cache.NewSharedInformer(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return client.Resource(databases).List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			return client.Resource(databases).Watch(ctx, options)
		},
	}, &unstructured.Unstructured{}, 0)
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]())
	enqueue := func(object any) {
		if key, err := cache.MetaNamespaceKeyFunc(object); err == nil {
			queue.Add(key)
		}
	}
	handlers := cache.ResourceEventHandlerFuncs{AddFunc: enqueue, UpdateFunc: func(_, object any) { enqueue(object) }}
	if _, err := informer.AddEventHandler(handlers); err != nil {
		log.Fatal(err)
	}
	go informer.RunWithContext(ctx)
	cache.WaitForCacheSync(ctx.Done(), informer.HasSynced)

	o := &operator{client: client, cache: informer.GetStore(), fixed: *fixed}
	for {
		key, _ := queue.Get()
		if err := o.reconcile(ctx, key); err != nil {
			log.Printf("reconcile %s: %v", key, err)
			queue.AddRateLimited(key)
		} else {
			queue.Forget(key)
		}
		queue.Done(key)
	}
}
