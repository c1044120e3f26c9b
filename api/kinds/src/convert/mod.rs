//! Objects of one version as another one has them.
//!
//! Most kinds look the same in all versions that are served: only the label changes. The others have a file each.

mod custom_resource_definition;
mod event;
mod horizontal_pod_autoscaler;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::Object;

pub(crate) use horizontal_pod_autoscaler::default_metrics;

/// The same object in another version of its kind.
pub fn convert(mut object: Object, to: &GroupVersion) -> Object {
    match (object.kind.kind.as_ref(), object.kind.version.as_ref(), to.version.as_ref()) {
        ("Event", ..) if object.kind.group == to.group => {}
        ("Event", ..) if to.group.is_empty() => event::to_core(&mut object),
        ("Event", ..) => event::to_events(&mut object),
        (_, from, to) if from == to => {}
        ("HorizontalPodAutoscaler", _, "v1") => horizontal_pod_autoscaler::to_v1(&mut object),
        ("HorizontalPodAutoscaler", "v1", _) => horizontal_pod_autoscaler::to_v2(&mut object),
        ("CustomResourceDefinition", _, "v1") => custom_resource_definition::to_v1(&mut object),
        ("CustomResourceDefinition", "v1", _) => custom_resource_definition::to_v1beta1(&mut object),
        _ => {}
    }
    object.kind = to.kind(object.kind.kind);
    object
}
