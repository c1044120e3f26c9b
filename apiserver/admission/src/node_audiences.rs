//! Whom a token may be for that a kubelet gets for a pod: whom the pod's own volumes name, and whom else somebody lets it.
//!
//! ```text
//! volume ─▶ projected token ─▶ audience
//!        ╰▶ claim ─▶ volume ─▶ CSI driver ─▶ audiences of its token requests
//! ```
//! A built-in kind of volume counts as that of the CSI driver which has taken it over. What a volume names and is not there names
//! nobody. Does not: look at the pod itself, which `node_restriction` does before.
//! Source: k8s.io/kubernetes `plugin/pkg/admission/noderestriction/admission.go`, KEP-4412, k8s.io/csi-translation-lib `plugins`.

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_api::text::quote;

use super::Review;
use super::parts::{map, spec, text};
use crate::authz::{Attributes, Authorizer, Decision};
use crate::objects::Objects;

const CLAIMS: GroupResource = GroupResource::of("", "persistentvolumeclaims");
const VOLUMES: GroupResource = GroupResource::of("", "persistentvolumes");
const DRIVERS: GroupResource = GroupResource::of("storage.k8s.io", "csidrivers");
/// With the audience as resource and the service account as name.
const VERB: &str = "request-serviceaccounts-token-audience";
/// Built-in kinds of volumes, and who has taken them over.
const TAKEN_OVER: [(&str, &str); 7] = [
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

/// Why a kubelet may not get the token that it asks for, which is bound to this pod; `None` if it may.
///
/// # Errors
/// When objects cannot be read.
pub(super) async fn refusal(
    objects: &dyn Objects,
    authorizer: &dyn Authorizer,
    review: &Review,
    pod: &Object,
) -> Result<Option<String>, Status> {
    let asked: Vec<&str> = review.object.iter().flat_map(|request| spec(request).texts("audiences")).collect();
    let audience = match asked[..] {
        // That of the apiserver, which a volume names by naming none.
        [] => "",
        [audience] => audience,
        _ => return Ok(Some("node may only request 0 or 1 audiences".to_owned())),
    };
    if is_named(objects, pod, audience).await? {
        return Ok(None);
    }
    let resource = GroupResource { group: "".into(), resource: audience.to_owned().into() };
    let asked = Attributes::of_object(&review.user, VERB, &resource, "").named(&review.namespace, &review.name);
    if matches!(authorizer.authorize(&asked).await, Decision::Allow(_)) {
        return Ok(None);
    }
    let (audience, user) = (quote(audience), &review.user.name);
    Ok(Some(format!(
        "audience {audience} not found in pod spec volume, {user} is not authorized to request tokens for this audience"
    )))
}

/// Whether a volume of the pod names the audience.
async fn is_named(objects: &dyn Objects, pod: &Object, audience: &str) -> Result<bool, Status> {
    let is_meant = |token: &Map| text(token, "audience") == audience;
    for volume in spec(pod).maps("volumes") {
        let sources = map(volume, "projected");
        if sources.maps("sources").filter_map(|source| source.map("serviceAccountToken")).any(is_meant) {
            return Ok(true);
        }
        let Some(driver) = driver(objects, pod, volume).await? else { continue };
        let driver = objects.get(&DRIVERS, "", &driver).await?;
        if driver.is_some_and(|driver| spec(&driver).maps("tokenRequests").any(is_meant)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The CSI driver of a pod's volume, if it has one.
async fn driver(objects: &dyn Objects, pod: &Object, volume: &Map) -> Result<Option<String>, Status> {
    let claim = match (volume.map("persistentVolumeClaim"), volume.get("ephemeral")) {
        (Some(claim), _) => text(claim, "claimName").to_owned(),
        (None, Some(_)) => format!("{}-{}", pod.name(), text(volume, "name")),
        (None, None) => return Ok(own_driver(volume).map(str::to_owned)),
    };
    let claim = objects.get(&CLAIMS, pod.namespace(), &claim).await?;
    let bound = claim.as_deref().map(|claim| text(spec(claim), "volumeName")).filter(|name| !name.is_empty());
    let Some(bound) = bound else { return Ok(None) };
    let volume = objects.get(&VOLUMES, "", bound).await?;
    Ok(volume.as_deref().and_then(|volume| own_driver(spec(volume))).map(str::to_owned))
}

/// The CSI driver that a source of volumes names, or that has taken it over.
fn own_driver(source: &Map) -> Option<&str> {
    let taken_over = || TAKEN_OVER.iter().find(|(kind, _)| source.get(kind).is_some()).map(|(_, driver)| *driver);
    source.map("csi").map(|csi| text(csi, "driver")).or_else(taken_over)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::testing::{objects, review};
    use super::*;
    use crate::authz::{AlwaysDeny, rbac};
    use crate::objects::testing::object;

    const OBJECTS: &str = "
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: d.io}, spec: {tokenRequests: [{audience: a}, {audience: b}]}}
---
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: file.csi.azure.com}, spec: {tokenRequests: [{audience: azure}]}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {csi: {driver: d.io, volumeHandle: h}}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: old}, spec: {azureFile: {secretName: s, shareName: s}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: x}, spec: {volumeName: v}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: old, namespace: x}, spec: {volumeName: old}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: waits, namespace: x}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: p-e, namespace: x}, spec: {volumeName: v}}";

    /// What is said to whoever asks for a token for these audiences for a pod with this volume.
    async fn said(objects: &dyn Objects, authorizer: &dyn Authorizer, volume: &str, audiences: &str) -> String {
        let pod = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: x}}, spec: {{volumes: [{{name: e, {volume}}}]}}}}"
        );
        let request = format!(
            "{{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, metadata: {{name: bot}}, spec: {{audiences: [{audiences}]}}}}"
        );
        let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: bot, namespace: x}}";
        let review = Review { object: Some(object(&request)), ..review(account, None) };
        refusal(objects, authorizer, &review, &object(&pod)).await.unwrap().unwrap_or_default()
    }

    #[tokio::test]
    async fn a_token_is_for_whom_the_pods_volumes_name() {
        let objects = objects(OBJECTS).await;
        let claim = |name: &str| format!("persistentVolumeClaim: {{claimName: {name}}}");
        let token =
            |audience: &str| format!("projected: {{sources: [{{serviceAccountToken: {{path: t{audience}}}}}]}}");
        let (usual, vault, driver) = (token(""), token(", audience: vault"), "csi: {driver: d.io}".to_owned());
        let ephemeral = "ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce]}}}".to_owned();
        for (volume, audiences, is_fine) in [
            (&usual, "", true),
            (&usual, "vault", false),
            (&vault, "vault", true),
            (&vault, "", false),
            (&driver, "b", true),
            (&driver, "c", false),
            (&claim("c"), "a", true),
            (&claim("old"), "azure", true),
            (&claim("old"), "a", false),
            (&claim("waits"), "a", false),
            (&claim("none"), "a", false),
            (&ephemeral, "a", true),
            (&"azureFile: {secretName: s, shareName: s}".to_owned(), "azure", true),
            (&"csi: {driver: none.io}".to_owned(), "a", false),
            (&"emptyDir: {}".to_owned(), "", false),
        ] {
            let expected = format!(
                "audience {} not found in pod spec volume, joe is not authorized to request tokens for this audience",
                quote(audiences)
            );
            let said = said(&*objects, &AlwaysDeny, volume, audiences).await;
            assert_eq!(said, if is_fine { "" } else { &expected }, "{volume} {audiences}");
        }
        let several = said(&*objects, &AlwaysDeny, &driver, "a, b").await;
        assert_eq!(several, "node may only request 0 or 1 audiences");
    }

    #[tokio::test]
    async fn a_role_may_let_kubelets_have_tokens_for_others() {
        const POLICY: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r}, rules:
 [{apiGroups: [''], resources: ['https://registry.io/a'], resourceNames: [bot], verbs: [request-serviceaccounts-token-audience]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: r},
 roleRef: {kind: ClusterRole, name: r}, subjects: [{kind: User, name: joe}]}";
        let memory = objects("").await;
        let authorizer: Arc<dyn Authorizer> = rbac::testing::following(&memory, POLICY).await;
        for (audience, is_fine) in [("'https://registry.io/a'", true), ("'https://registry.io/b'", false)] {
            let said = said(&*memory, &*authorizer, "emptyDir: {}", audience).await;
            assert_eq!(said.is_empty(), is_fine, "{audience}: {said}");
        }
    }
}
