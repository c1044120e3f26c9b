//! Pod: containers that share a node, a network and volumes.
//!
//! A pod's spec stands in many kinds: [`template`] has the rules of those. One file a topic; this one ties them together.
//! Promises: an update complains about nothing that was as wrong before, so that what is stored can always be written back.
//! Does not: set service accounts, priorities, or default tolerations; that is admission.
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/strategy.go`, `pkg/apis/core/validation/validation.go`
//! (`ValidatePodCreate`, `ValidatePodUpdate`).

mod annotations;
mod cells;
mod containers;
mod defaults;
mod env;
mod handlers;
mod image;
mod mounts;
mod network;
mod overlaps;
mod parts;
#[cfg(test)]
mod pod_test;
mod prepare;
mod projected;
mod quality;
mod references;
mod resize;
mod resources;
mod scheduling;
mod security;
mod spec;
mod states;
mod status;
pub(crate) mod template;
#[cfg(test)]
pub(crate) mod template_test;
mod update;
#[cfg(test)]
mod update_test;
mod volumes;
mod warnings;
mod windows;

pub use quality::class;
pub use resources::needs;
pub(crate) use resources::overhead;
pub(crate) use scheduling::tolerations;

use fairlead_api::object::{Object, Value};

use crate::check::{Cursor, ip, names};
use crate::generic::news;
use crate::strategy::{Cell, Context, Errors, Generation, Grace, Part, Strategy};

/// Asks about each container of a spec.
fn each_container(spec: &Cursor<'_>, mut ask: impl FnMut(&Cursor<'_>)) {
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        spec.get(list).items().for_each(|container| ask(&container));
    }
}

#[derive(Debug)]
pub(crate) struct Pod;

impl Strategy for Pod {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        defaults::pod(object);
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        prepare::create(object, context.now);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        parts::restore(context.part, object, old);
        prepare::disabled(&mut object.fields, Some(&old.fields));
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = Errors::new();
        valid(object, &mut errors);
        let spec = Cursor::field(object, "spec");
        let containers = spec.get("ephemeralContainers");
        if !containers.is_empty() {
            containers.forbidden(&mut errors, "cannot be set on create");
        }
        if spec.has("nodeName") && !spec.get("schedulingGates").is_empty() {
            spec.get("nodeName").forbidden(&mut errors, "cannot be set until all schedulingGates have been cleared");
        }
        let annotations = object.metadata().and_then(|metadata| metadata.get("annotations")?.as_map());
        annotations::profiles_agree(annotations, &spec, &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Status {
            return Errors::of(|errors| status::updated(object, old, errors));
        }
        let mut errors = news(object, old, valid);
        let [metadata, before] = [object, old].map(|object| Cursor::field(object, "metadata"));
        let (before, spec) = (before.get("annotations"), Cursor::field(object, "spec"));
        annotations::updated(&metadata.get("annotations"), before.map(), &spec, &mut errors);
        match context.part {
            Part::EphemeralContainers => update::ephemeral(object, old, &mut errors),
            Part::Resize => resize::updated(object, old, &mut errors),
            _ => update::main(object, old, &mut errors),
        }
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        match old {
            None => {
                warnings.extend(not_a_host_name(object, "this is used in the Pod's hostname"));
                let (metadata, spec) = (Cursor::field(object, "metadata"), Cursor::field(object, "spec"));
                warnings::all(&spec, &metadata, true, &mut warnings);
            }
            Some(old) if object.fields.get("status") != old.fields.get("status") => {
                let status = Cursor::field(object, "status");
                for list in ["podIPs", "hostIPs"] {
                    for address in status.get(list).items() {
                        warnings.extend(ip::address_warning(address.get("ip").path(), address.get("ip").text()));
                    }
                }
            }
            Some(_) => {}
        }
        warnings
    }

    fn grace(&self, object: &Object, asked: Option<i64>) -> Grace {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let is_over = matches!(status.get("phase").text(), "Failed" | "Succeeded");
        if spec.get("nodeName").text().is_empty() || is_over {
            return Grace::Seconds(0);
        }
        match asked.unwrap_or_else(|| spec.get("terminationGracePeriodSeconds").int()) {
            ..0 => Grace::Seconds(1),
            seconds => Grace::Seconds(seconds),
        }
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        parts::reset_fields(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        cells::row(object)
    }

    fn row_conditions(&self, object: &Object) -> Vec<Value> {
        cells::conditions(object)
    }
}

/// Complains about what is wrong with a pod whatever is done to it.
fn valid(object: &Object, errors: &mut Errors) {
    let (metadata, spec) = (Cursor::field(object, "metadata"), Cursor::field(object, "spec"));
    annotations::valid(&metadata.get("annotations"), &spec, errors);
    spec::valid(&spec, Some(&metadata), errors);
    if !spec.has("serviceAccountName") {
        for volume in spec.get("volumes").items() {
            for source in
                volume.get("projected").get("sources").items().filter(|source| source.has("serviceAccountToken"))
            {
                let said = "must not be specified when serviceAccountName is not set";
                source.get("serviceAccountToken").forbidden(errors, said);
            }
        }
    }
    for list in ["containers", "initContainers"] {
        spec.get(list).items().for_each(|container| containers::image_of_pod(&container, errors));
    }
}

/// What to tell who gives an object a name that hosts cannot have, where hosts will have it.
pub(crate) fn not_a_host_name(object: &Object, why: &str) -> Option<String> {
    let problems = names::dns_label(object.name(), false);
    let said = "which can result in surprising behavior; a DNS label is recommended";
    (!problems.is_empty()).then(|| format!("metadata.name: {why}, {said}: [{}]", problems.join(" ")))
}
