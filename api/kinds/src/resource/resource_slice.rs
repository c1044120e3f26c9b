//! ResourceSlice: devices that one driver has in one pool, or some of them.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`, `pkg/registry/resource/resourceslice/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;
use fairlead_api::time::{Instant, Precision};

use super::{device, words};
use crate::check::Cursor;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

const DEVICES_MAX: usize = 128;
/// When devices have taints or count in common, which takes more time.
const COMPLEX_DEVICES_MAX: usize = 64;
const COUNTER_SETS_MAX: usize = 8;

const ONE_PLACE: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
const SEVERAL_PLACES: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required, but \
    multiple fields are set";

#[derive(Debug)]
pub(crate) struct ResourceSlice;

impl Strategy for ResourceSlice {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        prepare(object, context.now);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, _: &Object) {
        prepare(object, context.now);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        judge(object, None)
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        judge(object, Some(old))
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let pool = spec.get("pool");
        let (node, driver, pool) = (spec.get("nodeName"), spec.get("driver"), pool.get("name"));
        vec![
            object.name().into(),
            node.text().into(),
            driver.text().into(),
            pool.text().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// Says since when taints are there, and drops what is not supported yet.
fn prepare(object: &mut Object, now: Instant) {
    let Some(spec) = edit::map(&mut object.fields, "spec") else { return };
    for device in spec.maps_mut("devices") {
        for taint in device.maps_mut("taints") {
            edit::fill(taint, "timeAdded", now.format(Precision::Seconds));
        }
        device.remove("nodeAllocatableResourceMappings");
        let attributes = edit::map(device, "attributes").into_iter().flat_map(|attributes| attributes.iter_mut());
        for attribute in attributes.filter_map(|(_, attribute)| attribute.as_map_mut()) {
            attribute.retain(|name, _| !["ints", "bools", "strings", "versions"].contains(&name));
        }
    }
}

fn judge(object: &Object, old: Option<&Object>) -> Errors {
    let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
    let old = old.map(|old| Cursor::field(old, "spec"));
    let (driver, pool) = (spec.get("driver"), spec.get("pool"));
    words::driver(&driver, &mut errors);
    words::pool(&pool.get("name"), &mut errors);
    let (count, generation) = (pool.get("resourceSliceCount"), pool.get("generation"));
    if count.int() <= 0 {
        count.invalid_number(&mut errors, "must be greater than zero");
    }
    if generation.int() < 0 {
        generation.invalid(&mut errors, "must be greater than or equal to zero");
    }
    if let Some(old) = &old {
        pool.get("name").immutable(&mut errors, &old.get("pool").get("name"));
        driver.immutable(&mut errors, &old.get("driver"));
        spec.get("nodeName").immutable(&mut errors, &old.get("nodeName"));
    }
    let places = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
    let no_name = "must be either unset or set to a non-empty string";
    device::exactly_one(&spec, &places, no_name, [ONE_PLACE, SEVERAL_PLACES], &mut errors);
    if spec.has("sharedCounters") && spec.has("devices") {
        errors.push(Error::invalid(spec.path(), "", "only one of `sharedCounters` or `devices` is allowed"));
    }
    let changed = |name: &str| !old.as_ref().is_some_and(|old| old.get(name).value() == spec.get(name).value());
    devices(&spec, changed("devices"), changed("perDeviceNodeSelection"), &mut errors);
    let mut counters = |set: &Cursor<'_>, errors: &mut Errors| {
        words::required_label(&set.get("name"), errors);
        device::counters(&set.get("counters"), errors);
    };
    words::set(&spec.get("sharedCounters"), COUNTER_SETS_MAX, "name", &mut counters, &mut errors);
    errors
}

/// Devices that stay as they are stay good.
fn devices(spec: &Cursor<'_>, are_new: bool, are_placed_anew: bool, errors: &mut Errors) {
    let (devices, each_says) = (spec.get("devices"), spec.get("perDeviceNodeSelection"));
    if are_new {
        let is_complex =
            |device: &Cursor<'_>| !device.get("taints").is_empty() || !device.get("consumesCounters").is_empty();
        let count_max = if devices.items().any(|each| is_complex(&each)) { COMPLEX_DEVICES_MAX } else { DEVICES_MAX };
        words::set(&devices, count_max, "name", &mut device::judge, errors);
    }
    if are_new || are_placed_anew {
        devices.items().for_each(|device| device::place(&device, each_says.truth(), errors));
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::user::User;

    use crate::check::tables::{created, each_is_shown, yaml};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GROUP: &str = "resource.k8s.io";
    const GOOD: &str = "{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a},
        spec: {driver: a.io, nodeName: node, pool: {name: p, resourceSliceCount: 1},
          devices: [{name: d, allowMultipleAllocations: true, attributes: {size: {int: 1}}, capacity: {memory: {value: 10Gi}}}]}}";

    #[test]
    fn bad_slices_are_refused_with_upstreams_words() {
        let policy = |policy: &str| format!("spec.devices[0].capacity.memory.requestPolicy = {policy}");
        let at = "spec.devices[0].capacity[memory].requestPolicy";
        let one_place = super::ONE_PLACE;
        each_is_refused(
            GROUP,
            "resourceslices",
            GOOD,
            &[
                ("spec.pool.name -", "spec.pool.name: Required value"),
                ("spec.pool.resourceSliceCount -", "spec.pool.resourceSliceCount: Invalid value: 0: must be greater than zero"),
                ("spec.pool.generation = -1", "spec.pool.generation: Invalid value: -1: must be greater than or equal to zero"),
                ("spec.nodeName -", &format!("spec: Required value: {one_place}")),
                (
                    "spec.nodeName = ''",
                    &format!(
                        "spec.nodeName: Invalid value: \"\": must be either unset or set to a non-empty string
                         spec: Required value: {one_place}"
                    ),
                ),
                (
                    "spec.allNodes = true",
                    &format!("spec: Invalid value: \"{{`nodeName`, `allNodes`}}\": {one_place}, but multiple fields are set"),
                ),
                ("spec.allNodes = false", "spec.allNodes: Invalid value: false: must be either unset or set to true"),
                (
                    "spec.nodeName -\nspec.nodeSelector = {nodeSelectorTerms: [{}, {}]}",
                    "spec.nodeSelector.nodeSelectorTerms: Invalid value: [{\"MatchExpressions\":null,\"MatchFields\":null},\
                     {\"MatchExpressions\":null,\"MatchFields\":null}]: must have exactly one node selector term",
                ),
                (
                    "spec.sharedCounters = [{name: a, counters: {b: {value: 1}}}]",
                    "spec: Invalid value: \"\": only one of `sharedCounters` or `devices` is allowed",
                ),
                ("spec.devices[1] = {name: d}", "spec.devices[1]: Duplicate value: \"d\""),
                (
                    "spec.devices[0].attributes.size = {int: 1, bool: true}",
                    "spec.devices[0].attributes[size]: Invalid value: {\"IntValue\":1,\"BoolValue\":true,\"StringValue\":null,\
                     \"VersionValue\":null,\"IntValues\":null,\"BoolValues\":null,\"StringValues\":null,\"VersionValues\":null}: exactly \
                     one value must be specified",
                ),
                (
                    "spec.devices[0].attributes.size = {}",
                    "spec.devices[0].attributes[size]: Invalid value: \"\": exactly one value must be specified",
                ),
                (
                    "spec.devices[0].attributes.size = {version: v1}",
                    "spec.devices[0].attributes[size].version: Invalid value: \"v1\": must be a string compatible with semver.org spec \
                     2.0.0",
                ),
                ("spec.devices[0].attributes = {a/b/c: {int: 1}, /b/: {int: 1}}", ""),
                ("spec.devices[0].capacity = {a/b/c: {value: 1}}", ""),
                (
                    "spec.devices[0].attributes = {/b: {int: 1}}",
                    "spec.devices[0].attributes: Invalid value: \"\": the domain must not be empty",
                ),
                (
                    "spec.devices[0].taints = [{key: a}]",
                    "spec.devices[0].taints[0].effect: Required value",
                ),
                (
                    "spec.devices[0].consumesCounters = [{}]",
                    "spec.devices[0].consumesCounters[0].counterSet: Required value
                     spec.devices[0].consumesCounters[0].counters: Required value",
                ),
                (
                    "spec.devices[0].allNodes = true",
                    "spec.devices[0]: Invalid value: null: `nodeName`, `nodeSelector` and `allNodes` can only be set if \
                     `perDeviceNodeSelection` is set to true in the ResourceSlice spec",
                ),
                (
                    &format!("spec.devices[0].allowMultipleAllocations -\n{}", policy("{default: 1Gi}")),
                    &format!("{at}: Forbidden: allowMultipleAllocations must be true"),
                ),
                (
                    &policy("{validValues: [1Gi]}"),
                    &format!("{at}.default: Required value: required when validValues is defined"),
                ),
                (
                    &policy("{default: 3Gi, validValues: [2Gi, 1Gi, 20Gi]}"),
                    &format!(
                        "{at}.validValues[1]: Invalid value: \"1Gi\": values must be sorted in ascending order
                         {at}.validValues[2]: Invalid value: \"20Gi\": option is larger than capacity value: 10Gi
                         {at}.validValues: Invalid value: \"3Gi\": default value is not valid according to the requestPolicy"
                    ),
                ),
                (
                    &policy("{default: 1Gi, validRange: {min: 2Gi, max: 11Gi, step: 4Gi}}"),
                    &format!(
                        "{at}.validRange.default: Invalid value: \"1Gi\": default is less than min: 2Gi
                         {at}.validRange.max: Invalid value: \"11Gi\": max is larger than capacity value: 10Gi
                         {at}.validRange.step: Invalid value: \"1Gi\": value is not a multiple of a given step (4Gi) from (2Gi)
                         {at}.validRange.step: Invalid value: \"11Gi\": value is not a multiple of a given step (4Gi) from (2Gi)"
                    ),
                ),
            ],
        );
    }

    #[test]
    fn drivers_and_pools_stay() {
        each_change_is_refused(
            GROUP,
            "resourceslices",
            Part::Main,
            GOOD,
            &[
                (
                    "spec.driver = b.io\nspec.pool.name = q\nspec.nodeName = m",
                    "spec.pool.name: Invalid value: \"q\": field is immutable
                     spec.driver: Invalid value: \"b.io\": field is immutable
                     spec.nodeName: Invalid value: \"m\": field is immutable",
                ),
                ("spec.devices = []", ""),
            ],
        );
    }

    #[test]
    fn taints_tell_since_when() {
        let tainted = GOOD.replace("name: d,", "name: d, taints: [{key: a, effect: None}],");
        let created = yaml(&created(GROUP, "resourceslices", &User::default(), &tainted));
        assert!(created.contains("timeAdded: \"2023-11-14T22:13:20Z\""), "{created}");
    }

    #[test]
    fn rows_tell_driver_and_pool() {
        each_is_shown(GROUP, "resourceslices", &[(GOOD, "a | node | a.io | p | <age>")]);
    }
}
