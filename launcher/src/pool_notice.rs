//! Watches LoadBalancer Services while no cloud controller manager runs: to start one, or to record why they get no address.

use std::time::Duration;

use fairlead_client::cache::InformerOptions;
use fairlead_client::events::{self, Severity};
use fairlead_client::rest::Client;
use fairlead_client::typed::{Api, Delta, Informer};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use tokio_util::sync::CancellationToken;

/// Events expire after an hour.
const REPEAT: Duration = Duration::from_secs(30 * 60);
const MESSAGE: &str = "no address is assigned: start the servers with --load-balancer-pool or --servicelb, or run another load balancer controller";

/// A Service with a class is another controller's.
fn is_waiting(service: &Service) -> bool {
    let spec = service.spec();
    spec.type_() == "LoadBalancer"
        && spec.load_balancer_class().is_none()
        && service.status().load_balancer().ingress().is_empty()
}

/// Returns once a Service needs the cloud controller manager. Until then a server saves that process's memory.
pub(crate) async fn wait_for_load_balancer(client: &Client) {
    let informer = Informer::new(&Api::<Service>::new(client), InformerOptions::default());
    let mut changes = informer.changes(None);
    let needs_it = |service: &Service| {
        service.spec().type_() == "LoadBalancer"
            || service.meta().finalizers().contains("service.kubernetes.io/load-balancer-cleanup")
    };
    tokio::select! {
        () = informer.run(CancellationToken::new()) => {}
        () = async { while changes.next().await.is_some_and(|delta| !needs_it(delta.object())) {} } => {}
    }
}

/// Never returns.
pub(crate) async fn run(client: &Client) {
    let informer = Informer::new(&Api::<Service>::new(client), InformerOptions::default());
    let (recorder, reporter) = events::recorder(client, "service-controller");
    let mut changes = informer.changes(Some(REPEAT));
    let record = async {
        while let Some(delta) = changes.next().await {
            if let Delta::Added(service) | Delta::Updated { new: service, .. } = delta
                && is_waiting(&service)
            {
                recorder.record(&**service, Severity::Warning, "NoLoadBalancerPool", MESSAGE.to_owned());
            }
        }
    };
    tokio::join!(informer.run(CancellationToken::new()), reporter.run(CancellationToken::new()), record);
}
