//! StatefulSet: pods with a name, a host name and volumes of their own.
//!
//! Source: k8s.io/kubernetes `pkg/registry/apps/statefulset/strategy.go`, `pkg/apis/apps/v1/{defaults,conversion}.go`,
//! `pkg/apis/apps/validation/validation.go` (`ValidateStatefulSet`), `pkg/printers/internalversion/printers.go`.

use std::collections::BTreeSet;

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};

use super::replica_set::{matches, selects_some};
use crate::check::{Cursor, counts, internal, names, percent, selector};
use crate::core::claim_spec::{self, Lenient};
use crate::core::pod::template;
use crate::edit::{fill, map, same, structure};
use crate::generic::news;
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

/// Fields of the spec that can change, as the complaint lists them.
const CHANGEABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

#[derive(Debug)]
pub(crate) struct StatefulSet;

impl Strategy for StatefulSet {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::dns_label(name, is_prefix)
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        fill(spec, "podManagementPolicy", "OrderedReady");
        let strategy = spec.map_entry("updateStrategy");
        if strategy.get("type").is_none() {
            strategy.insert("type", "RollingUpdate");
            strategy.map_entry("rollingUpdate");
        }
        if strategy.text("type") == Some("RollingUpdate")
            && let Some(rolling) = map(strategy, "rollingUpdate")
        {
            fill(rolling, "partition", 0);
        }
        let retention = spec.map_entry("persistentVolumeClaimRetentionPolicy");
        fill(retention, "whenDeleted", "Retain");
        fill(retention, "whenScaled", "Retain");
        fill(spec, "replicas", 1);
        fill(spec, "revisionHistoryLimit", 10);
        for claim in spec.maps_mut("volumeClaimTemplates") {
            claim.insert("apiVersion", "v1");
            claim.insert("kind", "PersistentVolumeClaim");
            fill(claim.map_entry("status"), "phase", "Pending");
            claim_spec::default(claim.map_entry("spec"));
        }
        template::default(spec.map_entry("template"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        template::prepare_create(object);
        without_max_unavailable(object, None);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        template::prepare_update(context.part, object, old);
        without_max_unavailable(object, Some(old));
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| valid(object, true, errors))
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Main {
            let mut errors = news(object, old, |object, errors| valid(object, false, errors));
            fixed(object, old, &mut errors);
            return errors;
        }
        const COUNTS: [&str; 7] = [
            "replicas",
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "availableReplicas",
            "observedGeneration",
            "collisionCount",
        ];
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        counts::not_negative(&status, &COUNTS, &mut errors);
        counts::consistent(&status, &COUNTS[1..5], "status.readyReplicas", &mut errors);
        counts::collisions(&status, &Cursor::field(old, "status"), &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let (mut warnings, spec) = (template::warnings_of(object, old, false), Cursor::field(object, "spec"));
        for claim in spec.get("volumeClaimTemplates").items() {
            // Upstream misses the step to the spec, or its name.
            let of_claim = match old {
                None => claim.with(claim.map().and_then(|claim| claim.get("spec"))),
                Some(_) => claim.get_as("spec", "Spec"),
            };
            claim_spec::warnings(&of_claim, &mut warnings);
        }
        if spec.get("revisionHistoryLimit").int() < 0 {
            let said = "a negative value retains all historical revisions; a value >= 0 is recommended";
            warnings.push(format!("spec.revisionHistoryLimit: {said}"));
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let [names, images] = template::cells(&spec.get("template"));
        vec![
            object.name().into(),
            format!("{}/{}", status.get("readyReplicas").int(), spec.get("replicas").int()).into(),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
        ]
    }
}

/// The feature is off in 1.36: the field stays only where it was.
fn without_max_unavailable(object: &mut Object, old: Option<&Object>) {
    let way = ["updateStrategy", "rollingUpdate", "maxUnavailable"];
    if old.is_some_and(|old| old.fields.get("spec").is_some_and(|spec| spec.at(&way).is_some())) {
        return;
    }
    let strategy = map(&mut object.fields, "spec").and_then(|spec| map(spec, "updateStrategy"));
    if let Some(rolling) = strategy.and_then(|strategy| map(strategy, "rollingUpdate")) {
        rolling.remove("maxUnavailable");
    }
}

fn valid(object: &Object, is_new: bool, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    let management = spec.get("podManagementPolicy");
    if !matches!(management.text(), "OrderedReady" | "Parallel") {
        management.invalid(errors, "must be 'OrderedReady' or 'Parallel'");
    }
    update_strategy(&spec.get("updateStrategy"), errors);
    let retention = spec.get("persistentVolumeClaimRetentionPolicy");
    for moment in ["whenDeleted", "whenScaled"] {
        retention.get(moment).one_of(errors, &["Retain", "Delete"]);
    }
    if is_new {
        for claim in spec.get("volumeClaimTemplates").items() {
            claim_spec::valid(&claim.get("spec"), Lenient::default(), errors);
        }
    }
    counts::not_negative(&spec, &["replicas", "minReadySeconds"], errors);
    let ordinals = spec.get("ordinals");
    ordinals.get("start").not_negative(errors);
    let service = spec.get("serviceName");
    if is_new && !service.text().is_empty() {
        service.invalid_each(errors, names::dns_label(service.text(), false));
    }
    let (selector, pods) = (spec.get("selector"), spec.get("template"));
    selects_some(&selector, "empty selector is invalid for statefulset", errors);
    match matches(&selector, &pods) {
        None => errors.push(Error::invalid(selector.path(), selector::shown(&selector), "")),
        Some(is_selected) => {
            template::selected(&pods, is_selected, errors);
            let completed = completed(&spec);
            let completed = pods.with(completed.as_ref().or(Some(pods.value())));
            template::valid(&completed, errors);
            // Upstream judges these once more.
            template::labels_and_annotations(&completed, errors);
        }
    }
    template::lasting(&pods, "StatefulSet", errors);
}

fn update_strategy(strategy: &Cursor<'_>, errors: &mut Errors) {
    let rolling = strategy.get("rollingUpdate");
    match strategy.get("type").text() {
        "OnDelete" if rolling.is_present() => {
            let shown = internal::shown("io.k8s.api.apps.v1.RollingUpdateStatefulSetStrategy", &rolling);
            errors.push(Error::invalid(rolling.path(), shown, "only allowed for updateStrategy 'RollingUpdate'"));
        }
        "OnDelete" => {}
        "RollingUpdate" => {
            let down = rolling.get("maxUnavailable");
            rolling.get("partition").not_negative(errors);
            if down.is_present() {
                percent::valid(&down, errors);
                if percent::is_zero(&down) {
                    down.invalid(errors, "cannot be 0");
                }
                percent::at_most_all(&down, errors);
            }
        }
        _ => {
            let shown = internal::shown("io.k8s.api.apps.v1.StatefulSetUpdateStrategy", strategy);
            errors.push(Error::invalid(strategy.path(), shown, "must be 'RollingUpdate' or 'OnDelete'"));
        }
    }
}

/// The template as the controller will complete it, where that makes a difference: with names that it sets, and with volumes
/// for the claims that each pod gets.
fn completed(spec: &Cursor<'_>) -> Option<Value> {
    let (claims, pods) = (spec.get("volumeClaimTemplates"), spec.get("template"));
    let of_pods = pods.value().at(&["spec"])?;
    if claims.is_empty() && ["hostname", "subdomain"].iter().all(|name| of_pods.at(&[name]).is_none()) {
        return None;
    }
    let mut template: Map = pods.map()?.clone();
    let of_pods = template.map_entry("spec");
    of_pods.remove("hostname");
    of_pods.remove("subdomain");
    if !claims.is_empty() {
        let name =
            |claim: &Value| claim.at(&["metadata", "name"]).and_then(Value::as_str).unwrap_or_default().to_owned();
        let names: BTreeSet<String> = claims.value().as_list().unwrap_or_default().iter().map(name).collect();
        let claimed = |name: &String| {
            let claim = structure([("claimName", name.as_str().into())]);
            structure([("name", name.as_str().into()), ("persistentVolumeClaim", claim)])
        };
        let mut volumes: Vec<Value> = names.iter().map(claimed).collect();
        let own = of_pods.list("volumes");
        let is_own = |volume: &&Value| {
            let name = volume.at(&["name"]).and_then(Value::as_str).unwrap_or_default();
            !names.contains(name)
        };
        volumes.extend(own.iter().filter(is_own).cloned());
        of_pods.insert("volumes", volumes);
    }
    Some(template.into())
}

/// Complains when anything has changed that cannot.
fn fixed(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    let mut names = spec.map().into_iter().chain(before.map()).flat_map(Map::iter).map(|(name, _)| name);
    let value = |spec: &Cursor<'_>, name: &str| spec.map().and_then(|map| map.get(name)).cloned();
    let differs = |name: &str| !same(value(&spec, name).as_ref(), value(&before, name).as_ref());
    if names.any(|name| !CHANGEABLE.contains(&name) && differs(name)) {
        let (last, rest) = (CHANGEABLE[6], CHANGEABLE[..6].join("', '"));
        let said = "updates to statefulset spec for fields other than";
        spec.forbidden(errors, format!("{said} '{rest}' and '{last}' are forbidden"));
    }
}
