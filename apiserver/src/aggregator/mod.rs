//! APIServices: versions of the API that other servers serve, behind this one.
//!
//! ```text
//! apiservices ─▶ Aggregator ─▶ is it there? what does it serve? ─▶ condition Available, discovery, OpenAPI
//!                    ╰─▶ routes ◀─ requests below /apis/{group}/{version} ─▶ proxy ─▶ the server behind the Service
//! local versions, custom resources ─▶ Registration ─▶ an APIService for each
//! ```
//! Promises: other servers learn who asks from headers, and that it is us by our certificate; who is not available costs a
//! client nothing but a 503.
//! Source: kube-aggregator `pkg/apiserver`.

mod availability;
mod backend;
mod proxy;
mod registration;
mod told;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Reason;
use fairlead_kinds::check::{Cursor, conditions};
use fairlead_sync::RwLock;
use http::{Request, Response, StatusCode};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::discovery::order::Priority;
use crate::discovery::{Other, Others};
use crate::endpoints::respond::words;
use crate::handler::Handler;
use crate::health::Done;
use crate::metrics;
use crate::objects::{Change, Follower, Objects};
use crate::registry::world::World;
use crate::remote::{self, Remote};
use crate::request::Info;
use crate::service::{self, Routing, SLICES};
use availability::Verdict;
use backend::{Backend, Target};
use proxy::Tunnels;
use told::Told;

pub(crate) use registration::Registration;

pub(crate) const SERVICES: GroupResource = GroupResource::of("apiregistration.k8s.io", "apiservices");

/// When a server is asked again that was there: nobody tells us when it goes.
const AGAIN: Duration = Duration::from_secs(30);
/// The first pause for one that was not; each further one is twice as long, up to [`AGAIN`].
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// How other servers are reached.
#[derive(Clone, Debug, Default)]
pub(crate) struct Config {
    /// By which address of a Service.
    pub routing: Routing,
    /// The certificate and its key, in PEM, by which they know us.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// Whether clients are sent on when these say so.
    pub forwards_redirects: bool,
    /// Where it is counted that one went away. Default where nobody looks.
    pub metrics: metrics::Aggregation,
}

/// Where requests to a version go.
#[derive(Clone, Debug)]
struct Route {
    backend: Arc<Backend>,
    is_available: bool,
}

/// Requests that others answer, and those that we do.
#[derive(Debug)]
pub(crate) struct Routes {
    others: RwLock<HashMap<GroupVersion, Route>>,
    tunnels: Tunnels,
    forwards_redirects: bool,
}

impl Routes {
    /// Who serves a path, if it is not us.
    fn of(&self, path: &str) -> Option<Route> {
        let others = self.others.read();
        if others.is_empty() {
            return None;
        }
        let below = path.strip_prefix("/openapi/v3").unwrap_or(path);
        let mut words = below.strip_prefix("/apis/")?.split('/');
        let (group, version) = (words.next()?, words.next().filter(|version| !version.is_empty())?);
        let version = GroupVersion { group: group.to_owned().into(), version: version.to_owned().into() };
        others.get(&version).cloned()
    }
}

/// Our own API with those of others beside it.
#[derive(Debug)]
pub(crate) struct Aggregated {
    /// Where requests go.
    pub routes: Arc<Routes>,
    /// Who answers what nobody else does.
    pub own: Arc<dyn Handler>,
}

#[async_trait]
impl Handler for Aggregated {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        // By the path that was authorized.
        let path = request.extensions().get::<Arc<Info>>().map_or(request.uri().path(), |info| info.path.as_str());
        match self.routes.of(path) {
            None => self.own.serve(request).await,
            Some(Route { is_available: false, .. }) => words(StatusCode::SERVICE_UNAVAILABLE, "service unavailable"),
            Some(_) if crate::takeover::requires_fence(&request) => {
                words(StatusCode::NOT_ACCEPTABLE, "writes to an aggregated API cannot be fenced")
            }
            Some(Route { backend, .. }) => {
                let answer = proxy::forward(&backend, &self.routes.tunnels, request).await;
                if self.routes.forwards_redirects { answer } else { proxy::without_redirect(answer) }
            }
        }
    }
}

/// An APIService with a server behind it.
#[derive(Debug)]
struct Known {
    object: Arc<Object>,
    backend: Arc<Backend>,
    /// What it has told; `None` for nothing yet.
    told: Option<Told>,
    is_current: bool,
    /// When it is to be looked at; `None` for when the look that is under way has ended.
    due: Option<Instant>,
    /// Whether it is being looked at: one look at a time, so that no older one has the last word.
    is_checked: bool,
    pause: Duration,
}

/// What came of looking at one.
type Checked = (String, Arc<Backend>, Verdict, Option<Told>);

/// New values of [`Config::identity`].
type Identities = watch::Receiver<Option<(Vec<u8>, Vec<u8>)>>;

