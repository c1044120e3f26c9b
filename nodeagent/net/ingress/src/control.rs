//! The loop that compiles the informers' objects, opens and closes ports, and reports events and status.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fairlead_api::time::Precision;
use fairlead_client::cache::{Informer, Key};
use fairlead_client::controller::Context;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::{self, Client, ListOptions};
use fairlead_client::typed::{Api, Cached, Delta};
use fairlead_services::{Unreachable, service_of};
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use futures::future::join_all;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::backend::Backends;
use crate::config::{Config, Error};
use crate::plan::{Compiler, Plan, Problem, oldest_first};
use crate::proxy::Ports;
use crate::referenced::Referenced;
use crate::reported::{REPEAT_AFTER, Reported};
use crate::status::{self, Situation, Update, node_address};
use crate::{gateway, ingress};

/// How often a taken port is tried. The first attempts come sooner, since a proxy that is being replaced may still have it.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How long new routes wait for their Secrets, and the first ones for Gateways, so that they appear together.
const GRACE: Duration = Duration::from_secs(2);
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);
const WITHDRAW_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Serves Ingresses and Gateways until the context shuts down. It then withdraws this node's address from their status, and
/// gives requests in flight five seconds.
///
/// # Errors
/// If the ports in `config` are invalid, or threads cannot be started.
pub async fn run(config: Config, context: &Context) -> Result<(), Error> {
    run_avoiding(config, watch::Sender::default().subscribe(), context).await
}

/// Like [`run`]. While a Service has other endpoints, those at `unreachable` addresses get no new request. They lose their
/// connections once they are no longer listed as serving.
///
/// # Errors
/// As for [`run`].
#[fairlead_task::compiled_once]
pub async fn run_avoiding(
    config: Config,
    unreachable: watch::Receiver<Unreachable>,
    context: &Context,
) -> Result<(), Error> {
    if config.http_port == config.https_port || config.http_port == 0 || config.https_port == 0 {
        return Err(Error::Ports(config.http_port, config.https_port));
    }
    let changed = Arc::new(Notify::new());
    let backends = Backends::new(
        context.informer::<Service>().lister(),
        context.informer::<EndpointSlice>().lister(),
        changed.clone(),
    );
    let gateways = OnceLock::new();
    let mut control = Control {
        config: &config,
        context,
        backends: &backends,
        gateways: &gateways,
        ports: Ports::start(&config).await?,
        referenced: Referenced::new(context.client().clone(), changed.clone()),
        recorder: context.recorder("ingress", context.client()),
        reported: Reported::default(),
        compiled: None,
    };
    let (updates, latest) = watch::channel(Arc::default());
    let probed = Notify::new();
    let gateway_api = async {
        let started = gateway::Informers::start(context, &probed).await;
        let optional = started.optional();
        let publish = async {
            join_all(optional.iter().map(|it| it.known())).await;
            let informers = gateways.get_or_init(|| started);
            probed.notify_one();
            changed.notify_one();
            notify_of(informers.all(), &changed).await;
        };
        futures::join!(join_all(optional.iter().map(|it| it.follow(context.client(), &changed))), publish);
    };
    let serve = async {
        let routes =
            vec![context.informer::<Ingress>().untyped().clone(), context.informer::<IngressClass>().untyped().clone()];
        let (services, slices, nodes) =
            (context.informer::<Service>(), context.informer::<EndpointSlice>(), context.informer::<Node>());
        futures::join!(
            join_all(routes.iter().map(Informer::synced)),
            services.synced(),
            slices.synced(),
            nodes.synced()
        );
        drop(timeout(GRACE, probed.notified()).await);
        futures::join!(
            notify_of(routes, &changed),
            follow_backends(context, &backends, &changed),
            follow_unreachable(unreachable, &backends),
            control.keep_applying(&changed, &updates),
            status::keep_writing(context.client(), latest),
        );
    };
    context.shutdown().run_until_cancelled(async { futures::join!(gateway_api, serve) }).await;

    let (situation, Control { ports, compiled, .. }) = (control.situation(BTreeSet::new()), control);
    let withdraw = async {
        let Some(compiled) = compiled else { return };
        match timeout(WITHDRAW_TIMEOUT, compiled.withdraw(&config, context.client(), &situation)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to remove this node's address from Ingress status"),
            Err(_) => tracing::warn!("timed out removing this node's address from Ingress status"),
        }
    };
    futures::join!(withdraw, ports.stop());
    Ok(())
}

