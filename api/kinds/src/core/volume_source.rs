//! Where volumes come from: the types that pods and persistent volumes have in common, and those of persistent volumes.
//!
//! Promises: one volume has one type, and complaints name its fields as upstream does, misspellings included.
//! Does not: judge sources that only pods have (`core::pod::volumes`), or what surrounds a source.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validate*VolumeSource`, `ValidatePersistentVolumeSpec`).

use crate::check::{Cursor, names};
use crate::strategy::Errors;

/// A rule for one type of source.
pub(crate) type Rule = fn(&Cursor<'_>, &mut Errors);

/// A type of volume.
pub(crate) struct Source {
    /// Its field.
    name: &'static str,
    /// What complaints about its fields call it.
    called: &'static str,
    /// What the complaint about a second type calls it.
    second: &'static str,
    /// What it must be like; `None`: who asks knows.
    rule: Option<Rule>,
}

/// A type with a rule of its own.
pub(crate) const fn plain(name: &'static str, rule: Rule) -> Source {
    Source { name, called: name, second: name, rule: Some(rule) }
}

/// A type that takes more than itself to judge.
pub(crate) const fn special(name: &'static str) -> Source {
    Source { name, called: name, second: name, rule: None }
}

pub(crate) const GCE: Source = Source { called: "persistentDisk", ..plain("gcePersistentDisk", gce_disk) };
pub(crate) const CEPH: Source = Source { second: "cephFS", ..plain("cephfs", ceph) };
pub(crate) const DOWNWARD: Source = Source { second: "downwarAPI", ..special("downwardAPI") };

/// Complains unless a volume has one source of these types, and judges the first; `judge` is asked about the special ones.
pub(crate) fn only_one(
    volume: &Cursor<'_>,
    sources: &[Source],
    mut judge: impl FnMut(&str, &Cursor<'_>, &mut Errors),
    errors: &mut Errors,
) {
    let mut has_one = false;
    // Volumes have few fields, and there are many types.
    let has = |name: &str| volume.map().is_some_and(|map| map.iter().any(|(field, _)| field == name));
    for source in sources.iter().filter(|source| has(source.name)) {
        if std::mem::replace(&mut has_one, true) {
            volume.get(source.second).forbidden(errors, "may not specify more than 1 volume type");
            continue;
        }
        let at = volume.get_as(source.name, source.called);
        match source.rule {
            Some(rule) => rule(&at, errors),
            None => judge(source.name, &at, errors),
        }
    }
    if !has_one {
        volume.required(errors, "must specify a volume type");
    }
}

/// The types of persistent volumes, in the order in which they count.
static PERSISTENT: [Source; 22] = [
    plain("hostPath", host_path),
    GCE,
    plain("awsElasticBlockStore", aws_disk),
    plain("glusterfs", glusterfs_persistent),
    plain("flocker", flocker),
    plain("nfs", nfs),
    plain("rbd", rbd),
    plain("quobyte", quobyte),
    CEPH,
    special("iscsi"),
    plain("cinder", cinder_persistent),
    plain("fc", fibre_channel),
    plain("flexVolume", flex),
    plain("azureFile", azure_file_persistent),
    plain("vsphereVolume", vsphere),
    plain("photonPersistentDisk", photon),
    plain("portworxVolume", portworx),
    plain("azureDisk", azure_disk),
    plain("scaleIO", scale_io),
    special("local"),
    plain("storageos", storage_os_persistent),
    plain("csi", csi_persistent),
];

/// Complains unless the spec of a persistent volume has one good source.
pub(crate) fn persistent(spec: &Cursor<'_>, volume_name: &str, has_node_affinity: bool, errors: &mut Errors) {
    let judge = |name: &str, source: &Cursor<'_>, errors: &mut Errors| match name {
        "local" => {
            match source.get("path").text() {
                "" => source.get("path").required(errors, ""),
                _ => no_backsteps(&source.get("path"), errors),
            }
            if !has_node_affinity {
                spec.get("nodeAffinity").required(errors, "Local volume requires node affinity");
            }
        }
        _ => iscsi_persistent(source, volume_name, errors),
    };
    only_one(spec, &PERSISTENT, judge, errors);
}

/// Complains about each of these texts that is missing.
pub(crate) fn required(source: &Cursor<'_>, names: &[&str], errors: &mut Errors) {
    for field in names.iter().map(|name| source.get(name)).filter(|field| field.text().is_empty()) {
        field.required(errors, "");
    }
}

fn between(number: &Cursor<'_>, said: &str, errors: &mut Errors) {
    if !(0..=255).contains(&number.int()) {
        number.invalid_number(errors, said);
    }
}

const LUN: &str = "must be between 0 and 255, inclusive";
const PARTITION: &str = "must be between 1 and 255, inclusive";

/// Complains when a path goes up.
pub(crate) fn no_backsteps(path: &Cursor<'_>, errors: &mut Errors) {
    if path.text().split('/').any(|part| part == "..") {
        path.invalid(errors, "must not contain '..'");
    }
}

/// Complains unless a path leads down from where it begins.
pub(crate) fn descending(path: &Cursor<'_>, errors: &mut Errors) {
    if path.text().starts_with('/') {
        path.invalid(errors, "must be a relative path");
    }
    no_backsteps(path, errors);
}

/// A directory or file of the node.
pub(crate) fn host_path(source: &Cursor<'_>, errors: &mut Errors) {
    const TYPES: [&str; 8] =
        ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
    let path = source.get("path");
    if path.text().is_empty() {
        return path.required(errors, "");
    }
    no_backsteps(&path, errors);
    source.get("type").one_of(errors, &TYPES);
}

fn gce_disk(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["pdName"], errors);
    between(&source.get("partition"), PARTITION, errors);
}

