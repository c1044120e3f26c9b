//! Reconciles one object: gathers the input of [`decide`], and writes its Works, its Placement and its status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::object::{Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::controller::{self, Next, Writer};
use fairlead_client::events::Severity;
use fairlead_client::rest::{self, ListOptions};
use fairlead_client::typed::{Cached, Delta, Index};
use fairlead_federation_api::{ObjectId, Placed, decode, encode};

use super::sources::Source;
use super::{Hub, Outcome, Task, store};
use crate::found;
use crate::kinds::{
    CustomResourceDefinition, Order, Served, Work, WorkStatus, as_kind, member_namespace, member_of, spec, status,
};
use crate::plan::fleet::State;
use crate::plan::orders::{Decision, Existing, Followed, Input, decide, problem};
use crate::plan::report::{HUB_REASONS, MEMBER_REASONS, placed};
use crate::plan::{manifest, sum};

const SYNC_POLL: Duration = Duration::from_millis(200);
const BY_NAME: Index<Work> = Index::new("name", |work| Vec::from_iter(member_of(work).map(|_| work.name().into())));
const BY_NEED: Index<Work> = Index::new("need", |work| needs(work).iter().map(ObjectId::record_name).collect());

/// One field of the spec, without the cost of decoding the manifest.
fn field<'a>(work: &'a Work, name: &str) -> Option<&'a Value> {
    work.fields.map("spec")?.get(name)
}

fn id_of(work: &Work) -> ObjectId {
    decode(field(work, "object"))
}

fn needs(work: &Work) -> Vec<ObjectId> {
    let names = field(work, "needs").and_then(Value::as_list).unwrap_or_default().iter();
    let names = names.filter_map(|need| need.as_str()?.split_once('/'));
    names.map(|(kind, name)| ObjectId::new("", kind, &id_of(work).namespace, name)).collect()
}

fn existing(work: &Work) -> Existing {
    let status: WorkStatus = status(work);
    Existing { spec: spec(work), is_current: status.observed_generation == work.generation(), status }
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
        self.queue.add(Task::Object(id_of(delta.object())));
        let passes_on_the_same =
            |old, new| ["needs", "adopt", "keep"].iter().all(|it| field(old, it) == field(new, it));
        if !matches!(delta, Delta::Updated { old, new } if passes_on_the_same(old, new)) {
            delta.states().flat_map(|work| needs(work)).for_each(|id| self.queue.add(Task::Object(id)));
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
            entry.adopt |= field(&work, "adopt") == Some(&Value::Bool(true));
            entry.keep |= field(&work, "keep") == Some(&Value::Bool(true));
        }
        followed
    }

    pub(super) async fn sync_object(&self, id: &ObjectId, writer: &Writer) -> Outcome {
        let (name, source, fleet) = (id.record_name(), self.source(&id.group, &id.kind), self.fleet());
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
            if manifest::is_local(object) {
                return Ok(Next::Done);
            }
        } else if let Some(work) = works.values().find(|work| work.spec.order == Order::Apply)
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
        let input = Input {
            id,
            source: object.as_deref().zip(source.as_ref().map(|source| &source.served)),
            policies: policies.iter().map(|policy| &**policy).collect(),
            followed: &self.followed(&name),
            works: &works,
            fenced: &fenced,
            fleet: &fleet,
            now: self.started.elapsed(),
        };
        let mut decision = decide(&input);
        let written = write_works(&name, &input, &stored, &mut decision, writer).await;
        if written.as_ref().is_err_and(rest::Error::is_conflict) {
            return Ok(Next::After(Duration::from_millis(10)));
        }
        let is_federated = decision.policy.is_some() || !decision.works.is_empty();
        self.publish(id, object.as_deref(), is_federated.then(|| placed(&input, &decision)), writer).await?;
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
        match store(writer, stored, key, "status", new.as_ref().map(encode)).await {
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
            && let Err(error) = store(writer, stored.get(cluster).cloned(), key, "spec", wanted.map(encode)).await
        {
            let message = format!("the hub cannot store the Work for {cluster}: {error}");
            decision.problems.push(problem("Rejected", manifest::without_secrets(input.id, &message), decision.policy));
            result = Err(error);
        }
    }
    result
}
