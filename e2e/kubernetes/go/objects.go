package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/util/retry"
)

func configMap(name, role string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"role": role}}}
}

// Pages, and an object that several change at once: each change counts.
func objects(ctx context.Context, s *stage) error {
	const pages, writers, rounds = 25, 4, 10
	maps := s.typed.CoreV1().ConfigMaps(namespace)
	for number := range pages {
		if _, err := maps.Create(ctx, configMap(fmt.Sprintf("page-%02d", number), "page"), metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	found := 0
	for options := (metav1.ListOptions{LabelSelector: "role=page", Limit: 10}); ; {
		page, err := maps.List(ctx, options)
		if err != nil {
			return err
		}
		found += len(page.Items)
		if options.Continue = page.Continue; page.Continue == "" {
			break
		}
	}
	if found != pages {
		return fmt.Errorf("%d objects on all pages", found)
	}

	change := func() error {
		return retry.OnError(patience, errors.IsConflict, func() error {
			now, err := maps.Get(ctx, "page-00", metav1.GetOptions{})
			if err != nil {
				return err
			}
			count, _ := strconv.Atoi(now.Data["count"])
			now.Data = map[string]string{"count": strconv.Itoa(count + 1)}
			_, err = maps.Update(ctx, now, metav1.UpdateOptions{})
			return err
		})
	}
	var group sync.WaitGroup
	failures := make(chan error, writers*rounds)
	for range writers {
		group.Go(func() {
			for range rounds {
				failures <- change()
			}
		})
	}
	group.Wait()
	close(failures)
	for err := range failures {
		if err != nil {
			return err
		}
	}
	now, err := maps.Get(ctx, "page-00", metav1.GetOptions{})
	if err == nil && now.Data["count"] != strconv.Itoa(writers*rounds) {
		err = fmt.Errorf("%s of %d changes are left", now.Data["count"], writers*rounds)
	}
	return err
}

// Wishes as typed configurations; what one manager owns another must take by force.
func serverSideApply(ctx context.Context, s *stage) error {
	maps := s.typed.CoreV1().ConfigMaps(namespace)
	wish := func(value string) *applycorev1.ConfigMapApplyConfiguration {
		return applycorev1.ConfigMap("applied", namespace).WithData(map[string]string{"value": value})
	}
	if _, err := maps.Apply(ctx, wish("1"), metav1.ApplyOptions{FieldManager: "one"}); err != nil {
		return err
	}
	if _, err := maps.Apply(ctx, wish("2"), metav1.ApplyOptions{FieldManager: "two"}); !errors.IsConflict(err) {
		return fmt.Errorf("no conflict: %v", err)
	}
	forced, err := maps.Apply(ctx, wish("2"), metav1.ApplyOptions{FieldManager: "two", Force: true})
	if err != nil {
		return err
	}
	owned, err := applycorev1.ExtractConfigMap(forced, "two")
	if err == nil && (owned.Data["value"] != "2" || forced.Data["value"] != "2") {
		err = fmt.Errorf("two owns %v of %v", owned.Data, forced.Data)
	}
	return err
}

// A kind that the program has no type for.
func customResources(ctx context.Context, s *stage) error {
	definitions := s.dynamic.Resource(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"})
	definition := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1",
		"kind":       "CustomResourceDefinition",
		"metadata":   map[string]any{"name": "rafts.go.example.com"},
		"spec": map[string]any{
			"group": "go.example.com",
			"scope": "Namespaced",
			"names": map[string]any{"plural": "rafts", "singular": "raft", "kind": "Raft"},
			"versions": []any{map[string]any{
				"name": "v1", "served": true, "storage": true,
				"schema": map[string]any{"openAPIV3Schema": map[string]any{
					"type": "object", "x-kubernetes-preserve-unknown-fields": true,
				}},
			}},
		},
	}}
	if _, err := definitions.Create(ctx, definition, metav1.CreateOptions{}); err != nil {
		return err
	}
	following, err := definitions.Watch(ctx, metav1.ListOptions{FieldSelector: "metadata.name=rafts.go.example.com"})
	if err != nil {
		return err
	}
	defer following.Stop()
	for event := range following.ResultChan() {
		if object, ok := event.Object.(*unstructured.Unstructured); ok && isEstablished(object) {
			return useRafts(ctx, s)
		}
	}
	return fmt.Errorf("the definition is not established")
}

func isEstablished(definition *unstructured.Unstructured) bool {
	conditions, _, _ := unstructured.NestedSlice(definition.Object, "status", "conditions")
	for _, condition := range conditions {
		if fields := condition.(map[string]any); fields["type"] == "Established" && fields["status"] == "True" {
			return true
		}
	}
	return false
}

func useRafts(ctx context.Context, s *stage) error {
	rafts := s.dynamic.Resource(schema.GroupVersionResource{Group: "go.example.com", Version: "v1", Resource: "rafts"}).Namespace(namespace)
	raft := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "go.example.com/v1", "kind": "Raft", "metadata": map[string]any{"name": "one"}, "logs": int64(7),
	}}
	old, err := rafts.Create(ctx, raft, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	following, err := rafts.Watch(ctx, metav1.ListOptions{ResourceVersion: old.GetResourceVersion()})
	if err != nil {
		return err
	}
	defer following.Stop()
	next := old.DeepCopy()
	next.Object["logs"] = int64(8)
	if _, err := rafts.Update(ctx, next, metav1.UpdateOptions{}); err != nil {
		return err
	}
	if _, err := rafts.Update(ctx, next, metav1.UpdateOptions{}); !errors.IsConflict(err) {
		return fmt.Errorf("no conflict: %v", err)
	}
	event := <-following.ResultChan()
	if object, ok := event.Object.(*unstructured.Unstructured); !ok || event.Type != watch.Modified || object.Object["logs"] != int64(8) {
		return fmt.Errorf("%v came", event)
	}
	return rafts.Delete(ctx, "one", metav1.DeleteOptions{})
}
