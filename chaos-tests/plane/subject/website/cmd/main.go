// An example operator on controller-runtime, with the layout and the flags of a kubebuilder project. It is correct unless
// --mistake is set. See docs/chaos/testing-an-operator.md.
package main

import (
	"flag"
	"fmt"
	"log"

	"k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/webhook"

	webv1 "example.fairlead.io/website/api/v1"
	"example.fairlead.io/website/internal/controller"
	webhookv1 "example.fairlead.io/website/internal/webhook/v1"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	options := ctrl.Options{LeaderElectionID: "website.example.fairlead.io"}
	hooks := webhook.Options{Host: "127.0.0.1"}
	reconciler := &controller.WebsiteReconciler{}
	flag.StringVar(&options.Metrics.BindAddress, "metrics-bind-address", "0", "address of the metrics, or 0 for none")
	flag.StringVar(&options.HealthProbeBindAddress, "health-probe-bind-address", "127.0.0.1:8081", "address of the probes")
	flag.BoolVar(&options.LeaderElection, "leader-elect", false, "reconcile only while holding a Lease")
	flag.IntVar(&hooks.Port, "webhook-port", 9443, "port of the webhook")
	flag.StringVar(&hooks.CertDir, "webhook-cert-path", "", "directory of the webhook's tls.crt and tls.key")
	flag.BoolVar(&reconciler.LeasePerSite, "lease-per-site", false, "give each Website a Lease for its pods to use")
	flag.Func("mistake", fmt.Sprint("plant one of ", controller.Mistakes), reconciler.Mistake.Set)
	flag.Parse()
	ctrl.SetLogger(zap.New())

	must(webv1.AddToScheme(scheme.Scheme))
	options.WebhookServer = webhook.NewServer(hooks)
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), options)
	must(err)
	must(reconciler.SetupWithManager(manager))
	must(webhookv1.SetupWebsiteWebhookWithManager(manager))
	must(manager.AddHealthzCheck("ping", healthz.Ping))
	must(manager.Start(ctrl.SetupSignalHandler()))
}
