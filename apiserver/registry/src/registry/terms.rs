//! On which terms a write happens: who asks, for which part, whether for real, and who reviews it.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::{GroupResource, GroupVersionKind, Name};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_apiserver_base::phases::Phase;
use fairlead_kinds::{Context, Part};

use super::budget::Share;
use super::errors::About;
use super::fence::Fence;
use crate::admission::{NamedPlugin, Operation, Review, Rounds, Step, Times};
use crate::authz::{Attributes, Authorizer, ResourceTarget, Target};
use crate::call::Call;
use crate::metrics;

/// Where an object is, as the request says it.
#[derive(Clone, Debug)]
pub struct Place {
    /// How errors name the resource.
    pub resource: GroupResource,
    /// The resource's version in the request, which is not its kind's where a subresource has a kind of its own.
    pub version: Name,
    /// The kind, in the version of the request.
    pub kind: GroupVersionKind,
    /// The namespace; empty for cluster-scoped objects, and for a list over all.
    pub namespace: String,
    /// The object's name; empty when it is still to be generated, and for a list.
    pub name: String,
}

impl Place {
    /// The same place, for another object in it.
    pub fn of(&self, namespace: &str, name: &str) -> Place {
        Place { namespace: namespace.to_owned(), name: name.to_owned(), ..self.clone() }
    }
}

/// Who has a say in writes.
#[derive(Debug, Default)]
pub struct Gate {
    /// Who reviews objects, in order.
    pub plugins: Vec<NamedPlugin>,
    /// Who says whether an update may create; `None` lets it.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// What reviewers take; `None` where nobody wants to know.
    times: Option<Times>,
}

impl Gate {
    /// With these reviewers, which are measured.
    pub fn new(
        plugins: Vec<NamedPlugin>,
        authorizer: Option<Arc<dyn Authorizer>>,
        metrics: &metrics::Admission,
    ) -> Gate {
        let times = Some(Times::new(metrics.clone(), plugins.len()));
        Gate { plugins, authorizer, times }
    }
}

/// A write's terms.
#[derive(Debug)]
pub struct Terms {
    /// Who asks.
    pub user: Arc<User>,
    /// Which part of the object is written.
    pub part: Part,
    /// The subresource's name; empty for the object itself.
    pub subresource: Name,
    /// Whether nothing is stored.
    pub dry_run: bool,
    /// What a leader says of itself; its write goes through only while that is true.
    pub fence: Option<Fence>,
    /// The request's options, as reviewers see them.
    pub options: Map,
    /// Who has a say.
    pub gate: Arc<Gate>,
    /// Takes what the client and the audit log are told though the write goes through.
    pub call: Arc<Call>,
    /// The request's share of the memory for decoded objects; `None` for the server's own writes.
    pub share: Option<Arc<Share>>,
}

impl Terms {
    /// For a user and a part of the object; for real.
    pub fn new(user: Arc<User>, part: Part, subresource: Name, gate: Arc<Gate>, call: Arc<Call>) -> Terms {
        Terms { user, part, subresource, dry_run: false, fence: None, options: Map::new(), gate, call, share: None }
    }

    /// Waits until there is memory to work on a stored object.
    ///
    /// # Errors
    /// 429, if others keep it for too long.
    pub async fn cover(&self, place: &Place, stored: &crate::storage::Object) -> Result<(), Status> {
        let Some(share) = &self.share else { return Ok(()) };
        share.cover(&place.resource, [&stored.encoded[..]]).await
    }

    /// Has the client warned, once.
    pub fn warn(&self, warning: impl Into<String>) {
        self.call.warn(warning);
    }