pub(crate) async fn notify_of(informers: Vec<Informer>, changed: &Notify) {
    let follow = |informer: &Informer| {
        let mut changes = informer.every_change();
        async move {
            while changes.next().await.is_some() {
                changed.notify_one();
            }
        }
    };
    join_all(informers.iter().map(follow)).await;
}

async fn follow_unreachable(mut unreachable: watch::Receiver<Unreachable>, backends: &Backends) {
    loop {
        let current = unreachable.borrow_and_update().clone();
        backends.set_unreachable(current);
        if unreachable.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps endpoints current, and reports the changes of Services and Nodes that matter to routes or status.
async fn follow_backends(context: &Context, backends: &Backends, changed: &Notify) {
    let mut services = context.informer::<Service>().every_change();
    let mut slices = context.informer::<EndpointSlice>().every_change();
    let mut nodes = context.informer::<Node>().every_change();
    loop {
        let matters = tokio::select! {
            Some(delta) = services.next() => backends.refresh(&delta.key()) || delta.states().any(|it| it.spec().type_() == "LoadBalancer"),
            Some(delta) = slices.next() => {
                let keys: BTreeSet<_> = delta.states().filter_map(|slice| service_of(slice)).collect();
                keys.iter().for_each(|key| _ = backends.refresh(key));
                false
            }
            Some(delta) = nodes.next() => !matches!(&delta, Delta::Updated { old, new } if node_address(old) == node_address(new)),
            else => return,
        };
        if matters {
            changed.notify_one();
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// The objects behind the tables in use.
struct Compiled {
    ours: Vec<Cached<Ingress>>,
    others: Vec<Cached<Ingress>>,
    gateways: gateway::Outcome,
    /// The UIDs of the Ingresses whose status may have this node's address from us.
    served: HashSet<String>,
}

impl Compiled {
    fn statuses(&mut self, config: &Config, situation: &Situation) -> Vec<Update> {
        let mut updates = ingress::statuses(config, situation, &self.ours, &self.others, &mut self.served);
        updates.extend(self.gateways.statuses(situation));
        updates
    }

    /// Writes the last status. The informers have stopped and other nodes write too, so each attempt reads the objects anew.
    async fn withdraw(mut self, config: &Config, client: &Client, situation: &Situation) -> Result<(), rest::Error> {
        loop {
            self.ours.clear();
            if !self.served.is_empty() {
                let current = Api::<Ingress>::new(client).list(&ListOptions::default()).await?;
                self.others = current.into_iter().map(Cached::from).collect();
            }
            self.gateways.reload(client).await?;
            let mut is_done = true;
            for update in self.statuses(config, situation) {
                is_done &= status::write(client, &update).await;
            }
            if is_done {
                return Ok(());
            }
            sleep(WITHDRAW_PAUSE).await;
        }
    }
}

struct Control<'a> {
    config: &'a Config,
    context: &'a Context,
    backends: &'a Backends,
    gateways: &'a OnceLock<gateway::Informers>,
    ports: Ports,
    referenced: Referenced,
    recorder: Recorder,
    reported: Reported,
    compiled: Option<Compiled>,
}

impl Control<'_> {
    async fn keep_applying(&mut self, changed: &Notify, updates: &watch::Sender<Arc<Vec<Update>>>) {
        let mut retry = PAUSE_MIN;
        loop {
            let mut started = Instant::now();
            let mut plan = self.compile();
            let secrets = self.referenced.sweep();
            if !secrets.is_empty() {
                drop(timeout(GRACE, join_all(secrets.iter().map(|secret| secret.synced()))).await);
                started = Instant::now();
                plan = self.compile();
                self.referenced.sweep();
            }
            let failures = self.ports.apply(plan.tables).await;
            let taken = self.load_balancer_ports();
            for (port, about) in plan.users {
                if let Some(error) = failures.get(&port) {
                    let message = format!("failed to listen on port {port} of node {}: {error}", self.config.node_name);
                    plan.problems.push(Problem { about, reason: "PortUnavailable", message });
                } else if let Some(service) = taken.get(&port.into()) {
                    let message = format!(
                        "port {port} of node {} leads to the LoadBalancer Service {service}",
                        self.config.node_name
                    );
                    plan.problems.push(Problem { about, reason: "PortUnavailable", message });
                }
            }
            self.report(plan.problems);
            let situation = self.situation(self.ports.open());
            if let Some(compiled) = &mut self.compiled {
                updates.send_replace(Arc::new(compiled.statuses(self.config, &situation)));
            }
            // Under constant change, compiling takes at most a fifth of a core.
            sleep((started.elapsed() * 4).clamp(PAUSE_MIN, GRACE)).await;
            if failures.is_empty() && !self.referenced.is_pending() {
                retry = PAUSE_MIN;
                drop(timeout(REPEAT_AFTER, changed.notified()).await);
            } else {
                drop(timeout(retry, changed.notified()).await);
                retry = RETRY_INTERVAL.min(retry * 2);
            }
        }
    }

    /// The TCP ports of this node's address that the Service proxy takes first.
    fn load_balancer_ports(&self) -> HashMap<i64, Key> {
        let own =
            self.context.informer::<Node>().lister().named("", &self.config.node_name).and_then(|it| node_address(&it));
        let mut taken = HashMap::new();
        for service in self.backends.services.list() {
            let entries =
                service.status().load_balancer().ingress().iter().filter(|it| Some(it.ip()) == own.as_deref());
            let ports = entries.flat_map(|it| it.ports()).filter(|it| it.protocol() == "TCP");
            taken.extend(ports.map(|it| (it.port(), Key::of(&service))));
        }
        taken
    }

    fn compile(&mut self) -> Plan {
        self.backends.prune();
        let (config, backends) = (self.config, self.backends);
        let mut compiler = Compiler { config, backends, referenced: &mut self.referenced, plan: Plan::default() };
        let classes = self.context.informer::<IngressClass>().lister().list();
        let all = oldest_first(self.context.informer::<Ingress>().lister().list(), |ingress| ingress);
        let (ours, others): (Vec<_>, _) = all.into_iter().partition(|each| ingress::is_ours(each, &classes));
        ingress::add_tables(&mut compiler, &ours);
        let gateways = self.gateways.get().map(|informers| gateway::compile(&mut compiler, informers));
        ingress::compile(&mut compiler, &ours);
        ingress::report_unserved(&mut compiler, &others, &classes);
        let plan = compiler.finish();
        let served = self.compiled.take().map(|earlier| earlier.served).unwrap_or_default();
        self.compiled = Some(Compiled { ours, others, gateways: gateways.unwrap_or_default(), served });
        plan
    }

    fn report(&mut self, problems: Vec<Problem>) {
        self.reported.begin();
        for Problem { about, reason, message } in problems {
            if self.reported.note(&about.uid, &message, Instant::now()) {
                tracing::warn!(kind = about.kind, namespace = about.namespace, name = about.name, reason, "{message}");
                self.recorder.record(about, Severity::Warning, reason, message);
            }
        }
    }

    fn situation(&self, open_ports: BTreeSet<u16>) -> Situation {
        let nodes = self.context.informer::<Node>().lister();
        Situation {
            ready: nodes.list().iter().filter_map(|node| node_address(node)).collect(),
            own: nodes.named("", &self.config.node_name).and_then(|node| node_address(&node)),
            open_ports,
            now: self.context.now().format(Precision::Seconds),
        }
    }
}
