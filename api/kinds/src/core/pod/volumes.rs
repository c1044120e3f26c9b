//! A pod's volumes: names, and the sources that only pods have.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateVolumes`).

use std::collections::{HashMap, HashSet};

use fairlead_api::field::Error;
use fairlead_api::object::Value;

use super::{containers, projected};
use crate::check::{Cursor, metadata, names, resources};
use crate::core::claim_spec;
use crate::core::volume_source::{self as source, CEPH, DOWNWARD, GCE, Source, plain, special};
use crate::strategy::Errors;

/// Good volumes by name.
pub(super) type Volumes<'v> = HashMap<&'v str, &'v Value>;

/// The types of a pod's volumes, in the order in which they count.
static SOURCES: [Source; 30] = [
    special("emptyDir"),
    plain("hostPath", source::host_path),
    special("gitRepo"),
    GCE,
    plain("awsElasticBlockStore", source::aws_disk),
    special("secret"),
    plain("nfs", source::nfs),
    special("iscsi"),
    plain("glusterfs", source::glusterfs),
    plain("flocker", source::flocker),
    special("persistentVolumeClaim"),
    plain("rbd", source::rbd),
    plain("cinder", source::cinder),
    CEPH,
    plain("quobyte", source::quobyte),
    DOWNWARD,
    plain("fc", source::fibre_channel),
    plain("flexVolume", source::flex),
    special("configMap"),
    plain("azureFile", source::azure_file),
    plain("vsphereVolume", source::vsphere),
    plain("photonPersistentDisk", source::photon),
    plain("portworxVolume", source::portworx),
    plain("azureDisk", source::azure_disk),
    plain("storageos", source::storage_os),
    special("projected"),
    plain("scaleIO", source::scale_io),
    special("csi"),
    special("ephemeral"),
    special("image"),
];

/// Complains about volumes and gives the good ones. `pod_name` is that of a pod with a name; templates have none.
pub(super) fn valid<'v>(volumes: &'v Cursor<'_>, pod_name: Option<&str>, errors: &mut Errors) -> Volumes<'v> {
    let raw = volumes.value().as_list().unwrap_or_default();
    let mut good = Volumes::with_capacity(raw.len());
    let claims = claims_to_come(raw, pod_name.unwrap_or_default());
    for ((name, volume), raw) in volumes.items_by("name").zip(raw) {
        let before = errors.len();
        let judge = |kind: &str, source: &Cursor<'_>, errors: &mut Errors| {
            let surroundings = Surroundings { volume: &volume, name, pod_name };
            surroundings.judge(kind, source, errors);
        };
        source::only_one(&volume, &SOURCES, judge, errors);
        let named = volume.get("name");
        match name {
            "" => named.required(errors, ""),
            _ => named.invalid_each(errors, names::dns_label(name, false)),
        }
        if good.contains_key(name) {
            named.duplicate(errors);
        }
        if errors.len() == before {
            good.insert(name, raw);
        }
        let claim = volume.get("persistentVolumeClaim");
        if !claims.is_empty() && claims.contains(claim.get("claimName").text()) {
            let said = "must not reference a PVC that gets created for an ephemeral volume";
            claim.get("claimName").invalid(errors, said);
        }
    }
    good
}

/// Names of the claims that will be made for the pod's ephemeral volumes.
fn claims_to_come(volumes: &[Value], pod_name: &str) -> HashSet<String> {
    let ephemeral = volumes.iter().filter(|volume| !pod_name.is_empty() && volume.at(&["ephemeral"]).is_some());
    let names = ephemeral.filter_map(|volume| volume.at(&["name"])?.as_str());
    names.map(|name| format!("{pod_name}-{name}")).collect()
}

/// What a source is judged with.
struct Surroundings<'s> {
    volume: &'s Cursor<'s>,
    name: &'s str,
    pod_name: Option<&'s str>,
}

