//! Completes a Service's `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`, most of which clients may omit.
//!
//! A create is treated as an update of a Service without addresses. Sending the same manifest again changes nothing, and the
//! number of families changes only with the policy. [`super::family_rules`] rejects what cannot be granted. No address is
//! chosen here.

use fairlead_api::field::Error;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_kinds::check::ip;
use fairlead_typed::core_v1::{Service, ServiceSpec};
use fairlead_typed::{Kind as _, Struct as _};

use super::family_rules::Request;

pub(super) const V4: &str = "IPv4";
pub(super) const V6: &str = "IPv6";

pub(super) const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
pub(super) const REQUIRE: &str = "RequireDualStack";

const HEADLESS: &str = "None";

/// The address fields of a Service. An empty field is unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Addresses {
    service_type: String,
    has_selector: bool,
    /// `clusterIP`.
    primary: String,
    /// `clusterIPs`: one per family. Those that are not allocated yet are missing or empty.
    pub(super) all: Vec<String>,
    pub(super) families: Vec<String>,
    pub(super) policy: String,
}

/// The allocations that a write needs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// Indexes in `clusterIPs` to allocate.
    pub(super) take: Vec<usize>,
    /// Addresses to release after the write.
    pub(super) free: Vec<String>,
}

impl Addresses {
    fn of(service: &Object) -> Addresses {
        let spec = Service::from_ref(service).spec();
        Addresses {
            service_type: spec.type_().to_owned(),
            has_selector: !spec.selector().is_empty(),
            primary: spec.cluster_ip().to_owned(),
            all: spec.cluster_ips().iter().map(str::to_owned).collect(),
            families: spec.ip_families().iter().map(str::to_owned).collect(),
            policy: spec.ip_family_policy().unwrap_or_default().to_owned(),
        }
    }

    /// Reads a stored Service. One that was written before dual-stack existed has only `clusterIP`; the rest is derived.
    pub(super) fn stored(service: &Object, default_family: &'static str) -> Addresses {
        let mut stored = Addresses::of(service);
        if stored.all.is_empty() {
            stored.all = list_of(&stored.primary);
        }
        if stored.families.is_empty() && !stored.is_external() {
            let headless_count = if stored.has_selector { 1 } else { 2 };
            let count = if stored.is_headless() { headless_count } else { stored.all.len() };
            stored.fill_families(default_family, count);
            stored.policy = if count == 2 { REQUIRE } else { SINGLE }.to_owned();
        }
        stored
    }

    pub(super) fn write(&self, service: &mut Object) {
        let spec = ServiceSpec::from_map_mut(service.fields.map_entry("spec"));
        spec.set_cluster_ip(self.primary.as_str());
        spec.clear_cluster_ips();
        spec.clear_ip_families();
        spec.clear_ip_family_policy();
        if !self.policy.is_empty() {
            spec.set_ip_family_policy(self.policy.as_str());
        }
        self.all.iter().for_each(|address| spec.cluster_ips_mut().push(address.as_str()));
        self.families.iter().for_each(|family| spec.ip_families_mut().push(family.as_str()));
    }

    /// Sets the address at an index of `clusterIPs`.
    pub(super) fn set(&mut self, at: usize, address: String) {
        self.all.resize(self.all.len().max(at + 1), String::new());
        self.all[at] = address;
        self.primary.clone_from(&self.all[0]);
    }

    fn is_external(&self) -> bool {
        self.service_type == "ExternalName"
    }

    fn is_headless(&self) -> bool {
        self.all.first().is_some_and(|first| first == HEADLESS)
    }

    /// Whether its addresses come from the cluster's ranges.
    pub(super) fn are_taken(&self) -> bool {
        !self.is_external() && !self.is_headless()
    }

    /// A headless Service without a selector may have any families, since the cluster provides neither addresses nor endpoints.
    pub(super) fn is_unmanaged(&self) -> bool {
        self.primary == HEADLESS && !self.has_selector
    }

    /// The addresses for which `ipFamilies` has no entry: their indexes and families.
    pub(super) fn implied_families(&self) -> impl Iterator<Item = (usize, &'static str)> {
        let addresses = if self.is_headless() { &[] } else { self.all.as_slice() };
        addresses.iter().map(|address| if ip::is_v6(address) { V6 } else { V4 }).enumerate().skip(self.families.len())
    }

