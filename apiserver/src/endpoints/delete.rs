//! DELETE of one object, and of a collection.
//!
//! Options come in the body, or else in the query.

use axum::body::Body;
use fairlead_api::body;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::Unknown;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::patch::Strictness;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_kinds::{Part, Strategy};
use http::Response;

use super::parameters::{ReadOptions, WriteOptions, dry_run_errors, invalid};
use super::{Ask, negotiate, respond};
use crate::registry::deletion::{Dependents, Options};
use crate::registry::terms::Terms;

/// The option that deletes an object which cannot be read.
pub(super) const UNSAFE: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

pub(super) fn is_unsafe(options: &Map) -> bool {
    options.get(UNSAFE).and_then(Value::as_bool) == Some(true)
}

pub(crate) async fn delete(ask: &Ask, definition: &Definition, body: Body) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let (options, terms, is_orphaning) = options(ask, body).await?;
    let (place, strategy) = (ask.place(&showing.kind), showing.store.strategy());
    if is_unsafe(&terms.options) {
        let status = showing.store.delete_unreadable(&place, &terms).await?;
        return respond::output(&showing, &ask.parameters, 200, crate::registry::Output::Status(status)).await;
    }
    if let Some(why) = strategy.never_ends(&place.name) {
        return Err(Status::forbidden(&place.resource, &place.name, why));
    }
    warn(ask, strategy, &options);
    let deleted = showing.store.delete(&place, &terms, &options).await?;
    let is_pending = matches!(deleted, crate::registry::Output::Stored(_)) && is_orphaning == Some(false);
    respond::output(&showing, &ask.parameters, if is_pending { 202 } else { 200 }, deleted).await
}

pub(crate) async fn delete_collection(
    ask: &Ask,
    definition: &Definition,
    body: Body,
) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let listing = ReadOptions::read(&ask.parameters, false, &**showing.store.model(), &showing.kind)?.listing()?;
    let (options, terms, _) = options(ask, body).await?;
    if is_unsafe(&terms.options) {
        let why = "is not allowed with DELETECOLLECTION, try again after removing the option";
        invalid("DeleteOptions", &[Error::invalid(&Path::new(UNSAFE), true, why)])?;
    }
    warn(ask, showing.store.strategy(), &options);
    let place = ask.place(&showing.kind);
    super::tenancy::check_listing(ask, &showing.store, &place, &listing).await?;
    let deleted = showing.store.delete_collection(&place, &terms, &options, listing).await?;
    respond::list(&showing, &ask.parameters, &deleted).await
}

/// Tells who leaves it open what becomes of dependents, where that may surprise him.
fn warn(ask: &Ask, strategy: &dyn Strategy, options: &Options) {
    let warning = strategy.propagation_warning().filter(|_| options.dependents.is_none());
    warning.into_iter().for_each(|warning| ask.call.warn(warning));
}

/// What is asked for, on which terms, and what the old `orphanDependents` says.
async fn options(ask: &Ask, body: Body) -> Result<(Options, Terms, Option<bool>), Status> {
    let bytes = ask.read(body).await?;
    let map = if bytes.is_empty() { from_query(ask)? } else { from_body(ask, &bytes)? };
    let (options, dry_run) = read(&map)?;
    let write = WriteOptions { dry_run, validation: Strictness::Ignore, manager: String::new() };
    let terms = Terms { options: map.clone(), ..ask.terms(Part::Main, &write)? };
    Ok((options, terms, map.get("orphanDependents").and_then(Value::as_bool)))
}

fn from_body(ask: &Ask, bytes: &[u8]) -> Result<Map, Status> {
    let (form, kind) = (negotiate::body_form(&ask.headers)?, GroupVersionKind::of("", "v1", "DeleteOptions"));
    let body = body::decode(bytes, form, Some(&kind), Unknown::Ignore);
    let Object { kind, fields } = body.map_err(|error| Status::bad_request(error.to_string()))?.object;
    match kind.kind == "DeleteOptions" {
        true => Ok(fields),
        false => Err(Status::bad_request("decoded object cannot be converted to DeleteOptions")),
    }
}

