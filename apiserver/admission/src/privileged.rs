//! `--allow-privileged=false`: rejects privileged and Windows host process containers, in pods and in pod templates.
//!
//! Upstream does this in validation, so the response is its 422, and updates of existing objects are checked too. Status
//! updates and deletions pass. The plugin validates after all mutation, so a webhook cannot add a privileged container.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateSecurityContext`, `validateWindowsHostProcessPod`).

use async_trait::async_trait;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_kinds::Errors;
use fairlead_kinds::check::Cursor;

use super::{Plugin, Review};

/// The name by which `--allow-privileged=false` enables the plugin. Upstream has no plugin of this name.
pub const DENY_PRIVILEGED: &str = "DenyPrivileged";

/// The container lists of a pod spec, in the order in which upstream reports errors.
const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];

/// The admission plugin.
#[derive(Debug)]
pub(super) struct DenyPrivileged;

/// The errors of the pod spec in one of the review's objects; none if it has no pod spec.
fn violations(review: &Review, object: Option<&Object>) -> Errors {
    let Some(object) = object else { return Errors::new() };
    let spec = Cursor::field(object, "spec");
    match (&*review.resource_group, &*review.resource, &*review.subresource) {
        ("", "pods", "" | "ephemeralcontainers" | "resize") => check(&spec),
        ("", "podtemplates", "") => check(&Cursor::field(object, "template").get("spec")),
        ("", "replicationcontrollers", "")
        | ("apps", "deployments" | "replicasets" | "daemonsets" | "statefulsets", "")
        | ("batch", "jobs", "") => check(&spec.get("template").get("spec")),
        ("batch", "cronjobs", "") => check(&spec.get("jobTemplate").get("spec").get("template").get("spec")),
        _ => Errors::new(),
    }
}

fn check(spec: &Cursor<'_>) -> Errors {
    let host_process =
        |of: &Cursor<'_>| of.get("securityContext").get("windowsOptions").get("hostProcess").value().as_bool();
    let (mut errors, mut has_host_process) = (Errors::new(), false);
    for list in CONTAINERS {
        for container in spec.get(list).items() {
            let context = container.get("securityContext");
            let privileged = context.get("privileged");
            if privileged.truth() {
                privileged.forbidden(&mut errors, "disallowed by cluster policy");
            }
            has_host_process |= host_process(&container).or(host_process(spec)) == Some(true);
        }
    }
    if has_host_process {
        spec.forbidden(&mut errors, "hostProcess containers are disallowed by cluster policy");
    }
    errors
}

#[async_trait]
impl Plugin for DenyPrivileged {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        // Upstream does not validate a StatefulSet's template while the stored one is invalid. Its pods are still rejected.
        if review.is_of("apps", "statefulsets") && !violations(review, review.old.as_deref()).is_empty() {
            return Ok(());
        }
        let errors = violations(review, review.object.as_ref()).listed();
        if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&review.kind, review.shown_name(), &errors)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{deletion, review, said};
    use super::*;

    const PRIVILEGED: &str = "{name: c, securityContext: {privileged: true}}";
    const FORBIDDEN: &str = "securityContext.privileged: Forbidden: disallowed by cluster policy";

    fn pod(spec: &str) -> String {
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {{{spec}}}}}")
    }

    #[tokio::test]
    async fn privileged_containers_are_rejected_in_every_pod_template() {
        for (version, kind, path) in [
            ("v1", "Pod", "spec"),
            ("v1", "PodTemplate", "template.spec"),
            ("v1", "ReplicationController", "spec.template.spec"),
            ("apps/v1", "Deployment", "spec.template.spec"),
            ("apps/v1", "ReplicaSet", "spec.template.spec"),
            ("apps/v1", "DaemonSet", "spec.template.spec"),
            ("apps/v1", "StatefulSet", "spec.template.spec"),
            ("batch/v1", "Job", "spec.template.spec"),
            ("batch/v1", "CronJob", "spec.jobTemplate.spec.template.spec"),
        ] {
            for list in CONTAINERS {
                let containers = format!("{list}: [{{name: b}}, {PRIVILEGED}]");
                let fields = path.rsplit('.').fold(containers, |inner, name| format!("{name}: {{{inner}}}"));
                let object = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a}}, {fields}}}");
                let allowed = object.replace("true", "false");
                for old in [None, Some(allowed.as_str())] {
                    let message = said(&DenyPrivileged, &mut review(&object, old)).await;
                    assert!(message.ends_with(&format!("\"a\" is invalid: {path}.{list}[1].{FORBIDDEN}")), "{message}");
                }
                assert_eq!(said(&DenyPrivileged, &mut review(&allowed, None)).await, "");
                let unchanged = said(&DenyPrivileged, &mut review(&object, Some(&object))).await;
                assert_eq!(unchanged.is_empty(), kind == "StatefulSet", "{kind}");
            }
        }
    }

    #[tokio::test]
    async fn existing_privileged_pods_can_report_status_and_be_deleted() {
        let pod = pod(&format!("containers: [{PRIVILEGED}]"));
        for (subresource, is_allowed) in [("status", true), ("ephemeralcontainers", false), ("resize", false)] {
            let mut write = Review { subresource: subresource.into(), ..review(&pod, Some(&pod)) };
            assert_eq!(said(&DenyPrivileged, &mut write).await.is_empty(), is_allowed, "{subresource}");
        }
        assert_eq!(said(&DenyPrivileged, &mut deletion(&pod)).await, "");
    }

    #[tokio::test]
    async fn host_process_containers_are_rejected() {
        const CONTEXT: &str = "securityContext: {windowsOptions: {hostProcess: true}}";
        for spec in [format!("{CONTEXT}, containers: [{{name: c}}]"), format!("containers: [{{name: c, {CONTEXT}}}]")] {
            assert_eq!(
                said(&DenyPrivileged, &mut review(&pod(&spec), None)).await,
                r#"Pod "a" is invalid: spec: Forbidden: hostProcess containers are disallowed by cluster policy"#
            );
        }
    }
}
