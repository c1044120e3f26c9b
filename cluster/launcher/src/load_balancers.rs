//! Runs the cloud controller manager with the cluster's pool, whichever server has set that.
//!
//! Without a pool it watches LoadBalancer Services: to start the manager with the nodes' addresses, or to record why they get none.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_client::cache::InformerOptions;
use fairlead_client::events::{self, Severity};
use fairlead_client::rest::Client;
use fairlead_client::typed::{Api, Delta, Informer};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use tokio_util::sync::CancellationToken;

use crate::config::shared::Shared;
use crate::error::Result;
use crate::flags;
use crate::options::{Part, ServerOptions};
use crate::secrets::Secrets;
use crate::state::DataDir;
use crate::supervisor::{GiveUp, Supervisor};

const POOL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Events expire after an hour.
const REPEAT: Duration = Duration::from_secs(30 * 60);
const MESSAGE: &str = "no address is assigned: start the servers with --load-balancer-pool or --servicelb, or run another load balancer controller";

pub(crate) struct LoadBalancers<'a> {
    pub(crate) data: &'a DataDir,
    pub(crate) secrets: &'a Secrets,
    pub(crate) options: &'a ServerOptions,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) admin: &'a Client,
    pub(crate) settings: &'a RefCell<Shared>,
}

impl LoadBalancers<'_> {
    /// `give_up` holds only for this server's own pool at its start: another server's mistake must not stop it.
    pub(crate) async fn follow(&self, mut give_up: GiveUp) -> Result<Infallible> {
        let current = || self.settings.borrow().pool().map(str::to_owned);
        loop {
            let pool = current();
            if pool != self.options.load_balancer_pool {
                give_up = GiveUp::Never;
            }
            let changed = async {
                while current() == pool {
                    tokio::time::sleep(POOL_CHECK_INTERVAL).await;
                }
            };
            let serve = async {
                self.start(pool.as_deref(), give_up).await;
                std::future::pending().await
            };
            tokio::select! { () = changed => {}, () = serve => {} }
            self.supervisor.stop(Component::Cloud).await?;
        }
    }

    async fn start(&self, pool: Option<&str>, mut give_up: GiveUp) {
        if pool.is_none() {
            let parts = [Part::Servicelb, Part::Proxy, Part::Network];
            let has_parts = parts.into_iter().all(|part| self.settings.borrow().runs(part));
            if !(has_parts && (self.secrets.has_servicelb || self.options.servicelb)) {
                return record_waiting(self.admin).await;
            }
            wait_for_load_balancer(self.admin).await;
            give_up = GiveUp::Never;
        }
        self.supervisor.start(Component::Cloud, flags::cloud(self.data, self.secrets, pool), give_up);
    }
}

/// A Service with a class is another controller's.
fn is_waiting(service: &Service) -> bool {
    let spec = service.spec();
    spec.type_() == "LoadBalancer"
        && spec.load_balancer_class().is_none()
        && service.status().load_balancer().ingress().is_empty()
}

/// Returns once a Service needs the cloud controller manager. Until then a server saves that process's memory.
async fn wait_for_load_balancer(client: &Client) {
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
async fn record_waiting(client: &Client) {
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