fn from_query(ask: &Ask) -> Result<Map, Status> {
    let (parameters, mut map) = (&ask.parameters, Map::new());
    if let Some(seconds) = parameters.int("gracePeriodSeconds")? {
        map.insert("gracePeriodSeconds", seconds);
    }
    if let Some(orphans) = parameters.truth("orphanDependents") {
        map.insert("orphanDependents", orphans);
    }
    if let Some(is_unsafe) = parameters.truth(UNSAFE) {
        map.insert(UNSAFE, is_unsafe);
    }
    if let Some(policy) = parameters.text("propagationPolicy") {
        map.insert("propagationPolicy", policy);
    }
    let dry_run: Vec<Value> = parameters.texts("dryRun").filter(|value| !value.is_empty()).map(Value::from).collect();
    if !dry_run.is_empty() {
        map.insert("dryRun", dry_run);
    }
    for name in ["uid", "resourceVersion"] {
        if let Some(wanted) = parameters.text(name).filter(|wanted| !wanted.is_empty()) {
            map.map_entry("preconditions").insert(name, wanted);
        }
    }
    Ok(map)
}

/// `DeleteOptions`, and whether nothing is to be stored.
///
/// # Errors
/// When they mean nothing, in upstream's words.
pub(crate) fn read(map: &Map) -> Result<(Options, bool), Status> {
    let (path, mut errors) = (Path::new("propagationPolicy"), Vec::new());
    let (orphans, policy) = (map.get("orphanDependents").and_then(Value::as_bool), map.text("propagationPolicy"));
    if let (Some(_), Some(policy)) = (orphans, policy) {
        errors.push(Error::invalid(&path, policy, "orphanDependents and deletionPropagation cannot be both set"));
    }
    let dependents = match (orphans, policy) {
        (Some(true), _) | (_, Some("Orphan")) => Some(Dependents::Orphan),
        (Some(false), _) | (_, Some("Background")) => Some(Dependents::Background),
        (_, Some("Foreground")) => Some(Dependents::Foreground),
        (_, Some(other)) => {
            errors.push(Error::not_supported(&path, other, &["Foreground", "Background", "Orphan", "nil"]));
            None
        }
        (None, None) => None,
    };
    let dry_run = map.list("dryRun");
    let dry_run: Vec<&str> = dry_run.iter().filter_map(Value::as_str).collect();
    dry_run_errors(&dry_run, &mut errors);
    for other in ["propagationPolicy", "orphanDependents", "gracePeriodSeconds", "preconditions"] {
        if is_unsafe(map) && map.get(other).is_some_and(|value| !matches!(value, Value::Null)) {
            errors.push(Error::invalid(&Path::new(UNSAFE), true, format!("cannot be set together with .{other}")));
        }
    }
    invalid("DeleteOptions", &errors)?;
    let precondition = |name: &str| {
        let text = map.get("preconditions")?.as_map()?.text(name)?;
        Some(text.to_owned())
    };
    let options = Options {
        grace: map.get("gracePeriodSeconds").and_then(Value::as_int),
        uid: precondition("uid"),
        resource_version: precondition("resourceVersion"),
        dependents,
    };
    Ok((options, !dry_run.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_mean_nothing_are_refused_in_upstreams_words() {
        let policies = "supported values: \"Foreground\", \"Background\", \"Orphan\", \"nil\"";
        for (map, said) in [
            (
                [("propagationPolicy", Value::from("x"))].into_iter().collect::<Map>(),
                format!("propagationPolicy: Unsupported value: \"x\": {policies}"),
            ),
            (
                [("propagationPolicy", Value::from("Orphan")), ("orphanDependents", true.into())].into_iter().collect(),
                "propagationPolicy: Invalid value: \"Orphan\": orphanDependents and deletionPropagation cannot be both set"
                    .to_owned(),
            ),
        ] {
            let error = read(&map).unwrap_err();
            assert_eq!(error.message, format!("DeleteOptions.meta.k8s.io \"\" is invalid: {said}"));
        }
        let map: Map =
            [("gracePeriodSeconds", Value::from(5)), ("orphanDependents", false.into())].into_iter().collect();
        let expected = Options { grace: Some(5), dependents: Some(Dependents::Background), ..Options::default() };
        assert_eq!(read(&map), Ok((expected, false)));
    }
}
