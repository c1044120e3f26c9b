//! Carries out one Work in the member, with server-side apply.
//!
//! Guarantees: an object without the Work's label is never changed unless the Work adopts it. Every write has a precondition, so
//! that also holds for an object that appears meanwhile.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Informer, InformerOptions, Processor};
use fairlead_client::rest::{self, DeleteOptions, Error, ListOptions, Propagation};
use fairlead_client::typed::{Api, resource};
use fairlead_federation_api::{ObjectId, short_hash};
use fairlead_typed::apps_v1::{DaemonSet, Deployment, StatefulSet};
use fairlead_typed::core_v1::{Namespace, Pod};
use fairlead_typed::{Kind as _, metadata};
use tokio_util::task::AbortOnDropHandle;

use super::{Agent, Confirmed, claims, fence};
use crate::kinds::{AT_MOST_ONE, Order, SOURCE_UID, WORK_LABEL, WorkSpec, WorkStatus, as_kind, edit_as};
use crate::plan::{manifest, readiness};
use crate::{MANAGER, found, lock, planted};

const ORPHANS_MAX: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After a rejection, since nothing announces that its cause is gone.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The last order that was applied, and a hash of the result. The object has drifted if its hash differs.
pub(super) struct Applied {
    order: Arc<Confirmed>,
    fingerprint: String,
}

fn fingerprint(object: &Object) -> String {
    let mut fields = object.fields.clone();
    fields.remove("status");
    fields.map_entry("metadata").retain(|field, _| ["uid", "labels", "annotations"].contains(&field));
    short_hash(&manifest::to_json(&fields.into()))
}

fn failure(reason: &str, message: impl Into<String>) -> WorkStatus {
    WorkStatus { reason: reason.into(), message: message.into(), ..WorkStatus::default() }
}

/// Whether trying again at once will not help.
fn is_rejection(error: &Error) -> bool {
    error.status().is_some_and(|status| ![409, 429, 503, 504].contains(&status.code))
}

fn is_ours(object: &Object, work: &str) -> bool {
    metadata(object).labels().get(WORK_LABEL) == Some(work)
}

/// The previous version may still run.
fn rejected(message: String, live: Option<&Object>, spec: &WorkSpec) -> WorkStatus {
    let last = live.map(|live| readiness::assess(live, &spec.served.replicas_path)).unwrap_or_default();
    WorkStatus { reason: "Rejected".into(), message, observed: false, ready: false, ..last }
}

fn owns_claim(claim: &str, action: &str, status: WorkStatus) -> WorkStatus {
    let message = format!("it owns the claim {claim}, whose data does not move; {action} in the member");
    WorkStatus { reason: "OwnsClaims".into(), message, ..status }
}

/// The object to apply.
fn wanted(name: &str, spec: &WorkSpec, api: &rest::Api, live: Option<&Object>) -> Option<Object> {
    let mut object = Object { kind: api.resource().gvk(), fields: manifest::from_json(&spec.manifest)? };
    object.metadata_mut().map_entry("labels").insert(WORK_LABEL, name);
    object.metadata_mut().map_entry("annotations").insert(SOURCE_UID, spec.source_uid.as_str());
    let path = &spec.served.replicas_path;
    // An autoscaler scales neither to zero nor from it.
    let scaled = live.filter(|_| spec.autoscaled && spec.replicas != Some(0));
    let replicas = scaled.and_then(|live| manifest::replicas(live, path)).filter(|count| *count > 0);
    manifest::set_replicas(&mut object, path, replicas.or(spec.replicas));
    if spec.keep_claims {
        edit_as(&mut object, claims::retain_when_scaled);
    }
    // No object has version 1, so an apply with it can only create.
    object.set_resource_version(live.map_or("1", Object::resource_version));
    Some(object).filter(|object| ObjectId::of(object) == spec.object)
}

