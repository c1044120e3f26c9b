// Package controller gives each Website a Deployment, a Service and a route. The route is a ConfigMap in another
// namespace, so it cannot have an owner reference, and a finalizer deletes it.
package controller

import (
	"context"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	webv1 "example.fairlead.io/website/api/v1"
)

const (
	finalizer      = "example.fairlead.io/route"
	routeNamespace = "system"
)

// WebsiteReconciler reconciles Websites.
type WebsiteReconciler struct {
	client.Client
	live         client.Reader
	Mistake      Mistake
	LeasePerSite bool
}

// SetupWithManager registers the controller.
func (r *WebsiteReconciler) SetupWithManager(manager ctrl.Manager) error {
	r.Client, r.live = manager.GetClient(), manager.GetAPIReader()
	var filter predicate.Predicate = predicate.Funcs{}
	switch r.Mistake {
	case ignoredConflict:
		filter = predicate.GenerationChangedPredicate{}
	case noFinalizer:
		filter = predicate.Funcs{DeleteFunc: r.deleteRouteOnEvent}
	}
	controller := ctrl.NewControllerManagedBy(manager).For(&webv1.Website{}, builder.WithPredicates(filter))
	if r.Mistake != missingWatch {
		controller.Owns(&corev1.Service{})
	}
	return controller.Owns(&appsv1.Deployment{}).Complete(r)
}

// Reconcile brings one Website's objects up to date.
func (r *WebsiteReconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	site := &webv1.Website{}
	if err := r.Get(ctx, request.NamespacedName, site); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if site.DeletionTimestamp != nil {
		return ctrl.Result{}, r.finalize(ctx, site)
	}
	if r.Mistake != staleOwner {
		// The cached Website may be older than its children, or a deleted one of the same name.
		site = &webv1.Website{}
		if err := r.live.Get(ctx, request.NamespacedName, site); err != nil || site.DeletionTimestamp != nil {
			return ctrl.Result{}, client.IgnoreNotFound(err)
		}
	}
	return ctrl.Result{}, r.apply(ctx, site)
}

func (r *WebsiteReconciler) apply(ctx context.Context, site *webv1.Website) error {
	if r.Mistake != noFinalizer && controllerutil.AddFinalizer(site, finalizer) {
		if err := r.Update(ctx, site); err != nil {
			return err
		}
	}
	if err := r.Create(ctx, r.route(site)); client.IgnoreAlreadyExists(err) != nil {
		return err
	}
	if err := r.applyLease(ctx, site); err != nil {
		return err
	}
	deployment := &appsv1.Deployment{ObjectMeta: childMeta(site)}
	done, err := ctrl.CreateOrUpdate(ctx, r.Client, deployment, func() error { return r.shapeDeployment(site, deployment) })
	if err != nil {
		return err
	}
	service, err := r.applyService(ctx, site, done == controllerutil.OperationResultCreated)
	if err != nil {
		return err
	}
	status := webv1.WebsiteStatus{Image: site.Spec.Image, Address: service.Spec.ClusterIP}
	if !isRolledOut(deployment) || site.Status == status {
		return nil
	}
	site.Status = status
	return r.Status().Update(ctx, site)
}

func (r *WebsiteReconciler) applyLease(ctx context.Context, site *webv1.Website) error {
	if !r.LeasePerSite {
		return nil
	}
	lease := &coordinationv1.Lease{ObjectMeta: childMeta(site)}
	if err := ctrl.SetControllerReference(site, lease, r.Scheme()); err != nil {
		return err
	}
	return client.IgnoreAlreadyExists(r.Create(ctx, lease))
}

