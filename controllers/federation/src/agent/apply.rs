//! Carries out one Work in the member, with server-side apply.
//!
//! Guarantees: an object without the Work's label is never changed unless the Work adopts it. Every write has a precondition, so
//! that also holds for an object that appears meanwhile.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_client::rest::{self, DeleteOptions, Error, Propagation, found};
use fairlead_federation_api::{ObjectId, short_hash};
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::PersistentVolumeClaim;
use fairlead_typed::policy_v1::PodDisruptionBudget;
use fairlead_typed::rbac_v1::{ClusterRole, Role};
use fairlead_typed::{IntOrString, Kind as _, metadata};

use super::{Agent, Confirmed, fence};
use crate::kinds::{Order, SOURCE_UID, WORK_LABEL, WorkSpec, WorkStatus, as_kind, edit_as, is_kind};
use crate::plan::{manifest, ordinals, readiness, sum};
use crate::{MANAGER, planted};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After a rejection, since nothing announces that its cause is gone. Also for a status that depends on other objects.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The last order that was applied, and hashes of the request and the result. The object has drifted if its hash differs.
pub(super) struct Applied {
    order: Arc<Confirmed>,
    request: String,
    fingerprint: String,
}

fn fingerprint(object: &Object) -> String {
    let mut fields = object.fields.clone();
    fields.remove("status");
    fields.map_entry("metadata").retain(|field, _| ["uid", "labels", "annotations"].contains(&field));
    short_hash(&json::to_string(&fields.into()))
}

pub(super) fn failure(reason: &str, message: impl Into<String>) -> WorkStatus {
    WorkStatus { reason: reason.into(), message: message.into(), ..WorkStatus::default() }
}

/// Whether trying again at once will not help.
fn is_rejection(error: &Error) -> bool {
    error.status().is_some_and(|status| ![409, 429, 503, 504].contains(&status.code))
}

pub(super) fn is_ours(object: &Object, work: &str) -> bool {
    metadata(object).labels().get(WORK_LABEL) == Some(work)
}

/// Whether it was made from the Work's object, and not from an earlier one of that name.
pub(super) fn has_source(object: &Object, spec: &WorkSpec) -> bool {
    metadata(object).annotations().get(SOURCE_UID) == Some(&spec.source_uid)
}

/// Whether an update was rejected only for fields that cannot change.
fn is_immutable(error: &Error) -> bool {
    let details = error.status().filter(|status| status.code == 422).and_then(|status| status.details.as_ref());
    let is_fixed =
        |message: &str| ["field is immutable", "updates to statefulset spec"].iter().any(|it| message.contains(it));
    details.is_some_and(|it| !it.causes.is_empty() && it.causes.iter().all(|cause| is_fixed(&cause.message)))
}

fn unbound(object: &Object) -> Option<&PersistentVolumeClaim> {
    as_kind::<PersistentVolumeClaim>(object).filter(|claim| claim.status().phase() != "Bound")
}

/// The previous version may still run.
fn rejected(message: String, live: Option<&Object>, spec: &WorkSpec) -> WorkStatus {
    let last = live.map(|live| readiness::assess(live, &spec.served.replicas_path)).unwrap_or_default();
    WorkStatus { reason: "Rejected".into(), message, observed: false, ready: false, ..last }
}

pub(super) fn owns_claim(claim: &str, action: &str, status: WorkStatus) -> WorkStatus {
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
    let replicas = replicas.or(spec.replicas).max(spec.replicas_min);
    manifest::set_replicas(&mut object, path, replicas);
    edit_as(&mut object, |set: &mut StatefulSet| {
        // Its controller cannot tell why the replicas fall, so the agent deletes the claims of a user's scale-down itself.
        if !(planted::is(planted::REUSE_DESTROYS) && live.is_some_and(|live| !has_source(live, spec))) {
            set.spec_mut().persistent_volume_claim_retention_policy_mut().set_when_scaled("Retain");
        }
        let partition = ordinals::partition(spec, manifest::partition(set));
        if partition != manifest::partition(set) {
            set.spec_mut().update_strategy_mut().rolling_update_mut().set_partition(partition);
        }
    });
    if let Some(count) = spec.min_available {
        edit_as(&mut object, |budget: &mut PodDisruptionBudget| {
            budget.spec_mut().clear_max_unavailable();
            budget.spec_mut().set_min_available(IntOrString::Int(count));
        });
    }
    // Only a bound claim can grow.
    if let Some(size) = live.and_then(unbound).map(|claim| claim.spec().resources().clone()) {
        edit_as(&mut object, |claim: &mut PersistentVolumeClaim| claim.spec_mut().set_resources(size));
    }
    // No object has version 1, so an apply with it can only create.
    object.set_resource_version(live.map_or("1", Object::resource_version));
    Some(object).filter(|object| ObjectId::of(object) == spec.object)
}

