//! Carries out an order to delete. Unless it carries a user's own deletion, every claim stays.

use fairlead_api::object::Object;
use fairlead_client::rest::{self, DeleteOptions, Error, ListOptions, Propagation, found};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::Pod;

use super::apply::{POLL_INTERVAL, failure, has_source, is_ours, owns_claim};
use super::{Agent, fence};
use crate::kinds::{AT_MOST_ONE, WorkSpec, WorkStatus, as_kind};
use crate::plan::{claims, manifest};

impl Agent {
    pub(super) async fn delete(&self, name: &str, spec: &WorkSpec, api: &rest::Api) -> Result<WorkStatus, Error> {
        if claims::holds_data(&spec.object) && !spec.destroys_claims() {
            return Ok(WorkStatus { deleted: true, ..WorkStatus::default() });
        }
        let is_meant = |live: &Object| is_ours(live, name) && has_source(live, spec);
        let mut live = found(api.get(&spec.object.name).await)?.filter(is_meant);
        if let Some(object) = live.as_ref().filter(|live| live.deletion_timestamp().is_none()) {
            if let Some(set) = as_kind(object) {
                if !spec.destroys_claims() && !self.release_claims(set).await? {
                    self.to_apply.add_after(name.into(), POLL_INTERVAL);
                    return Ok(WorkStatus::default());
                }
                self.mark_claims(name, spec, set, 0).await?;
            }
            if !spec.deleted_by_user
                && let Some(claim) = self.owned_claim(object).await?
            {
                return Ok(owns_claim(&claim, "delete it", WorkStatus::default()));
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
}
