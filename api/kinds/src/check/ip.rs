//! Addresses and networks, as old fields take them and as new ones do.
//!
//! Upstream's parser has always taken zeros before a number and IPv4 inside of IPv6. Since 1.36 neither is taken anew, but
//! what is stored may stay. New fields take the canonical form alone.
//! Source: apimachinery `pkg/util/validation/ip.go`, k8s.io/utils `net`, k8s.io/kubernetes `pkg/apis/core/validation`
//! (`ValidateEndpointIP`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use fairlead_api::field::{Error, Path};
use fairlead_api::text::quote;

use crate::strategy::Errors;

const ADDRESS: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
const NETWORK: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// A network, or an address in one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Network {
    /// The address as written, which may have bits beyond the prefix.
    pub address: IpAddr,
    /// How many bits are the network's.
    pub prefix: u8,
}

impl Network {
    /// The bits of an address, at the top of 128.
    fn bits(address: IpAddr) -> u128 {
        match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
            IpAddr::V6(address) => address.to_bits(),
        }
    }

    fn mask(self) -> u128 {
        u128::MAX.checked_shl(128 - u32::from(self.prefix)).unwrap_or(0)
    }

    /// The first address.
    pub fn first(self) -> IpAddr {
        let bits = Network::bits(self.address) & self.mask();
        match self.address {
            IpAddr::V4(_) => Ipv4Addr::from_bits((bits >> 96) as u32).into(),
            IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
        }
    }

    /// Whether the address lies in it.
    pub fn contains(self, address: IpAddr) -> bool {
        address.is_ipv6() == self.address.is_ipv6()
            && (Network::bits(address) ^ Network::bits(self.address)) & self.mask() == 0
    }
}

/// The network's first address and its prefix.
impl std::fmt::Display for Network {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}/{}", self.first(), self.prefix)
    }
}

/// Without the zeros that stand before a number.
fn without_zeros(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for part in text.split_inclusive(['.', ':']) {
        let end = part.len() - usize::from(part.ends_with(['.', ':']));
        let zeros = part.bytes().take_while(|byte| *byte == b'0').count();
        out.push_str(&part[zeros.min(end.saturating_sub(1))..]);
    }
    out
}

/// The address that old fields see in this text.
pub fn parse(text: &str) -> Option<IpAddr> {
    let address: IpAddr = without_zeros(text).parse().ok()?;
    Some(address.to_canonical())
}

/// The network that old fields see in this text.
pub fn parse_network(text: &str) -> Option<Network> {
    let (address, prefix) = text.split_once('/')?;
    let address: IpAddr = without_zeros(address).parse().ok()?;
    let is_number = !prefix.is_empty() && prefix.bytes().all(|byte| byte.is_ascii_digit());
    let prefix: u8 = prefix.parse().ok().filter(|_| is_number)?;
    let bits = if address.is_ipv4() { 32 } else { 128 };
    match address.to_canonical() {
        _ if prefix > bits => None,
        within if within.is_ipv4() && bits == 128 && prefix >= 96 => {
            Some(Network { address: within, prefix: prefix - 96 })
        }
        _ => Some(Network { address, prefix }),
    }
}

/// Whether the text is an IPv6 address.
pub fn is_v6(text: &str) -> bool {
    parse(text).is_some_and(|address| address.is_ipv6())
}

fn is_mapped(address: IpAddr) -> bool {
    address.to_canonical() != address
}

/// Complaints about the text of an address, if it is not just in another form than the canonical one.
fn loose(path: &Path, text: &str, errors: &mut Errors) -> Option<IpAddr> {
    let Some(address) = parse(text) else {
        errors.push(Error::invalid(path, text, ADDRESS));
        return None;
    };
    match text.parse() {
        Err(_) => errors.push(Error::invalid(path, text, "must not have leading 0s")),
        Ok(strict) if is_mapped(strict) => {
            errors.push(Error::invalid(path, text, "must not be an IPv4-mapped IPv6 address"));
        }
        Ok(_) => return Some(address),
    }
    None
}

/// An address in a field older than 1.33; `stored` are those that may stay whatever they look like.
pub fn old_address(path: &Path, text: &str, stored: &[&str], errors: &mut Errors) {
    if !stored.contains(&text) {
        loose(path, text, errors);
    }
}

/// An address in its canonical form.
pub fn address(path: &Path, text: &str, errors: &mut Errors) {
    if let Some(address) = loose(path, text, errors).filter(|address| address.to_string() != text) {
        let said = format!("must be in canonical form ({})", quote(&address.to_string()));
        errors.push(Error::invalid(path, text, said));
    }
}

