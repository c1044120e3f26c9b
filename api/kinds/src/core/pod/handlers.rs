//! What the kubelet does to a container to know how it is, and when it starts and ends.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateProbe`, `validateLifecycle`,
//! `validateHandler`), apimachinery `pkg/util/validation/validation.go` (`IsHTTPHeaderName`).

use fairlead_api::field::Error;

use crate::check::{Cursor, ports};
use crate::strategy::Errors;

/// The pod's `terminationGracePeriodSeconds`, if it has one.
pub(super) type GracePeriod = Option<i64>;

/// Complains about a container's hooks and probes.
pub(super) fn valid(container: &Cursor<'_>, grace: GracePeriod, errors: &mut Errors) {
    if container.has("lifecycle") {
        let lifecycle = container.get("lifecycle");
        for hook in ["postStart", "preStop"].map(|name| lifecycle.get(name)).iter().filter(|hook| hook.is_present()) {
            handler(hook, grace, errors);
        }
    }
    for name in ["livenessProbe", "readinessProbe", "startupProbe"].into_iter().filter(|name| container.has(name)) {
        let checked = container.get(name);
        probe(&checked, grace, errors);
        let (successes, period) = (checked.get("successThreshold"), checked.get("terminationGracePeriodSeconds"));
        if name != "readinessProbe" {
            if successes.int() != 1 {
                successes.invalid_number(errors, "must be 1");
            }
        } else if period.is_present() {
            period.invalid(errors, "must not be set for readinessProbes");
        }
    }
}

fn probe(probe: &Cursor<'_>, grace: GracePeriod, errors: &mut Errors) {
    handler(probe, grace, errors);
    for name in ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"] {
        probe.get(name).not_negative(errors);
    }
    let period = probe.get("terminationGracePeriodSeconds");
    if period.is_present() && period.int() <= 0 {
        period.invalid(errors, "must be greater than 0");
    }
}

fn handler(handler: &Cursor<'_>, grace: GracePeriod, errors: &mut Errors) {
    let mut has_one = false;
    for name in ["exec", "httpGet", "tcpSocket", "grpc", "sleep"].into_iter().filter(|name| handler.has(name)) {
        let action = handler.get(name);
        if std::mem::replace(&mut has_one, true) {
            action.forbidden(errors, "may not specify more than 1 handler type");
            continue;
        }
        match name {
            "exec" if action.get("command").is_empty() => action.get("command").required(errors, ""),
            "exec" => {}
            "httpGet" => http_get(&action, errors),
            "sleep" => sleep(&action, grace, errors),
            _ => ports::number_or_name(&action.get("port"), errors),
        }
    }
    if !has_one {
        handler.required(errors, "must specify a handler type");
    }
}

fn http_get(action: &Cursor<'_>, errors: &mut Errors) {
    if action.get("path").text().is_empty() {
        action.get("path").required(errors, "");
    }
    ports::number_or_name(&action.get("port"), errors);
    action.get("scheme").one_of(errors, &["HTTP", "HTTPS"]);
    let headers = action.get("httpHeaders");
    for (name, _) in headers.items_by("name") {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            let said = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used \
                for validation is '[-A-Za-z0-9]+')";
            errors.push(Error::invalid(headers.path(), name, said));
        }
    }
}

fn sleep(action: &Cursor<'_>, grace: GracePeriod, errors: &mut Errors) {
    let seconds = action.get("seconds").int();
    if let Some(grace) = grace.filter(|grace| !(0..=*grace).contains(&seconds)) {
        let said = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.push(Error::invalid(action.path(), seconds, said));
    }
}