/// Follows APIServices. A task: run it.
#[derive(Debug)]
pub(crate) struct Aggregator {
    objects: Arc<dyn Objects>,
    world: Arc<dyn World>,
    config: Config,
    others: Others,
    routes: Arc<Routes>,
    known: BTreeMap<String, Known>,
    checks: JoinSet<Checked>,
    identities: Identities,
    /// Told when the APIServices have been listed.
    listed: Option<Done>,
}

fn spec(service: &Object) -> Option<&Map> {
    service.fields.map("spec")
}

fn version_of(service: &Object) -> GroupVersion {
    let text = |name| spec(service).and_then(|spec| spec.text(name)).unwrap_or_default().to_owned();
    GroupVersion { group: text("group").into(), version: text("version").into() }
}

/// Whether it is known to answer.
pub(crate) fn is_available(service: &Object) -> bool {
    conditions::is_true(&Cursor::field(service, "status").get("conditions"), "Available")
}

impl Aggregator {
    /// For the APIServices of `objects`; `others` is where discovery finds what they serve.
    pub(crate) fn new(objects: Arc<dyn Objects>, world: Arc<dyn World>, config: Config, others: Others) -> Aggregator {
        let routes = Arc::new(Routes {
            others: RwLock::default(),
            tunnels: Tunnels::default(),
            forwards_redirects: config.forwards_redirects,
        });
        let (checks, identities) = (JoinSet::new(), watch::channel(None).1);
        Aggregator { objects, world, config, others, routes, known: BTreeMap::new(), checks, identities, listed: None }
    }

    pub(crate) fn telling(self, listed: Done) -> Aggregator {
        Aggregator { listed: Some(listed), ..self }
    }

    pub(crate) fn renewing(self, identities: Identities) -> Aggregator {
        Aggregator { identities, ..self }
    }

    /// Connects to all servers with the new identity. What they serve stays in discovery.
    fn renew(&mut self) {
        self.config.identity = self.identities.borrow_and_update().clone();
        for (name, old) in std::mem::take(&mut self.known) {
            self.know(old.object);
            if let Some(new) = self.known.get_mut(&name) {
                (new.told, new.is_current, new.is_checked) = (old.told, old.is_current, old.is_checked);
            }
        }
        self.publish();
    }

