//! The connection to the Kubernetes API, and the reads that several pages share.

use std::sync::OnceLock;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::rest::{self, Api, Client, Config, List, ListOptions, Options, Resource, Selection};
use fairlead_client::typed::{self, resource};
use fairlead_inspect::{Flags, Session, Target};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::authentication_v1::SelfSubjectReview;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::{Pod, PodTemplateSpec, Service};
use fairlead_typed::meta_v1::LabelSelector;

use crate::contexts::Contexts;
use crate::event_index::EventIndexes;
use crate::monitor::Monitors;
use crate::problem::{Cause, Result, within};
use crate::sorted::SortedLists;
use crate::terminal::Terminals;
use crate::view::REFRESH;

/// A page is marked as stale after this. Writes get the client's longer limit, because of admission webhooks.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(8);
pub(crate) const APISERVER: &str = "the apiserver";

/// A cluster, as one user sees it. Credentials that are replaced by another user's are not used.
pub struct Cluster {
    pub(crate) session: Session,
    pub(crate) config: Config,
    pub(crate) apiservers: Vec<(String, String)>,
    pub(crate) monitors: Monitors,
    pub(crate) events: EventIndexes,
    pub(crate) sorted: SortedLists,
    pub(crate) terminals: Terminals,
    pub(crate) contexts: Option<Contexts>,
    scope: OnceLock<String>,
    /// The server's name for the user.
    user: OnceLock<String>,
}

fn options() -> Options {
    let user_agent = concat!("fairlead-dashboard/", env!("CARGO_PKG_VERSION")).to_owned();
    Options { user_agent, rate: 0.0, request_time_max: Duration::from_secs(35), ..Options::default() }
}

pub(crate) fn connect(config: Config) -> Result<Client, rest::Error> {
    Client::new(config, options())
}

impl Cluster {
    /// Pages first show `namespace`. Without one they show all namespaces, or the configuration's if the user may not list all pods.
    ///
    /// # Errors
    /// If the server's URL cannot be used.
    pub fn new(config: Config, namespace: Option<String>) -> Result<Cluster, rest::Error> {
        let config = config.with_pinned_user();
        let own = if config.namespace.is_empty() { "default" } else { &config.namespace };
        let session = Session::new(connect(config.clone())?, own);
        Ok(Cluster::of_session(session, config, namespace))
    }

    /// The cluster that kubectl's flags select. Pages and printed commands name its context.
    ///
    /// # Errors
    /// If the kubeconfig cannot be used.
    pub fn of_flags(flags: &Flags) -> Result<Cluster, fairlead_inspect::Error> {
        let (mut session, config) = flags.session_with(options())?;
        let config = config.with_pinned_user();
        session.client = connect(config.clone())?;
        let contexts =
            session.context.as_ref().map(|own| Contexts::new(flags.with_context(&own.name), config.server.clone()));
        Ok(Cluster { contexts, ..Cluster::of_session(session, config, flags.namespace.clone()) })
    }

    fn of_session(session: Session, config: Config, namespace: Option<String>) -> Cluster {
        let (apiservers, monitors, events, sorted, terminals, contexts, user) = Default::default();
        let scope = namespace.map(OnceLock::from).unwrap_or_default();
        Cluster { session, config, apiservers, monitors, events, sorted, terminals, contexts, scope, user }
    }

    /// Sends requests to another URL of the same cluster.
    ///
    /// # Errors
    /// If the URL cannot be used.
    pub fn with_server(mut self, url: &str) -> Result<Cluster, rest::Error> {
        url.clone_into(&mut self.config.server);
        self.session.client = connect(self.config.clone())?;
        Ok(self)
    }

    /// Sets the name and URL of each apiserver. The default is the endpoints of the Service `kubernetes`.
    #[must_use]
    pub fn with_apiservers(self, apiservers: Vec<(String, String)>) -> Cluster {
        Cluster { apiservers, ..self }
    }

    /// Empty without a kubeconfig.
    pub(crate) fn context(&self) -> &str {
        self.session.context.as_ref().map_or("", |context| &context.name)
    }

    pub(crate) fn label(&self) -> &str {
        if self.context().is_empty() { &self.config.server } else { self.context() }
    }

    /// The server's name for the user, or else the kubeconfig's.
    pub(crate) fn known_user(&self) -> String {
        let reviewed = self.user.get().cloned();
        let configured = self.session.context.as_ref().map(|context| context.user.clone());
        let names = [reviewed, Some(self.config.impersonation.user.clone()), configured];
        names.into_iter().flatten().find(|name| !name.is_empty()).unwrap_or_else(|| "an unknown user".to_owned())
    }

