//! Reconciles one object: gathers the input of [`decide`], and writes its Works, its Placement and its status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::object::{Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::controller::{self, Next, Writer};
use fairlead_client::events::Severity;
use fairlead_client::rest::{self, ListOptions, found};
use fairlead_client::typed::{Cached, Delta, Index};
use fairlead_federation_api::{ObjectId, Placed, decode};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ResourceQuota, Secret};

use super::sources::Source;
use super::{Hub, Outcome, Task, orphan, rights, store};
use crate::kinds::{
    CustomResourceDefinition, KeptFor, Order, Placement, SOURCE_UID, Served, Work, WorkSpec, WorkStatus, as_kind,
    is_kind, member_namespace, member_of, status, with,
};
use crate::plan::fleet::State;
use crate::plan::orders::{Decision, Existing, Followed, Input, decide, problem};
use crate::plan::report::{HUB_REASONS, MEMBER_REASONS, placed};
use crate::plan::{manifest, sum};

const SYNC_POLL: Duration = Duration::from_millis(200);
const BY_NAME: Index<Work> = Index::new("name", |work| Vec::from_iter(member_of(work).map(|_| work.name().into())));
const BY_NEED: Index<Work> = Index::new("need", |work| needs(work).iter().map(ObjectId::record_name).collect());

/// One field of the spec, without the cost of decoding the manifest.
pub(super) fn field<'a>(work: &'a Work, name: &str) -> Option<&'a Value> {
    work.fields.map("spec")?.get(name)
}

pub(super) fn is_set(work: &Work, name: &str) -> bool {
    field(work, name) == Some(&Value::Bool(true))
}

pub(super) fn is_applied(work: &Work) -> bool {
    decode::<Order>(field(work, "order")) == Order::Apply
}

pub(super) fn id_of(work: &Work) -> ObjectId {
    decode(field(work, "object"))
}

fn needs(work: &Work) -> Vec<ObjectId> {
    let names = field(work, "needs").and_then(Value::as_list).unwrap_or_default().iter();
    let names = names.filter_map(|need| need.as_str()?.split_once('/'));
    names.map(|(kind, name)| ObjectId::new("", kind, &id_of(work).namespace, name)).collect()
}

fn existing(work: &Work) -> Existing {
    let status: WorkStatus = status(work);
    Existing { spec: WorkSpec::of(work), is_current: status.observed_generation == work.generation(), status }
}

/// Whether the apiserver confirms that an object is gone. A 404 alone does not: the resource may not be served.
async fn is_gone(id: &ObjectId, source: Option<&Source>, last: &Served, writer: &Writer) -> Result<bool, rest::Error> {
    let Some(source) = source else {
        let name = format!("{}.{}", last.plural, id.group);
        return Ok(last.custom && writer.read::<CustomResourceDefinition>("", &name).await?.is_none());
    };
    let mut options = ListOptions::default();
    let name = id.name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    options.selection.fields = format!("metadata.name={name}");
    Ok(source.informer.api().within(&id.namespace).list(&options).await?.items.is_empty())
}

impl Hub {
    pub(super) fn work_changed(&self, delta: &Delta<Work>) {
        let id = id_of(delta.object());
        self.queue.add(Task::Object(id.clone()));
        self.neighbor_changed(delta);
        let passes_on_the_same =
            |old, new| ["needs", "keep", "order"].iter().all(|it| field(old, it) == field(new, it));
        if !matches!(delta, Delta::Updated { old, new } if passes_on_the_same(old, new)) {
            delta.states().flat_map(|work| needs(work)).for_each(|id| self.queue.add(Task::Object(id)));
            if is_kind::<ResourceQuota>(&id) {
                self.enqueue_namespace(&id.namespace);
            }
        }
    }

    /// Reconciles every object that has a Placement or a Work again.
    pub(super) fn enqueue_placed(&self) {
        self.placements.list().iter().for_each(|it| self.queue.add(Task::Object(status::<Placed>(it).object)));
        self.works.list().iter().for_each(|work| self.queue.add(Task::Object(id_of(work))));
    }

    fn followed(&self, name: &str) -> BTreeMap<String, Followed> {
        let mut followed = BTreeMap::new();
        for work in self.works.indexed(&BY_NEED, name) {
            let Some(cluster) = member_of(&work) else { continue };
            let first = || Followed { first: id_of(&work).to_string(), ..Followed::default() };
            let entry: &mut Followed = followed.entry(cluster.to_owned()).or_insert_with(first);
            entry.keep |= is_set(&work, "keep");
            entry.works.insert(work.name().into(), is_set(&work, "keep") && is_applied(&work));
        }
        followed
    }

