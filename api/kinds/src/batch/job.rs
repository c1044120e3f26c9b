//! Job: pods that run until enough of them have succeeded.
//!
//! A job selects its pods by its own uid and name, unless it says that it does so itself.
//! Source: k8s.io/kubernetes `pkg/registry/batch/job/{strategy.go,storage/storage.go}`, `pkg/apis/batch/v1/defaults.go`,
//! `pkg/apis/batch/validation/validation.go` (`ValidateJob`), `pkg/api/job/warnings.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::table;
use fairlead_api::time::{Instant, Precision};

use super::{job_spec, job_status};
use crate::check::{Cursor, conditions, names, selector};
use crate::core::pod::{not_a_host_name, template};
use crate::edit::{fill, map};
use crate::generic::news;
use crate::strategy::{Cell, Context, Errors, Generation, Part, Propagation, Strategy};

/// Labels with the job's uid, the older one first.
const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
/// Labels with the job's name, the older one first.
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

#[derive(Debug)]
pub(crate) struct Job;

impl Strategy for Job {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn propagation(&self) -> Propagation {
        Propagation::Orphan
    }

    fn default(&self, object: &mut Object) {
        // New jobs get their labels when those of their pods are complete.
        if !object.uid().is_empty() {
            labels_from_pods(object);
        }
        let spec = object.fields.map_entry("spec");
        if spec.get("parallelism").is_none() {
            fill(spec, "completions", 1);
        }
        fill(spec, "parallelism", 1);
        let retries = if spec.get("backoffLimitPerIndex").is_some() { i64::from(i32::MAX) } else { 6 };
        fill(spec, "backoffLimit", retries);
        fill(spec, "completionMode", "NonIndexed");
        fill(spec, "suspend", false);
        let replacement = if spec.get("podFailurePolicy").is_some() { "Failed" } else { "TerminatingOrFailed" };
        fill(spec, "podReplacementPolicy", replacement);
        fill(spec, "manualSelector", false);
        default_in_template(spec);
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        let (uid, name) = (object.uid().to_owned(), object.name().to_owned());
        object.fields.remove("status");
        let spec = object.fields.map_entry("spec");
        if spec.get("manualSelector").and_then(Value::as_bool) != Some(true) {
            let labels = spec.map_entry("template").map_entry("metadata").map_entry("labels");
            for (own, value) in [(NAME_LABELS, &name), (UID_LABELS, &uid)] {
                own.into_iter().for_each(|label| fill(labels, label, value.as_str()));
            }
            fill(spec.map_entry("selector").map_entry("matchLabels"), UID_LABELS[1], uid.as_str());
        }
        template::disabled(map(spec, "template"), None);
        labels_from_pods(object);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        template::prepare_update(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| valid(object, true, errors))
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        if context.part == Part::Status {
            let mut errors = Errors::new();
            job_status::updated(&Cursor::field(object, "status"), &Cursor::field(old, "status"), &spec, &mut errors);
            return errors;
        }
        let had = before.value().at(&["template", "metadata", "labels"]);
        let has_new_labels =
            [UID_LABELS[1], NAME_LABELS[1]].iter().all(|label| had.is_some_and(|had| had.at(&[label]).is_some()));
        let mut errors = news(object, old, |object, errors| valid(object, has_new_labels, errors));
        // Upstream judges the spec once more.
        if !errors.is_empty() {
            errors.extend(news(object, old, |object, errors| selecting(&Cursor::field(object, "spec"), errors)));
        }
        job_spec::updated(&spec, &before, is_open(old), &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        if old.is_none_or(|old| old.generation() != object.generation()) {
            let said = not_a_host_name(object, "this is used in Pod names and hostnames");
            warnings.extend(said.filter(|_| old.is_none()));
            warnings_of_spec(&Cursor::field(object, "spec"), &mut warnings);
        }
        warnings
    }

    fn propagation_warning(&self) -> Option<&'static str> {
        Some(
            "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set \
             propagationPolicy=Orphan to suppress this warning",
        )
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let [names, images] = template::cells(&spec.get("template"));
        let done = status.get("succeeded").int();
        let completions = match (spec.get("completions").value().as_int(), spec.get("parallelism").int()) {
            (Some(count), _) => format!("{done}/{count}"),
            (None, parallelism @ 2..) => format!("{done}/1 of {parallelism}"),
            _ => format!("{done}/1"),
        };
        vec![
            object.name().into(),
            state(object, &status.get("conditions")).into(),
            completions.into(),
            duration(&status),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
            selector::cell(&spec.get("selector")).into(),
        ]
    }
}

