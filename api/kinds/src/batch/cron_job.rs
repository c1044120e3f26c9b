//! CronJob: jobs that begin by the clock.
//!
//! Source: k8s.io/kubernetes `pkg/registry/batch/cronjob/strategy.go`, `pkg/apis/batch/v1/defaults.go`,
//! `pkg/apis/batch/validation/validation.go` (`ValidateCronJobCreate`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::time::{Instant, Precision};

use super::job::{default_in_template, warnings_of_spec};
use super::{job_spec, schedule};
use crate::check::{Cursor, selector};
use crate::core::pod::{not_a_host_name, template};
use crate::edit::{fill, map};
use crate::generic::{keep_other_part, news};
use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Part, Strategy};

/// What is left of a label when the time of a job has been added.
const NAME_BYTES_MAX: usize = 52;

#[derive(Debug)]
pub(crate) struct CronJob;

impl Strategy for CronJob {
    fn finalizers(&self) -> Finalizers {
        Finalizers::Main
    }

    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        fill(spec, "concurrencyPolicy", "Allow");
        fill(spec, "suspend", false);
        fill(spec, "successfulJobsHistoryLimit", 3);
        fill(spec, "failedJobsHistoryLimit", 1);
        default_in_template(spec.map_entry("jobTemplate").map_entry("spec"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.fields.remove("status");
        template::disabled(pods(&mut object.fields), None);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part(context.part, object, old);
        if context.part == Part::Main {
            let before = old.fields.get("spec").and_then(|spec| spec.at(&["jobTemplate", "spec", "template"]));
            template::disabled(pods(&mut object.fields), before);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = Errors::new();
        valid(object, None, &mut errors);
        if object.name().len() > NAME_BYTES_MAX {
            let metadata = Cursor::field(object, "metadata");
            metadata.get("name").invalid(&mut errors, format!("must be no more than {NAME_BYTES_MAX} characters"));
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        match context.part {
            Part::Main => news(object, old, |object, errors| valid(object, Some(old), errors)),
            _ => Errors::new(),
        }
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let (mut warnings, spec) = (Vec::new(), Cursor::field(object, "spec"));
        if old.is_none_or(|old| old.generation() != object.generation()) {
            let said = not_a_host_name(object, "this is used in Pod names and hostnames");
            warnings.extend(said.filter(|_| old.is_none()));
            warnings_of_spec(&spec.get("jobTemplate").get("spec"), &mut warnings);
        }
        if old.is_some() && spec.get("schedule").text().contains("TZ") {
            let more = "see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";
            warnings.push(format!("cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, {more}"));
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let jobs = spec.get("jobTemplate");
        let job = jobs.get("spec");
        let [names, images] = template::cells(&job.get("template"));
        let zone = spec.get("timeZone");
        let last = Instant::parse(status.get("lastScheduleTime").text(), Precision::Seconds).ok();
        let suspended = match spec.get("suspend").value().as_bool() {
            Some(true) => "True",
            Some(false) => "False",
            None => "<unset>",
        };
        vec![
            object.name().into(),
            spec.get("schedule").text().into(),
            if zone.is_present() { zone.text() } else { "<none>" }.into(),
            suspended.into(),
            (status.get("active").len() as i64).into(),
            last.map_or_else(|| "<none>".into(), |last| Cell::Age(Some(last))),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
            selector::cell(&job.get("selector")).into(),
        ]
    }
}

fn pods(fields: &mut Map) -> Option<&mut Map> {
    map(map(map(map(fields, "spec")?, "jobTemplate")?, "spec")?, "template")
}

fn valid(object: &Object, old: Option<&Object>, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    let (times, zone) = (spec.get("schedule"), spec.get("timeZone"));
    let before = |name: &str| old.and_then(|old| old.fields.get("spec")?.at(&[name]));
    let had_zone_inside = before("schedule").and_then(Value::as_str).is_some_and(|schedule| schedule.contains("TZ"));
    if times.text().is_empty() {
        times.required(errors, "");
    } else {
        times.invalid_each(errors, schedule::check(times.text()).err());
        match times.text().contains("TZ") {
            true if had_zone_inside && zone.is_present() => {
                times.invalid(errors, "cannot use both timeZone field and TZ or CRON_TZ in schedule");
            }
            true if !had_zone_inside => {
                times.invalid(errors, "cannot use TZ or CRON_TZ in schedule, use timeZone field instead");
            }
            _ => {}
        }
    }
    spec.get("startingDeadlineSeconds").not_negative(errors);
    let is_new_zone = old.is_none() || before("timeZone").unwrap_or(&Value::Null) != zone.value();
    if zone.is_present() && is_new_zone {
        zone.invalid_each(errors, schedule::zone_problems(zone.text()));
    }
    spec.get("concurrencyPolicy").required_one_of(errors, &["Allow", "Forbid", "Replace"]);
    job_template(&spec.get("jobTemplate"), errors);
    spec.get("successfulJobsHistoryLimit").not_negative(errors);
    spec.get("failedJobsHistoryLimit").not_negative(errors);
}

fn job_template(template: &Cursor<'_>, errors: &mut Errors) {
    let spec = template.get("spec");
    job_spec::valid(&spec, errors);
    let (selector, manual) = (spec.get("selector"), spec.get("manualSelector"));
    if selector.is_present() {
        errors.push(Error::invalid(selector.path(), selector::shown(&selector), "`selector` will be auto-generated"));
    }
    if manual.truth() {
        manual.one_of(errors, &["nil", "false"]);
    }
}