impl Agent {
    pub(super) async fn carry_out(&self, name: String) -> Result<(), Error> {
        let Some(order) = self.order(&name) else {
            self.applied.lock().remove(&name);
            if self.outcomes.lock().remove(&name).is_some() {
                self.orphans_changed.notify_one();
            }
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
        if is_kind::<Role>(id) || is_kind::<ClusterRole>(id) {
            self.enqueue_bindings(&name);
        }
        if spec.is_released() {
            self.orphans_changed.notify_one();
        }
        status.observed_generation = order.generation;
        self.outcomes.lock().insert(name.clone(), (order, status));
        self.to_report.add(name);
        Ok(())
    }

    async fn apply(&self, name: &str, order: &Arc<Confirmed>, api: &rest::Api) -> Result<WorkStatus, Error> {
        let (spec, live) = (&order.spec, found(api.get(&order.spec.object.name).await)?);
        if live.as_ref().is_none_or(|live| live.deletion_timestamp().is_some())
            && let Some(status) = self.finished(name, order)
        {
            return Ok(status);
        }
        if let Some(live) = &live {
            // `kubectl replace` drops the label, which is drift too, but such an object cannot be told from the member's own.
            if !is_ours(live, name) && !spec.adopt {
                let message =
                    "it exists and is not the federation's; to take it over, select it with a policy that has adopt";
                return Ok(WorkStatus { gated: Some(false), ..failure("NotAdopted", message) });
            }
            if live.deletion_timestamp().is_some() {
                self.to_apply.add_after(name.into(), POLL_INTERVAL);
                return Ok(WorkStatus::default());
            }
            if let Some(job) = as_kind::<Job>(live).filter(|job| is_ours(job, name) && !has_source(job, spec)) {
                return self.replace_earlier_job(name, api, job).await;
            }
        }
        let Some(mut object) = wanted(name, spec, api, live.as_ref()) else {
            return Ok(failure("Rejected", "the Work has no valid manifest"));
        };
        let unchecked = self.limit_subjects(spec, &mut object, live.as_ref()).await?;
        let request = fingerprint(&object);
        let is_unchanged = |live: &Object| {
            let is_same = |last: &Applied| last.fingerprint == fingerprint(live) || planted::is(planted::DRIFT_IGNORED);
            self.applied
                .lock()
                .get(name)
                .is_some_and(|it| it.order.spec == *spec && it.request == request && is_same(it))
        };
        let live = match live {
            Some(live) if is_unchanged(&live) => live,
            live => match self.write(name, spec, api, object, live.as_ref()).await? {
                Ok(live) => {
                    let applied = Applied { order: Arc::clone(order), request, fingerprint: fingerprint(&live) };
                    self.applied.lock().insert(name.into(), applied);
                    live
                }
                Err(status) => return Ok(status),
            },
        };
        self.watch(api.resource());
        match unchecked {
            Some(message) => Ok(failure("RoleNotChecked", message)),
            None => self.follow_up(name, spec, &live).await,
        }
    }

    /// The last status of a Job that has finished here. Its deletion is no drift: creating it again would run it again.
    fn finished(&self, name: &str, order: &Confirmed) -> Option<WorkStatus> {
        let known = self.outcomes.lock().get(name).map(|(_, status)| status.clone());
        let last = known.unwrap_or_else(|| order.reported.lock().clone());
        let is_finished = !last.finished_source.is_empty() && last.finished_source == order.spec.source_uid;
        is_finished.then(|| WorkStatus { reason: String::new(), message: String::new(), ..last })
    }

    /// The member has kept `job`, and the hub now has a new one of its name, which must not pass for done.
    async fn replace_earlier_job(&self, name: &str, api: &rest::Api, job: &Job) -> Result<WorkStatus, Error> {
        if !sum::has_finished(job) {
            return Ok(failure("EarlierJobRuns", "an earlier Job of this name has not finished in the member"));
        }
        let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::of(job) };
        found(api.delete(job.name(), &options).await)?;
        self.to_apply.add_after(name.into(), POLL_INTERVAL);
        Ok(WorkStatus::default())
    }

