//! The service controller: a load balancer for each Service of type LoadBalancer.
//!
//! The finalizer is stored before the provider creates anything. On deletion the status is cleared first, so that an address is
//! never shown after the provider has freed it, and the finalizer goes last. Both are conditional on the Service's version, so
//! a stale cache deletes nothing.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Cached, Delta, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{LoadBalancerStatus, Node, Service};

use crate::manager::Term;
use crate::provider::{self, LoadBalancers};

pub(crate) const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// How often a Service that the provider rejected is tried again, apart from events.
const REJECTED_RETRY: Duration = Duration::from_secs(30);

pub(crate) const BY_TYPE: Index<Service> = Index::new("type", |service| vec![service.spec().type_().to_owned()]);

struct Services {
    term: Term,
    balancers: Arc<dyn LoadBalancers>,
    services: Lister<Service>,
    nodes: Option<Lister<Node>>,
    recorder: Recorder,
}

pub(crate) fn is_load_balancer(service: &Service) -> bool {
    service.spec().type_() == "LoadBalancer"
}

fn has_finalizer(service: &Service) -> bool {
    service.finalizers().any(|finalizer| finalizer == FINALIZER)
}

pub(crate) fn is_backend(node: &Node) -> bool {
    node.label(EXCLUDED).is_none() && !node.is_terminating()
}

pub(crate) async fn run(context: Context, term: Term) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("service", "service-controller")?;
    let Some(balancers) = term.provider.load_balancers(&mut controller) else { return Ok(()) };
    let services = controller.watch::<Service>(|delta, queue| {
        if delta.states().any(|service| is_load_balancer(service) || has_finalizer(service)) {
            queue.add(delta.key());
        }
    });
    let all = services.clone();
    let nodes = balancers.needs_nodes().then(|| {
        controller.watch::<Node>(move |delta, queue| match &delta {
            Delta::Updated { old, new }
                if is_backend(old) == is_backend(new)
                    && old.spec().provider_id() == new.spec().provider_id()
                    && old.status().addresses() == new.status().addresses() => {}
            _ => all.indexed(&BY_TYPE, "LoadBalancer").iter().for_each(|service| queue.add(Key::of(service))),
        })
    });
    let (recorder, workers) = (controller.recorder("service-controller"), term.config.service_workers);
    controller.run(workers, Services { term, balancers, services, nodes, recorder }).await
}

impl Reconciler for Services {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let cached = self.services.get(key);
        let settled = match cached.as_deref() {
            Some(service) if is_load_balancer(service) && !self.is_ours(service) => return Ok(Next::Done),
            Some(service) if is_load_balancer(service) && !service.is_terminating() => {
                match self.ensure(service, writer).await? {
                    Some(service) => Some(service),
                    None => return Ok(Next::After(REJECTED_RETRY)),
                }
            }
            Some(service) if has_finalizer(service) => return self.delete(service, writer).await.map(|()| Next::Done),
            other => other.cloned(),
        };
        self.term.check()?;
        self.balancers.release_unused(key, settled.as_ref(), writer).await?;
        Ok(Next::Done)
    }
}

impl Services {
    /// Whether the Service has our class. One that waits for another implementation gets an event that says so.
    fn is_ours(&self, service: &Service) -> bool {
        let (ours, its) = (self.term.config.load_balancer_class.as_deref(), service.spec().load_balancer_class());
        if ours != its && service.status().load_balancer().ingress().is_empty() && !service.is_terminating() {
            let describe = |class: Option<&str>| {
                class.map_or("no loadBalancerClass".to_owned(), |class| format!("loadBalancerClass {class}"))
            };
            let message = format!(
                "the Service has {}, and is left to another implementation: this one serves Services with {}",
                describe(its),
                describe(ours)
            );
            self.recorder.record(&**service, Severity::Normal, "OtherLoadBalancerClass", message);
        }
        ours == its
    }

    /// Returns the Service as stored, or `None` if the provider rejects it.
    async fn ensure(&self, service: &Service, writer: &Writer) -> Result<Option<Service>, Error> {
        let mut protected = service.clone();
        if !has_finalizer(service) {
            protected.meta_mut().finalizers_mut().push(FINALIZER);
        }
        let service = writer.patch(service, &protected).await?;
        let nodes: Vec<Cached<Node>> =
            self.nodes.iter().flat_map(Lister::list).filter(|node| is_backend(node)).collect();
        self.term.check()?;
        let status = match self.balancers.ensure(&service, &nodes, writer).await {
            Ok(status) => status,
            Err(provider::Error::Rejected { reason, message }) => {
                self.recorder.record(&*service, Severity::Warning, reason, message);
                let retained = self.balancers.retained(&service, writer).await?;
                if retained.ingress() != service.status().load_balancer().ingress() {
                    set_status(&service, retained, writer).await?;
                }
                return Ok(None);
            }
            Err(error) => return Err(self.report(&service, "SyncLoadBalancerFailed", "create or update", error)),
        };
        if *service.status().load_balancer() == status {
            return Ok(Some(service));
        }
        let names: Vec<_> = status
            .ingress()
            .iter()
            .map(|each| if each.ip().is_empty() { each.hostname() } else { each.ip() })
            .collect();
        let message = format!("the load balancer is at {}", names.join(", "));
        let service = set_status(&service, status, writer).await?;
        self.recorder.record(&*service, Severity::Normal, "EnsuredLoadBalancer", message);
        Ok(Some(service))
    }

    async fn delete(&self, cached: &Service, writer: &Writer) -> Result<(), Error> {
        // With an empty status nothing would be written, and so nothing would notice a stale cache.
        let live = writer.read::<Service>(cached.namespace(), cached.name()).await?;
        let Some(live) = live.filter(|live| live.resource_version() == cached.resource_version()) else {
            return Ok(());
        };
        let service = match live.status().load_balancer().ingress().is_empty() {
            true => live,
            false => set_status(&live, LoadBalancerStatus::default(), writer).await?,
        };
        self.term.check()?;
        let deleted = self.balancers.delete(&service, writer).await;
        deleted.map_err(|error| self.report(&service, "DeleteLoadBalancerFailed", "delete", error))?;
        let mut released = service.clone();
        released.meta_mut().finalizers_mut().retain(|finalizer| finalizer != FINALIZER);
        writer.patch(&service, &released).await?;
        self.recorder.record(&*service, Severity::Normal, "DeletedLoadBalancer", "the load balancer is deleted");
        Ok(())
    }

    fn report(&self, service: &Service, reason: &'static str, operation: &str, error: provider::Error) -> Error {
        let message = format!("cannot {operation} the load balancer: {}", fairlead_errors::chain(&error));
        self.recorder.record(&**service, Severity::Warning, reason, message);
        error.into()
    }
}

async fn set_status(service: &Service, status: LoadBalancerStatus, writer: &Writer) -> Result<Service, Error> {
    let mut new = service.clone();
    new.status_mut().set_load_balancer(status);
    Ok(writer.patch_status(service, &new).await?)
}