    /// Extends `ipFamilies` to at least `count` entries: by the addresses, then by the unused families, the default one first.
    fn fill_families(&mut self, default_family: &'static str, count: usize) {
        let implied: Vec<String> = self.implied_families().map(|(_, family)| family.to_owned()).collect();
        self.families.extend(implied);
        for candidate in [default_family, V4, V6] {
            if self.families.len() < count && !self.families.iter().any(|family| family == candidate) {
                self.families.push(candidate.to_owned());
            }
        }
    }

    /// Takes omitted addresses from the stored Service, unless the type changes from or to ExternalName.
    fn with_addresses_of(mut self, stored: &Addresses) -> Addresses {
        let inherits = !self.is_external() && !stored.is_external();
        if inherits && self.primary.is_empty() {
            self.primary.clone_from(&stored.primary);
        }
        // A client that knows only `clusterIP` omits the list or sends it back unchanged. The list then follows `clusterIP`.
        let same_primary = self.primary == stored.primary;
        if self.all == stored.all || self.all.is_empty() && (inherits || same_primary) {
            self.all = if same_primary { stored.all.clone() } else { list_of(&self.primary) };
        }
        self
    }

    /// Whether an update repeats a PreferDualStack Service. It keeps its families even if the cluster's have changed.
    fn repeats_preference(&self, stored: &Addresses) -> bool {
        let [sent, kept] = [self, stored].map(|each| (&each.service_type, &each.all, &each.families));
        self.policy == PREFER && [PREFER, ""].contains(&stored.policy.as_str()) && sent == kept
    }

    /// The difference between the addresses that the stored Service holds and those that this one needs.
    fn changes_from(&self, stored: &Addresses) -> Changes {
        let [held, needed] = [stored, self].map(|each| if each.is_external() { 0 } else { each.families.len() });
        if stored.is_headless() || self.is_headless() && held == 0 {
            return Changes::default();
        }
        Changes { take: (held..needed).collect(), free: stored.all.iter().take(held).skip(needed).cloned().collect() }
    }
}

/// Completes the address fields of a Service. `offered` lists the cluster's families, the default one first.
pub(super) fn settle(
    service: &mut Object,
    old: Option<&Object>,
    offered: &[&'static str],
) -> Result<(Addresses, Changes), Status> {
    let default_family = offered.first().copied().unwrap_or(V4);
    let stored = old.map(|old| Addresses::stored(old, default_family)).unwrap_or_default();
    let mut new = Addresses::of(service).with_addresses_of(&stored);
    if !new.is_external() && !new.repeats_preference(&stored) {
        let default_policy = if new.is_unmanaged() { REQUIRE } else { SINGLE };
        let policy = [&new.policy, &stored.policy].into_iter().find(|policy| !policy.is_empty());
        new.policy = policy.map_or(default_policy, String::as_str).to_owned();
        new.write(service);
        reject(service, fairlead_kinds::service_addresses(service, old).listed())?;

        // Setting SingleStack is enough to give up the second family: lists that were left as they were are shortened.
        for (list, before) in [(&mut new.all, &stored.all), (&mut new.families, &stored.families)] {
            if new.policy == SINGLE && list == before {
                list.truncate(1);
            }
        }
        reject(service, Request { new: &new, stored: &stored, offered }.violations())?;
        let is_dual = new.policy != SINGLE && (offered.len() == 2 || new.is_unmanaged());
        new.fill_families(default_family, if is_dual { 2 } else { offered.len().min(1) });
    }
    new.write(service);
    let changes = new.changes_from(&stored);
    Ok((new, changes))
}

fn reject(service: &Object, errors: Vec<Error>) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(invalid(service, &errors)) }
}

/// The response to a Service with these validation errors.
pub(super) fn invalid(service: &Object, errors: &[Error]) -> Status {
    Status::invalid(&GroupVersion::of("", "v1").kind("Service"), service.name(), errors)
}

/// A list of strings as the value in a validation error.
pub(super) fn texts(all: &[String]) -> Value {
    Value::List(all.iter().map(|text| Value::from(text.as_str())).collect())
}

fn list_of(address: &str) -> Vec<String> {
    if address.is_empty() { Vec::new() } else { vec![address.to_owned()] }
}
