//! VolumeAttachment: a volume is to be attached to a node, and whether it is.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/validation/validation.go` (`ValidateVolumeAttachment`),
//! `pkg/registry/storage/volumeattachment/strategy.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use crate::check::{Cursor, internal, names};
use crate::core::{persistent_volume, volume_source};
use crate::edit;
use crate::generic::{keep_other_part_whole, reset_fields_whole};
use crate::strategy::{Cell, Context, Errors, Part, Strategy, Writes};

const METADATA_BYTES_MAX: usize = 256 << 10;
const MESSAGE_BYTES_MAX: usize = 1024;
const ONE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";

#[derive(Debug)]
pub(crate) struct VolumeAttachment;

impl Strategy for VolumeAttachment {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (source, mut errors) = (spec.get("source"), Errors::new());
        volume_source::csi_driver(&spec.get("attacher"), &mut errors);
        let (inline, name) = (source.get("inlineVolumeSpec"), source.get("persistentVolumeName"));
        match (inline.is_present(), name.is_present()) {
            (false, false) => source.required(&mut errors, ONE),
            (true, true) => source.forbidden(&mut errors, ONE),
            (false, true) if name.text().is_empty() => {
                name.required(&mut errors, "must specify non empty persistentVolumeName");
            }
            (false, true) => {}
            (true, false) => persistent_volume::inline(&inline, &mut errors),
        }
        let node = spec.get("nodeName");
        node.invalid_each(&mut errors, names::dns_subdomain(node.text(), false));
        reported(&status, &mut errors);
        if name.is_present() {
            name.invalid_each(&mut errors, names::dns_subdomain(name.text(), false));
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (mut errors, spec, old) =
            (self.validate(context, object), Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        if !edit::same(Some(spec.value()), Some(old.value())) {
            internal::immutable_value("io.k8s.api.storage.v1.VolumeAttachmentSpec", &spec, &old, &mut errors);
        }
        errors
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        reset_fields_whole(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        vec![
            object.name().into(),
            spec.get("attacher").text().into(),
            spec.get("source").get("persistentVolumeName").text().into(),
            spec.get("nodeName").text().into(),
            status.get("attached").truth().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// What the attacher has said.
fn reported(status: &Cursor<'_>, errors: &mut Errors) {
    let metadata = status.get("attachmentMetadata");
    if metadata.entries().map(|(name, value)| name.len() + value.text().len()).sum::<usize>() > METADATA_BYTES_MAX {
        errors.push(Error::too_long(metadata.path(), METADATA_BYTES_MAX));
    }
    for error in ["attachError", "detachError"] {
        let error = status.get(error);
        if error.get("message").text().len() > MESSAGE_BYTES_MAX {
            // Upstream names the other bound.
            errors.push(Error::too_long(error.get("message").path(), METADATA_BYTES_MAX));
        }
        let code = error.get("errorCode");
        if code.int() < 0 {
            code.invalid(errors, "must be between 0 and 2147483647, inclusive");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_created_as, each_is_refused, each_is_updated_to, each_prints,
    };
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: a, labels: {x: yy}, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {attacher: a.b, nodeName: nn, source: {persistentVolumeName: pv}}
status: {attached: true}
";

    #[test]
    fn the_attacher_says_what_is_and_nothing_else() {
        each_is_created_as(GROUP, "volumeattachments", GOOD, &[("", "status -")]);
        let all = "metadata.labels = {z: yy}\nspec.nodeName = m\nstatus.attached = false";
        each_is_updated_to(GROUP, "volumeattachments", Part::Main, GOOD, &[(all, "status.attached = true")]);
        each_is_updated_to(
            GROUP,
            "volumeattachments",
            Part::Status,
            GOOD,
            &[(all, "metadata.labels = {x: yy}\nspec.nodeName = nn")],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let one = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
        each_is_refused(
            GROUP,
            "volumeattachments",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("spec.attacher = a_b", "spec.attacher: Invalid value: \"a_b\": <subdomain>"),
                ("spec.nodeName = ''", "spec.nodeName: Invalid value: \"\": <subdomain>"),
                ("spec.nodeName = A", "spec.nodeName: Invalid value: \"A\": <subdomain>"),
                (
                    "spec.source.persistentVolumeName = A",
                    "spec.source.persistentVolumeName: Invalid value: \"A\": <subdomain>",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a.b, volumeHandle: h}}}",
                    "",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce]}}",
                    "spec.source.inlineVolumeSpec.csi: Required value: has to be specified in the context of inline volumes
                     spec.source.inlineVolumeSpec: Required value: must specify a volume type",
                ),
                ("spec.attacher -", "spec.attacher: Required value"),
                ("spec.source = {}", &format!("spec.source: Required value: {one}")),
                ("spec.source.inlineVolumeSpec = {}", &format!("spec.source: Forbidden: {one}")),
                (
                    &format!("spec.attacher = {}", "a".repeat(64)),
                    "spec.attacher: Too long: may not be more than 63 bytes",
                ),
                (
                    "spec.source.persistentVolumeName = ''",
                    "spec.source.persistentVolumeName: Required value: must specify non empty persistentVolumeName
                     spec.source.persistentVolumeName: Invalid value: \"\": <subdomain>",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {}}",
                    "spec.source.inlineVolumeSpec.csi: Required value: has to be specified in the context of inline \
                     volumes
                     spec.source.inlineVolumeSpec.accessModes: Required value
                     spec.source.inlineVolumeSpec: Required value: must specify a volume type",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {csi: {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.accessModes: Required value",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a.b}}}",
                    "spec.source.inlineVolumeSpec.csi.volumeHandle: Required value",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a_b, \
                     volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.csi.driver: Invalid value: \"a_b\": <subdomain>",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [Once], csi: {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.accessModes: Unsupported value: \"Once\": supported values: \
                     \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\"",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce, ReadWriteOncePod], csi: \
                     {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.accessModes: Forbidden: may not use ReadWriteOncePod with other \
                     access modes",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], capacity: {storage: -1}, csi: \
                     {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.capacity: Forbidden: may not be specified in the context of \
                     inline volumes",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], nfs: {server: a, path: /b}, \
                     csi: {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.csi: Forbidden: may not specify more than 1 volume type",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], volumeMode: Tape, csi: \
                     {driver: a.b, volumeHandle: h}}}",
                    "spec.source.inlineVolumeSpec.volumeMode: Forbidden: may not specify volumeMode other than \
                     Filesystem in the context of inline volumes",
                ),
                (
                    "spec.source = {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a.b, \
                     volumeHandle: h, nodeStageSecretRef: {name: s}, controllerPublishSecretRef: {namespace: s}, \
                     nodePublishSecretRef: {}}}}",
                    "spec.source.inlineVolumeSpec.csi.controllerPublishSecretRef.name: Required value
                     spec.source.inlineVolumeSpec.csi.nodePublishSecretRef.name: Required value
                     spec.source.inlineVolumeSpec.csi.nodePublishSecretRef.namespace: Required value",
                ),
                (
                    "metadata.name = A\nspec = {attacher: '', nodeName: '', source: {}}",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     spec.attacher: Required value
                     spec.source: Required value: must specify exactly one of inlineVolumeSpec and \
                     persistentVolumeName
                     spec.nodeName: Invalid value: \"\": <subdomain>",
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "volumeattachments",
            Part::Status,
            GOOD,
            &[(
                &format!("status = {{attachError: {{message: {}, errorCode: -1}}}}", "x".repeat(1025)),
                "status.attachError.message: Too long: may not be more than 262144 bytes
                 status.attachError.errorCode: Invalid value: -1: must be between 0 and 2147483647, inclusive",
            )],
        );
        each_change_is_refused(
            GROUP,
            "volumeattachments",
            Part::Main,
            GOOD,
            &[(
                "spec.nodeName = m",
                "spec: Invalid value: {\"Attacher\":\"a.b\",\"Source\":{\"PersistentVolumeName\":\"pv\",\"InlineVolumeSpec\":null},\
                 \"NodeName\":\"m\"}: field is immutable",
            )],
        );
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(GROUP, "volumeattachments", GOOD, &[("", "a | a.b | pv | nn | true | 13m")]);
    }
}