/// A disk of AWS.
pub(crate) fn aws_disk(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumeID"], errors);
    between(&source.get("partition"), PARTITION, errors);
}

/// A directory of an NFS server.
pub(crate) fn nfs(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["server", "path"], errors);
    if !source.get("path").text().starts_with('/') {
        source.get("path").invalid(errors, "must be an absolute path");
    }
}

/// What follows the year and month in the name of an iSCSI node: a domain, a colon and anything.
fn is_qualified_name(text: &str) -> bool {
    let date = |rest: &str| {
        let digits = |range: std::ops::Range<usize>| rest.as_bytes()[range].iter().all(u8::is_ascii_digit);
        rest.len() > 8
            && rest.is_char_boundary(8)
            && digits(0..4)
            && &rest[4..5] == "-"
            && digits(5..7)
            && &rest[7..8] == "."
    };
    text.match_indices("iqn.").any(|(at, found)| {
        let rest = &text[at + found.len()..];
        let Some((domain, name)) = rest.get(8..).filter(|_| date(rest)).and_then(|rest| rest.split_once(':')) else {
            return false;
        };
        !domain.is_empty()
            && domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
            && !name.is_empty()
            && !name.contains(|letter: char| ",;*&$|".contains(letter) || letter.is_ascii_whitespace())
    })
}

/// The prefix, any letter and so many letters or digits.
fn is_identifier(text: &str, length: usize) -> bool {
    let mut letters = text.chars().skip(3);
    letters.next().is_some()
        && letters.clone().count() == length
        && letters.all(|letter| letter.is_ascii_alphanumeric())
}

fn iscsi_node(node: &Cursor<'_>, unknown: &str, errors: &mut Errors) {
    let text = node.text();
    match text.get(..3) {
        Some("iqn") if is_qualified_name(text) => {}
        Some("eui") if is_identifier(text, 16) => {}
        Some("naa") if is_identifier(text, 32) => {}
        Some("iqn" | "eui" | "naa") => node.invalid(errors, "must be valid format"),
        _ => node.invalid(errors, unknown),
    }
}

const NODE_TOO_LONG: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

/// Whether a volume's name is too long for a portal, where the initiator has a name.
pub(crate) fn iscsi_is_too_long(source: &Cursor<'_>, volume_name: &str) -> Option<&'static str> {
    let length = volume_name.len() + 1 + source.get("targetPortal").text().len();
    (source.has("initiatorName") && length > 64).then_some(NODE_TOO_LONG)
}

/// A disk behind iSCSI.
pub(crate) fn iscsi(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["targetPortal"], errors);
    iscsi_rest(source, "must be valid format starting with iqn, eui, or naa", errors);
    iscsi_initiator(source, "must be valid format starting with iqn, eui, or naa", errors);
}

fn iscsi_rest(source: &Cursor<'_>, unknown: &str, errors: &mut Errors) {
    match source.get("iqn").text() {
        "" => source.get("iqn").required(errors, ""),
        _ => iscsi_node(&source.get("iqn"), unknown, errors),
    }
    between(&source.get("lun"), LUN, errors);
    let asks_for_secret = source.get("chapAuthDiscovery").truth() || source.get("chapAuthSession").truth();
    if asks_for_secret && !source.has("secretRef") {
        source.get("secretRef").required(errors, "");
    }
}

