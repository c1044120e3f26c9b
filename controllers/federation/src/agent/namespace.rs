//! Creates an object's namespace in the member, with the Pod Security labels that it has on the hub.
//!
//! The hub runs no pods, so only a member can enforce them. A namespace or a label that is the member's own is never changed.

use fairlead_client::rest::Error;
use fairlead_client::typed::Api;
use fairlead_federation_api::ObjectId;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Namespace;

use super::Agent;
use crate::kinds::{SOURCE_UID, WORK_LABEL, WorkSpec};
use crate::plan::manifest::pod_security;

/// Not the manager of Works, whose fields of a placed Namespace an apply would remove.
const MANAGER: &str = "fairlead-federation-namespace";
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";

fn strictness(level: Option<&str>) -> u8 {
    match level {
        None | Some("privileged") => 0,
        Some("baseline") => 1,
        Some(_) => 2,
    }
}

impl Agent {
    /// Returns why the object must not be applied, if its pods would escape the hub's level.
    pub(super) async fn ensure_namespace(&self, spec: &WorkSpec) -> Result<Option<String>, Error> {
        let (api, name) = (Api::<Namespace>::new(self.client()), &spec.object.namespace);
        if name.is_empty() {
            return Ok(None);
        }
        let mut wanted = Namespace::named("", name);
        let work = ObjectId::of(&wanted).record_name();
        wanted.meta_mut().set_labels(spec.pod_security.clone());
        // With the label, a policy that selects the Namespace later needs no adoption.
        wanted.meta_mut().labels_mut().insert(WORK_LABEL, work.as_str());
        let Some(live) = api.get(name).await? else {
            // No object has version 1, so this can only create.
            wanted.set_resource_version("1");
            return api.untyped().apply(&wanted, MANAGER, false).await.map(|_| None);
        };
        if live.label(WORK_LABEL) == Some(&work) && pod_security(&live) != spec.pod_security {
            wanted.set_uid(live.uid());
            match api.untyped().apply(&wanted, MANAGER, false).await {
                Err(error) if error.is_conflict() => {}
                result => return result.map(|_| None),
            }
        }
        // An override policy may lower the level of a placed Namespace.
        let is_placed = live.annotation(SOURCE_UID).is_some() && self.order(&work).is_some();
        let level = spec.pod_security.get(ENFORCE).filter(|_| spec.workload && !is_placed);
        let missed = level.filter(|level| strictness(live.label(ENFORCE)) < strictness(Some(level)));
        Ok(missed.map(|level| format!("its namespace {name} enforces less than the hub's; label it {ENFORCE}={level}")))
    }
}