impl Agent {
    pub(super) async fn carry_out(&self, name: String) -> Result<(), Error> {
        let Some(order) = self.order(&name) else {
            lock(&self.applied).remove(&name);
            lock(&self.outcomes).remove(&name);
            return Ok(());
        };
        let (spec, id) = (&order.spec, &order.spec.object);
        let api = self.client().api(&spec.served.resource(&id.group, &id.kind)).keeping_unknown().within(&id.namespace);
        let result = match spec.order {
            Order::Apply => self.apply(&name, &order, &api).await,
            Order::Delete => self.delete(&name, spec, &api).await,
        };
        let mut status = match result {
            Err(error) if error.is_not_found() && error.status().is_some_and(|it| !it.message.contains('"')) => {
                failure("KindMissing", format!("it does not serve {} of {}", id.kind, api.resource().group_version))
            }
            Err(error) if is_rejection(&error) => {
                let live = api.get(&id.name).await.ok().filter(|live| is_ours(live, &name));
                rejected(manifest::without_secrets(id, &error.to_string()), live.as_ref(), spec)
            }
            result => result?,
        };
        if !status.reason.is_empty() {
            self.metrics.families.failures.with_label_values(&[&*status.reason]).inc();
            self.to_apply.add_after(name.clone(), RETRY_INTERVAL);
        }
        status.observed_generation = order.generation;
        lock(&self.outcomes).insert(name.clone(), (order, status));
        self.to_report.add(name);
        Ok(())
    }

    async fn apply(&self, name: &str, order: &Arc<Confirmed>, api: &rest::Api) -> Result<WorkStatus, Error> {
        let (spec, live) = (&order.spec, found(api.get(&order.spec.object.name).await)?);
        if let Some(live) = &live {
            // `kubectl replace` drops the label, which is drift too, but such an object cannot be told from the member's own.
            if !is_ours(live, name) && !spec.adopt {
                return Ok(failure(
                    "NotAdopted",
                    "it exists and is not the federation's; to take it over, select it with a policy that has adopt",
                ));
            }
            if live.deletion_timestamp().is_some() {
                self.to_apply.add_after(name.into(), POLL_INTERVAL);
                return Ok(WorkStatus::default());
            }
        }
        let is_unchanged = |live: &Object| {
            let is_same = |last: &Applied| last.fingerprint == fingerprint(live) || planted::is(planted::DRIFT_IGNORED);
            lock(&self.applied).get(name).is_some_and(|last| last.order.spec == *spec && is_same(last))
        };
        let live = match live {
            Some(live) if is_unchanged(&live) => live,
            live => {
                let Some(mut object) = wanted(name, spec, api, live.as_ref()) else {
                    return Ok(failure("Rejected", "the Work has no valid manifest"));
                };
                if let Some(message) = self.ensure_namespace(spec).await? {
                    return Ok(rejected(message, live.as_ref(), spec));
                }
                let path = &spec.served.replicas_path;
                if let Some(live) = live.filter(|_| spec.keep_claims && spec.served.custom)
                    && manifest::replicas(&object, path) < manifest::replicas(&live, path)
                    && let Some(claim) = self.owned_claim(&live).await?
                {
                    manifest::set_replicas(&mut object, path, manifest::replicas(&live, path));
                    let status = readiness::assess(&api.apply(&object, MANAGER, true).await?, path);
                    return Ok(owns_claim(&claim, "scale it down", status));
                }
                let live = api.apply(&object, MANAGER, true).await?;
                lock(&self.applied)
                    .insert(name.into(), Applied { order: Arc::clone(order), fingerprint: fingerprint(&live) });
                live
            }
        };
        self.watch(api.resource());
        let mut status = readiness::assess(&live, &spec.served.replicas_path);
        if let Some(fence) = spec.at_most_one.filter(|_| !status.ready)
            && self.link.borrow().as_ref().is_some_and(|link| !fence::may_start(link, spec))
        {
            status.reason = "WaitingForFence".into();
            status.message = format!("its pods start once the member has been connected for {} s", fence.seconds);
        }
        Ok(status)
    }