    /// Retains the Work of a kept object until those that follow it are kept for it. They would be deleted otherwise.
    fn await_followers(&self, input: &Input<'_>, stored: &BTreeMap<String, Cached<Work>>, decision: &mut Decision<'_>) {
        for (cluster, work) in input.works.iter().filter(|(_, it)| it.spec.keep && it.spec.order == Order::Apply) {
            let is_unprotected = |id: &ObjectId| {
                let follower = self.works.named(&member_namespace(cluster), &id.record_name());
                let name = stored[cluster].name();
                follower.is_some_and(|it| is_applied(&it) && !decode::<KeptFor>(field(&it, "keptFor")).contains(name))
            };
            if !decision.works.contains_key(cluster) && needs(&stored[cluster]).iter().any(is_unprotected) {
                decision.works.insert(cluster.clone(), work.spec.clone());
                decision.again_in = Some(SYNC_POLL);
            }
        }
    }

    /// For an object of the hub's own that a user expects in the members. A policy for a whole kind also matches many that nobody does.
    fn never_placed(&self, id: &ObjectId, object: &Object) -> Option<Placed> {
        let is_token = as_kind::<Secret>(object).is_some_and(|it| it.type_() == "kubernetes.io/service-account-token");
        let policy = self.policies_of(object).into_iter().find(|policy| {
            !policy.is_override
                && (is_token || policy.resources.iter().any(|it| it.name.is_some() && it.selects(object)))
        })?;
        let mut placed = Placed::default();
        (placed.object, placed.policy) = (id.clone(), policy.name.clone());
        let message = "it belongs to the hub and is never placed; create it in the members";
        placed.problems.push(problem("NeverPlaced", message.into(), [&*policy]));
        Some(placed)
    }

    pub(super) async fn sync_object(&self, id: &ObjectId, writer: &Writer) -> Outcome {
        let (name, source) = (id.record_name(), self.source(&id.group, &id.kind));
        // In this order: a workload's Work is dropped when its member leaves, which must not look like a move.
        let (followed, fleet) = (self.followed(&name), self.fleet());
        if source.as_ref().is_some_and(|source| !source.informer.is_synced()) {
            return Ok(Next::After(SYNC_POLL));
        }
        let stored = self.works.indexed(&BY_NAME, &name).into_iter();
        let stored: BTreeMap<String, _> = stored.filter_map(|work| Some((member_of(&work)?.into(), work))).collect();
        let works: BTreeMap<_, _> = stored.iter().map(|(cluster, work)| (cluster.clone(), existing(work))).collect();
        let object = source.as_ref().and_then(|it| it.informer.lister().get(&Key::new(&id.namespace, &id.name)));
        if let Some(object) = &object {
            if let Some(error) = object.decode_error() {
                return Err(controller::Error::Other(format!("it cannot be decoded: {error}")));
            }
            if manifest::stays_on_hub(object, !works.is_empty()) {
                if works.is_empty() {
                    self.publish(id, Some(object), self.never_placed(id, object), writer).await?;
                }
                return Ok(Next::Done);
            }
        } else if let Some(work) = works.values().find(|work| !work.spec.deleted_by_user)
            && !is_gone(id, source.as_deref(), &work.spec.served, writer).await?
        {
            return Ok(Next::Retry);
        }

        let mut fenced = BTreeSet::new();
        for (cluster, work) in &works {
            if let Some(fence) = work.spec.at_most_one.filter(|it| it.enforced && work.spec.order == Order::Delete)
                && fleet.state(cluster) != State::Ready
                && self.is_silent(cluster, Duration::from_secs(fence.seconds), writer).await?
            {
                fenced.insert(cluster.clone());
            }
        }
        let policies = object.as_ref().map(|object| self.policies_of(object)).unwrap_or_default();
        let pod_security = match self.namespaces.named("", &id.namespace) {
            None if !id.namespace.is_empty() && object.is_some() => return Ok(Next::Retry),
            namespace => namespace.map(|it| manifest::pod_security(&it)).unwrap_or_default(),
        };
        let orphaned = orphan::orphaned(id, object.as_deref(), &works, writer).await?;
        let served = object.as_deref().zip(source.as_ref().map(|source| &source.served));
        let is_companion = served.is_some_and(|(object, served)| !manifest::is_workload(object, served));
        let (namespace_uid, namespace_created) =
            match object.as_deref().filter(|_| policies.len() + followed.len() + works.len() > 0) {
                Some(object) => rights::namespace_identity(object, &works, writer).await?,
                None => Default::default(),
            };
        let budget = object.as_deref().and_then(as_kind);
        let Some(covered) = budget.map_or(Some(BTreeMap::new()), |budget| self.covered(budget, &fleet)) else {
            return Ok(Next::After(SYNC_POLL));
        };
        let has_neighbors = is_companion || policies.iter().any(|policy| policy.together);
        let neighbors =
            if has_neighbors { self.neighbors(&id.namespace, &policies, &works, &fleet) } else { Vec::new() };
        let input = Input {
            id,
            source: served,
            policies: policies.iter().map(|policy| &**policy).collect(),
            followed: &followed,
            neighbors: &neighbors,
            pod_security: &pod_security,
            namespace_uid: &namespace_uid,
            namespace_created,
            role: object.as_deref().and_then(|object| self.checked_role(object)),
            covered: &covered,
            orphaned: orphaned.as_deref(),
            works: &works,
            fenced: &fenced,
            fleet: &fleet,
            now: self.started.elapsed(),
        };
        let mut decision = decide(&input);
        self.await_followers(&input, &stored, &mut decision);
        self.warn_of_quotas(&id.namespace, &mut decision);
        let is_federated = decision.policy.is_some() || !decision.works.is_empty();
        // The Placement gets no new owner until the Works record that the previous one was orphaned.
        let owner = object.as_deref().filter(|_| orphaned.is_none());
        // It gets that owner before any Work does, or orphaning could look like a deletion.
        let placement = self.placements.named(id.record_namespace(), &name);
        let recorded = placement.as_ref().and_then(|placement| placement.annotation(SOURCE_UID));
        let is_new = is_federated && owner.is_some_and(|owner| recorded != Some(owner.uid()));
        if is_new {
            self.publish(id, owner, Some(placed(&input, &decision)), writer).await?;
        }
        let written = write_works(&name, &input, &stored, &mut decision, writer).await;
        if written.as_ref().is_err_and(rest::Error::is_conflict) {
            return Ok(Next::After(Duration::from_millis(10)));
        }
        if !is_new {
            self.publish(id, owner, is_federated.then(|| placed(&input, &decision)), writer).await?;
        }
        written?;
        if let Some(time) = decision.again_in {
            self.queue.add_after(Task::Object(id.clone()), time);
        }
        if let (Some(new), Some(old), Some(source)) = (sum::summed(&input, &decision), &object, &source) {
            if let Some(deployment) = as_kind(&new).filter(|_| new.deletion_timestamp().is_none()) {
                self.sync_shadow(deployment, writer).await?;
            }
            if new.fields.get("status") != old.fields.get("status") {
                // A custom resource may have no status subresource. After a conflict, the newer object brings the next turn.
                match found(source.informer.api().subresource("status").update(&new).await) {
                    Err(error) if !error.is_conflict() => return Err(error.into()),
                    _ => {}
                }
            }
        }
        Ok(Next::Done)
    }

