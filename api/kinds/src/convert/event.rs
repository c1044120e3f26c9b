//! Event between `v1`, in which it is stored, and `events.k8s.io/v1`, which calls half of its fields otherwise.
//!
//! Source: k8s.io/kubernetes `pkg/apis/events/v1/conversion.go`, k8s.io/api `core/v1` and `events/v1`.

use fairlead_api::object::{Map, Object};

/// Names in `v1` and in `events.k8s.io/v1`.
const NAMES: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

pub(super) fn to_core(object: &mut Object) {
    NAMES.into_iter().for_each(|(old, new)| rename(&mut object.fields, new, old));
}

pub(super) fn to_events(object: &mut Object) {
    NAMES.into_iter().for_each(|(old, new)| rename(&mut object.fields, old, new));
}

fn rename(fields: &mut Map, from: &str, to: &'static str) {
    if let Some(value) = fields.remove(from) {
        fields.insert(to, value);
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersion;

    use crate::check::tables::each_converts;

    const CORE: &str =
        "{apiVersion: v1, kind: Event, metadata: {name: e, namespace: d}, involvedObject: {kind: Pod, name: p},
        message: It fell, reason: Fell, type: Warning, action: Fall, source: {component: kubelet}, count: 3,
        firstTimestamp: '2020-01-01T00:00:00Z', lastTimestamp: '2020-01-02T00:00:00Z', eventTime: null,
        reportingComponent: kubelet, reportingInstance: node-1, related: {kind: Node, name: node-1}}";
    const EVENTS: &str =
        "{apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: e, namespace: d}, regarding: {kind: Pod, name: p},
        note: It fell, reason: Fell, type: Warning, action: Fall, deprecatedSource: {component: kubelet}, deprecatedCount: 3,
        deprecatedFirstTimestamp: '2020-01-01T00:00:00Z', deprecatedLastTimestamp: '2020-01-02T00:00:00Z', eventTime: null,
        reportingController: kubelet, reportingInstance: node-1, related: {kind: Node, name: node-1}}";

    #[test]
    fn both_groups_show_the_same_event() {
        each_converts(&GroupVersion::of("events.k8s.io", "v1"), &[(CORE, EVENTS), (EVENTS, EVENTS)]);
        each_converts(&GroupVersion::of("", "v1"), &[(EVENTS, CORE), (CORE, CORE)]);
    }

    #[test]
    fn an_empty_event_stays_empty() {
        let core = "{apiVersion: v1, kind: Event}";
        let events = "{apiVersion: events.k8s.io/v1, kind: Event}";
        each_converts(&GroupVersion::of("events.k8s.io", "v1"), &[(core, events)]);
        each_converts(&GroupVersion::of("", "v1"), &[(events, core)]);
    }
}
