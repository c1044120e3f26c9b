//! A container's volumes: mounted as directories or given as devices.
//!
//! Complaints about paths below a mount name the list and not the mount, as upstream's do.

use std::collections::HashSet;

use fairlead_api::object::Value;

use super::volumes::Volumes;
use crate::check::Cursor;
use crate::core::volume_source::descending;
use crate::rule_table::Problem::{Invalid, NotFound, Required};
use crate::rule_table::{repeats, report};
use crate::strategy::Errors;

/// The texts of one field of a list's elements.
fn texts<'v>(list: &'v Cursor<'_>, field: &'v str) -> HashSet<&'v str> {
    let elements = list.value().as_list().unwrap_or_default();
    elements.iter().map(|each| each.at(&[field]).and_then(Value::as_str).unwrap_or_default()).collect()
}

/// Complains about a container's mounts and devices.
pub(super) fn valid(container: &Cursor<'_>, volumes: &Volumes<'_>, errors: &mut Errors) {
    let (mounts, devices) = (container.get("volumeMounts"), container.get("volumeDevices"));
    directories(container, &mounts, &devices, volumes, errors);
    if !devices.is_empty() {
        block_devices(&devices, &mounts, volumes, errors);
    }
}

fn directories(
    container: &Cursor<'_>,
    mounts: &Cursor<'_>,
    devices: &Cursor<'_>,
    volumes: &Volumes<'_>,
    errors: &mut Errors,
) {
    let (device_names, device_paths) = (texts(devices, "name"), texts(devices, "devicePath"));
    for (mount, repeats_path) in mounts.items().zip(repeats(mounts, "mountPath")) {
        let [name, path, fixed, expanded] =
            ["name", "mountPath", "subPath", "subPathExpr"].map(|field| mount.get(field));
        let rules = [
            (name.text().is_empty(), &name, Required("")),
            (!volumes.contains_key(name.text()), &name, NotFound),
            (path.text().is_empty(), &path, Required("")),
            (repeats_path, &path, Invalid("must be unique")),
            (device_names.contains(name.text()), &name, Invalid("must not already exist in volumeDevices")),
            (device_paths.contains(path.text()), &path, Invalid("must not already exist as a path in volumeDevices")),
        ];
        report(errors, &rules);
        descending(&mounts.get("subPath").with(Some(fixed.value())), errors);
        if fixed.is_present() && expanded.is_present() {
            expanded.invalid(errors, "subPathExpr and subPath are mutually exclusive");
        }
        descending(&mounts.get("subPathExpr").with(Some(expanded.value())), errors);
        propagation(container, mounts, &mount, errors);
        read_only(mounts, &mount, errors);
    }
}

fn is_privileged(container: &Cursor<'_>) -> bool {
    container.value().at(&["securityContext", "privileged"]).and_then(Value::as_bool).unwrap_or_default()
}

fn propagation(container: &Cursor<'_>, mounts: &Cursor<'_>, mount: &Cursor<'_>, errors: &mut Errors) {
    let Some(value) = mount.map().and_then(|map| map.get("mountPropagation")) else { return };
    let place = mounts.get("mountPropagation");
    let mode = place.with(Some(value));
    mode.one_of(errors, &["Bidirectional", "HostToContainer", "None"]);
    if mode.text() == "Bidirectional" && !is_privileged(container) {
        mode.forbidden(errors, "Bidirectional mount propagation is available only to privileged containers");
    }
}

fn read_only(mounts: &Cursor<'_>, mount: &Cursor<'_>, errors: &mut Errors) {
    let Some(value) = mount.map().and_then(|map| map.get("recursiveReadOnly")) else { return };
    let place = mounts.get("recursiveReadOnly");
    let mode = place.with(Some(value));
    match mode.text() {
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if !mount.get("readOnly").truth() {
                mode.forbidden(errors, "may only be specified when readOnly is true");
            }
            if !matches!(mount.get("mountPropagation").text(), "" | "None") {
                mode.forbidden(errors, "may only be specified when mountPropagation is None or not specified");
            }
        }
        _ => mode.one_of(errors, &["Disabled", "Enabled", "IfPossible"]),
    }
}

fn block_devices(devices: &Cursor<'_>, mounts: &Cursor<'_>, volumes: &Volumes<'_>, errors: &mut Errors) {
    const NO_CLAIM: &str = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
    let (mount_names, mount_paths) = (texts(mounts, "name"), texts(mounts, "mountPath"));
    let repeated = repeats(devices, "name").zip(repeats(devices, "devicePath"));
    for (device, (repeats_name, repeats_path)) in devices.items().zip(repeated) {
        let (name, path) = (device.get("name"), device.get("devicePath"));
        let has_claim = |volume: &&Value| volume.at(&["persistentVolumeClaim"]).or(volume.at(&["ephemeral"])).is_some();
        let is_claim = volumes.get(name.text()).map(has_claim);
        let goes_up = path.text().split('/').any(|part| part == "..");
        let rules = [
            (name.text().is_empty(), &name, Required("")),
            (repeats_name && !name.text().is_empty(), &name, Invalid("must be unique")),
            (is_claim.is_none(), &name, NotFound),
            (is_claim == Some(false), &name, Invalid(NO_CLAIM)),
            (path.text().is_empty(), &path, Required("")),
            (repeats_path && !goes_up, &path, Invalid("must be unique")),
            (goes_up, &path, Invalid("can not contain backsteps ('..')")),
            (mount_names.contains(name.text()), &name, Invalid("must not already exist in volumeMounts")),
            (mount_paths.contains(path.text()), &path, Invalid("must not already exist as a path in volumeMounts")),
        ];
        report(errors, &rules);
    }
}
