//! Event: what somebody has seen happen to an object.
//!
//! There are two doors to the same objects, which are kept in the form of `v1`. By the newer one, `events.k8s.io`, an event has
//! to be whole, and only its series may change; complaints name the older form's fields all the same, as upstream's do.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/events.go`, `pkg/registry/core/event/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::object::Object;
use fairlead_api::time::{Instant, Precision};

use crate::check::{Cursor, internal, names};
use crate::strategy::{Cell, Context, Errors, Finalizers, Strategy, Writes};

const WORD_BYTES_MAX: usize = 128;
const MESSAGE_BYTES_MAX: usize = 1024;

/// By which of the two doors.
#[derive(Debug)]
pub(crate) enum Event {
    /// `v1`.
    Old,
    /// `events.k8s.io`.
    New,
}

impl Strategy for Event {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: true }
    }

    fn finalizers(&self) -> Finalizers {
        match self {
            Event::Old => Finalizers::Any,
            Event::New => Finalizers::Every,
        }
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        match self {
            Event::Old => names::path_segment(name, is_prefix),
            Event::New => names::dns_subdomain(name, is_prefix),
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = self.legacy(object);
        if let Event::New = self {
            series(object, &mut errors);
            if !has(object, "eventTime") {
                errors.push(Error::required(&Path::new("eventTime"), ""));
            }
            let kind = Cursor::field(object, "type");
            if !matches!(kind.text(), "Normal" | "Warning") {
                errors.push(Error::invalid(kind.path(), "", format!("has invalid value: {}", kind.text())));
            }
            for field in ["firstTimestamp", "lastTimestamp", "count", "source"] {
                let is_empty = Cursor::field(object, field).map().is_some_and(|source| source.is_empty());
                if has(object, field) && !is_empty {
                    errors.push(Error::invalid(&Path::new(field), "", "needs to be unset"));
                }
            }
        }
        errors
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = self.legacy(object);
        if let Event::New = self {
            if object.fields.get("series") != old.fields.get("series") {
                series(object, &mut errors);
            }
            changed(object, old, &mut errors);
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let field = |name| Cursor::field(object, name);
        let (about, series) = (field("involvedObject"), field("series"));
        let (kind, name) = (about.get("kind").text().to_lowercase(), about.get("name"));
        let target = if name.text().is_empty() { kind } else { format!("{kind}/{}", name.text()) };
        let first = time(&field("firstTimestamp")).or_else(|| time(&field("eventTime")));
        let (last, count) = match series.is_present() {
            true => (time(&series.get("lastObservedTime")), series.get("count").int()),
            false => (time(&field("lastTimestamp")).or(first), field("count").int().max(1)),
        };
        vec![
            Cell::Age(last),
            field("type").text().into(),
            field("reason").text().into(),
            target.into(),
            about.get("fieldPath").text().into(),
            source(object).into(),
            field("message").text().trim().into(),
            Cell::Age(first),
            count.into(),
            object.name().into(),
        ]
    }
}

impl Event {
    /// The rules of both doors.
    fn legacy(&self, object: &Object) -> Errors {
        let mut errors = Errors::new();
        let about = Cursor::field(object, "involvedObject");
        let (about, namespace) = (about.get("namespace"), object.namespace());
        let is_new = has(object, "eventTime");
        let fits = match (is_new, about.text()) {
            (false, "") => matches!(namespace, "" | "default"),
            (false, about) => about == namespace,
            (true, "") => matches!(namespace, "default" | "kube-system"),
            (true, _) => true,
        };
        if !fits {
            about.invalid(&mut errors, "does not match event.namespace");
        }
        if is_new {
            self.whole(object, &mut errors);
        }
        let path = Path::new("namespace");
        let said = names::dns_subdomain(namespace, false);
        errors.extend(said.into_iter().map(|said| Error::invalid(&path, namespace, said)));
        errors
    }

    fn whole(&self, object: &Object, errors: &mut Errors) {
        let called = match self {
            Event::Old => "reportingComponent",
            Event::New => "reportingController",
        };
        let controller = Cursor::at(Path::new(called), object.fields.get("reportingComponent"));
        if controller.text().is_empty() {
            controller.required(errors, "");
        }
        controller.invalid_each(errors, names::qualified(controller.text()));
        for (name, is_needed, bytes_max) in [
            ("reportingInstance", true, WORD_BYTES_MAX),
            ("action", true, WORD_BYTES_MAX),
            ("reason", true, WORD_BYTES_MAX),
            ("message", false, MESSAGE_BYTES_MAX),
        ] {
            let field = Cursor::field(object, name);
            if is_needed && field.text().is_empty() {
                field.required(errors, "");
            }
            if field.text().len() > bytes_max {
                errors.push(Error::invalid(field.path(), "", format!("can have at most {bytes_max} characters")));
            }
        }
    }
}

fn has(object: &Object, field: &str) -> bool {
    object.fields.get(field).is_some()
}

fn series(object: &Object, errors: &mut Errors) {
    let series = Cursor::field(object, "series");
    if series.is_present() {
        if series.get("count").int() < 2 {
            errors.push(Error::invalid(&Path::new("series.count"), "", "should be at least 2"));
        }
        if series.get("lastObservedTime").is_absent() {
            errors.push(Error::required(&Path::new("series.lastObservedTime"), ""));
        }
    }
}

fn changed(object: &Object, old: &Object, errors: &mut Errors) {
    const REFERENCE: &str = "io.k8s.api.core.v1.ObjectReference";
    let both = |name| (Cursor::field(object, name), Cursor::field(old, name));
    let structure = |kind: &str, name, errors: &mut Errors| {
        let (now, old) = both(name);
        internal::immutable_value(kind, &now, &old, errors);
    };
    let text = |name, errors: &mut Errors| both(name).0.immutable(errors, &both(name).1);
    let time = |name, errors: &mut Errors| {
        let (now, old) = both(name);
        if now.value() != old.value() {
            now.invalid_whole(errors, "field is immutable");
        }
    };
    structure(REFERENCE, "involvedObject", errors);
    text("reason", errors);
    text("message", errors);
    structure("io.k8s.api.core.v1.EventSource", "source", errors);
    time("firstTimestamp", errors);
    time("lastTimestamp", errors);
    if both("count").0.int() != both("count").1.int() {
        errors.push(Error::invalid(&Path::new("count"), both("count").0.int(), "field is immutable"));
    }
    // Upstream asks twice.
    text("reason", errors);
    text("type", errors);
    time("eventTime", errors);
    text("action", errors);
    internal::immutable(REFERENCE, &both("related").0, &both("related").1, errors);
    let (now, before) = (object.fields.get("reportingComponent"), old.fields.get("reportingComponent"));
    Cursor::at(Path::new("reportingController"), now).immutable(errors, &Cursor::at(Path::default(), before));
    text("reportingInstance", errors);
}

fn time(field: &Cursor<'_>) -> Option<Instant> {
    Instant::parse(field.text(), Precision::Micros).or_else(|_| Instant::parse(field.text(), Precision::Seconds)).ok()
}

/// Who has seen it, and where that runs.
fn source(object: &Object) -> String {
    let source = Cursor::field(object, "source");
    let either = |old: &str, new: &str| match source.get(old).text() {
        "" => Cursor::field(object, new).text().to_owned(),
        text => text.to_owned(),
    };
    let (component, host) = (either("component", "reportingComponent"), either("host", "reportingInstance"));
    if host.is_empty() { component } else { format!("{component}, {host}") }
}