    async fn delete(&self, name: &str, spec: &WorkSpec, api: &rest::Api) -> Result<WorkStatus, Error> {
        let is_meant = |live: &Object| {
            is_ours(live, name) && metadata(live).annotations().get(SOURCE_UID) == Some(&spec.source_uid)
        };
        let mut live = found(api.get(&spec.object.name).await)?.filter(is_meant);
        if let Some(object) = live.as_ref().filter(|live| live.deletion_timestamp().is_none()) {
            if spec.keep_claims
                && spec.served.custom
                && let Some(claim) = self.owned_claim(object).await?
            {
                return Ok(owns_claim(&claim, "delete it", WorkStatus::default()));
            }
            if let Some(set) = as_kind(object).filter(|_| spec.keep_claims)
                && !self.release_claims(set).await?
            {
                self.to_apply.add_after(name.into(), POLL_INTERVAL);
                return Ok(WorkStatus::default());
            }
            // A workload stays until its pods are gone, and so do the objects that follow it.
            let has_pods = manifest::pod_spec(object).is_some();
            let propagation = Some(if has_pods { Propagation::Foreground } else { Propagation::Background });
            live = found(api.delete(object.name(), &DeleteOptions { propagation, ..DeleteOptions::of(object) }).await)?
                .flatten();
        }
        let mut deleted = live.is_none();
        if spec.at_most_one.is_some() {
            let mut options = ListOptions::default();
            options.selection.labels = format!("{AT_MOST_ONE}={name}");
            let mut pods = Api::<Pod>::new(self.client()).within(&spec.object.namespace).list(&options).await?;
            pods.retain(|pod| !pod.is_finished() && !fence::is_gated(pod));
            if let Some(message) = self.unconfirmed(&pods) {
                return Ok(failure("WaitingForFence", message));
            }
            deleted &= pods.is_empty();
        }
        if !deleted {
            self.to_apply.add_after(name.into(), POLL_INTERVAL);
        }
        Ok(WorkStatus { deleted, ..WorkStatus::default() })
    }

    /// What a restored hub has forgotten, or a policy has kept: among workloads, and the kinds that have had a Work.
    pub(super) fn orphans(&self) -> Vec<String> {
        [resource::<Deployment>(), resource::<StatefulSet>(), resource::<DaemonSet>()]
            .iter()
            .for_each(|it| self.watch(it));
        let mut orphans = Vec::new();
        // Namespaces are created without a Work.
        for (resource, (lister, _)) in lock(&self.watches).iter().filter(|(it, _)| it.kind != Namespace::KIND) {
            for object in lister.list() {
                let id =
                    ObjectId::new(&resource.group_version.group, &resource.kind, object.namespace(), object.name());
                let label = metadata(&object).labels().get(WORK_LABEL).unwrap_or_default();
                if self.order(label).is_none() && label == id.record_name() {
                    orphans.push(if id.namespace.is_empty() {
                        id.to_string()
                    } else {
                        format!("{id} in {}", id.namespace)
                    });
                }
            }
        }
        orphans.sort();
        orphans.truncate(ORPHANS_MAX);
        orphans
    }

    /// Makes sure that changes of the federation's objects of a resource are noticed.
    fn watch(&self, resource: &rest::Resource) {
        lock(&self.watches).entry(resource.clone()).or_insert_with(|| {
            let mut options = InformerOptions::default();
            options.selection.labels = WORK_LABEL.into();
            let informer = Informer::new(self.client().api(resource).metadata(), options);
            let (queue, stop) = (self.to_apply.clone(), self.context.shutdown().clone());
            let (group, kind) = (resource.group_version.group.clone(), resource.kind.clone());
            let known: Vec<String> = lock(&self.orders).keys().cloned().collect();
            let lister = informer.lister();
            let task = fairlead_task::spawn(async move {
                let (mut handlers, changed) = (Processor::default(), queue.clone());
                handlers.add(informer.changes(None), move |delta| {
                    changed.add(
                        ObjectId::new(&group, &kind, delta.object().namespace(), delta.object().name()).record_name(),
                    );
                });
                // An object that is deleted before the first list causes no event.
                let check = async {
                    informer.synced().await;
                    known.into_iter().for_each(|name| queue.add(name));
                };
                tokio::join!(informer.run(stop), check);
            });
            (lister, AbortOnDropHandle::new(task))
        });
    }
}
