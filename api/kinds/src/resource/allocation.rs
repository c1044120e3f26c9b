//! What the status of a claim tells: which devices were given, to whom, and how they are.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go` (`validateResourceClaimStatusUpdate`).

use fairlead_api::field::Error;
use fairlead_api::text::quote;

use super::claim_spec::{CONFIGS_MAX, REQUESTS_MAX, Requests};
use super::words;
use crate::check::{Cursor, conditions, internal, ip};
use crate::core::node_selector;
use crate::strategy::Errors;

const CONSUMERS_MAX: usize = 256;
const CONDITIONS_MAX: usize = 8;
const DATA_BYTES_MAX: usize = 10 << 10;
const INTERFACE_BYTES_MAX: usize = 256;
const HARDWARE_ADDRESS_BYTES_MAX: usize = 128;
const ADDRESSES_MAX: usize = 16;

/// What tells a device, or a share of one, from others.
pub(super) fn identity(device: &Cursor<'_>) -> [String; 4] {
    ["driver", "pool", "device", "shareID"].map(|name| device.get(name).text().to_owned())
}

pub(super) fn judge(status: &Cursor<'_>, old: &Cursor<'_>, is_deleted: bool, requests: &Requests, errors: &mut Errors) {
    let (consumers, old_consumers) = (status.get("reservedFor"), old.get("reservedFor"));
    let (allocation, old_allocation) = (status.get("allocation"), old.get("allocation"));
    words::set(&consumers, CONSUMERS_MAX, "uid", &mut consumer, errors);
    devices(&status.get("devices"), &allocation, errors);
    let is_new = |consumer: &Cursor<'_>| !old_consumers.items().any(|old| old.value() == consumer.value());
    if allocation.is_absent() && !consumers.is_empty() {
        consumers.forbidden(errors, "may not be specified when `allocated` is not set");
    } else if is_deleted && consumers.items().any(|consumer| is_new(&consumer)) {
        let said = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        consumers.forbidden(errors, said);
    }
    if allocation.is_absent() {
        return;
    }
    if old_allocation.is_present() {
        return internal::immutable("io.k8s.api.resource.v1.AllocationResult", &allocation, &old_allocation, errors);
    }
    let (given, selector) = (allocation.get("devices"), allocation.get("nodeSelector"));
    words::each(&given.get("results"), REQUESTS_MAX, &mut |given, errors| result(given, requests, errors), errors);
    let mut config = |config: &Cursor<'_>, errors: &mut Errors| {
        config.get("source").required_one_of(errors, &["FromClaim", "FromClass"]);
        requests.judge(&config.get("requests"), errors);
        words::configuration(config, errors);
    };
    words::each(&given.get("config"), 2 * CONFIGS_MAX, &mut config, errors);
    if selector.is_present() {
        node_selector::valid(&selector, false, errors);
    }
}

fn consumer(consumer: &Cursor<'_>, errors: &mut Errors) {
    for name in ["resource", "name", "uid"] {
        let field = consumer.get(name);
        if field.text().is_empty() {
            field.required(errors, "");
        }
    }
}

fn named(device: &Cursor<'_>, errors: &mut Errors) {
    words::driver(&device.get("driver"), errors);
    words::pool(&device.get("pool"), errors);
    words::label(&device.get("device"), errors);
}

fn result(result: &Cursor<'_>, requests: &Requests, errors: &mut Errors) {
    let share = result.get("shareID");
    requests.judge_one(&result.get("request"), errors);
    named(result, errors);
    words::binding(result, errors);
    result.get("tolerations").items().for_each(|toleration| words::toleration(&toleration, errors));
    if share.is_present() {
        words::uuid(&share, errors);
    }
}

fn devices(devices: &Cursor<'_>, allocation: &Cursor<'_>, errors: &mut Errors) {
    let given = allocation.get("devices");
    let given: Vec<_> = given.get("results").items().map(|result| identity(&result)).collect();
    let mut seen = Vec::new();
    for device in devices.items() {
        let (share, id) = (device.get("shareID"), identity(&device));
        let shown = id[..3].join("/");
        named(&device, errors);
        if share.is_present() {
            words::uuid(&share, errors);
        }
        if !given.contains(&id) {
            errors.push(Error::invalid(device.path(), shown.as_str(), "must be an allocated device in the claim"));
        }
        state(&device, errors);
        if seen.contains(&id) {
            errors.push(Error::duplicate(device.path(), shown));
        }
        seen.push(id);
    }
}

fn state(device: &Cursor<'_>, errors: &mut Errors) {
    let (all, data, network) = (device.get("conditions"), device.get("data"), device.get("networkData"));
    if all.len() > CONDITIONS_MAX {
        errors.push(Error::too_many(all.path(), all.len(), CONDITIONS_MAX));
    }
    conditions::all(&all, errors);
    if data.is_present() {
        words::json_object(&data, DATA_BYTES_MAX, errors);
    }
    for (name, bytes_max) in [("interfaceName", INTERFACE_BYTES_MAX), ("hardwareAddress", HARDWARE_ADDRESS_BYTES_MAX)] {
        let field = network.get(name);
        if field.text().len() > bytes_max {
            errors.push(Error::too_long(field.path(), bytes_max));
        }
    }
    words::set(&network.get("ips"), ADDRESSES_MAX, "", &mut address, errors);
}

/// An address with the size of the network that it is in.
fn address(address: &Cursor<'_>, errors: &mut Errors) {
    let Some(network) = ip::parse_network(address.text()) else {
        return address.invalid(errors, "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)");
    };
    let canonical = format!("{}/{}", network.address, network.prefix);
    if canonical != address.text() {
        address.invalid(errors, format!("must be in canonical form ({})", quote(&canonical)));
    }
}
