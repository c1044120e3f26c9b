//! DaemonSet: a pod on every node that suits.
//!
//! Its template has a generation of its own, which old clients knew as a field and which is kept in an annotation.
//! Source: k8s.io/kubernetes `pkg/registry/apps/daemonset/strategy.go`, `pkg/apis/apps/v1/{defaults,conversion}.go`,
//! `pkg/apis/apps/validation/validation.go` (`ValidateDaemonSet`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};

use super::replica_set::{matches, same_selector};
use crate::check::{Cursor, counts, internal, percent, selector};
use crate::core::pod::template;
use crate::edit::fill;
use crate::generic::{labels_text, news};
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

#[derive(Debug)]
pub(crate) struct DaemonSet;

impl Strategy for DaemonSet {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        let strategy = spec.map_entry("updateStrategy");
        fill(strategy, "type", "RollingUpdate");
        if strategy.text("type") == Some("RollingUpdate") {
            let rolling = strategy.map_entry("rollingUpdate");
            fill(rolling, "maxUnavailable", 1);
            fill(rolling, "maxSurge", 0);
        }
        fill(spec, "revisionHistoryLimit", 10);
        template::default(spec.map_entry("template"));
        // Upstream's is there before anybody owns a field, so that whoever creates the object owns it too.
        set_template_generation(object, template_generation(object));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        template::prepare_create(object);
        let given = template_generation(object).max(1);
        set_template_generation(object, given);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        template::prepare_update(context.part, object, old);
        let generation = template_generation(old).saturating_add(i64::from(pods(object) != pods(old)));
        set_template_generation(object, generation);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| valid(object, errors))
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        if context.part == Part::Main {
            same_selector(object, old, &mut errors);
            errors.extend(news(object, old, valid));
            return errors;
        }
        const COUNTS: [&str; 9] = [
            "currentNumberScheduled",
            "numberMisscheduled",
            "desiredNumberScheduled",
            "numberReady",
            "observedGeneration",
            "updatedNumberScheduled",
            "numberAvailable",
            "numberUnavailable",
            "collisionCount",
        ];
        let status = Cursor::field(object, "status");
        counts::not_negative(&status, &COUNTS, &mut errors);
        counts::collisions(&status, &Cursor::field(old, "status"), &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        match old {
            Some(old) if pods(object) == pods(old) => Vec::new(),
            _ => template::warnings_of(object, old, false),
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let pods = spec.get("template");
        let [names, images] = template::cells(&pods);
        let count = |name: &str| status.get(name).int().into();
        vec![
            object.name().into(),
            count("desiredNumberScheduled"),
            count("currentNumberScheduled"),
            count("numberReady"),
            count("updatedNumberScheduled"),
            count("numberAvailable"),
            labels_text(&pods.get("spec").get("nodeSelector")).into(),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
            selector::cell(&spec.get("selector")).into(),
        ]
    }
}

fn pods(object: &Object) -> Option<&Value> {
    object.fields.get("spec")?.at(&["template"])
}

fn template_generation(object: &Object) -> i64 {
    let mut annotations = object.annotations();
    let said = annotations.find(|(key, _)| *key == TEMPLATE_GENERATION);
    said.and_then(|(_, text)| text.parse().ok()).unwrap_or_default()
}

fn set_template_generation(object: &mut Object, generation: i64) {
    object.metadata_mut().map_entry("annotations").insert(TEMPLATE_GENERATION, generation.to_string());
}

fn valid(object: &Object, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    let (selector, pods) = (spec.get("selector"), spec.get("template"));
    selector::valid(&selector, false, errors);
    template::selected(&pods, matches(&selector, &pods) != Some(false), errors);
    if selector.is_present() && selector::is_empty(&selector) {
        let shown = selector::shown(&selector);
        errors.push(Error::invalid(selector.path(), shown, "empty selector is invalid for daemonset"));
    }
    template::valid(&pods, errors);
    template::lasting(&pods, "DaemonSet", errors);
    spec.get("minReadySeconds").not_negative(errors);
    update_strategy(&spec.get("updateStrategy"), errors);
    spec.get("revisionHistoryLimit").not_negative(errors);
}

fn update_strategy(strategy: &Cursor<'_>, errors: &mut Errors) {
    match strategy.get("type").text() {
        "OnDelete" => return,
        "RollingUpdate" => {}
        _ => {
            let shown = internal::shown("io.k8s.api.apps.v1.DaemonSetUpdateStrategy", strategy);
            return errors.push(Error::not_supported(strategy.path(), shown, &["RollingUpdate", "OnDelete"]));
        }
    }
    let rolling = strategy.get("rollingUpdate");
    let (down, up) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
    for rule in [percent::valid, percent::at_most_all] {
        rule(&down, errors);
        rule(&up, errors);
    }
    match (percent::is_zero(&down), percent::is_zero(&up)) {
        (false, false) => up.invalid(errors, "may not be set when maxUnavailable is non-zero"),
        (true, true) => down.required(errors, "cannot be 0 when maxSurge is 0"),
        _ => {}
    }
}