    /// Asks the server first, as `kubectl auth whoami` does.
    pub(crate) async fn user(&self) -> String {
        let reviews = typed::Api::new(&self.session.client);
        if self.user.get().is_none()
            && let Ok(review) = within(REFRESH, APISERVER, reviews.create(&SelfSubjectReview::default())).await
        {
            self.user.get_or_init(|| review.status().user_info().username().to_owned());
        }
        self.known_user()
    }

    pub(crate) async fn default_scope(&self) -> Result<&str> {
        if let Some(scope) = self.scope.get() {
            return Ok(scope);
        }
        let scope = match self.first(&resource::<Pod>(), "", Selection::default(), 1).await {
            Ok(_) => String::new(),
            Err(problem) if problem.cause == Cause::Forbidden => self.session.namespace.clone(),
            Err(problem) => return Err(problem),
        };
        Ok(self.scope.get_or_init(|| scope))
    }

    pub(crate) fn api(&self, resource: &Resource, namespace: &str) -> Api {
        self.session.client.api(resource).within(namespace)
    }

    pub(crate) async fn get(&self, target: &Target) -> Result<Object> {
        within(
            READ_TIMEOUT,
            APISERVER,
            self.api(&target.resource, &target.namespace).keeping_unknown().get(&target.name),
        )
        .await
    }

    /// The first page of a list.
    pub(crate) async fn first(
        &self,
        resource: &Resource,
        namespace: &str,
        selection: Selection,
        limit: u32,
    ) -> Result<List> {
        page(&self.api(resource, namespace), &ListOptions { selection, limit, ..ListOptions::default() }).await
    }

    pub(crate) async fn resource(&self, word: &str) -> Result<Resource> {
        within(READ_TIMEOUT, APISERVER, self.session.resource(word)).await
    }

    /// The resource of exactly this version and kind.
    pub(crate) async fn resource_of(&self, api_version: &str, kind: &str) -> Result<Resource> {
        let is_meant = |each: &&Resource| each.kind == kind && each.group_version.to_string() == api_version;
        for is_cached in [true, false] {
            let kinds = if is_cached { self.session.kinds().await? } else { self.session.rediscover().await? };
            if let Some(found) = kinds.iter().map(|each| &each.resource).find(is_meant) {
                return Ok(found.clone());
            }
        }
        Err(Cause::NotFound.with(format!("the server has no kind {kind:?} in version {api_version:?}")))
    }
}

pub(crate) async fn page(api: &Api, options: &ListOptions) -> Result<List> {
    within(READ_TIMEOUT, APISERVER, api.list(options)).await
}

pub(crate) fn by_labels(labels: String) -> Selection {
    Selection { labels, fields: String::new() }
}

pub(crate) fn by_fields(fields: String) -> Selection {
    Selection { labels: String::new(), fields }
}

/// A value for a field selector.
pub(crate) fn escape_field(value: &str) -> String {
    value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=")
}

/// The group and kind, to match on.
pub(crate) fn kind(object: &Object) -> (&str, &str) {
    (&object.kind.group, &object.kind.kind)
}

pub(crate) fn resource_kind(resource: &Resource) -> (&str, &str) {
    (&resource.group_version.group, &resource.kind)
}

/// The selector and the pod template of a workload.
pub(crate) fn workload(object: &Object) -> Option<(&LabelSelector, &PodTemplateSpec)> {
    macro_rules! of {
        ($kind:ty) => {{
            let spec = <$kind>::from_ref(object).spec();
            Some((spec.selector()?, spec.template()))
        }};
    }
    match kind(object) {
        ("apps", "Deployment") => of!(Deployment),
        ("apps", "StatefulSet") => of!(StatefulSet),
        ("apps", "DaemonSet") => of!(DaemonSet),
        ("apps", "ReplicaSet") => of!(ReplicaSet),
        ("batch", "Job") => of!(Job),
        _ => None,
    }
}

/// Selects the pods of a workload, a Service or a node.
pub(crate) fn pods_of(object: &Object) -> Option<Selection> {
    match kind(object) {
        ("", "Node") => Some(by_fields(format!("spec.nodeName={}", object.name()))),
        ("", "Service") => {
            let selector = Service::from_ref(object).spec().selector();
            let pairs: Vec<_> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
            (!pairs.is_empty()).then(|| by_labels(pairs.join(",")))
        }
        _ => Some(by_labels(workload(object)?.0.parse().ok()?.to_string())),
    }
}
