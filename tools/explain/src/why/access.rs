//! Bindings that grant nothing, and programs that the apiserver denies.

use fairlead_api::object::Object;
use fairlead_typed::List;
use fairlead_typed::core_v1::{Pod, ServiceAccount};
use fairlead_typed::rbac_v1::{ClusterRoleBinding, RoleBinding, RoleRef, Subject};

use super::references::missing;
use super::{Context, Report, between, id, names, problem};

pub(super) fn binding(cx: &Context, binding: &Object, role: &RoleRef, subjects: List<'_, Subject>) -> Option<Report> {
    let resource = format!("{}.v1.rbac.authorization.k8s.io", role.kind());
    let namespace = if role.kind() == "Role" { binding.namespace() } else { "" };
    if cx.get_any(resource.clone(), namespace, role.name()).is_absent() {
        return Some(
            missing(cx, &resource, namespace, role.name(), &id(binding)).fix(cx.apply(namespace, "create the role")),
        );
    }
    cx.remark("not checked: whether the role grants what is needed".to_owned());
    subjects.iter().filter(|subject| subject.kind() == "ServiceAccount").find_map(|subject| {
        let namespace = if subject.namespace().is_empty() { binding.namespace() } else { subject.namespace() };
        cx.get::<ServiceAccount>(namespace, subject.name()).is_absent().then(|| {
            missing(cx, "ServiceAccount.v1.", namespace, subject.name(), &id(binding))
                .fix(cx.edit(binding, "correct the subject"))
        })
    })
}

/// No command grants the right: a program could write any demand into its log.
pub(super) fn denied(cx: &Context, pod: &Pod, error: &str) -> Option<Report> {
    let (namespace, account) = (pod.namespace(), pod.spec().service_account_name());
    let error = error.replace(['\\', '"'], "");
    let right = between(&error, &format!("system:serviceaccount:{namespace}:{account} cannot "), " in API group")?;
    let local = cx.all::<RoleBinding>(namespace).into_iter().flatten().map(|it| (&**it, it.role_ref(), it.subjects()));
    let wide = cx.all::<ClusterRoleBinding>("").into_iter().flatten().map(|it| (&**it, it.role_ref(), it.subjects()));
    let mut bound = Vec::new();
    for (object, role, subjects) in local.chain(wide) {
        let Some(subject) = subjects.iter().find(|it| it.kind() == "ServiceAccount" && it.name() == account) else {
            continue;
        };
        let is_own = [namespace, ""].contains(&subject.namespace());
        bound.push(match is_own.then(|| binding(cx, object, role, subjects)) {
            Some(Some(broken)) => broken.summary,
            Some(None) => format!("{} gives it the {} {}", id(object), role.kind(), role.name()),
            None => format!("{} is for that account in namespace {}", id(object), subject.namespace()),
        });
    }
    let bound = if cx.is_complete() { format!(" (bindings: {})", names(bound)) } else { String::new() };
    let summary = format!("RBAC does not let the pod's serviceaccount/{account} {right}{bound}");
    Some(
        problem("Forbidden", summary)
            .fix(cx.apply(namespace, "bind a role with that right, if the program should have it")),
    )
}
