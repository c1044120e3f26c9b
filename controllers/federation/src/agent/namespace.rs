//! Creates an object's namespace in the member, with the Pod Security labels that it has on the hub.
//!
//! The hub runs no pods, so only a member can enforce them. A label that is the member's own is never changed.
//! A namespace records the UID of the hub's, and passes to another of that name only when it is empty.

use fairlead_api::object::Object;
use fairlead_client::rest::{DeleteOptions, Error, ListOptions, Patch, found};
use fairlead_client::typed::Api;
use fairlead_federation_api::ObjectId;
use fairlead_services::IMPORT_LABEL;
use fairlead_typed::core_v1::{Namespace, PersistentVolumeClaim, ServiceAccount};
use fairlead_typed::{Kind as _, metadata};

use super::Agent;
use crate::kinds::{NAMESPACE_UID, SOURCE_UID, WORK_LABEL, WorkSpec};
use crate::plan::manifest::pod_security;

/// Not the manager of Works, whose fields of a placed Namespace an apply would remove.
const MANAGER: &str = "fairlead-federation-namespace";
const CLOCK_SKEW_SECONDS_MAX: i64 = 10;
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
/// These hold neither data nor rights, and run nothing.
const HARMLESS_KINDS: [&str; 4] = ["Event", "Lease", "ResourceQuota", "LimitRange"];

/// Whether a new namespace would have it too. Any tenant can set the label of imports, so it counts only where the agent manages them.
pub(super) fn is_automatic(kind: &str, object: &Object, has_imports: bool) -> bool {
    let may_be_imported = has_imports && ["Service", "ServiceImport", "EndpointSlice"].contains(&kind);
    [("ServiceAccount", "default"), ("ConfigMap", "kube-root-ca.crt")].contains(&(kind, object.name()))
        || (may_be_imported && metadata(object).labels().contains_key(IMPORT_LABEL))
}

/// Whether it was made for another of the hub's namespaces. One of 0.3.0 has no UID, but is younger than the one that it was made for.
pub(super) fn has_earlier_tenant(live: &Namespace, spec: &WorkSpec) -> bool {
    match (live.annotation(NAMESPACE_UID), live.label(WORK_LABEL).and(live.creation_timestamp())) {
        (Some(uid), _) => !uid.is_empty() && uid != spec.namespace_uid,
        (None, made) => made.is_some_and(|made| Some(made.seconds + CLOCK_SKEW_SECONDS_MAX) < spec.namespace_created),
    }
}

fn strictness(level: Option<&str>) -> u8 {
    match level {
        None | Some("privileged") => 0,
        Some("baseline") => 1,
        Some(_) => 2,
    }
}

impl Agent {
    /// Something in a namespace that its next tenant must not get.
    async fn leftover(&self, namespace: &str) -> Result<Option<String>, Error> {
        let discovery = self.client().discover().await?;
        let offers = discovery.preferred().filter(|it| it.resource.namespaced && it.offers(&["list", "delete"]));
        let mut resources = Vec::from_iter(offers.map(|offer| &offer.resource));
        resources.retain(|resource| !HARMLESS_KINDS.contains(&&*resource.kind));
        resources.sort_by_key(|resource| resource.kind != PersistentVolumeClaim::KIND);
        for resource in resources {
            let list =
                self.client().api(resource).within(namespace).metadata().list_all(&ListOptions::default()).await?;
            if let Some(object) =
                list.items.iter().find(|object| !is_automatic(&resource.kind, object, self.settings.clusterset))
            {
                return Ok(Some(format!("{}/{}", resource.kind.to_lowercase(), object.name())));
            }
        }
        Ok(discovery.failures.first().map(|(version, _)| format!("unreadable objects of {version}")))
    }

    /// Has the member create its default ServiceAccount anew, since the earlier tenant may hold tokens of it.
    async fn revoke_tokens(&self, live: &Namespace) -> Result<(), Error> {
        let accounts = Api::<ServiceAccount>::new(self.client()).within(live.name());
        let Some(account) = accounts.get("default").await? else { return Ok(()) };
        // Another Work may have taken the namespace meanwhile.
        let latest = Api::<Namespace>::new(self.client()).get(live.name()).await?;
        if latest.is_some_and(|it| it.resource_version() == live.resource_version()) {
            found(accounts.delete(account.name(), &DeleteOptions::of(&account)).await)?;
        }
        Ok(())
    }

    /// Records the UID of the hub's namespace, or returns why this one cannot pass to it.
    async fn take_namespace(&self, live: &Namespace, spec: &WorkSpec) -> Result<Option<String>, Error> {
        let (name, uid, is_reused) = (live.name(), spec.namespace_uid.as_str(), has_earlier_tenant(live, spec));
        if uid.is_empty() || live.annotation(NAMESPACE_UID) == Some(uid) {
            return Ok(None);
        }
        if is_reused && let Some(object) = self.leftover(name).await? {
            return Ok(Some(format!(
                "its namespace {name} has {object} from an earlier namespace of that name on the hub; delete the namespace \
                 there, or annotate it with {NAMESPACE_UID}= to hand it over"
            )));
        }
        if is_reused {
            self.revoke_tokens(live).await?;
        }
        let mut patch = Namespace::default();
        patch.set_resource_version(live.resource_version());
        patch.meta_mut().annotations_mut().insert(NAMESPACE_UID, uid);
        Api::<Namespace>::new(self.client()).patch(name, &Patch::Merge(patch.into_object().fields)).await.map(|_| None)
    }

    /// Returns a reason and a message if the object would get an earlier tenant's namespace, or its pods escape the hub's level.
    pub(super) async fn ensure_namespace(&self, spec: &WorkSpec) -> Result<Option<(&'static str, String)>, Error> {
        let (api, name) = (Api::<Namespace>::new(self.client()), &spec.object.namespace);
        if name.is_empty() {
            return Ok(None);
        }
        let mut wanted = Namespace::named("", name);
        let work = ObjectId::of(&wanted).record_name();
        wanted.meta_mut().set_labels(spec.pod_security.clone());
        // With the label, a policy that selects the Namespace later needs no adoption.
        wanted.meta_mut().labels_mut().insert(WORK_LABEL, work.as_str());
        let live = match api.get(name).await? {
            Some(live) => live,
            None => {
                // No object has version 1, so this can only create.
                let mut new = wanted.clone();
                new.set_resource_version("1");
                Namespace::from_object(api.untyped().apply(&new, MANAGER, false).await?)
            }
        };
        if let Some(message) = self.take_namespace(&live, spec).await? {
            return Ok(Some(("NamespaceReused", message)));
        }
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
        let message = |level| format!("its namespace {name} enforces less than the hub's; label it {ENFORCE}={level}");
        Ok(missed.map(|level| ("Rejected", message(level))))
    }
}
