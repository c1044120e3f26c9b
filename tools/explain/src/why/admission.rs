//! Objects that a controller cannot create, by the apiserver's error message.

use fairlead_api::object::Object;
use fairlead_typed::admissionregistration_v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};

use super::references::{missing, name_or_placeholder};
use super::{Context, Reference, Report, between, id, problem, services, suspect};

/// The error of the controller's last attempt to create something.
pub(super) fn failed_create<'f>(cx: &Context<'f>, owner: &Object) -> Option<&'f str> {
    let last = cx.event(owner, &["FailedCreate", "SuccessfulCreate"])?;
    (last.reason() == "FailedCreate").then(|| last.message())
}

pub(super) fn rejection(cx: &Context, owner: &Object, message: &str) -> Report {
    let namespace = owner.namespace();
    let detail = message.split_once("is forbidden: ").map_or(message, |(_, detail)| detail);
    let edit = |advice| cx.edit_workload(owner, advice);
    let after = |start, end| detail.split_once(start).and_then(|(_, rest): (_, &str)| rest.split_once(end));
    let report = if let Some(name) = between(message, "failed calling webhook \"", "\"") {
        unreachable_webhook(cx, name, message)
    } else if let Some((name, rest)) = after("admission webhook \"", "\" ") {
        problem("WebhookDenied", format!("the admission webhook {name} {rest}")).fix(edit("meet the policy"))
    } else if let Some((name, amounts)) = after("exceeded quota: ", ", ") {
        problem("QuotaExceeded", format!("resourcequota/{name} would be exceeded: {amounts}"))
            .fix(
                cx.on_named("edit", &Reference::new("v1", "ResourceQuota", namespace, name), &[])
                    .advice("raise spec.hard"),
            )
            .fix(edit("ask for less"))
    } else if let Some((name, rest)) = after("failed quota: ", ": ") {
        problem("QuotaNeedsResources", format!("resourcequota/{name} rejects the pods: they {rest}"))
            .fix(edit("set those requests and limits"))
    } else if let Some(name) = between(detail, "serviceaccount \"", "\" not found") {
        missing(cx, "ServiceAccount.v1.", namespace, name, "the pod template")
            .fix(cx.kubectl(namespace, &["create", "serviceaccount", name_or_placeholder(name)]))
    } else if let Some(name) = between(detail, "no PriorityClass with name ", " ") {
        missing(cx, "PriorityClass.v1.scheduling.k8s.io", "", name, "the pod template")
            .fix(cx.kubectl("", &["create", "priorityclass", name_or_placeholder(name), "--value=NUMBER"]))
    } else if let Some((name, _)) = after("RuntimeClass \"", "\" not found") {
        missing(cx, "RuntimeClass.v1.node.k8s.io", "", name, "the pod template").fix(edit("correct runtimeClassName"))
    } else if detail.starts_with("violates PodSecurity") {
        problem("PodSecurity", format!("namespace {namespace} rejects the pod, which {detail}"))
            .fix(edit("set what the message names"))
    } else if ["usage per ", "request ratio per "].iter().any(|words| detail.contains(words)) {
        let ranges = super::names(cx.sample("LimitRange.v1.".to_owned(), namespace).iter().map(Object::name));
        problem("LimitRange", format!("a LimitRange ({ranges}) rejects the pod: {detail}"))
            .fix(edit("set resources within the range"))
    } else if detail.contains("must be less than or equal to")
        && let [range, ..] = cx.sample("LimitRange.v1.".to_owned(), namespace)
    {
        problem(
            "LimitRange",
            format!("the default limit of limitrange/{} is below the pod's request: {detail}", range.name()),
        )
        .fix(edit("set a limit, or request less"))
    } else {
        problem("Rejected", format!("the apiserver rejects what the controller creates: {detail}"))
            .fix(edit("correct the template"))
    };
    report.evidence([format!("controller: {message}")])
}

pub(super) fn quota(cx: &Context, quota: &fairlead_typed::core_v1::ResourceQuota) -> Option<Report> {
    let mut limits = quota.status().hard().iter().filter(|(_, hard)| !hard.is_zero());
    let (name, hard) = limits.find(|(name, hard)| quota.status().used().get(name).is_some_and(|used| used >= *hard))?;
    Some(
        suspect("QuotaUsedUp", format!("{} has none of its {hard} {name} left", id(quota)))
            .fix(cx.edit(quota, "raise spec.hard")),
    )
}

fn find_webhook<'f>(cx: &Context<'f>, name: &str) -> Option<(&'f Object, &'f WebhookClientConfig)> {
    let mutating = cx
        .all::<MutatingWebhookConfiguration>("")?
        .into_iter()
        .find_map(|each| Some((&**each, each.webhooks().iter().find(|hook| hook.name() == name)?.client_config())));
    mutating.or_else(|| {
        cx.all::<ValidatingWebhookConfiguration>("")?
            .into_iter()
            .find_map(|each| Some((&**each, each.webhooks().iter().find(|hook| hook.name() == name)?.client_config())))
    })
}

pub(super) fn unreachable_webhook(cx: &Context, name: &str, message: &str) -> Report {
    let error = message.split_once(&format!("{name}\": ")).map_or(message, |(_, error)| error);
    let webhook = find_webhook(cx, name);
    let service = webhook.and_then(|(_, client)| client.service());
    let below = service.and_then(|service| services::backend(cx, service.namespace(), service.name(), "the webhook"));
    let mut report = below.unwrap_or_else(|| problem("", error.to_owned()));
    // A Service alone would not bring back a webhook that was uninstalled.
    if report.reason == "ServiceMissing" {
        report.remedies.clear();
    }
    "WebhookUnreachable".clone_into(&mut report.reason);
    report.summary = format!("the admission webhook {name} cannot be called: {}", report.summary);
    match webhook {
        Some((configuration, _)) => report
            .via(configuration, "has failurePolicy Fail")
            .fix(cx.on("delete", configuration, &[]).advice("only if the webhook is no longer wanted")),
        None => report,
    }
}
