//! Chooses a Service's addresses, one per IP family. No I/O.
//!
//! For each family it takes the requested address, else the one in the status, else one that the Service has already claimed,
//! else the first that was never used, else the one that was freed longest ago.
//! A claimed address in the status stays even if the pool no longer has it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use fairlead_client::cache::Key;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use ipnet::IpNet;

use super::Pool;
use super::history::{Freed, QUARANTINE_SECONDS};
use crate::provider::Error;

/// Like `spec.loadBalancerIP`, but for an address of each family.
const REQUESTED: &str = "fairlead.io/load-balancer-ips";

/// What the cluster does with addresses, from the view of one Service.
pub(super) struct Uses<'a> {
    /// The addresses that the Service has claimed.
    pub(super) own: &'a [IpAddr],
    /// Another Service that has claimed or shows the address.
    pub(super) holder: &'a dyn Fn(IpAddr) -> Option<Key>,
    /// Whether any Service asks for the address, or has it as an external IP.
    pub(super) is_requested: &'a dyn Fn(IpAddr) -> bool,
    /// The parts of the pool that serve another purpose, with that purpose.
    pub(super) overlaps: &'a [(IpNet, String)],
    /// The addresses that Services have had, the one that was freed longest ago first.
    pub(super) freed: &'a [Freed],
}

impl Uses<'_> {
    /// Whether another namespace has freed the address too recently for the Service to get it.
    fn is_held_back(&self, address: IpAddr, service: &Service) -> bool {
        let former = self.freed.iter().find(|freed| freed.address == address).and_then(|it| it.reserved_for.as_ref());
        former.is_some_and(|namespace| namespace != service.namespace())
    }
}

fn rejected(reason: &'static str, message: String) -> Error {
    Error::Rejected { reason, message }
}

fn family(is_ipv4: bool) -> &'static str {
    if is_ipv4 { "IPv4" } else { "IPv6" }
}

pub(super) fn in_status(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.status().load_balancer().ingress().iter().filter_map(|ingress| ingress.ip().parse().ok())
}

pub(super) fn requested(service: &Service) -> Result<Vec<IpAddr>, Error> {
    let invalid = |message| rejected("InvalidAddressRequest", message);
    let (source, text) = match (service.annotation(REQUESTED), service.spec().load_balancer_ip()) {
        (None, "") => return Ok(Vec::new()),
        (None, text) => ("spec.loadBalancerIP", text),
        (Some(text), "") => (REQUESTED, text),
        (Some(_), _) => return Err(invalid(format!("set either spec.loadBalancerIP or {REQUESTED}, not both"))),
    };
    let parsed: Result<Vec<IpAddr>, _> = text.split(',').take(3).map(|each| each.trim().parse()).collect();
    match parsed.as_deref() {
        Ok([one]) => Ok(vec![*one]),
        Ok([one, other]) if one.is_ipv4() != other.is_ipv4() => Ok(vec![*one, *other]),
        _ => Err(invalid(format!("{source} must be an IP address, or one of each family with a comma between them"))),
    }
}

pub(super) fn plan(service: &Service, pool: &Pool, uses: &Uses<'_>) -> Result<Vec<IpAddr>, Error> {
    let requested = requested(service)?;
    let mut families: Vec<bool> = service.spec().ip_families().iter().map(|family| family == "IPv4").collect();
    if families.is_empty() {
        families.push(true);
    }
    if let Some(address) = requested.iter().find(|address| !families.contains(&address.is_ipv4())) {
        let message = format!(
            "the requested address {address} is {}, which is not in spec.ipFamilies",
            family(address.is_ipv4())
        );
        return Err(rejected("InvalidAddressRequest", message));
    }
    let (mut addresses, mut first_error) = (Vec::new(), None);
    for is_ipv4 in families {
        match requested.iter().find(|address| address.is_ipv4() == is_ipv4) {
            Some(address) => addresses.push(check_request(*address, service, pool, uses)?),
            None => match choose(is_ipv4, service, pool, uses) {
                Ok(address) => addresses.push(address),
                Err(error) if service.spec().ip_family_policy() == Some("PreferDualStack") => {
                    first_error.get_or_insert(error);
                }
                Err(error) => return Err(error),
            },
        }
    }
    first_error.filter(|_| addresses.is_empty()).map_or(Ok(addresses), Err)
}

fn check_request(address: IpAddr, service: &Service, pool: &Pool, uses: &Uses<'_>) -> Result<IpAddr, Error> {
    if uses.own.contains(&address) && in_status(service).any(|shown| shown == address) {
        return Ok(address);
    }
    let unavailable = |reason, why: String| Err(rejected(reason, format!("the requested address {address} {why}")));
    if !pool.contains(address) {
        return unavailable("AddressNotInPool", format!("is not in the pool {pool}"));
    }
    if let Some((_, purpose)) = uses.overlaps.iter().find(|(cidr, _)| cidr.contains(&address)) {
        return unavailable("AddressInUse", format!("is in {purpose}"));
    }
    if let Some(holder) = (uses.holder)(address).filter(|_| !uses.own.contains(&address)) {
        return unavailable("AddressInUse", format!("is in use by {holder}"));
    }
    if uses.is_held_back(address, service) {
        return unavailable("AddressInUse", format!("was another namespace's within the last {QUARANTINE_SECONDS} s"));
    }
    Ok(address)
}

fn choose(is_ipv4: bool, service: &Service, pool: &Pool, uses: &Uses<'_>) -> Result<IpAddr, Error> {
    let overlap = |address: IpAddr| uses.overlaps.iter().map(|(cidr, _)| *cidr).find(|cidr| cidr.contains(&address));
    let is_usable = |address: IpAddr| pool.contains(address) && overlap(address).is_none();
    // A status without a claim comes from another implementation, or its claim was deleted.
    let is_adoptable =
        |address| is_usable(address) && (uses.holder)(address).is_none() && !uses.is_held_back(address, service);
    let shown = in_status(service).filter(|address| uses.own.contains(address) || is_adoptable(*address));
    let claimed = uses.own.iter().copied().filter(|address| is_usable(*address));
    let occupant = |address: IpAddr| {
        overlap(address)
            .or_else(|| ((uses.holder)(address).is_some() || (uses.is_requested)(address)).then(|| address.into()))
    };
    let kept = shown.chain(claimed).find(|address| address.is_ipv4() == is_ipv4);
    let used: BTreeSet<_> = uses.freed.iter().map(|freed| freed.address).collect();
    let unused = || pool.first_free(is_ipv4, |address| occupant(address).or(used.get(&address).map(|it| (*it).into())));
    let is_free =
        |address: IpAddr| address.is_ipv4() == is_ipv4 && pool.contains(address) && occupant(address).is_none();
    let freed = || uses.freed.iter().filter(|freed| is_free(freed.address));
    let oldest = || freed().map(|freed| freed.address).find(|address| !uses.is_held_back(*address, service));
    kept.or_else(unused).or_else(oldest).ok_or_else(|| match pool.has_family(is_ipv4) {
        true if freed().next().is_some() => rejected(
            "PoolExhausted",
            format!(
                "every free {} address of the pool {pool} was another namespace's within the last {QUARANTINE_SECONDS} s",
                family(is_ipv4)
            ),
        ),
        true => rejected("PoolExhausted", format!("every {} address of the pool {pool} is in use", family(is_ipv4))),
        false => rejected("PoolExhausted", format!("the pool {pool} has no {} addresses", family(is_ipv4))),
    })
}