fn iscsi_initiator(source: &Cursor<'_>, unknown: &str, errors: &mut Errors) {
    if source.has("initiatorName") {
        iscsi_node(&source.get_as("initiatorName", "initiatorname"), unknown, errors);
    }
}

fn iscsi_persistent(source: &Cursor<'_>, volume_name: &str, errors: &mut Errors) {
    required(source, &["targetPortal"], errors);
    if let Some(said) = iscsi_is_too_long(source, volume_name) {
        source.get_as("targetPortal", "targetportal").invalid(errors, said);
    }
    iscsi_rest(source, "must be valid format", errors);
    if source.has("secretRef") {
        required(&source.get("secretRef"), &["name"], errors);
    }
    iscsi_initiator(source, "must be valid format", errors);
}

/// A disk behind Fibre Channel.
pub(crate) fn fibre_channel(source: &Cursor<'_>, errors: &mut Errors) {
    let (targets, ids, lun) = (source.get("targetWWNs"), source.get("wwids"), source.get("lun"));
    match (targets.is_empty(), ids.is_empty()) {
        (true, true) => targets.required(errors, "must specify either targetWWNs or wwids, but not both"),
        (false, false) => targets.invalid(errors, "targetWWNs and wwids can not be specified simultaneously"),
        _ => {}
    }
    if !targets.is_empty() {
        match lun.is_absent() {
            true => lun.required(errors, "lun is required if targetWWNs is specified"),
            false => between(&lun, LUN, errors),
        }
    }
}

fn is_host_and_port(text: &str) -> bool {
    match text.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(Some((host, port))) => {
            !host.contains('[') && port.matches([':', '[', ']']).count() == 1 && port.starts_with(':')
        }
        Some(None) => false,
        None => text.matches(':').count() == 1 && !text.contains(['[', ']']),
    }
}

/// A volume of Quobyte.
pub(crate) fn quobyte(source: &Cursor<'_>, errors: &mut Errors) {
    const REGISTRY: &str = "must be a host:port pair or multiple pairs separated by commas";
    let registry = source.get("registry");
    if registry.text().is_empty() {
        registry.required(errors, REGISTRY);
    } else if source.get("tenant").text().len() >= 65 {
        source.get("tenant").required(errors, "must be a UUID and may not exceed a length of 64 characters");
    } else {
        registry
            .text()
            .split(',')
            .filter(|pair| !is_host_and_port(pair))
            .for_each(|_| registry.invalid(errors, REGISTRY));
    }
    required(source, &["volume"], errors);
}

/// A volume of GlusterFS.
pub(crate) fn glusterfs(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["endpoints", "path"], errors);
}

fn glusterfs_persistent(source: &Cursor<'_>, errors: &mut Errors) {
    glusterfs(source, errors);
    let namespace = source.get("endpointsNamespace");
    match namespace.text() {
        _ if namespace.is_absent() => {}
        "" => namespace.invalid(errors, "if the endpointnamespace is set, it must be a valid namespace name"),
        text => namespace.invalid_each(errors, names::dns_label(text, false)),
    }
}

/// A volume of Flocker.
pub(crate) fn flocker(source: &Cursor<'_>, errors: &mut Errors) {
    let (name, uuid) = (source.get("datasetName"), source.get("datasetUUID"));
    match (name.text(), uuid.text()) {
        ("", "") => source.required(errors, "one of datasetName and datasetUUID is required"),
        ("", _) | (_, "") => {}
        _ => said_of_resource(source, "datasetName and datasetUUID can not be specified simultaneously", errors),
    }
    if name.text().contains('/') {
        name.invalid(errors, "must not contain '/'");
    }
}

/// Upstream shows the word `resource` for sources that contradict themselves.
pub(crate) fn said_of_resource(source: &Cursor<'_>, said: &str, errors: &mut Errors) {
    errors.push(fairlead_api::field::Error::invalid(source.path(), "resource", said));
}

/// A block device of Ceph.
pub(crate) fn rbd(source: &Cursor<'_>, errors: &mut Errors) {
    ceph(source, errors);
    required(source, &["image"], errors);
}

fn ceph(source: &Cursor<'_>, errors: &mut Errors) {
    if source.get("monitors").is_empty() {
        source.get("monitors").required(errors, "");
    }
}

