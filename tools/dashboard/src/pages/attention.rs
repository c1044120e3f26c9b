//! The overview's list of problems: what the watches see in single objects, and what the survey of `why` finds between them.

use std::collections::BTreeMap;

use fairlead_explain::why::{Finding, Verdict};
use fairlead_inspect::Target;
use fairlead_store_health::Health as StoreHealth;
use futures::future::join_all;
use maud::{Html, html};

use super::overview::summaries;
use crate::cluster::{APISERVER, READ_TIMEOUT, resource_kind};
use crate::health::Health;
use crate::monitor::{KINDS, Monitor, State};
use crate::problem::{Result, within};
use crate::ui::{self, Tone};
use crate::view::View;
use crate::{Cluster, lock, vitals};

const PAGE_PROBLEMS: usize = 20;

/// The group and kind, the namespace, and the name.
type Key<'a> = ((&'a str, &'a str), &'a str, &'a str);

enum Explanation {
    Known(String),
    Ask(Target),
}

struct Item {
    heading: Html,
    explanation: Explanation,
}

fn key(finding: &Finding) -> Key<'_> {
    let object = &finding.object;
    ((&object.group, &object.kind), &object.namespace, &object.name)
}

/// The CronJob of a Job that has one; any other object itself.
fn outermost<'a>(state: &'a State, object: Key<'a>) -> Key<'a> {
    let (kind, namespace, name) = object;
    let jobs = state.summary("Job").filter(|_| kind == ("batch", "Job"));
    let cron_job = jobs.and_then(|jobs| jobs.cron_jobs.get(&(namespace.to_owned(), name.to_owned())));
    cron_job.map_or(object, |name| (("batch", "CronJob"), namespace, name.as_str()))
}

/// Every unhealthy object, the worst first. One entry stands for a workload and all that it controls: the workload if its own
/// status shows the fault, or else the worst of them.
fn unhealthy(state: &State) -> Result<Vec<(Key<'_>, Health)>> {
    let mut candidates = Vec::new();
    for (index, summary) in summaries(state)? {
        for ((namespace, name), unhealthy) in &summary.unhealthy {
            let key = (resource_kind(&KINDS[index]), namespace.as_str(), name.as_str());
            let owner = unhealthy.workload.as_ref().map(|it| ((&*it.group, &*it.kind), key.1, &*it.name));
            candidates.push((outermost(state, owner.unwrap_or(key)), true, key, unhealthy.health.clone()));
        }
    }
    for finding in state.findings() {
        candidates.push((outermost(state, key(finding)), false, key(finding), super::explain::health(&finding.report)));
    }
    let mut chosen = BTreeMap::new();
    for (order, (workload, is_watched, key, health)) in candidates.into_iter().enumerate() {
        let rank = (!(is_watched && key == workload), health.tone, key != workload, order);
        if chosen.get(&workload).is_none_or(|(best, _, _)| rank < *best) {
            chosen.insert(workload, (rank, key, health));
        }
    }
    let mut found: Vec<_> = chosen.into_values().collect();
    found.sort_by_key(|((_, tone, _, order), _, _)| (*tone, *order));
    Ok(found.into_iter().map(|(_, key, health)| (key, health)).collect())
}

/// What stands in place of an empty list.
fn nothing_found(state: &State, store: &StoreHealth) -> Html {
    // The watch selects the scope's own Namespace, and a cluster always has some.
    if state.summary("Namespace").is_some_and(|namespaces| namespaces.count == 0) {
        ui::empty("There is nothing to check, because this namespace does not exist.")
    } else if store.is_failing() {
        ui::empty("No object shows a fault, but no status can change while the store's writes fail.")
    } else if state.survey.is_some() {
        ui::notice(Tone::Ok, "All clear", "Nothing that was checked is failing, pending or stuck.")
    } else {
        html! {}
    }
}

fn item(state: &State, object: Key<'_>, health: &Health) -> Item {
    let ((group, kind), namespace, name) = object;
    let report = state.findings().find(|finding| key(finding) == object).map(|finding| &finding.report);
    let explanation = match KINDS.iter().find(|each| resource_kind(each) == (group, kind)) {
        Some(resource) if report.is_none_or(|report| report.verdict != Verdict::Problem) => {
            Explanation::Ask(Target::new(resource.clone(), namespace, name))
        }
        _ => Explanation::Known(report.map(|report| report.summary.clone()).unwrap_or_default()),
    };
    let heading = html! {
        div { (ui::reference(kind, group, namespace, name)) " " (health) " " span.soft { (namespace) } }
        a href={ (ui::url(kind, group, namespace, name)) "?tab=why" } { "Why?" }
    };
    Item { heading, explanation }
}

async fn explain(cluster: &Cluster, item: Item) -> Html {
    let summary = match item.explanation {
        Explanation::Known(summary) => summary,
        Explanation::Ask(target) => {
            within(READ_TIMEOUT, APISERVER, fairlead_inspect::why::object(&cluster.session, &target))
                .await
                .map_or_else(|problem| problem.message, |report| report.summary)
        }
    };
    html! { li { (item.heading) p { (summary) } } }
}