func (r *WebsiteReconciler) applyService(ctx context.Context, site *webv1.Website, isNew bool) (*corev1.Service, error) {
	service := &corev1.Service{ObjectMeta: childMeta(site)}
	switch {
	case r.Mistake == blindRetry:
		return r.createGeneratedService(ctx, site)
	case r.Mistake == serviceOnCreate && !isNew:
		return service, client.IgnoreNotFound(r.Get(ctx, client.ObjectKeyFromObject(service), service))
	}
	_, err := ctrl.CreateOrUpdate(ctx, r.Client, service, func() error { return r.shapeService(site, service) })
	// If the cache lacks the Service, its event is still to come.
	return service, client.IgnoreAlreadyExists(err)
}

func (r *WebsiteReconciler) finalize(ctx context.Context, site *webv1.Website) error {
	if !controllerutil.RemoveFinalizer(site, finalizer) {
		return nil
	}
	if r.Mistake == finalizerFirst {
		if err := r.Update(ctx, site); err != nil {
			return err
		}
		return r.deleteRoute(ctx, site)
	}
	// This is the first cached read of ConfigMaps, so their informer starts only now.
	routes := &corev1.ConfigMapList{}
	if err := r.List(ctx, routes, client.InNamespace(routeNamespace), client.HasLabels{"website"}); err != nil {
		return err
	}
	ctrl.LoggerFrom(ctx).Info("deleting a route", "routes", len(routes.Items))
	err := r.deleteRoute(ctx, site)
	if err == nil {
		err = r.Update(ctx, site)
	}
	switch {
	case r.Mistake == ignoredConflict && errors.IsConflict(err):
		return nil
	case r.Mistake == terminalThrottle && errors.IsTooManyRequests(err):
		return reconcile.TerminalError(err)
	}
	return client.IgnoreNotFound(err)
}

func (r *WebsiteReconciler) deleteRoute(ctx context.Context, site *webv1.Website) error {
	if r.Mistake == deleteByName {
		return r.drainAndDeleteRoute(ctx, site)
	}
	route := &corev1.ConfigMap{}
	err := r.live.Get(ctx, client.ObjectKeyFromObject(r.route(site)), route)
	if err != nil && r.Mistake == errorAsAbsence {
		return nil
	}
	if err == nil && route.Data["owner"] == string(site.UID) {
		err = r.Delete(ctx, route, client.Preconditions{UID: &route.UID})
	}
	return client.IgnoreNotFound(err)
}

func (r *WebsiteReconciler) route(site *webv1.Website) *corev1.ConfigMap {
	name := site.Namespace + "." + site.Name
	if r.Mistake == noFinalizer {
		name = string(site.UID)
	}
	return &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: routeNamespace, Name: name, Labels: labels(site)},
		Data:       map[string]string{"owner": string(site.UID), "backend": site.Name + "." + site.Namespace + ".svc"},
	}
}

func (r *WebsiteReconciler) shapeDeployment(site *webv1.Website, deployment *appsv1.Deployment) error {
	template := &deployment.Spec.Template
	deployment.Spec.Selector, template.Labels = &metav1.LabelSelector{MatchLabels: labels(site)}, labels(site)
	if len(template.Spec.Containers) == 0 {
		template.Spec.Containers = []corev1.Container{{Name: "web"}}
	}
	template.Spec.Containers[0].Image = site.Spec.Image
	return ctrl.SetControllerReference(site, deployment, r.Scheme())
}

func (r *WebsiteReconciler) shapeService(site *webv1.Website, service *corev1.Service) error {
	service.Spec.Selector = labels(site)
	service.Spec.Ports = []corev1.ServicePort{{Protocol: "TCP", Port: 80, TargetPort: intstr.FromInt32(site.Spec.Port)}}
	return ctrl.SetControllerReference(site, service, r.Scheme())
}

func isRolledOut(deployment *appsv1.Deployment) bool {
	status := deployment.Status
	return status.ObservedGeneration == deployment.Generation &&
		status.Replicas == 1 && status.UpdatedReplicas == 1 && status.AvailableReplicas == 1
}

func childMeta(site *webv1.Website) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: site.Namespace, Name: site.Name}
}

func labels(site *webv1.Website) map[string]string {
	return map[string]string{"website": site.Name}
}
