//! Finds the root cause of an object's trouble, by following owners and references down.
//!
//! The rules read from [`Facts`]. When they need something that it lacks they return a [`Query`]; the caller adds the result
//! and runs them again, so only what a rule reaches is ever read. A failed read is never taken for absence.
//!
//! A rule returns `None` when it finds nothing wrong. It claims a root cause only if it can name the field, object or message
//! at fault; otherwise it reports a symptom, or a possible cause.

mod access;
mod admission;
mod connection;
mod containers;
mod context;
mod crashes;
mod deletion;
mod dependencies;
mod facts;
mod fix;
mod health;
mod ingress;
mod jobs;
mod listeners;
mod logs;
mod mistakes;
mod nodes;
mod other;
mod pods;
mod ports;
mod probes;
mod reachability;
mod references;
mod report;
mod scheduling;
mod services;
mod survey;
mod templates;
mod trial;
mod upgrade;
mod upgrade_hosts;
mod volumes;
mod workloads;

use fairlead_api::object::Object;
use fairlead_typed::rbac_v1::{ClusterRoleBinding, RoleBinding};
use fairlead_typed::{Entries, Kind};

pub use connection::Connection;
use context::Context;
pub use context::last_seen;
pub use facts::{Fact, Facts, Query};
pub use fix::{Check, Fix, Reference, Risk};
pub use report::{Finding, Report, Verdict};
pub use survey::Survey;
pub use upgrade::Upgrade;
pub use volumes::claim_names;

/// Applies the rules for an object's kind.
fn examine(cx: &Context, object: &Object) -> Option<Report> {
    cx.visit(object, &|| {
        if object.deletion_timestamp().is_some() {
            return Some(deletion::terminating(cx, object));
        }
        let report = match (&*object.kind.group, &*object.kind.kind) {
            ("", "Pod") => pods::pod(cx, Kind::from_ref(object)),
            ("", "Node") => nodes::node(cx, Kind::from_ref(object)),
            ("", "Service") => services::service(cx, Kind::from_ref(object)),
            ("", "PersistentVolumeClaim") => volumes::claim(cx, Kind::from_ref(object)),
            ("", "PersistentVolume") => volumes::volume(cx, Kind::from_ref(object)),
            ("", "ReplicationController") => workloads::replication_controller(cx, Kind::from_ref(object)),
            ("", "Endpoints") | ("discovery.k8s.io", "EndpointSlice") => services::endpoints(cx, object),
            ("", "Namespace") => Some(unknown(format!("{} is active, and its objects were not checked", id(object)))),
            ("", "ResourceQuota") => admission::quota(cx, Kind::from_ref(object)),
            ("networking.k8s.io", "NetworkPolicy") => Some(connection::policy(cx, Kind::from_ref(object))),
            ("rbac.authorization.k8s.io", "RoleBinding") => {
                let binding = RoleBinding::from_ref(object);
                access::binding(cx, object, binding.role_ref(), binding.subjects())
            }
            ("rbac.authorization.k8s.io", "ClusterRoleBinding") => {
                let binding = ClusterRoleBinding::from_ref(object);
                access::binding(cx, object, binding.role_ref(), binding.subjects())
            }
            ("apps", "Deployment") => workloads::deployment(cx, Kind::from_ref(object)),
            ("apps", "ReplicaSet") => workloads::replica_set(cx, Kind::from_ref(object)),
            ("apps", "StatefulSet") => workloads::stateful_set(cx, Kind::from_ref(object)),
            ("apps", "DaemonSet") => workloads::daemon_set(cx, Kind::from_ref(object)),
            ("batch", "Job") => jobs::job(cx, Kind::from_ref(object)),
            ("batch", "CronJob") => jobs::cron_job(cx, Kind::from_ref(object)),
            // It has its own rules for Warnings.
            ("networking.k8s.io", "Ingress") => return ingress::ingress(cx, Kind::from_ref(object)),
            ("policy", "PodDisruptionBudget") => nodes::budget(cx, Kind::from_ref(object)),
            ("autoscaling", "HorizontalPodAutoscaler") => other::autoscaler(cx, object),
            _ => other::by_conditions(cx, object),
        };
        match report {
            Some(report) if report.verdict != Verdict::Unchecked => Some(report),
            faultless => health::current_warning(cx, object).or(faultless),
        }
    })
}

fn problem(reason: &str, summary: String) -> Report {
    Report::new(Verdict::Problem, reason, summary)
}

fn symptom(reason: &str, summary: String) -> Report {
    Report::new(Verdict::Symptom, reason, summary)
}

fn suspect(reason: &str, summary: String) -> Report {
    Report::new(Verdict::Suspect, reason, summary)
}

fn unknown(summary: String) -> Report {
    Report::new(Verdict::Unknown, "Unknown", summary)
}

fn unchecked(summary: String) -> Report {
    Report::new(Verdict::Unchecked, "Unchecked", summary)
}

fn progressing(summary: String) -> Report {
    Report::new(Verdict::Progressing, "Progressing", summary)
}

/// The first of the most informative reports. It stops at the first root cause.
fn best(reports: impl IntoIterator<Item = Report>) -> Option<Report> {
    let mut best: Option<Report> = None;
    for report in reports {
        if report.verdict == Verdict::Problem {
            return Some(report);
        }
        best = best.filter(|best| best.verdict.rank() <= report.verdict.rank()).or(Some(report));
    }
    best
}

/// As in `deployment/web`.
fn id(object: &Object) -> String {
    format!("{}/{}", object.kind.kind.to_lowercase(), object.name())
}

/// The first five names and the number of the others.
fn names<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first: Vec<String> = names.by_ref().take(5).map(|name| name.as_ref().to_owned()).collect();
    match names.count() {
        0 if first.is_empty() => "none".to_owned(),
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// As in `app=web,tier=front`.
fn pairs(labels: Entries<'_, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// The part of a message after `start`, up to `end` or its end.
fn between<'a>(message: &'a str, start: &str, end: &str) -> Option<&'a str> {
    message.split_once(start)?.1.split(end).next()
}

#[cfg(test)]
mod ingress_test;
#[cfg(test)]
mod rules_test;
#[cfg(test)]
mod upgrade_test;
#[cfg(test)]
mod verdict_test;
#[cfg(test)]
mod why_test;
