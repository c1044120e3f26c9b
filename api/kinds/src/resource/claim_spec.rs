//! What a claim asks for, be it in a claim or in a template of claims.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/{v1/defaults.go,validation/validation.go}`.

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Value};

use super::words;
use crate::check::{Cursor, names};
use crate::edit;
use crate::strategy::Errors;

pub(super) const REQUESTS_MAX: usize = 32;
pub(super) const ALTERNATIVES_MAX: usize = 8;
const CONSTRAINTS_MAX: usize = 32;
pub(super) const CONFIGS_MAX: usize = 32;

const ONE_FORM: &str = "exactly one of `exactly` or `firstAvailable` is required";

/// Fills in how many devices are asked for.
pub(super) fn default(spec: &mut Map) {
    let Some(devices) = edit::map(spec, "devices") else { return };
    for request in devices.maps_mut("requests") {
        if let Some(exactly) = edit::map(request, "exactly") {
            default_count(exactly);
        }
        request.maps_mut("firstAvailable").for_each(default_count);
    }
}

fn default_count(request: &mut Map) {
    edit::fill(request, "allocationMode", "ExactCount");
    if request.text("allocationMode") == Some("ExactCount") {
        edit::fill(request, "count", 1);
    }
    for toleration in request.maps_mut("tolerations") {
        edit::fill(toleration, "operator", "Equal");
    }
}

pub(super) fn judge(spec: &Cursor<'_>, errors: &mut Errors) {
    let devices = spec.get("devices");
    let names = Requests::of(&devices);
    words::set(&devices.get("requests"), REQUESTS_MAX, "name", &mut request, errors);
    let mut constraint = |constraint: &Cursor<'_>, errors: &mut Errors| {
        names.judge(&constraint.get("requests"), errors);
        let (same, distinct) = (constraint.get("matchAttribute"), constraint.get("distinctAttribute"));
        match [same, distinct].iter().find(|attribute| attribute.is_present()) {
            Some(attribute) => words::fully_qualified(attribute, errors),
            None => {
                // Upstream says so although none is set.
                let said = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
                constraint.required(errors, said);
            }
        }
    };
    words::each(&devices.get("constraints"), CONSTRAINTS_MAX, &mut constraint, errors);
    let mut config = |config: &Cursor<'_>, errors: &mut Errors| {
        names.judge(&config.get("requests"), errors);
        words::configuration(config, errors);
    };
    words::each(&devices.get("config"), CONFIGS_MAX, &mut config, errors);
}

fn request(request: &Cursor<'_>, errors: &mut Errors) {
    let (exactly, alternatives) = (request.get("exactly"), request.get("firstAvailable"));
    words::label(&request.get("name"), errors);
    match (exactly.is_present(), !alternatives.is_empty()) {
        (false, false) => request.required(errors, ONE_FORM),
        (true, true) => {
            let said = format!("{ONE_FORM}, but multiple fields are set");
            errors.push(Error::invalid(request.path(), Value::Null, said));
        }
        (true, false) => devices(&exactly, errors),
        (false, true) => {
            let mut alternative = |alternative: &Cursor<'_>, errors: &mut Errors| {
                words::label(&alternative.get("name"), errors);
                devices(alternative, errors);
            };
            words::set(&alternatives, ALTERNATIVES_MAX, "name", &mut alternative, errors);
        }
    }
}

/// Devices of one class.
fn devices(request: &Cursor<'_>, errors: &mut Errors) {
    let (class, mode, count) = (request.get("deviceClassName"), request.get("allocationMode"), request.get("count"));
    match class.text() {
        "" => class.required(errors, ""),
        name => class.invalid_each(errors, names::dns_subdomain(name, false)),
    }
    words::selectors(&request.get("selectors"), errors);
    match mode.text() {
        "All" if count.int() != 0 => count.invalid(errors, "must not be specified when allocationMode is 'All'"),
        "ExactCount" if count.int() <= 0 => count.invalid_number(errors, "must be greater than zero"),
        _ => mode.one_of(errors, &["All", "ExactCount"]),
    }
    request.get("tolerations").items().for_each(|toleration| words::toleration(&toleration, errors));
}

/// The names of a claim's requests, each with those of its alternatives.
#[derive(Debug)]
pub(super) struct Requests(Vec<(String, Vec<String>)>);

impl Requests {
    pub(super) fn of(devices: &Cursor<'_>) -> Requests {
        let names = |list: &Cursor<'_>| list.items_by("name").map(|(name, _)| name.to_owned()).collect::<Vec<_>>();
        let requests = devices.get("requests");
        Requests(
            requests
                .items_by("name")
                .map(|(name, each)| (name.to_owned(), names(&each.get("firstAvailable"))))
                .collect(),
        )
    }

    fn has(&self, name: &str) -> bool {
        let (request, alternative) = name.split_once('/').map_or((name, None), |(name, rest)| (name, Some(rest)));
        let mut named = self.0.iter().filter(|(known, _)| known == request);
        named.any(|(_, all)| alternative.is_none_or(|alternative| all.iter().any(|each| each == alternative)))
    }

    /// Complains of references to what is not there.
    pub(super) fn judge(&self, references: &Cursor<'_>, errors: &mut Errors) {
        words::set(references, REQUESTS_MAX, "", &mut |name, errors| self.judge_one(name, errors), errors);
    }

    pub(super) fn judge_one(&self, name: &Cursor<'_>, errors: &mut Errors) {
        let parts: Vec<&str> = name.text().split('/').collect();
        if parts.len() <= 2 {
            for part in parts {
                let problems = names::dns_label(part, false);
                errors.extend(problems.into_iter().map(|said| Error::invalid(name.path(), part, said)));
            }
            if self.has(name.text()) {
                return;
            }
        }
        let said =
            "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        name.invalid(errors, said);
    }
}
