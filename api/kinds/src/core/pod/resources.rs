//! What a pod and its containers ask for and may use at most, and the sums over all containers.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateResourceRequirements`,
//! `validatePodResources`).

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Value};
use fairlead_api::quantity::Quantity;

use crate::check::resources::{self, allows_overcommit, is_huge_page, quantity};
use crate::check::{Cursor, names};
use crate::edit;
use crate::rule_table::repeats;
use crate::strategy::Errors;

/// Whether a pod can ask for it as a whole.
pub(super) fn is_of_pods(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || is_huge_page(name)
}

fn pod_name(name: &str, at: &Cursor<'_>, errors: &mut Errors) {
    if resources::name(name, at, errors) && !is_of_pods(name) {
        errors.push(Error::not_supported(at.path(), name, &["cpu", "hugepages-", "memory"]));
    }
}

type NameRule = fn(&str, &Cursor<'_>, &mut Errors);

/// Complains about what a container asks for.
pub(super) fn of_container(requirements: &Cursor<'_>, claims: &BTreeSet<&str>, errors: &mut Errors) {
    if requirements.is_present() {
        valid(requirements, resources::container_name, errors);
        claimed(&requirements.get("claims"), claims, errors);
    }
}

/// Complains about what a runtime takes beside the containers: upstream takes it for limits.
pub(crate) fn overhead(overhead: &Cursor<'_>, errors: &mut Errors) {
    let limits = edit::structure([("limits", overhead.value().clone())]);
    valid(&overhead.with(Some(&limits)), resources::container_name, errors);
}

fn limits(limits: &Cursor<'_>, name_rule: NameRule, errors: &mut Errors) {
    for (name, amount) in limits.entries() {
        name_rule(name, &amount, errors);
        resources::amount(name, &amount, errors);
        whole_pages(name, &amount, errors);
    }
}

fn whole_pages(name: &str, amount: &Cursor<'_>, errors: &mut Errors) {
    let is_whole = |amount: &Quantity| resources::is_whole_pages(name, amount);
    if is_huge_page(name) && !quantity(amount.value()).as_ref().is_some_and(is_whole) {
        amount.invalid(errors, format!("{} is not positive integer multiple of {name}", amount.text()));
    }
}

fn valid(requirements: &Cursor<'_>, name_rule: NameRule, errors: &mut Errors) {
    let (most, asked) = (requirements.get("limits"), requirements.get("requests"));
    limits(&most, name_rule, errors);
    for (name, amount) in asked.entries() {
        name_rule(name, &amount, errors);
        resources::amount(name, &amount, errors);
        let limit = most.map().and_then(|map| map.get(name));
        within(name, &amount, limit, &asked, &most, errors);
        whole_pages(name, &amount, errors);
    }
    let names = || most.entries().chain(asked.entries()).map(|(name, _)| name);
    if names().any(is_huge_page) && !names().any(|name| matches!(name, "cpu" | "memory")) {
        requirements.forbidden(errors, "HugePages require cpu or memory");
    }
}

fn within(
    name: &str,
    amount: &Cursor<'_>,
    limit: Option<&Value>,
    asked: &Cursor<'_>,
    most: &Cursor<'_>,
    errors: &mut Errors,
) {
    let may_exceed = allows_overcommit(name);
    let Some(limit) = limit else {
        if !may_exceed {
            most.required(errors, "Limit must be set for non overcommitable resources");
        }
        return;
    };
    if limit == amount.value() {
        return;
    }
    let (Some(wanted), Some(bound)) = (quantity(amount.value()), quantity(limit)) else { return };
    let said = match () {
        () if !may_exceed && wanted != bound => "equal to",
        () if wanted > bound => "less than or equal to",
        () => return,
    };
    let said = format!("must be {said} {name} limit of {bound}");
    errors.push(Error::invalid(asked.path(), amount.text(), said));
}

/// A container uses a claim either once as a whole, or by distinct requests.
fn claimed(claims: &Cursor<'_>, known: &BTreeSet<&str>, errors: &mut Errors) {
    let entries =
        || claims.items_by("name").zip(claims.items_by("request")).map(|((name, _), (request, _))| (name, request));
    let mut earlier = BTreeSet::new();
    for ((claim, (name, request)), repeats_name) in claims.items().zip(entries()).zip(repeats(claims, "name")) {
        if name.is_empty() {
            claim.required(errors, "");
        } else if repeats_name && (request.is_empty() || earlier.contains(&(name, ""))) {
            errors.push(Error::duplicate(claim.path(), name));
        } else if !request.is_empty() {
            claim.get("request").invalid_each(errors, names::dns_label(request, false));
            let is_repeated = earlier.contains(&(name, request));
            errors.extend(is_repeated.then(|| Error::duplicate(claim.path(), format!("{name}/{request}"))));
        }
        earlier.insert((name, request));
        if !name.is_empty() && !known.contains(name) {
            errors.push(Error { detail: unknown_claim(known), ..Error::not_found(claim.path(), name) });
        }
    }
}

fn unknown_claim(known: &BTreeSet<&str>) -> String {
    const MESSAGE: &str = "must be one of the names in pod.spec.resourceClaims";
    match Vec::from_iter(known.iter().copied()).as_slice() {
        [] => format!("{MESSAGE} which is empty"),
        names => format!("{MESSAGE}: {}", names.join(", ")),
    }
}

/// Amounts by name.
pub(super) type Amounts<'v> = BTreeMap<&'v str, Quantity>;

fn amounts<'v>(container: &'v Value, list: &str) -> Amounts<'v> {
    let list = container.at(&["resources", list]).and_then(Value::as_map).into_iter().flat_map(Map::iter);
    list.filter_map(|(name, amount)| Some((name, quantity(amount)?))).collect()
}

