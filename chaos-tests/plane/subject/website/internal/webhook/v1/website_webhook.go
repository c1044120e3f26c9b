// Package v1 has the admission webhook of Websites.
package v1

import (
	"context"

	ctrl "sigs.k8s.io/controller-runtime"

	webv1 "example.fairlead.io/website/api/v1"
)

type defaulter struct{}

func (defaulter) Default(_ context.Context, site *webv1.Website) error {
	if site.Spec.Port == 0 {
		site.Spec.Port = 8080
	}
	return nil
}

// SetupWebsiteWebhookWithManager registers the defaulting webhook.
func SetupWebsiteWebhookWithManager(manager ctrl.Manager) error {
	return ctrl.NewWebhookManagedBy(manager, &webv1.Website{}).WithDefaulter(defaulter{}).Complete()
}
