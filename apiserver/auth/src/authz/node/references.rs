//! What pods and volumes refer to, as far as a kubelet needs to read it.
//!
//! Pure. Source: k8s.io/kubernetes `pkg/api/v1/{pod,persistentvolume}/util.go`,
//! `plugin/pkg/auth/authorizer/node/graph.go`.

use fairlead_api::object::{Map, Object};

use super::graph::Kind;

/// Where a volume source names a secret in an object of its own.
const SECRET_REFS: [(&str, &str); 9] = [
    ("cephfs", "secretRef"),
    ("cinder", "secretRef"),
    ("csi", "nodePublishSecretRef"),
    ("flexVolume", "secretRef"),
    ("iscsi", "secretRef"),
    ("rbd", "secretRef"),
    ("scaleIO", "secretRef"),
    ("storageos", "secretRef"),
    ("csi", "nodeStageSecretRef"),
];

fn name_in<'m>(map: &'m Map, path: &[&str]) -> Option<&'m str> {
    let (last, way) = path.split_last()?;
    way.iter().try_fold(map, |map, name| map.map(name))?.text(last)
}

/// All that a pod refers to in its own namespace, by kind and name; may name things twice.
pub(super) fn of_pod(pod: &Object) -> Vec<(Kind, String)> {
    let Some(spec) = pod.fields.map("spec") else { return Vec::new() };
    let mut found = Vec::new();
    let mut add = |kind, name: Option<&str>| {
        found.extend(name.filter(|name| !name.is_empty()).map(|name| (kind, name.to_owned())));
    };
    add(Kind::ServiceAccount, spec.text("serviceAccountName"));
    spec.maps("imagePullSecrets").for_each(|secret| add(Kind::Secret, secret.text("name")));
    for container in
        ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|list| spec.maps(list))
    {
        for variable in container.maps("env") {
            add(Kind::Secret, name_in(variable, &["valueFrom", "secretKeyRef", "name"]));
            add(Kind::ConfigMap, name_in(variable, &["valueFrom", "configMapKeyRef", "name"]));
        }
        for source in container.maps("envFrom") {
            add(Kind::Secret, name_in(source, &["secretRef", "name"]));
            add(Kind::ConfigMap, name_in(source, &["configMapRef", "name"]));
        }
    }
    for volume in spec.maps("volumes") {
        add(Kind::Secret, name_in(volume, &["secret", "secretName"]));
        add(Kind::Secret, name_in(volume, &["azureFile", "secretName"]));
        SECRET_REFS.iter().for_each(|(source, field)| add(Kind::Secret, name_in(volume, &[source, field, "name"])));
        add(Kind::ConfigMap, name_in(volume, &["configMap", "name"]));
        for source in volume.map("projected").into_iter().flat_map(|projected| projected.maps("sources")) {
            add(Kind::Secret, name_in(source, &["secret", "name"]));
            add(Kind::ConfigMap, name_in(source, &["configMap", "name"]));
        }
        add(Kind::Claim, name_in(volume, &["persistentVolumeClaim", "claimName"]));
        if volume.map("ephemeral").is_some() {
            let claim = volume.text("name").map(|volume| format!("{}-{volume}", pod.name()));
            add(Kind::Claim, claim.as_deref());
        }
    }
    let status = pod.fields.map("status");
    spec.maps("resourceClaims").for_each(|claim| add(Kind::ResourceClaim, claim.text("resourceClaimName")));
    for claim in status.into_iter().flat_map(|status| status.maps("resourceClaimStatuses")) {
        add(Kind::ResourceClaim, claim.text("resourceClaimName"));
    }
    add(
        Kind::ResourceClaim,
        status.and_then(|status| name_in(status, &["extendedResourceClaimStatus", "resourceClaimName"])),
    );
    found
}

/// The claim that a volume is bound to, as namespace and name.
pub(super) fn claim_of(volume: &Object) -> Option<(String, String)> {
    let claim = volume.fields.map("spec")?.map("claimRef")?;
    Some((claim.text("namespace")?.to_owned(), claim.text("name")?.to_owned()))
}

/// Secrets that a kubelet needs to mount a volume, as namespace and name.
pub(super) fn secrets_of(volume: &Object) -> Vec<(String, String)> {
    let (Some(spec), Some((of_claim, _))) = (volume.fields.map("spec"), claim_of(volume)) else { return Vec::new() };
    let references = SECRET_REFS.iter().chain([&("csi", "nodeExpandSecretRef")]);
    let references = references.filter_map(|(source, field)| {
        let reference = spec.map(source)?.map(field)?;
        Some((reference.text("namespace").unwrap_or(&of_claim), reference.text("name")?))
    });
    let azure = spec.map("azureFile");
    let azure =
        azure.and_then(|azure| Some((azure.text("secretNamespace").unwrap_or(&of_claim), azure.text("secretName")?)));
    references.chain(azure).map(|(namespace, name)| (namespace.to_owned(), name.to_owned())).collect()
}