/// What a pod needs together, `requests` or `limits`: its containers' sum, or what its spec says of the pod as a whole.
pub fn needs<'v>(spec: &'v Value, list: &str) -> BTreeMap<&'v str, Quantity> {
    let mut needs = sum(spec, list);
    needs.extend(amounts(spec, list).into_iter().filter(|(name, _)| is_of_pods(name)));
    needs
}

/// What all containers need together, at the moment when they need most: those that run before, one after the other and
/// beside the sidecars that have begun; then the sidecars and the regular ones.
pub(super) fn sum<'v>(spec: &'v Value, list: &str) -> Amounts<'v> {
    let mut by_resource = BTreeMap::<&str, Vec<(Lifetime, Quantity)>>::new();
    for field in ["containers", "initContainers"] {
        for container in spec.at(&[field]).and_then(Value::as_list).unwrap_or_default() {
            let lifetime = match (field, container.at(&["restartPolicy"]).and_then(Value::as_str)) {
                ("containers", _) => Lifetime::Regular,
                (_, Some("Always")) => Lifetime::Sidecar,
                _ => Lifetime::Init,
            };
            for (name, amount) in amounts(container, list) {
                by_resource.entry(name).or_default().push((lifetime, amount));
            }
        }
    }
    by_resource.into_iter().filter_map(|(name, uses)| Some((name, peak(&uses)?))).collect()
}

#[derive(Clone, Copy, PartialEq)]
enum Lifetime {
    Regular,
    Sidecar,
    Init,
}

/// The most of one resource that is in use at a time. Sidecars and init containers are in the order in which they start.
fn peak(uses: &[(Lifetime, Quantity)]) -> Option<Quantity> {
    let except = |left_out: Lifetime| uses.iter().filter(move |(lifetime, _)| *lifetime != left_out);
    let steady = except(Lifetime::Init).map(|(_, amount)| amount.clone()).reduce(|sum, amount| sum.plus(&amount));
    let at_each_start = except(Lifetime::Regular).scan(None, |sidecars: &mut Option<Quantity>, (lifetime, amount)| {
        // A sum is printed in the format of its first term.
        Some(match (lifetime, sidecars.as_ref()) {
            (Lifetime::Init, None) => amount.clone(),
            (Lifetime::Init, Some(running)) => amount.plus(running),
            (_, running) => {
                let total = running.map_or_else(|| amount.clone(), |running| running.plus(amount));
                sidecars.insert(total).clone()
            }
        })
    });
    steady.into_iter().chain(at_each_start).reduce(|most, next| if next > most { next } else { most })
}

/// Complains about what a pod asks for as a whole.
pub(super) fn of_pod(spec: &Cursor<'_>, errors: &mut Errors) {
    let requirements = spec.get("resources");
    if requirements.is_absent() {
        return;
    }
    if spec.value().at(&["os", "name"]).and_then(Value::as_str) == Some("windows") {
        return requirements.forbidden(errors, "may not be set for a windows pod");
    }
    let claims = requirements.get("claims");
    if claims.is_present() {
        claims.forbidden(errors, "claims may not be set for Resources at pod-level");
    }
    valid(&requirements, pod_name, errors);
    let (most, asked) = (requirements.get("limits"), requirements.get("requests"));
    for (list, kind, sums) in
        [(&asked, "requests", sum(spec.value(), "requests")), (&most, "limits", sum(spec.value(), "limits"))]
    {
        let counts = |name: &str| kind == "requests" || is_huge_page(name);
        for (name, sum) in sums.iter().filter(|(name, _)| counts(name)) {
            let whole = list.key(name);
            if quantity(whole.value()).is_some_and(|whole| *sum > whole) {
                let said = format!("must be greater than or equal to aggregate container {kind} of {sum}");
                whole.invalid(errors, said);
            }
        }
    }
    for (at, container) in spec.get("containers").items().enumerate() {
        for (name, limit) in amounts(container.value(), "limits") {
            let whole = most.map().and_then(|map| quantity(map.get(name)?));
            if let Some(whole) = whole.filter(|whole| limit > *whole) {
                // Upstream's path leads through the pod's resources.
                let path = requirements.path().child("containers").index(at).key(name).child("limits");
                let said = format!("must be less than or equal to pod limits of {whole}");
                errors.push(Error::invalid(&path, limit.to_string(), said));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_a_duplicate_after_any_entry_for_the_whole_claim() {
        let entries = br#"[{"name":"a","request":"r"},{"name":"a"},{"name":"a","request":"s"}]"#;
        let (claims, mut errors) =
            (Cursor::new("claims", fairlead_api::json::decode_value(entries).unwrap()), Errors::new());
        claimed(&claims, &["a"].into(), &mut errors);
        let errors: Vec<String> = errors.iter().map(Error::to_string).collect();
        assert_eq!(errors, [r#"claims[1]: Duplicate value: "a""#, r#"claims[2]: Duplicate value: "a""#]);
    }
}