    /// Where requests go, from now on.
    pub(crate) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.routes)
    }

    /// Runs until `shutdown`; tunnels end with it.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let mut services = self.objects.follow(&SERVICES);
        // Followed only when there are other servers.
        let mut endpoints: Option<Box<dyn Follower>> = None;
        loop {
            let next = self.known.values().filter(|known| !known.is_checked).filter_map(|known| known.due).min();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                change = services.next() => self.note(change),
                Ok(()) = self.identities.changed() => self.renew(),
                Some(checked) = self.checks.join_next() => match checked {
                    Ok(checked) => self.learn(checked),
                    Err(error) => tracing::error!(error = %error, "APIService availability check panicked"),
                },
                change = changed(&mut endpoints) => self.look_again(&change),
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => self.look(),
            }
            if endpoints.is_none() && !self.known.is_empty() {
                endpoints = Some(self.objects.follow(&SLICES));
            }
        }
        self.checks.shutdown().await;
        self.routes.tunnels.close().await;
    }

    fn note(&mut self, change: Change) {
        match change {
            Change::All(all) => {
                self.known.retain(|name, _| all.iter().any(|service| service.name() == name));
                all.into_iter().for_each(|service| self.know(service));
            }
            Change::Set(service) => self.know(service),
            Change::Gone(service) => drop(self.known.remove(service.name())),
        }
        self.publish();
        if let Some(listed) = self.listed.take() {
            listed.tell();
        }
    }

    fn know(&mut self, service: Arc<Object>) {
        let Some(target) = spec(&service).and_then(|spec| spec.map("service")).map(Target::read) else {
            self.known.remove(service.name());
            return;
        };
        if let Some(known) = self.known.get_mut(service.name())
            && spec(&known.object) == spec(&service)
        {
            known.object = service;
            return;
        }
        let (objects, remote) = (Arc::clone(&self.objects), self.remote(&service));
        let backend = Arc::new(Backend::new(target, objects, self.config.routing, remote));
        let is_checked = self.known.get(service.name()).is_some_and(|known| known.is_checked);
        let (name, due) = (service.name().to_owned(), Some(Instant::now()));
        let known =
            Known { object: service, backend, told: None, is_current: false, due, is_checked, pause: PAUSE_MIN };
        self.known.insert(name, known);
    }

    /// Whom an APIService trusts.
    fn remote(&self, service: &Object) -> Result<Remote, remote::Error> {
        let spec = spec(service);
        let identity = self.config.identity.as_ref().map(|(certificate, key)| (&**certificate, &**key));
        if spec.and_then(|spec| spec.get("insecureSkipTLSVerify")?.as_bool()) == Some(true) {
            return Remote::credulous(identity);
        }
        let bundle = spec.and_then(|spec| spec.text("caBundle")).unwrap_or_default();
        let bundle = STANDARD.decode(bundle).map_err(|error| remote::Error::Certificates(error.to_string()))?;
        Remote::new((!bundle.is_empty()).then_some(&*bundle), identity)
    }

    /// Looks at all whose time has come.
    fn look(&mut self) {
        let now = Instant::now();
        let is_due = |known: &Known| !known.is_checked && known.due.is_some_and(|due| due <= now);
        for (name, known) in self.known.iter_mut().filter(|(_, known)| is_due(known)) {
            (known.due, known.is_checked) = (None, true);
            let (name, backend, version) = (name.clone(), Arc::clone(&known.backend), version_of(&known.object));
            let (objects, world) = (Arc::clone(&self.objects), Arc::clone(&self.world));
            let (service, before) = (Arc::clone(&known.object), known.told.clone());
            let metrics = self.config.metrics.clone();
            self.checks.spawn(async move {
                let verdict = availability::check(&backend, &version).await;
                let told = if verdict.is_good() { told::ask(&backend, &version, before).await } else { None };
                if tell(&*objects, &*world, &service, &verdict).await && is_available(&service) && !verdict.is_good() {
                    metrics.unavailable.with_label_values(&[service.name(), verdict.reason]).inc();
                }
                (name, backend, verdict, told)
            });
        }
    }

    /// Endpoints have changed: servers behind them may be back, or gone.
    fn look_again(&mut self, change: &Change) {
        for known in self.known.values_mut() {
            let Target { namespace, name, .. } = &known.backend.target;
            let is_meant = match change {
                Change::All(_) => true,
                Change::Set(slice) | Change::Gone(slice) => {
                    slice.namespace() == namespace && service::is_of(slice, name)
                }
            };
            if is_meant {
                known.due = Some(Instant::now());
            }
        }
    }

    fn learn(&mut self, (name, backend, verdict, told): Checked) {
        let Some(known) = self.known.get_mut(&name) else { return };
        known.is_checked = false;
        // It was replaced while it was looked at, and is due.
        if !Arc::ptr_eq(&known.backend, &backend) {
            return;
        }
        let is_good = verdict.is_good() && told.is_some();
        known.is_current = is_good;
        known.told = told.or_else(|| known.told.take());
        let pause = if is_good { AGAIN } else { known.pause };
        known.pause = if is_good { PAUSE_MIN } else { (2 * known.pause).min(AGAIN) };
        // Its endpoints may have changed meanwhile: then it is due.
        known.due.get_or_insert(Instant::now() + pause);
        self.publish();
    }

    /// Has requests and discovery find what there is.
    fn publish(&self) {
        let routes = self.known.values().map(|known| {
            let route = Route { backend: Arc::clone(&known.backend), is_available: is_available(&known.object) };
            (version_of(&known.object), route)
        });
        *self.routes.others.write() = routes.collect();
        let others = self.known.values().map(|known| {
            let number = |name| spec(&known.object).and_then(|spec| spec.get(name)?.as_int()).unwrap_or_default();
            let told = known.told.clone().unwrap_or_default();
            Other {
                group_version: version_of(&known.object),
                priority: Priority { group: number("groupPriorityMinimum"), version: number("versionPriority") },
                resources: told.resources,
                is_current: known.is_current,
                documents: told.documents,
                specification: told.specification,
            }
        });
        self.others.set(others.collect());
    }
}

/// The next change; none ever without a follower.
async fn changed(follower: &mut Option<Box<dyn Follower>>) -> Change {
    match follower {
        Some(follower) => follower.next().await,
        None => std::future::pending().await,
    }
}

/// Writes down what was found, if that is news; says whether it was.
async fn tell(objects: &dyn Objects, world: &dyn World, service: &Object, verdict: &Verdict) -> bool {
    let written = async {
        let found = objects.get_live(&SERVICES, "", service.name()).await?;
        let Some(found) = found.filter(|found| found.uid() == service.uid()) else { return Ok(false) };
        let mut next = Object::clone(&found);
        if !verdict.put(&mut next, world.now()) {
            return Ok(false);
        }
        tracing::info!(
            name = service.name(),
            verdict.status,
            verdict.reason,
            verdict.message,
            "APIService availability"
        );
        objects.update(&SERVICES, "status", next).await.map(|_| true)
    };
    // Somebody else may have been faster; it is looked at again.
    match written.await {
        Ok(is_news) => is_news,
        Err(status) if !matches!(status.reason, Some(Reason::Conflict | Reason::NotFound)) => {
            tracing::warn!(name = service.name(), error = status.message, "failed to update an APIService's status");
            false
        }
        Err(_) => false,
    }
}

#[cfg(test)]
mod aggregator_test;