fn secret(source: &Cursor<'_>, names: &[&str], errors: &mut Errors) {
    if source.has("secretRef") {
        required(&source.get("secretRef"), names, errors);
    }
}

/// A volume of OpenStack.
pub(crate) fn cinder(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumeID"], errors);
    secret(source, &["name"], errors);
}

fn cinder_persistent(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumeID"], errors);
    secret(source, &["name", "namespace"], errors);
}

/// A volume that a driver on the node mounts.
pub(crate) fn flex(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["driver"], errors);
    for (key, option) in source.get("options").entries() {
        let domain = format!(".{}", key.split('/').next().unwrap_or(key).to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            let said = "kubernetes.io and k8s.io namespaces are reserved";
            errors.push(fairlead_api::field::Error::invalid(option.path(), key, said));
        }
    }
}

/// A share of Azure.
pub(crate) fn azure_file(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["secretName", "shareName"], errors);
}

fn azure_file_persistent(source: &Cursor<'_>, errors: &mut Errors) {
    azure_file(source, errors);
    if source.has("secretNamespace") {
        required(source, &["secretNamespace"], errors);
    }
}

/// A disk of Azure.
pub(crate) fn azure_disk(source: &Cursor<'_>, errors: &mut Errors) {
    const MANAGED: &str =
        "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}";
    const BLOB: &str = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
    required(source, &["diskName", "diskURI"], errors);
    for (name, supported) in
        [("cachingMode", ["None", "ReadOnly", "ReadWrite"]), ("kind", ["Dedicated", "Managed", "Shared"])]
    {
        if source.has(name) {
            source.get(name).one_of(errors, &supported);
        }
    }
    let (kind, uri) = (source.get("kind"), source.get("diskURI"));
    let (start, form) = if kind.text() == "Managed" { ("/subscriptions/", MANAGED) } else { ("https://", BLOB) };
    if kind.is_present() && !uri.text().starts_with(start) {
        uri.one_of(errors, &[form]);
    }
}

/// A disk of vSphere.
pub(crate) fn vsphere(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumePath"], errors);
}

/// A disk of Photon.
pub(crate) fn photon(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["pdID"], errors);
}

/// A volume of Portworx.
pub(crate) fn portworx(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumeID"], errors);
}

/// A volume of ScaleIO.
pub(crate) fn scale_io(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["gateway", "system", "volumeName"], errors);
}

/// A volume of StorageOS.
pub(crate) fn storage_os(source: &Cursor<'_>, errors: &mut Errors) {
    storage_os_volume(source, errors);
    secret(source, &["name"], errors);
}

fn storage_os_persistent(source: &Cursor<'_>, errors: &mut Errors) {
    storage_os_volume(source, errors);
    secret(source, &["name", "namespace"], errors);
}

fn storage_os_volume(source: &Cursor<'_>, errors: &mut Errors) {
    required(source, &["volumeName"], errors);
    for field in ["volumeName", "volumeNamespace"].map(|name| source.get(name)) {
        if !field.text().is_empty() {
            field.invalid_each(errors, names::dns_label(field.text(), false));
        }
    }
}

/// Complains unless it can be the name of a CSI driver.
pub(crate) fn csi_driver(driver: &Cursor<'_>, errors: &mut Errors) {
    const BYTES_MAX: usize = 63;
    if driver.text().is_empty() {
        return driver.required(errors, "");
    }
    if driver.text().len() > BYTES_MAX {
        errors.push(fairlead_api::field::Error::too_long(driver.path(), BYTES_MAX));
    }
    driver.invalid_each(errors, names::dns_subdomain(&driver.text().to_lowercase(), false));
}

fn csi_persistent(source: &Cursor<'_>, errors: &mut Errors) {
    csi_driver(&source.get("driver"), errors);
    required(source, &["volumeHandle"], errors);
    for name in
        ["controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
    {
        let secret = source.get(name);
        if secret.is_present() {
            name_or_required(&secret.get("name"), names::dns_subdomain, errors);
            name_or_required(&secret.get("namespace"), names::dns_label, errors);
        }
    }
}

fn name_or_required(name: &Cursor<'_>, rule: fn(&str, bool) -> Vec<String>, errors: &mut Errors) {
    match name.text() {
        "" => name.required(errors, ""),
        text => name.invalid_each(errors, rule(text, false)),
    }
}
