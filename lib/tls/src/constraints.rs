//! A CA's name constraints on DNS names, IP addresses, email addresses and URIs.
//!
//! They apply to subject alternative names only. A form without permitted subtrees is unrestricted, and a name that cannot be compared is
//! rejected. As in Go, a domain covers its subdomains in every form. Source: RFC 5280 §4.2.1.10.

use std::net::IpAddr;

use x509_parser::extensions::{self, GeneralName, GeneralSubtree};

use crate::certificate::{AlternativeNames, elements, ip_address, malformed};
use crate::{Error, VerifyError};

#[derive(Clone, Debug, Default)]
pub(crate) struct NameConstraints {
    permitted: Subtrees,
    excluded: Subtrees,
    /// Whether it also constrains another form, such as directory names.
    pub(crate) has_unknown_form: bool,
}

#[derive(Clone, Debug, Default)]
struct Subtrees {
    dns: Vec<String>,
    /// Address and mask.
    networks: Vec<(IpAddr, IpAddr)>,
    emails: Vec<String>,
    uris: Vec<String>,
}

impl Subtrees {
    fn len(&self) -> usize {
        self.dns.len() + self.networks.len() + self.emails.len() + self.uris.len()
    }

    /// `None` if one is invalid.
    fn read(all: Option<&[GeneralSubtree<'_>]>, has_unknown_form: &mut bool) -> Option<Subtrees> {
        let mut subtrees = Subtrees::default();
        let domain = |name: &str| (name.is_empty() || is_domain(name.trim_prefix('.'))).then(|| name.to_owned());
        for subtree in all.unwrap_or_default() {
            match subtree.base {
                GeneralName::DNSName(name) => subtrees.dns.push(domain(name)?),
                GeneralName::URI(name) if name.parse::<IpAddr>().is_ok() => return None,
                GeneralName::URI(name) => subtrees.uris.push(domain(name)?),
                GeneralName::RFC822Name(name) if mailbox(name).is_some() => subtrees.emails.push(name.to_owned()),
                GeneralName::RFC822Name(name) if name.contains('@') => return None,
                GeneralName::RFC822Name(name) => subtrees.emails.push(domain(name)?),
                GeneralName::IPAddress(bytes) => {
                    let (address, mask) = bytes.split_at(bytes.len() / 2);
                    let (address, mask) = (ip_address(address)?, ip_address(mask)?);
                    if bits(mask).leading_ones() != bits(mask).count_ones() {
                        return None;
                    }
                    subtrees.networks.push((address, mask));
                }
                GeneralName::Invalid(..) => return None,
                _ => *has_unknown_form = true,
            }
        }
        Some(subtrees)
    }
}

impl NameConstraints {
    /// `der` is the extension's value, from which `parsed` was made.
    pub(crate) fn read(parsed: &extensions::NameConstraints<'_>, der: &[u8]) -> Result<NameConstraints, Error> {
        let (permitted, excluded) = (parsed.permitted_subtrees.as_deref(), parsed.excluded_subtrees.as_deref());
        // x509-parser returns `None` for a list that it cannot parse, which would lift the constraint.
        let lists = usize::from(permitted.is_some()) + usize::from(excluded.is_some());
        let nonempty = elements(der).map(|all| all.iter().filter(|list| !matches!(list, [_, 0])).count());
        let is_complete = lists > 0 && nonempty == Some(lists);
        let mut has_unknown_form = false;
        match (Subtrees::read(permitted, &mut has_unknown_form), Subtrees::read(excluded, &mut has_unknown_form)) {
            (Some(permitted), Some(excluded)) if is_complete => {
                Ok(NameConstraints { permitted, excluded, has_unknown_form })
            }
            _ => Err(malformed("invalid name constraints")),
        }
    }

    /// An upper bound on the comparisons of [`NameConstraints::check`].
    pub(crate) fn cost(&self, names: &AlternativeNames) -> usize {
        let names = names.dns.len() + names.ips.len() + names.emails.len() + names.uris.len();
        names.saturating_mul(self.permitted.len() + self.excluded.len())
    }