    /// Writes the Placement, and an Event for what is new in it.
    async fn publish(
        &self,
        id: &ObjectId,
        object: Option<&Object>,
        new: Option<Placed>,
        writer: &Writer,
    ) -> Result<(), rest::Error> {
        let key = Key::new(id.record_namespace(), &id.record_name());
        let stored = self.placements.get(&key);
        let old: Placed = stored.as_ref().map(|placement| status(placement)).unwrap_or_default();
        let wanted = new.as_ref().map(|new| {
            let placement =
                stored.as_ref().map_or_else(|| Placement::named(key.namespace(), key.name()), Cached::to_mut);
            let mut placement = with(placement, "status", new);
            object.inspect(|owner| orphan::set_owner(&mut placement, owner));
            placement
        });
        match super::replace(writer, stored, wanted).await {
            Err(error) if error.is_namespace_terminating() || error.is_not_found() => return Ok(()),
            result => result?,
        }
        let (Some(object), Some(new)) = (object, new) else { return Ok(()) };
        for problem in new.problems.iter().filter(|problem| !old.problems.contains(problem)) {
            if let Some(reason) = HUB_REASONS.iter().chain(&MEMBER_REASONS).find(|it| **it == problem.reason) {
                self.recorder.record(object, Severity::Warning, reason, &problem.message);
            }
        }
        let [old, new] =
            [old, new].map(|it| Vec::from_iter(it.clusters.iter().map(|it| format!("{} ({})", it.cluster, it.why))));
        if new != old && !new.is_empty() {
            self.recorder.record(object, Severity::Normal, "Placed", manifest::without_secrets(id, &new.join(", ")));
        }
        Ok(())
    }
}

/// A cluster's failure does not hold up the others: each order is safe by what is stored, whichever others are written.
async fn write_works(
    name: &str,
    input: &Input<'_>,
    stored: &BTreeMap<String, Cached<Work>>,
    decision: &mut Decision<'_>,
    writer: &Writer,
) -> Result<(), rest::Error> {
    let mut result = Ok(());
    for cluster in stored.keys().chain(decision.works.keys()).collect::<BTreeSet<_>>() {
        let (wanted, key) = (decision.works.get(cluster), Key::new(&member_namespace(cluster), name));
        if wanted != input.works.get(cluster).map(|work| &work.spec)
            && let Err(error) =
                store(writer, stored.get(cluster).cloned(), key, "spec", wanted.map(WorkSpec::encoded)).await
        {
            let message = format!("the hub cannot store the Work for {cluster}: {error}");
            decision.problems.push(problem("Rejected", manifest::without_secrets(input.id, &message), decision.policy));
            result = Err(error);
        }
    }
    result
}