fn loose_network(path: &Path, text: &str, errors: &mut Errors) -> Option<Network> {
    let Some(network) = parse_network(text) else {
        errors.push(Error::invalid(path, text, NETWORK));
        return None;
    };
    let said = match strict_network(text) {
        None => "must not have leading 0s in IP or prefix length",
        Some(strict) if is_mapped(strict.address) => "must not have an IPv4-mapped IPv6 address",
        Some(strict) if strict.first() != strict.address => "must not have bits set beyond the prefix length",
        Some(_) => return Some(network),
    };
    errors.push(Error::invalid(path, text, said));
    None
}

/// As Go's `netip` reads it: no zeros before numbers.
fn strict_network(text: &str) -> Option<Network> {
    let (address, prefix) = text.split_once('/')?;
    let has_zeros = prefix.len() > 1 && prefix.starts_with('0');
    Some(Network { address: address.parse().ok()?, prefix: prefix.parse().ok().filter(|_| !has_zeros)? })
}

/// A network in a field older than 1.33; `stored` are those that may stay whatever they look like.
pub fn old_network(path: &Path, text: &str, stored: &[&str], errors: &mut Errors) {
    if !stored.contains(&text) {
        loose_network(path, text, errors);
    }
}

/// A network in its canonical form.
pub fn network(path: &Path, text: &str, errors: &mut Errors) {
    if let Some(network) = loose_network(path, text, errors).filter(|network| network.to_string() != text) {
        let said = format!("must be in canonical form ({})", quote(&network.to_string()));
        errors.push(Error::invalid(path, text, said));
    }
}