    /// Checks the names of a certificate below this CA.
    pub(crate) fn check(&self, names: &AlternativeNames) -> Result<(), VerifyError> {
        let NameConstraints { permitted, excluded, .. } = self;
        if permitted.len() + excluded.len() == 0 {
            return Ok(());
        }
        let require = |is_allowed: bool, name: &dyn ToString| {
            is_allowed.ok_or_else(|| VerifyError::NameConstraint(name.to_string()))
        };
        for name in &names.dns {
            let is_allowed = is_domain(name)
                && allows(&permitted.dns, &excluded.dns, |domain| covers(domain, name))
                && !excluded.dns.iter().any(|domain| wildcard_reaches(name, domain));
            require(is_allowed, name)?;
        }
        for address in &names.ips {
            // An IPv4-mapped address is valid for the IPv4 host, so it is also subject to IPv4 exclusions.
            let is_allowed = allows(&permitted.networks, &excluded.networks, |network| contains(*network, *address))
                && !excluded.networks.iter().any(|network| contains(*network, address.to_canonical()));
            require(is_allowed, address)?;
        }
        for email in &names.emails {
            let is_allowed = mailbox(email).is_some_and(|(local, host)| {
                allows(&permitted.emails, &excluded.emails, |constraint| match mailbox(constraint) {
                    Some(exact) => exact.0 == local && exact.1.eq_ignore_ascii_case(host),
                    None => covers(constraint, host),
                })
            });
            require(is_allowed, email)?;
        }
        for uri in &names.uris {
            let host = uri_host(uri);
            require(
                host.is_some_and(|host| allows(&permitted.uris, &excluded.uris, |domain| covers(domain, host))),
                uri,
            )?;
        }
        Ok(())
    }
}

fn allows<T>(permitted: &[T], excluded: &[T], matches: impl Fn(&T) -> bool) -> bool {
    (permitted.is_empty() || permitted.iter().any(&matches)) && !excluded.iter().any(&matches)
}

fn is_domain(name: &str) -> bool {
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Whether `name` is `domain` or below it. A leading dot leaves out the domain itself; the empty domain covers every name.
fn covers(domain: &str, name: &str) -> bool {
    let Some((before, suffix)) = name.len().checked_sub(domain.len()).and_then(|at| name.split_at_checked(at)) else {
        return false;
    };
    let starts_at_label = before.is_empty() || before.ends_with('.') || domain.starts_with('.');
    domain.is_empty() || (suffix.eq_ignore_ascii_case(domain) && starts_at_label)
}

/// Whether `name` is a wildcard that is valid for the host `domain`.
fn wildcard_reaches(name: &str, domain: &str) -> bool {
    match (name.strip_prefix("*."), domain.split_once('.')) {
        (Some(parent), Some((_, domain_parent))) => parent.eq_ignore_ascii_case(domain_parent),
        _ => false,
    }
}

/// An address aligned to the most significant bit.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn contains((network, mask): (IpAddr, IpAddr), address: IpAddr) -> bool {
    network.is_ipv4() == address.is_ipv4() && (bits(network) ^ bits(address)) & bits(mask) == 0
}

/// The local part and domain of an email address. Quoting and escapes, which give one mailbox many spellings, are not supported.
fn mailbox(address: &str) -> Option<(&str, &str)> {
    let (local, domain) = address.split_once('@')?;
    (is_domain(local) && !local.contains(['"', '\\']) && is_domain(domain) && !domain.contains('@'))
        .then_some((local, domain))
}

/// The host of a URI, if it is a DNS name.
fn uri_host(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?;
    let (host, port) = host.split_once(':').unwrap_or((host, ""));
    let is_plain = !scheme.contains(['/', '?', '#'])
        && !authority.contains('\\')
        && !host.contains(['%', '['])
        && port.bytes().all(|byte| byte.is_ascii_digit());
    (is_plain && is_domain(host) && host.parse::<IpAddr>().is_err()).then_some(host)
}
