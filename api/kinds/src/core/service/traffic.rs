//! Where a service's traffic goes: affinity, policies, balancers.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go`, `pkg/api/service/util.go`.

use crate::check::{Cursor, names, ports};
use crate::strategy::Errors;

use super::{is_reachable, needs_health_check};

const AFFINITY_SECONDS_MAX: i64 = 86_400;
const CLIENT_IP: &str = "when session affinity type is ClientIP";

/// What is wrong with `sessionAffinity` and its configuration.
pub(super) fn affinity(spec: &Cursor<'_>, errors: &mut Errors) {
    let (affinity, config) = (spec.get("sessionAffinity"), spec.get("sessionAffinityConfig"));
    affinity.required_one_of(errors, &["ClientIP", "None"]);
    match affinity.text() {
        "ClientIP" => {
            let client = config.get("clientIP");
            let seconds = client.get("timeoutSeconds");
            match [&config, &client, &seconds].iter().find(|each| each.is_absent()) {
                Some(missing) => missing.required(errors, CLIENT_IP),
                None if !(1..=AFFINITY_SECONDS_MAX).contains(&seconds.int()) => {
                    seconds.invalid(errors, format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}"));
                }
                None => {}
            }
        }
        "None" if config.is_present() => config.forbidden(errors, "must not be set when session affinity is None"),
        _ => {}
    }
}

/// What is wrong with the balancer's class; it stays while the service has a balancer.
pub(super) fn balancer_class(spec: &Cursor<'_>, before: Option<&Cursor<'_>>, errors: &mut Errors) {
    let is_balancer = |spec: &Cursor<'_>| spec.get("type").text() == "LoadBalancer";
    let class = spec.get("loadBalancerClass");
    if let Some(before) = before.filter(|before| is_balancer(before) && is_balancer(spec))
        && before.get("loadBalancerClass").value() != class.value()
    {
        class.invalid_whole(errors, "may not change once set");
    }
    match class.is_present() {
        true if is_balancer(spec) => class.invalid_each(errors, names::qualified(class.text())),
        true => class.forbidden(errors, "may only be used when `type` is 'LoadBalancer'"),
        false => {}
    }
}

/// What is wrong with the policies of traffic from outside and within, and with how it spreads.
pub(super) fn policies(spec: &Cursor<'_>, errors: &mut Errors) {
    let policy = spec.get("externalTrafficPolicy");
    match is_reachable(spec) {
        true => policy.required_one_of(errors, &["Cluster", "Local"]),
        false if !policy.text().is_empty() => {
            policy.invalid(errors, "may only be set for externally-accessible services");
        }
        false => {}
    }
    let port = spec.get("healthCheckNodePort");
    match (needs_health_check(spec), port.int()) {
        (false, 0) => {}
        (false, _) => {
            port.invalid(
                errors,
                "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
            );
        }
        (true, 0) => port.required(errors, ""),
        (true, _) => ports::number(&port, errors),
    }
    let within = spec.get("internalTrafficPolicy");
    if within.is_present() {
        within.one_of(errors, &["Cluster", "Local"]);
    } else if matches!(spec.get("type").text(), "NodePort" | "LoadBalancer" | "ClusterIP") {
        within.required(errors, "");
    }
    let spread = spec.get("trafficDistribution");
    if spread.is_present() {
        spread.one_of(errors, &["PreferClose", "PreferSameZone", "PreferSameNode"]);
    }
}

/// The port of health checks stays while there are any.
pub(super) fn health_port_changed(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let port = spec.get("healthCheckNodePort");
    if needs_health_check(spec) && needs_health_check(before) && port.int() != before.get("healthCheckNodePort").int() {
        port.forbidden(errors, "field is immutable");
    }
}