/// An address that traffic may be sent to: of an endpoint, or from outside to a service.
pub fn endpoint(path: &Path, text: &str, errors: &mut Errors) {
    let Some(address) = parse(text) else {
        errors.push(Error::invalid(path, text, "must be a valid IP address"));
        return;
    };
    let (local, local_multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => (v6.segments()[0] & 0xffc0 == 0xfe80, v6.segments()[0] & 0xff0f == 0xff02),
    };
    if address.is_unspecified() {
        errors.push(Error::invalid(path, text, format!("may not be unspecified ({text})")));
    }
    for (is_so, said) in [
        (address.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        (local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
        (local_multicast, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"),
    ] {
        if is_so {
            errors.push(Error::invalid(path, text, said));
        }
    }
}

/// What to tell about an address that an old field has taken.
pub fn address_warning(path: &Path, text: &str) -> Option<String> {
    let (address, shown) = (parse(text)?, quote(text));
    match text.parse::<IpAddr>() {
        Ok(strict) if !is_mapped(strict) => (strict.is_ipv6() && strict.to_string() != text).then(|| {
            let canonical = quote(&strict.to_string());
            format!("{path}: IPv6 address {shown} should be in RFC 5952 canonical format ({canonical})")
        }),
        _ => Some(format!("{path}: non-standard IP address {shown} is invalid: use {}", quote(&address.to_string()))),
    }
}

/// What to tell about a network that an old field has taken.
pub fn network_warnings(path: &Path, text: &str) -> Vec<String> {
    let Some(network) = parse_network(text) else { return Vec::new() };
    let (shown, canonical, mut warnings) = (quote(text), quote(&network.to_string()), Vec::new());
    if network.first() != network.address {
        let bits = if network.address.is_ipv4() { 32 } else { 128 };
        let single = quote(&format!("{}/{bits}", network.address));
        warnings.push(format!(
            "{path}: CIDR value {shown} is ambiguous in this context (should be {canonical} or {single}?)"
        ));
    }
    let strict = strict_network(text).filter(|strict| !is_mapped(strict.address));
    if strict.is_none() {
        warnings.push(format!("{path}: non-standard CIDR value {shown} is invalid: use {canonical}"));
    }
    if warnings.is_empty() && network.address.is_ipv6() && network.to_string() != text {
        warnings.push(format!("{path}: IPv6 CIDR value {shown} should be in RFC 5952 canonical format ({canonical})"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(rule: impl Fn(&Path, &str, &mut Errors), text: &str) -> String {
        let mut errors = Errors::new();
        rule(&Path::new("x"), text, &mut errors);
        errors.listed().into_iter().map(|error| error.detail).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn old_fields_take_what_is_not_ambiguous_and_new_ones_the_canonical_form() {
        let canonical = |text: &str| format!("must be in canonical form (\"{text}\")");
        for (text, old, new) in [
            ("10.0.0.1", "", String::new()),
            ("fe80::abc", "", String::new()),
            ("FE80:0:0:0:0:0:0:0abc", "", canonical("fe80::abc")),
            ("010.2.3.4", "must not have leading 0s", "must not have leading 0s".to_owned()),
            (
                "::ffff:1.2.3.4",
                "must not be an IPv4-mapped IPv6 address",
                String::from("must not be an IPv4-mapped IPv6 address"),
            ),
            ("1.2.3", ADDRESS, ADDRESS.to_owned()),
            ("", ADDRESS, ADDRESS.to_owned()),
            ("fe80::1%eth0", ADDRESS, ADDRESS.to_owned()),
            ("1.2.3.256", ADDRESS, ADDRESS.to_owned()),
        ] {
            assert_eq!(said(|path, text, errors| old_address(path, text, &[], errors), text), old, "{text}");
            assert_eq!(said(address, text), new, "{text}");
            assert_eq!(said(|path, each, errors| old_address(path, each, &[text], errors), text), "", "{text}");
        }
    }

    #[test]
    fn networks_are_judged_alike() {
        let canonical = |text: &str| format!("must be in canonical form (\"{text}\")");
        let zeros = "must not have leading 0s in IP or prefix length";
        for (text, old, new) in [
            ("10.0.0.0/8", "", String::new()),
            ("0.0.0.0/0", "", String::new()),
            ("2001:DB8::/64", "", canonical("2001:db8::/64")),
            ("10.0.0.0/08", zeros, zeros.to_owned()),
            ("010.0.0.0/8", zeros, zeros.to_owned()),
            (
                "::ffff:1.2.3.0/120",
                "must not have an IPv4-mapped IPv6 address",
                "must not have an IPv4-mapped IPv6 address".to_owned(),
            ),
            (
                "10.0.0.1/8",
                "must not have bits set beyond the prefix length",
                "must not have bits set beyond the prefix length".to_owned(),
            ),
            ("10.0.0.0/33", NETWORK, NETWORK.to_owned()),
            ("10.0.0.0/+8", NETWORK, NETWORK.to_owned()),
            ("10.0.0.0", NETWORK, NETWORK.to_owned()),
        ] {
            assert_eq!(said(|path, text, errors| old_network(path, text, &[], errors), text), old, "{text}");
            assert_eq!(said(network, text), new, "{text}");
        }
    }

    #[test]
    fn endpoints_have_addresses_that_others_can_reach() {
        for (text, expected) in [
            ("10.0.0.1", ""),
            ("0.0.0.0", "may not be unspecified (0.0.0.0)"),
            ("127.1.2.3", "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
            ("169.254.169.254", "may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
            ("ff02::1", "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"),
            ("x", "must be a valid IP address"),
        ] {
            assert_eq!(said(endpoint, text), expected, "{text}");
        }
    }

    #[test]
    fn unusual_forms_are_warned_of() {
        let path = Path::new("spec.clusterIPs").index(0);
        assert_eq!(address_warning(&path, "10.0.0.1"), None);
        for (text, warning) in [
            ("010.0.0.1", "spec.clusterIPs[0]: non-standard IP address \"010.0.0.1\" is invalid: use \"10.0.0.1\""),
            (
                "::ffff:1.2.3.4",
                "spec.clusterIPs[0]: non-standard IP address \"::ffff:1.2.3.4\" is invalid: use \"1.2.3.4\"",
            ),
            (
                "2001:DB8::1",
                "spec.clusterIPs[0]: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")",
            ),
        ] {
            assert_eq!(address_warning(&path, text).as_deref(), Some(warning));
        }
        for (text, warning) in [
            (
                "10.0.0.1/8",
                "x: CIDR value \"10.0.0.1/8\" is ambiguous in this context (should be \"10.0.0.0/8\" or \"10.0.0.1/32\"?)",
            ),
            (
                "2001:DB8::/64",
                "x: IPv6 CIDR value \"2001:DB8::/64\" should be in RFC 5952 canonical format (\"2001:db8::/64\")",
            ),
        ] {
            assert_eq!(network_warnings(&Path::new("x"), text), [warning]);
        }
    }

    #[test]
    fn a_network_knows_its_addresses() {
        let network = parse_network("10.96.0.0/12").unwrap();
        assert!(
            network.contains("10.111.255.255".parse().unwrap()) && !network.contains("10.112.0.0".parse().unwrap())
        );
        assert!(!network.contains("::a60:1".parse().unwrap()));
        assert!(parse_network("::/0").unwrap().contains("::1".parse().unwrap()));
    }
}