/// The items of the page, and what follows them.
fn page(view: &View, state: &State, store: &StoreHealth) -> Result<(Vec<Item>, Html)> {
    let all = unhealthy(state)?;
    let skip = view.get("skip").parse().ok().filter(|skip| *skip < all.len()).unwrap_or(0);
    let end = all.len().min(skip + PAGE_PROBLEMS);
    let footer = html! {
        @if all.is_empty() { (nothing_found(state, store)) }
        @if end - skip < all.len() { footer {
            span { (skip + 1) "–" (end) " of " (all.len()) }
            @if skip > 0 { a.button href=(view.with(&[("skip", "")])) { "First page" } }
            @if end < all.len() { a.button href=(view.with(&[("skip", &end.to_string())])) { "Next" } }
        } }
        (unchecked(state))
        @if let StoreHealth::Unchecked(reason) = store { footer { (store.title()) ": " (reason) "." } }
    };
    Ok((all[skip..end].iter().map(|(key, health)| item(state, *key, health)).collect(), footer))
}

fn unchecked(state: &State) -> Html {
    let kinds = KINDS.iter().zip(&state.kinds).filter(|(_, kind)| !matches!(kind, Some(Ok(_))));
    let kinds: Vec<_> = kinds.map(|(kind, _)| ui::plural(kind)).collect();
    html! {
        @if !kinds.is_empty() { footer { "Not checked, because listing them is forbidden or fails: " (kinds.join(", ")) "." } }
        @match &state.survey {
            None => { footer { "Still checking Services and Ingresses." } },
            Some(Err(problem)) => { footer { "Services and Ingresses are not checked: " (problem.message) } },
            Some(Ok(report)) => @if !report.notes.is_empty() {
                footer { details { summary { "Some checks could not run" } @for note in &report.notes { p { (note) } } } }
            },
        }
    }
}

pub(super) async fn render(view: &View, monitor: &Monitor) -> Result<Html> {
    monitor.is_shown.notify_one();
    let cluster = view.cluster()?;
    let store = vitals::known_store_health(view).await;
    let (items, footer) = page(view, &lock(&monitor.state), &store)?;
    let items = join_all(items.into_iter().map(|item| explain(cluster, item))).await;
    Ok(html! { ul.feed { @for item in items { (item) } } (footer) })
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{Form, decode};
    use fairlead_api::json::Unknown;
    use fairlead_client::rest::Event;
    use fairlead_explain::why::Report;
    use serde_json::{Value, json};

    use super::*;
    use crate::monitor::Summary;

    fn object(kind: &str, name: &str, owner: Option<(&str, &str)>, status: Value) -> Value {
        let version = |kind| match kind {
            "Pod" | "Namespace" => "v1",
            "Deployment" => "apps/v1",
            _ => "batch/v1",
        };
        let owner = owner
            .map(|(kind, name)| json!({"apiVersion": version(kind), "kind": kind, "name": name, "controller": true}));
        let metadata = json!({"name": name, "namespace": "a", "ownerReferences": Vec::from_iter(owner)});
        json!({"apiVersion": version(kind), "kind": kind, "metadata": metadata, "status": status})
    }

    fn state(objects: &[Value]) -> State {
        let mut state = State::default();
        for (resource, kind) in KINDS.iter().zip(&mut state.kinds) {
            let mut summary = Summary::default();
            for object in objects.iter().filter(|object| object["kind"] == *resource.kind) {
                let body = decode(object.to_string().as_bytes(), Form::Json, None, Unknown::Ignore).unwrap();
                summary.record(resource, Event::Added(body.object));
            }
            *kind = Some(Ok(summary));
        }
        state.survey = Some(Ok(Report::new(Verdict::Healthy, "Healthy", String::new())));
        state
    }

    #[test]
    fn each_workload_is_listed_once_even_if_another_kind_has_its_name() {
        let pod = |name, job| object("Pod", name, Some(("Job", job)), json!({"phase": "Pending"}));
        let job = |name, owner| object("Job", name, owner, json!({}));
        let nightly = Some(("CronJob", "nightly"));
        let state = state(&[
            object("Deployment", "big", None, json!({})),
            job("big", None),
            pod("big-1", "big"),
            pod("big-2", "big"),
            job("nightly-1", nightly),
            job("nightly-2", nightly),
            pod("nightly-1-a", "nightly-1"),
            pod("nightly-2-a", "nightly-2"),
        ]);
        let names: Vec<_> = unhealthy(&state).unwrap().into_iter().map(|(key, _)| key.2).collect();
        assert_eq!(names, ["big", "big-1", "nightly-1-a"]);
    }

    #[test]
    fn all_clear_needs_the_namespace_and_a_store_that_does_not_fail() {
        let namespace = [object("Namespace", "a", None, json!({}))];
        let is_clear = |objects, store| nothing_found(&state(objects), &store).into_string().contains("All clear");
        assert!(is_clear(&namespace[..], StoreHealth::Writable));
        assert!(!is_clear(&namespace[..], StoreHealth::NoQuorum(String::new())));
        assert!(!is_clear(&[], StoreHealth::Writable));
    }
}
