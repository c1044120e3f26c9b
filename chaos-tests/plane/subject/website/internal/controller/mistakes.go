package controller

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	webv1 "example.fairlead.io/website/api/v1"
)

// Mistake is a planted bug. None of them shows without a fault.
type Mistake string

const (
	serviceOnCreate  Mistake = "service-on-create" // creates the Service only together with the Deployment
	finalizerFirst   Mistake = "finalizer-first"   // removes the finalizer before the cleanup
	deleteByName     Mistake = "delete-by-name"    // cleans up after a cached Website without checking UIDs
	staleOwner       Mistake = "stale-owner"       // makes a cached Website the owner of current objects
	noFinalizer      Mistake = "no-finalizer"      // cleans up in the handler of the deletion event
	missingWatch     Mistake = "missing-watch"     // reads Services from the cache, but ignores their events
	blindRetry       Mistake = "blind-retry"       // repeats a create that has a generated name
	ignoredConflict  Mistake = "ignored-conflict"  // after a 409, waits for an event that its predicate drops
	errorAsAbsence   Mistake = "error-as-absence"  // takes any failed read for a 404
	terminalThrottle Mistake = "terminal-throttle" // does not retry after a 429
)

// Mistakes are the values of --mistake.
var Mistakes = []Mistake{
	serviceOnCreate, finalizerFirst, deleteByName, staleOwner, noFinalizer,
	missingWatch, blindRetry, ignoredConflict, errorAsAbsence, terminalThrottle,
}

// Set parses the name of a mistake.
func (m *Mistake) Set(name string) error {
	if *m = Mistake(name); !slices.Contains(Mistakes, *m) {
		return fmt.Errorf("expected one of %v", Mistakes)
	}
	return nil
}

// If the cache of Services is as stale as that of Websites, the update's conflict hides the wrong delete.
func (r *WebsiteReconciler) drainAndDeleteRoute(ctx context.Context, site *webv1.Website) error {
	service := &corev1.Service{}
	if err := r.Get(ctx, client.ObjectKeyFromObject(site), service); err == nil {
		service.Spec.Selector = nil
		if err := r.Update(ctx, service); err != nil {
			return err
		}
	}
	return client.IgnoreNotFound(r.Delete(ctx, r.route(site)))
}

func (r *WebsiteReconciler) deleteRouteOnEvent(deleted event.DeleteEvent) bool {
	if err := r.Delete(context.Background(), r.route(deleted.Object.(*webv1.Website))); err != nil {
		ctrl.Log.Error(err, "cannot delete the route")
	}
	return false
}

func (r *WebsiteReconciler) createGeneratedService(ctx context.Context, site *webv1.Website) (*corev1.Service, error) {
	services := &corev1.ServiceList{}
	if err := r.live.List(ctx, services, client.InNamespace(site.Namespace)); err != nil {
		return nil, err
	}
	for _, service := range services.Items {
		if metav1.IsControlledBy(&service, site) {
			return &service, nil
		}
	}
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: site.Namespace, GenerateName: site.Name + "-"}}
	if err := r.shapeService(site, service); err != nil {
		return nil, err
	}
	always := func(error) bool { return true }
	return service, retry.OnError(retry.DefaultRetry, always, func() error { return r.Create(ctx, service) })
}