    /// Returns the member's object, or the status that says why it is not as wanted.
    async fn write(
        &self,
        name: &str,
        spec: &WorkSpec,
        api: &rest::Api,
        mut object: Object,
        live: Option<&Object>,
    ) -> Result<Result<Object, WorkStatus>, Error> {
        if let Some((reason, message)) = self.ensure_namespace(spec).await? {
            let last = rejected(message, live.filter(|live| has_source(live, spec)), spec);
            return Ok(Err(WorkStatus { reason: reason.into(), ..last }));
        }
        let path = &spec.served.replicas_path;
        if let Some(live) = live.filter(|_| spec.served.custom)
            && let Some(running) = manifest::replicas(live, path)
            && !(manifest::replicas(&object, path).unwrap_or(0)..running).all(|at| spec.scaled_down.contains(&at))
            && let Some(claim) = self.claim_of_replicas(live).await?
        {
            manifest::set_replicas(&mut object, path, Some(running));
            let status = readiness::assess(&api.apply(&object, MANAGER, true).await?, path);
            return Ok(Err(owns_claim(&claim, "scale it down", status)));
        }
        let orphan =
            live.filter(|it| it.kind.group == StatefulSet::GROUP && is_ours(it, name) && !has_source(it, spec));
        match (api.apply(&object, MANAGER, true).await, orphan) {
            // The user has orphaned its pods and created it anew to change such a field, so the same is done here.
            (Err(error), Some(orphan)) if is_immutable(&error) => {
                self.label_children(name, orphan).await?;
                let options = DeleteOptions { propagation: Some(Propagation::Orphan), ..DeleteOptions::of(orphan) };
                found(api.delete(orphan.name(), &options).await)?;
                self.to_apply.add_after(name.into(), POLL_INTERVAL);
                Ok(Err(WorkStatus::default()))
            }
            (written, _) => written.map(Ok),
        }
    }

    /// Completes a scale-down, and returns the status of an object that is applied.
    async fn follow_up(&self, name: &str, spec: &WorkSpec, live: &Object) -> Result<WorkStatus, Error> {
        let mut status = readiness::assess(live, &spec.served.replicas_path);
        if let Some(set) = as_kind::<StatefulSet>(live) {
            self.mark_claims(name, spec, set, set.spec().replicas().unwrap_or(1)).await?;
        }
        if let Some(set) = as_kind(live).filter(|_| !spec.scaled_down.is_empty()) {
            status.scaling_down = !(status.observed && self.destroy_claims(set, spec).await?);
        }
        status.draining = as_kind(live).is_some_and(|budget| self.caches.is_draining(budget));
        status.ready &= !unbound(live).is_some_and(|claim| self.caches.is_mounted(claim));
        if status.scaling_down {
            self.to_apply.add_after(name.into(), POLL_INTERVAL);
        } else if spec.role.is_some() || spec.min_available.is_some() || unbound(live).is_some() {
            self.to_apply.add_after(name.into(), RETRY_INTERVAL);
        }
        let Some(fence) = spec.at_most_one else { return Ok(status) };
        let mut obstacle = None;
        if status.observed {
            obstacle =
                self.ungated(name, live).await?.filter(|_| !(status.ready && planted::is(planted::READY_IS_GATED)));
            status.gated = Some(obstacle.is_none());
        }
        if !status.ready && self.link.borrow().as_ref().is_some_and(|link| !fence::may_start(link, spec)) {
            obstacle = Some(format!("its pods start once the member has been connected for {} s", fence.seconds));
        }
        Ok(match obstacle {
            Some(message) => WorkStatus { reason: "WaitingForFence".into(), message, ready: false, ..status },
            None => status,
        })
    }
}