impl Surroundings<'_> {
    fn judge(&self, kind: &str, source: &Cursor<'_>, errors: &mut Errors) {
        match kind {
            "emptyDir" => empty_dir(source, errors),
            "gitRepo" => {
                source::required(source, &["repository"], errors);
                source::descending(&source.get("directory"), errors);
            }
            "secret" => files_of(source, "secretName", errors),
            "configMap" => files_of(source, "name", errors),
            "persistentVolumeClaim" => source::required(source, &["claimName"], errors),
            "iscsi" => self.iscsi(source, errors),
            "downwardAPI" => {
                mode(&source.get("defaultMode"), errors);
                let files = source.get("items");
                files.items().for_each(|file| downward_file(&source.with(Some(file.value())), errors));
            }
            "projected" => projected::valid(source, errors),
            "csi" => csi(source, errors),
            "ephemeral" => self.ephemeral(source, errors),
            _ => self.image(source, errors),
        }
    }

    fn iscsi(&self, source: &Cursor<'_>, errors: &mut Errors) {
        source::iscsi(source, errors);
        if let Some(said) = source::iscsi_is_too_long(source, self.name) {
            self.volume.get("name").invalid(errors, said);
        }
    }

    fn ephemeral(&self, source: &Cursor<'_>, errors: &mut Errors) {
        let template = source.get("volumeClaimTemplate");
        match template.is_absent() {
            true => template.required(errors, ""),
            false => claim_template(&template, errors),
        }
        let Some(pod_name) = self.pod_name.filter(|pod_name| !pod_name.is_empty() && !self.name.is_empty()) else {
            return;
        };
        let claim = format!("{pod_name}-{}", self.name);
        for said in names::dns_subdomain(&claim, false) {
            self.volume.get("name").invalid(errors, format!("PVC name {}: {said}", fairlead_api::text::quote(&claim)));
        }
    }

    fn image(&self, source: &Cursor<'_>, errors: &mut Errors) {
        if self.pod_name.is_some() {
            source::required(source, &["reference"], errors);
        }
        containers::pull_policy(&source.get("pullPolicy"), errors);
    }
}

fn empty_dir(source: &Cursor<'_>, errors: &mut Errors) {
    let limit = source.get("sizeLimit");
    if resources::quantity(limit.value()).is_some_and(|limit| limit.sign() < 0) {
        limit.forbidden(errors, "SizeLimit field must be a valid resource quantity");
    }
}

/// Complains unless it can be the mode of a file, or is not there.
pub(super) fn mode(mode: &Cursor<'_>, errors: &mut Errors) {
    if !(0..=0o777).contains(&mode.int()) {
        mode.invalid(errors, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

fn files_of(source: &Cursor<'_>, name: &str, errors: &mut Errors) {
    source::required(source, &[name], errors);
    mode(&source.get("defaultMode"), errors);
    source.get("items").items().for_each(|item| key_to_path(&item, errors));
}

/// Complains unless a key gets a file, and where files may be.
pub(super) fn key_to_path(item: &Cursor<'_>, errors: &mut Errors) {
    source::required(item, &["key", "path"], errors);
    not_reserved(&item.get("path"), errors);
    mode(&item.get("mode"), errors);
}

/// Complains unless a path leads down, and not to what the kubelet keeps for itself.
pub(super) fn not_reserved(path: &Cursor<'_>, errors: &mut Errors) {
    source::descending(path, errors);
    if path.text().starts_with("..") && !path.text().starts_with("../") {
        path.invalid(errors, "must not start with '..'");
    }
}

/// Complains about a file that shows something of the pod; `file` stands where upstream says it does.
pub(super) fn downward_file(file: &Cursor<'_>, errors: &mut Errors) {
    source::required(file, &["path"], errors);
    not_reserved(&file.get("path"), errors);
    let (field, resource) = (file.get("fieldRef"), file.get("resourceFieldRef"));
    if field.is_present() {
        super::references::field(&field, &super::references::IN_FILES, errors);
        if resource.is_present() {
            source::said_of_resource(file, "fieldRef and resourceFieldRef can not be specified simultaneously", errors);
        }
    } else if resource.is_present() {
        super::references::resource(&resource, true, errors);
    } else {
        file.required(errors, "one of fieldRef and resourceFieldRef is required");
    }
    mode(&file.get("mode"), errors);
}

fn csi(source: &Cursor<'_>, errors: &mut Errors) {
    source::csi_driver(&source.get("driver"), errors);
    let secret = source.get("nodePublishSecretRef");
    match secret.get("name").text() {
        _ if secret.is_absent() => {}
        "" => secret.get("name").required(errors, ""),
        text => {
            let said = names::dns_subdomain(text, false);
            errors.extend(said.into_iter().map(|said| Error::invalid(source.get("name").path(), text, said)));
        }
    }
}

fn claim_template(template: &Cursor<'_>, errors: &mut Errors) {
    let meta = template.get("metadata");
    metadata::annotations(&meta.get("annotations"), errors);
    metadata::labels(&meta.get("labels"), errors);
    for (name, _) in meta.map().into_iter().flat_map(|map| map.iter()) {
        if !matches!(name, "annotations" | "labels") {
            meta.get(name).forbidden(errors, "cannot be set");
        }
    }
    claim_spec::valid(&template.get("spec"), claim_spec::Lenient::default(), errors);
}
