//! The CEL expressions that choose devices, for whoever compiles them: validation here reads no CEL.
//!
//! Promises: every expression that upstream compiles when such an object is written, in upstream's order, with the path that a
//! complaint about it has. Those of which validation has spoken are left out.
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`.

use fairlead_api::field::Path;
use fairlead_api::object::Object;

use super::claim_spec::{ALTERNATIVES_MAX, REQUESTS_MAX};
use super::words::{EXPRESSION_BYTES_MAX, SELECTORS_MAX};
use crate::check::Cursor;

type Found = Vec<(Path, String)>;

/// The expressions of a class of devices, a claim or a template of claims, each with its place; none of any other object.
pub fn device_selectors(object: &Object) -> Found {
    let (spec, mut found) = (Cursor::field(object, "spec"), Found::new());
    match (&*object.kind.group, &*object.kind.kind) {
        ("resource.k8s.io", "DeviceClass") => list(&spec.get("selectors"), &mut found),
        ("resource.k8s.io", "ResourceClaim") => claim(&spec, &mut found),
        ("resource.k8s.io", "ResourceClaimTemplate") => claim(&spec.get("spec"), &mut found),
        _ => {}
    }
    found
}

fn claim(spec: &Cursor<'_>, found: &mut Found) {
    let devices = spec.get("devices");
    let requests = devices.get("requests");
    for request in requests.items().filter(|_| requests.len() <= REQUESTS_MAX) {
        let (exactly, alternatives) = (request.get("exactly"), request.get("firstAvailable"));
        match (exactly.is_present(), alternatives.len()) {
            (true, 0) => list(&exactly.get("selectors"), found),
            (false, 1..=ALTERNATIVES_MAX) => alternatives.items().for_each(|each| list(&each.get("selectors"), found)),
            _ => {}
        }
    }
}

fn list(selectors: &Cursor<'_>, found: &mut Found) {
    for selector in selectors.items().filter(|_| selectors.len() <= SELECTORS_MAX) {
        let cel = selector.get("cel");
        let expression = cel.get("expression");
        if cel.is_present() && expression.text().len() <= EXPRESSION_BYTES_MAX {
            found.push((expression.path().clone(), expression.text().to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tables::decoded;

    fn found(kind: &str, spec: &str) -> Vec<String> {
        let object = decoded(&format!("{{apiVersion: resource.k8s.io/v1, kind: {kind}, spec: {spec}}}"));
        device_selectors(&object).iter().map(|(path, text)| format!("{path} {text}")).collect()
    }

    #[test]
    fn all_are_found_where_they_stand() {
        let selector = "selectors: [{cel: {expression: a}}]";
        let spec = format!(
            "{{devices: {{requests: [{{exactly: {{{selector}}}}}, {{firstAvailable: [{{}}, {{{selector}}}]}}, \
             {{exactly: {{{selector}}}, firstAvailable: [{{{selector}}}]}}]}}}}"
        );
        let (exactly, alternative) = (
            "spec.devices.requests[0].exactly.selectors[0].cel.expression a",
            "spec.devices.requests[1].firstAvailable[1].selectors[0].cel.expression a",
        );
        assert_eq!(found("ResourceClaim", &spec), [exactly, alternative]);
        let within = [exactly, alternative].map(|each| format!("spec.{each}"));
        assert_eq!(found("ResourceClaimTemplate", &format!("{{spec: {spec}}}")), within);
        assert_eq!(found("DeviceClass", &format!("{{{selector}}}")), ["spec.selectors[0].cel.expression a"]);
    }

    #[test]
    fn what_validation_has_refused_is_not_read() {
        let long = format!("{{selectors: [{{}}, {{cel: {{expression: {}}}}}, {{cel: {{}}}}]}}", "a".repeat(10_241));
        assert_eq!(found("DeviceClass", &long), ["spec.selectors[2].cel.expression "]);
        let many = format!("{{selectors: [{}]}}", "{cel: {expression: a}}, ".repeat(SELECTORS_MAX + 1));
        assert!(found("DeviceClass", &many).is_empty());
    }
}
