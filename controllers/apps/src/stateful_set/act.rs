//! Writes the pods and claims of a StatefulSet and records its events.

use fairlead_client::controller::{Error, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Cached, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::core_v1::{EmbeddedPersistentVolumeClaim, PersistentVolumeClaim, Pod};

use super::claims::{self, Retention};
use super::identity;
use super::plan::{Action, Members};
use crate::pods::slow_start;
use crate::template;

/// A verb in event messages, with the reasons for success and failure.
struct Verb(&'static str, &'static str, &'static str);

const CREATE: Verb = Verb("Create", "SuccessfulCreate", "FailedCreate");
const UPDATE: Verb = Verb("Update", "SuccessfulUpdate", "FailedUpdate");
const DELETE: Verb = Verb("Delete", "SuccessfulDelete", "FailedDelete");

pub(super) struct Actor<'a> {
    pub(super) set: &'a StatefulSet,
    pub(super) members: &'a Members<'a>,
    pub(super) claims: &'a Lister<PersistentVolumeClaim>,
    pub(super) writer: &'a Writer,
    pub(super) recorder: &'a Recorder,
}

impl Actor<'_> {
    pub(super) async fn act(&self) -> Result<(), Error> {
        // A surplus pod must own its claims before it is deleted.
        self.apply_retention_policy().await?;
        let actions = self.members.actions();
        // A pod that got its claims in an earlier reconcile takes them with it, even if the set has grown again since.
        if claims::deletes_when_scaled(self.set) && actions.iter().any(|action| matches!(action, Action::Delete(_))) {
            self.confirm_spec().await?;
        }
        let performed = slow_start(actions.into_iter().map(|action| self.perform(action)).collect()).await;
        performed.and(self.repair().await)
    }

    /// Fails unless the server has the cached spec.
    async fn confirm_spec(&self) -> Result<(), Error> {
        let live = self.writer.read::<StatefulSet>(self.set.namespace(), self.set.name()).await?;
        if live.is_none_or(|live| live.uid() != self.set.uid() || live.generation() != self.set.generation()) {
            return Err(Error::Other(format!("StatefulSet {} has changed since it was cached", self.set.name())));
        }
        Ok(())
    }

    fn claim(&self, template: &EmbeddedPersistentVolumeClaim, ordinal: i64) -> Option<Cached<PersistentVolumeClaim>> {
        self.claims.named(self.set.namespace(), &claims::name(self.set, template, ordinal))
    }

    async fn apply_retention_policy(&self) -> Result<(), Error> {
        let mut changes = Vec::new();
        for template in self.set.spec().volume_claim_templates() {
            for (&ordinal, member) in &self.members.by_ordinal {
                let claim = self.claim(template, ordinal);
                let change = claim.and_then(|claim| claims::apply_policy(self.set, member.pod, ordinal, &claim));
                changes.extend(change.map(|change| (member.pod, change)));
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        // An owner reference decides whether data is deleted, so it must not follow from an outdated spec.
        self.confirm_spec().await?;
        for (pod, Retention { claim, has_conflict }) in changes {
            if has_conflict {
                // The misspelling is upstream's.
                let message = format!(
                    "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a manging controller, the \
                     retention policy is ignored for this claim",
                    claim.name()
                );
                self.record(Severity::Warning, "ConflictingController", message);
            }
            if let Err(error) = self.writer.update(&claim).await {
                return self.report(&UPDATE, pod.name(), Err(error.into()));
            }
        }
        Ok(())
    }

    /// Restores identity labels, and the claims of pods that cannot start without them.
    async fn repair(&self) -> Result<(), Error> {
        for (&ordinal, member) in self.members.by_ordinal.range(identity::ordinals(self.set)) {
            let pod = member.pod;
            if !pod.is_active() {
                continue;
            }
            if pod.status().phase() == "Pending" {
                self.create_claims(ordinal).await?;
            }
            if let Some(relabeled) = identity::relabeled(pod, ordinal) {
                let result = self.writer.patch(pod, &relabeled).await;
                self.report(&UPDATE, pod.name(), result.map(drop).map_err(Error::from))?;
            }
        }
        Ok(())
    }

    async fn perform(&self, action: Action<'_>) -> Result<(), Error> {
        match action {
            Action::Delete(pod) => self.report(&DELETE, pod.name(), self.writer.delete(pod).await.map_err(Error::from)),
            Action::Create { ordinal, is_updated } => self.create_pod(ordinal, is_updated).await,
        }
    }

    async fn create_pod(&self, ordinal: i64, is_updated: bool) -> Result<(), Error> {
        let pod = self.new_pod(ordinal, is_updated)?;
        let is_doomed = self.set.spec().volume_claim_templates().iter().any(|template| {
            self.claim(template, ordinal).is_some_and(|claim| claims::awaits_collection(self.set, &claim, pod.name()))
        });
        // The claim's deletion queues the set again.
        if is_doomed {
            return Ok(());
        }
        let result = match self.create_claims(ordinal).await {
            Ok(()) => self.writer.create(&pod).await.map(drop).map_err(Error::from),
            failed => failed,
        };
        self.report(&CREATE, pod.name(), result)
    }

    fn new_pod(&self, ordinal: i64, is_updated: bool) -> Result<Pod, Error> {
        let (latest, current) = (self.members.history.latest.name(), self.members.current);
        if is_updated || current.name() == latest {
            return Ok(identity::new_pod(self.set, ordinal, self.set.spec().template(), latest));
        }
        let template = current.data().and_then(template::from_patch);
        let template = template
            .ok_or_else(|| Error::Other(format!("ControllerRevision {} holds no pod template", current.name())))?;
        Ok(identity::new_pod(self.set, ordinal, &template, current.name()))
    }

    async fn create_claims(&self, ordinal: i64) -> Result<(), Error> {
        for template in self.set.spec().volume_claim_templates() {
            match self.claim(template, ordinal) {
                Some(claim) if claim.is_terminating() => {
                    return Err(Error::Other(format!("pvc {} is being deleted", claim.name())));
                }
                Some(_) => {}
                None => self.create_claim(&claims::new_claim(self.set, template, ordinal), ordinal).await?,
            }
        }
        Ok(())
    }

    async fn create_claim(&self, claim: &PersistentVolumeClaim, ordinal: i64) -> Result<(), Error> {
        let name = claim.name();
        let pod = format!("Pod {} in StatefulSet {}", identity::pod_name(self.set, ordinal), self.set.name());
        match self.writer.create(claim).await {
            Ok(_) => {
                self.record(Severity::Normal, CREATE.1, format!("Create Claim {name} {pod} success"));
                Ok(())
            }
            Err(error) if error.is_already_exists() => Err(error.into()),
            Err(error) => {
                self.record(
                    Severity::Warning,
                    CREATE.2,
                    format!("Create Claim {name} for {pod} failed error: {error}"),
                );
                Err(Error::Other(format!("failed to create PVC {name}: {error}")))
            }
        }
    }

    /// Records the outcome of a write to a pod, unless it only shows that a cache was behind.
    fn report(&self, verb: &Verb, pod: &str, result: Result<(), Error>) -> Result<(), Error> {
        let subject = format!("{} Pod {pod} in StatefulSet {}", verb.0, self.set.name());
        match &result {
            Ok(()) => self.record(Severity::Normal, verb.1, format!("{subject} successful")),
            Err(Error::Request(error)) if error.is_already_exists() || error.is_conflict() => {}
            Err(error) => self.record(Severity::Warning, verb.2, format!("{subject} failed error: {error}")),
        }
        result
    }

    fn record(&self, severity: Severity, reason: &'static str, message: String) {
        self.recorder.record(&**self.set, severity, reason, message);
    }
}