/// Fills in the pods of a job's spec, wherever it stands.
pub(super) fn default_in_template(spec: &mut Map) {
    if let Some(policy) = map(spec, "podFailurePolicy") {
        for rule in policy.maps_mut("rules") {
            rule.maps_mut("onPodConditions").for_each(|pattern| fill(pattern, "status", "True"));
        }
    }
    template::default(spec.map_entry("template"));
}

/// Warnings about a job's spec, wherever it stands.
pub(super) fn warnings_of_spec(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    let is_indexed = spec.get("completionMode").text() == "Indexed";
    if is_indexed && spec.get("completions").int() > 100_000 && spec.get("parallelism").int() > 10_000 {
        let said = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes \
            might not be able to track completedIndexes when a big number of indexes fail";
        warnings.push(format!("{}: {said}", spec.path()));
    }
    template::warnings(&spec.get("template"), warnings);
}

fn labels_from_pods(object: &mut Object) {
    if object.labels().next().is_some() {
        return;
    }
    let labels = object.fields.get("spec").and_then(|spec| spec.at(&["template", "metadata", "labels"]));
    if let Some(labels) = labels.filter(|labels| labels.as_map().is_some_and(|map| !map.is_empty())).cloned() {
        object.metadata_mut().insert("labels", labels);
    }
}

/// Whether a job waits and has no pods, so that they can still be made otherwise.
fn is_open(job: &Object) -> bool {
    let (spec, status) = (Cursor::field(job, "spec"), Cursor::field(job, "status"));
    let has_stopped = conditions::is_true(&status.get("conditions"), "Suspended");
    spec.get("suspend").truth() && (!status.has("startTime") || has_stopped) && status.get("active").int() == 0
}

fn valid(object: &Object, has_new_labels: bool, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    if !spec.get("manualSelector").truth() && spec.has("selector") {
        generated(object, &spec, has_new_labels, errors);
    }
    selecting(&spec, errors);
    let count = spec.get("completions").int();
    if spec.get("completionMode").text() == "Indexed" && count > 0 {
        let host = format!("{}-{}", object.name(), count - 1);
        if !names::dns_label(&host, false).is_empty() {
            let said = format!("will not able to create pod with invalid DNS label: {host}");
            Cursor::field(object, "metadata").get("name").invalid(errors, said);
        }
    }
}

/// Complains about a spec and what it selects.
fn selecting(spec: &Cursor<'_>, errors: &mut Errors) {
    job_spec::valid(spec, errors);
    let (selector, pods) = (spec.get("selector"), spec.get("template"));
    match selector.is_absent() {
        true => selector.required(errors, ""),
        false => selector::valid(&selector, false, errors),
    }
    let labels = pods.value().at(&["metadata", "labels"]).and_then(Value::as_map);
    template::selected(&pods, selector::matches(&selector, labels) != Some(false), errors);
}

/// Complains when labels that the server sets say something else.
fn generated(object: &Object, spec: &Cursor<'_>, has_new_labels: bool, errors: &mut Errors) {
    if object.uid().is_empty() {
        Cursor::field(object, "metadata").get("uid").required(errors, "");
    }
    let (pods, mut expected) = (spec.get("template"), Map::new());
    let metadata = pods.get("metadata");
    let labels = metadata.get("labels");
    for at in 0..if has_new_labels { 2 } else { 1 } {
        for (label, value) in [(UID_LABELS[at], object.uid()), (NAME_LABELS[at], object.name())] {
            expected.insert(label, value);
            let found = labels.key(label);
            match found.text() {
                _ if found.is_absent() => found.required(errors, format!("must be '{value}'")),
                text if text == value => {}
                _ => errors.push(Error::invalid(found.path(), labels.value().clone(), format!("must be '{value}'"))),
            }
        }
    }
    let selector = spec.get("selector");
    if selector::matches(&selector, Some(&expected)) == Some(false) {
        errors.push(Error::invalid(selector.path(), selector::shown(&selector), "`selector` not auto-generated"));
    }
}

fn state(object: &Object, list: &Cursor<'_>) -> &'static str {
    const TOLD: [&str; 5] = ["Complete", "Failed", "Suspended", "FailureTarget", "SuccessCriteriaMet"];
    let first = TOLD.into_iter().find(|kind| conditions::is_true(list, kind));
    match first {
        Some(state @ ("Complete" | "Failed")) => state,
        _ if object.deletion_timestamp().is_some() => "Terminating",
        first => first.unwrap_or("Running"),
    }
}

/// How long it took, or has taken so far.
fn duration(status: &Cursor<'_>) -> Cell {
    let time = |name: &str| Instant::parse(status.get(name).text(), Precision::Seconds).ok();
    match (time("startTime"), time("completionTime")) {
        (None, _) => "".into(),
        (Some(start), None) => Cell::Age(Some(start)),
        (Some(start), Some(end)) => table::span(end.seconds - start.seconds).into(),
    }
}
