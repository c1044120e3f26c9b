//! A ReplicaSet without pods for each Deployment on the hub. Helm 3 waits for the ready replicas of the ReplicaSet that has the
//! Deployment's template, and not for the Deployment's own status.

use fairlead_api::json;
use fairlead_client::controller::{Next, Writer};
use fairlead_client::rest::Error;
use fairlead_client::typed::Delta;
use fairlead_federation_api::{ObjectId, short_hash};
use fairlead_typed::apps_v1::{Deployment, ReplicaSet, ReplicaSetStatus};
use fairlead_typed::{Kind as _, Struct as _};

use super::{Hub, Outcome, Task};
use crate::kinds::SHADOW;

fn shadow(deployment: &Deployment) -> ReplicaSet {
    let template = deployment.spec().template();
    let hash = short_hash(&format!("{}{}", deployment.uid(), json::to_string(&template.as_map().clone().into())));
    let mut set = ReplicaSet::named(deployment.namespace(), &format!("{:.240}-{hash:.10}", deployment.name()));
    set.meta_mut().set_labels(template.metadata().labels().iter().chain([(SHADOW, "true")]));
    set.meta_mut().set_owner_references([deployment.controller_reference()]);
    set.spec_mut().set_replicas(deployment.spec().replicas().unwrap_or(1));
    set.spec_mut().set_selector(deployment.spec().selector().cloned().unwrap_or_default());
    set.spec_mut().set_template(template.clone());
    set
}

fn is_orphaned_shadow(set: &ReplicaSet) -> bool {
    set.label(SHADOW).is_some() && set.controller().is_none()
}

impl Hub {
    pub(super) fn shadow_changed(&self, delta: &Delta<ReplicaSet>) {
        if let Delta::Deleted(set) = delta
            && let Some(owner) = set.controller()
        {
            self.queue.add(Task::Object(ObjectId::new("apps", "Deployment", set.namespace(), owner.name())));
        } else if is_orphaned_shadow(delta.object()) {
            self.queue.add(Task::Shadow(delta.object().namespace().into(), delta.object().name().into()));
        }
    }

    pub(super) async fn remove_shadow(&self, namespace: &str, name: &str, writer: &Writer) -> Outcome {
        if let Some(set) = self.replica_sets.named(namespace, name).filter(|set| is_orphaned_shadow(set)) {
            writer.delete(&*set).await?;
        }
        Ok(Next::Done)
    }

    pub(super) async fn sync_shadow(&self, deployment: &Deployment, writer: &Writer) -> Result<(), Error> {
        let wanted = shadow(deployment);
        for old in self.replica_sets.controlled_by(deployment).iter().filter(|old| old.name() != wanted.name()) {
            writer.delete(&**old).await?;
        }
        let mut set = match self.replica_sets.named(wanted.namespace(), wanted.name()) {
            None => writer.create(&wanted).await?,
            Some(set) if set.spec().replicas() == wanted.spec().replicas() => set.to_mut(),
            Some(set) => writer.update(&set.to_mut().with_spec(wanted.spec().clone())).await?,
        };
        let sum = deployment.status();
        if sum.observed_generation() == deployment.generation() {
            // The pods of older templates may be the ready ones.
            let ready = (sum.ready_replicas() - (sum.replicas() - sum.updated_replicas())).max(0);
            let (old, new) = (set.status(), (set.generation(), sum.updated_replicas(), ready));
            if (old.observed_generation(), old.replicas(), old.ready_replicas()) != new {
                let status = ReplicaSetStatus::default().with_observed_generation(new.0).with_replicas(new.1);
                set.set_status(status.with_ready_replicas(ready));
                writer.update_status(&set).await?;
            }
        }
        Ok(())
    }
}
