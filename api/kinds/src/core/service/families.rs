//! Addresses of a service within the cluster and their families.
//!
//! What a service may become: the first address and family stay; a second one may come and, by `SingleStack`, go.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateServiceClusterIPsRelatedFields`).

use std::collections::HashSet;

use fairlead_api::field::Error;

use super::is_headless;
use crate::check::{Cursor, ip};
use crate::strategy::Errors;

const ONCE: &str = "may not change once set";

/// What is wrong with `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy` together.
pub(super) fn addresses(spec: &Cursor<'_>, before: Option<&Cursor<'_>>, errors: &mut Errors) {
    if spec.get("type").text() == "ExternalName" {
        return;
    }
    let (all, families) = (spec.get("clusterIPs"), spec.get("ipFamilies"));
    let first = spec.get("clusterIP");
    match (first.text(), all.texts().next()) {
        ("", Some(_)) => all.invalid_whole(errors, "must be empty when `clusterIP` is not specified"),
        ("", None) => {}
        (_, None) => all.required(errors, ""),
        (one, Some(other)) if one != other => all.invalid_whole(errors, "first value must match `clusterIP`"),
        _ => {}
    }
    let mut known = HashSet::new();
    for family in families.items() {
        family.one_of(errors, &["IPv4", "IPv6"]);
        if !known.insert(family.text().to_owned()) {
            family.duplicate(errors);
        }
    }
    let policy = spec.get("ipFamilyPolicy");
    if policy.is_present() {
        policy.one_of(errors, &["PreferDualStack", "RequireDualStack", "SingleStack"]);
    }
    if each_is_good(&all, before, errors) {
        together(spec, &all, &families, errors);
    }
}

/// Whether each is an address, or `None` alone.
fn each_is_good(all: &Cursor<'_>, before: Option<&Cursor<'_>>, errors: &mut Errors) -> bool {
    let old = before.map(|before| before.get("clusterIPs"));
    let stored: Vec<&str> = old.iter().flat_map(Cursor::texts).collect();
    let mut are_good = true;
    for (at, address) in all.items().enumerate() {
        if at == 0 && address.text() == "None" {
            if all.len() > 1 {
                are_good = false;
                all.invalid_whole(errors, "'None' must be the first and only value");
            }
            continue;
        }
        let complaints = errors.len();
        ip::old_address(address.path(), address.text(), &stored, errors);
        are_good &= errors.len() == complaints;
    }
    if all.len() > 2 {
        all.invalid_whole(errors, "may only hold up to 2 values");
    }
    are_good
}

fn together(spec: &Cursor<'_>, all: &Cursor<'_>, families: &Cursor<'_>, errors: &mut Errors) {
    let sixes = all.texts().filter(|address| ip::is_v6(address)).count();
    if all.len() > 1 && (sixes == 0 || sixes == all.len()) {
        all.invalid_whole(errors, "may specify no more than one IP for each IP family");
    }
    if is_headless(spec) {
        return;
    }
    for (at, (address, family)) in all.items().zip(families.texts()).enumerate() {
        let is_v6 = ip::is_v6(address.text());
        let expected = match family {
            "IPv4" if is_v6 => "an IPv4",
            "IPv6" if !is_v6 => "an IPv6",
            _ => continue,
        };
        address.invalid(errors, format!("expected {expected} value as indicated by `ipFamilies[{at}]`"));
    }
}

/// An update of `clusterIPs` or `ipFamilies`, with what differs between the errors of the two.
struct ListUpdate<'u> {
    new: &'u Cursor<'u>,
    old: &'u Cursor<'u>,
    /// The name of one element.
    element: &'static str,
    /// The value that an error about a replaced element shows.
    shown: &'u Cursor<'u>,
    /// Whether that error is reported at the element's index, and not always at 0.
    is_indexed: bool,
}

impl ListUpdate<'_> {
    fn check(&self, spec: &Cursor<'_>, errors: &mut Errors) {
        let ListUpdate { new, old, element, .. } = self;
        let at = |index: usize| new.path().index(index);
        let shrinks = new.len() < old.len();
        if shrinks && spec.get("clusterIPs").is_empty() {
            errors.push(Error::invalid(&at(0), new.value().clone(), format!("primary {element} can not be unset")));
        }
        // When the length changes, only the primary element has to stay.
        let fixed = if new.len() == old.len() { new.len() } else { 1 };
        for (index, _) in new.texts().zip(old.texts()).take(fixed).enumerate().filter(|(_, (new, old))| new != old) {
            errors.push(Error::invalid(&at(if self.is_indexed { index } else { 0 }), self.shown.value().clone(), ONCE));
        }
        let policy = spec.get("ipFamilyPolicy");
        if shrinks && new.len() == 1 && policy.text() != "SingleStack" {
            policy
                .invalid_whole(errors, format!("must be set to 'SingleStack' when releasing the secondary {element}"));
        }
    }
}

/// What is wrong with a change of addresses and their families.
pub(super) fn changed(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    if [spec, before].iter().any(|each| each.get("type").text() == "ExternalName") {
        return;
    }
    let headless = [spec, before].into_iter().filter(|each| is_headless(each)).count();
    let [addresses, old_addresses] = &[spec, before].map(|each| each.get("clusterIPs"));
    let [families, old_families] = &[spec, before].map(|each| each.get("ipFamilies"));
    if headless < 2 {
        ListUpdate { new: addresses, old: old_addresses, element: "clusterIP", shown: addresses, is_indexed: true }
            .check(spec, errors);
    }
    if headless == 0 {
        let shown = if families.len() == old_families.len() { families } else { addresses };
        ListUpdate { new: families, old: old_families, element: "ipFamily", shown, is_indexed: false }
            .check(spec, errors);
    }
}