    /// As strategies see them.
    pub fn context(&self, now: Instant) -> Context<'_> {
        Context { part: self.part, now, user: &self.user }
    }

    fn review(&self, place: &Place, operation: Operation, object: Option<Object>, old: Option<&Arc<Object>>) -> Review {
        let name = match (place.name.is_empty(), &object) {
            (true, Some(object)) => object.name(),
            _ => &place.name,
        };
        Review {
            operation,
            name: name.to_owned(),
            kind: place.kind.clone(),
            resource: place.resource.resource.clone(),
            resource_group: place.resource.group.clone(),
            resource_version: place.version.clone(),
            subresource: self.subresource.clone(),
            namespace: place.namespace.clone(),
            object,
            old: old.cloned(),
            options: self.options.clone(),
            dry_run: self.dry_run,
            user: Arc::clone(&self.user),
            warnings: Vec::new(),
            annotations: Vec::new(),
            rounds: Rounds::default(),
            waited: Duration::ZERO,
            was_idle: false,
        }
    }

    /// Who reviews writes of this kind, and at which place in the chain.
    fn plugins(&self, operation: Operation) -> impl Iterator<Item = (usize, &NamedPlugin)> {
        let judges = move |(_, plugin): &NamedPlugin| operation != Operation::Connect || plugin.judges_connections();
        self.gate.plugins.iter().enumerate().filter(move |(_, plugin)| judges(plugin))
    }

    /// Lets all reviewers have their say, up to the first refusal.
    async fn ask_all(&self, review: &mut Review, step: Step) -> Result<(), Status> {
        let _timer = Phase::Admission.begin();
        let mut watch = self.gate.times.as_ref().map(|times| times.begin(step, review.operation));
        let mut all = Ok(());
        for (at, (name, plugin)) in self.plugins(review.operation) {
            review.was_idle = false;
            all = match step {
                Step::Admit => plugin.admit(review).await,
                Step::Validate => plugin.validate(review).await,
            };
            self.keep_notes(review);
            if let Some(watch) = watch.as_mut().filter(|_| !review.was_idle) {
                watch.step(at, name, all.is_err());
            }
            if all.is_err() {
                break;
            }
        }
        if let Some(watch) = watch {
            watch.end(all.is_err());
        }
        all
    }

    fn keep_notes(&self, review: &mut Review) {
        review.warnings.drain(..).for_each(|warning| self.warn(warning));
        review.annotations.drain(..).for_each(|(key, value)| self.call.annotate(key, value));
        let waited = std::mem::take(&mut review.waited);
        if !waited.is_zero() {
            self.call.add_waited(waited);
        }
    }

    /// Lets the reviewers change an object.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn admit(
        &self,
        place: &Place,
        operation: Operation,
        object: Object,
        old: Option<&Arc<Object>>,
    ) -> Result<Object, Status> {
        if self.gate.plugins.is_empty() {
            return Ok(object);
        }
        let mut review = self.review(place, operation, Some(object), old);
        loop {
            self.ask_all(&mut review, Step::Admit).await?;
            if !review.rounds.begin_again() {
                break;
            }
        }
        review.object.ok_or_else(taken_away)
    }

    /// Has the reviewers judge an object as it will be stored, and gives it back.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn judge(
        &self,
        place: &Place,
        operation: Operation,
        object: Object,
        old: Option<&Arc<Object>>,
    ) -> Result<Object, Status> {
        if let Some(fence) = self.fence.as_ref().filter(|_| !self.dry_run) {
            // What follows may charge a quota or a disruption budget, which the fence would not take back.
            let about = About { resource: &place.resource, name: &place.name, verb: "update" };
            fence.condition(crate::storage::At::Any).await.map_err(|error| about.explain(error))?;
        }
        if self.gate.plugins.is_empty() {
            return Ok(object);
        }
        let mut review = self.review(place, operation, Some(object), old);
        self.ask_all(&mut review, Step::Validate).await?;
        review.object.ok_or_else(taken_away)
    }

    /// Has the reviewers judge the end of an object.
    ///
    /// # Errors
    /// The first refusal.
    pub(crate) async fn judge_end(&self, place: &Place, old: &Arc<Object>) -> Result<(), Status> {
        if self.gate.plugins.is_empty() {
            return Ok(());
        }
        let mut review = self.review(place, Operation::Delete, None, Some(old));
        self.ask_all(&mut review, Step::Admit).await?;
        self.ask_all(&mut review, Step::Validate).await
    }

    /// Whether an update may create what is not there.
    ///
    /// # Errors
    /// That it may not, in the words in which any request is refused.
    pub async fn may_create(&self, place: &Place) -> Result<(), Status> {
        let Some(authorizer) = &self.gate.authorizer else { return Ok(()) };
        let target = ResourceTarget {
            group: place.resource.group.clone(),
            version: place.kind.version.clone(),
            resource: place.resource.resource.clone(),
            subresource: self.subresource.clone(),
            namespace: place.namespace.clone(),
            name: place.name.clone(),
            fields: None,
            labels: None,
        };
        let asked =
            Attributes { user: Arc::clone(&self.user), verb: "create".into(), target: Target::Resource(target) };
        authorizer.authorize(&asked).await.or_refusal_of(&asked)
    }
}

fn taken_away() -> Status {
    Status::internal("an admission plugin removed the object from the request")
}
