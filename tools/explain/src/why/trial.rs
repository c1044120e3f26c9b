//! Tries each fix on a copy of the facts, and withholds those that leave the cause or break something else.
//!
//! No controller runs here, so a pod's status would not follow a change. A pod is therefore judged by its spec, as if it were
//! created again. If that does not show the cause before the change, the result is not known.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::object::Object;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;

use super::{
    Check, Context, Fact, Fix, Query, Report, Verdict, examine, id, mistakes, references, scheduling, volumes,
};

/// The most other objects that are judged for one fix.
const BYSTANDERS_MAX: usize = 2000;

/// The rules that made the report, for a cause that belongs to no single object.
type Rules<'a> = &'a dyn Fn(&Context) -> Report;

pub(super) fn vet(cx: &Context, mut report: Report, rules: Rules) -> Report {
    report.remedies.retain_mut(|fix| match outcome(cx, fix, rules) {
        Ok(check) => {
            fix.check = check;
            true
        }
        Err(reason) => {
            let object = fix.object.as_ref().map(ToString::to_string).unwrap_or_default();
            cx.remark(format!("a change of {object} is not offered: {reason}"));
            false
        }
    });
    report
}

fn is_cause(report: &Report) -> bool {
    matches!(report.verdict, Verdict::Problem | Verdict::Suspect)
}

fn forecast(cx: &Context, object: &Object) -> Option<Report> {
    if (&*object.kind.group, &*object.kind.kind) != ("", "Pod") || object.deletion_timestamp().is_some() {
        return examine(cx, object).filter(is_cause);
    }
    let pod = Pod::from_ref(object);
    scheduling::gated(cx, pod)
        .or_else(|| volumes::of_pod(cx, pod).filter(is_cause))
        .or_else(|| mistakes::fatal(cx, pod))
        .or_else(|| scheduling::without_place(cx, pod))
        .or_else(|| references::of_volumes(cx, pod))
}

/// The results that hold whole objects.
fn lists<'f>(cx: &Context<'f>) -> impl Iterator<Item = (&'f Query, &'f Vec<Object>)> + use<'f> {
    cx.facts.results.iter().filter_map(|(query, fact)| match (query, fact) {
        (Query::Get { .. } | Query::List { .. }, Fact::Objects(objects)) => Some((query, objects)),
        _ => None,
    })
}

fn outcome(cx: &Context, fix: &Fix, rules: Rules) -> Result<Check, String> {
    let Some(changed) = &fix.trial.changed else { return Ok(Check::Unknown) };
    let is_changed = |object: &Object| object.uid() == changed.uid() && object.kind == changed.kind;
    let updated = |object: &Object| if is_changed(object) { changed.clone() } else { object.clone() };
    let overlay: BTreeMap<Query, Fact> = lists(cx)
        .filter(|(_, objects)| objects.iter().any(is_changed))
        .map(|(query, objects)| (query.clone(), Fact::Objects(objects.iter().map(updated).collect())))
        .collect();
    let (now, then) = (|| Context::new(cx.facts), || Context::new(cx.facts).with_overlay(&overlay));

    let (before, after) = (now(), then());
    let (cause, rest) = match &fix.trial.subject {
        Some(subject) => (forecast(&before, subject), forecast(&after, &updated(subject))),
        None => (Some(rules(&before)), Some(rules(&after)).filter(is_cause)),
    };
    cx.need_what(&before);
    cx.need_what(&after);
    let cause = cause.filter(|cause| cause.reason == fix.trial.cause);
    if cause.as_ref().zip(rest.as_ref()).is_some_and(|(cause, rest)| cause.summary == rest.summary) {
        return Err("the cause would remain".to_owned());
    }

    // These cause no further reads.
    let mut seen = BTreeSet::new();
    let mut others = lists(cx).flat_map(|(_, objects)| objects).filter(|object| {
        matches!(&*object.kind.kind, "Pod" | "Service" | "Ingress" | "PersistentVolumeClaim")
            && seen.insert(object.uid())
    });
    for other in others.by_ref().take(BYSTANDERS_MAX) {
        if let Some(harm) = forecast(&then(), &updated(other)).filter(|_| forecast(&now(), other).is_none()) {
            return Err(format!("it would break {} in namespace {}: {}", id(other), other.namespace(), harm.summary));
        }
    }
    if cause.is_none() || others.next().is_some() || !after.is_complete() || !cx.is_complete() {
        return Ok(Check::Unknown);
    }
    Ok(rest.map_or(Check::Passed, |rest| {
        cx.remark(format!("a further problem: {}", rest.summary));
        Check::Partial
    }))
}
