//! Containers that have ended: which of them may begin again.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateContainerStateTransition` and its neighbours),
//! `pkg/api/v1/pod/util.go` (`ContainerShouldRestart`).

use crate::check::Cursor;
use crate::strategy::Errors;

/// Complains about containers that go on though they had ended for good.
pub(super) fn changed(status: &Cursor<'_>, before: &Cursor<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    let lists = [("containerStatuses", "containers"), ("initContainerStatuses", "initContainers")];
    let restarts_all = |container: Cursor<'_>| {
        container.get("restartPolicyRules").items().any(|rule| rule.get("action").text() == "RestartAllContainers")
    };
    // One such rule, and any container may begin again.
    if !lists.iter().any(|(_, containers)| spec.get(containers).items().any(restarts_all)) {
        let policy = spec.get("restartPolicy");
        for (list, containers) in lists {
            let containers = spec.get(containers);
            let may_restart = |name: &str, code: i64| {
                let mut named = containers.items_by("name").filter(|(each, _)| *each == name);
                named.next().is_some_and(|(_, container)| restarts(&container, policy.text(), code))
            };
            one_list(&status.get(list), &before.get(list), may_restart, errors);
        }
    }
    let list = "ephemeralContainerStatuses";
    one_list(&status.get(list), &before.get(list), |_, _| false, errors);
}

fn one_list(now: &Cursor<'_>, before: &Cursor<'_>, may_restart: impl Fn(&str, i64) -> bool, errors: &mut Errors) {
    let ended = |container: &Cursor<'_>| container.get("state").has("terminated");
    for (at, (name, container)) in before.items_by("name").enumerate().filter(|(_, (_, container))| ended(container)) {
        let goes_on = now.items_by("name").any(|(each, container)| each == name && !ended(&container));
        if goes_on && !may_restart(name, container.get("state").get("terminated").get("exitCode").int()) {
            let path = now.path().index(at).child("state");
            errors
                .push(fairlead_api::field::Error::forbidden(&path, "may not be transitioned to non-terminated state"));
        }
    }
}

/// Whether a container begins again after it ended with this code.
fn restarts(container: &Cursor<'_>, policy_of_pod: &str, code: i64) -> bool {
    let by_policy = |policy: &str| match policy {
        "OnFailure" => code != 0,
        policy => policy != "Never",
    };
    let own = container.get("restartPolicy");
    if own.is_absent() {
        return by_policy(policy_of_pod);
    }
    let by_rule = container.get("restartPolicyRules").items().any(|rule| {
        let codes = rule.get("exitCodes");
        let is_listed = codes.get("values").items().any(|each| each.int() == code);
        match codes.get("operator").text() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
    });
    by_rule || by_policy(own.text())
}
