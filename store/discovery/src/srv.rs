//! Discovery by the SRV records `_etcd-server-ssl._tcp.DOMAIN` (https) and `_etcd-server._tcp.DOMAIN` (http).
//!
//! Each record is one member. The record that resolves to one of this member's advertised peer URLs gets its name; the others are
//! numbered until they publish theirs. A record whose host does not resolve still counts, so that members which start at different
//! times find the same cluster.

use std::net::SocketAddr;

use crate::dns::{Resolver, Target};

/// A peer URL that this member advertises.
#[derive(Clone, Debug)]
pub struct Advertised<'a> {
    /// Whether the scheme is `https`.
    pub is_tls: bool,
    /// A host name or an IP address, without brackets.
    pub host: &'a str,
    /// The port.
    pub port: u16,
}

/// Why the records describe no cluster with this member in it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Neither name has records.
    #[error("error querying DNS SRV records: {0}")]
    NoRecords(String),
    /// This member is listed under the other scheme.
    #[error("the SRV record for {0} has a scheme mismatch with --initial-advertise-peer-urls")]
    Scheme(String),
    /// This member is not listed.
    #[error(
        "cannot find local etcd member {name:?} in SRV records: --initial-advertise-peer-urls resolves to none of {found}"
    )]
    NotListed {
        /// This member's name.
        name: String,
        /// The URLs of the records.
        found: String,
    },
}

/// Returns the members as `name=url,…`. `suffix` is the value of `--discovery-srv-name`, and may be empty.
///
/// # Errors
/// See [`Error`].
pub async fn discover(
    resolver: &Resolver,
    domain: &str,
    suffix: &str,
    name: &str,
    advertised: &[Advertised<'_>],
) -> Result<String, Error> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let (mut records, mut failures) = (Vec::new(), Vec::new());
    for (service, is_tls) in [("etcd-server-ssl", true), ("etcd-server", false)] {
        let service = format!("_{service}{suffix}._tcp.{domain}");
        match resolver.srv(&service).await {
            Ok(targets) if targets.is_empty() => failures.push(format!("{service}: no such record")),
            Ok(targets) => records.extend(targets.into_iter().map(|target| (is_tls, target))),
            Err(error) => {
                tracing::warn!(service, %error, "failed to resolve during SRV discovery");
                failures.push(format!("{service}: {error}"));
            }
        }
    }
    if records.is_empty() {
        return Err(Error::NoRecords(failures.join("; ")));
    }
    name_members(&records, name, advertised, resolve).await
}

async fn resolve(host: &str, port: u16) -> Vec<SocketAddr> {
    match fairlead_http::resolve::lookup(host, port).await {
        Ok(addresses) => addresses,
        Err(error) => {
            tracing::warn!(host, %error, "a member's host does not resolve yet");
            Vec::new()
        }
    }
}

async fn name_members(
    records: &[(bool, Target)],
    name: &str,
    advertised: &[Advertised<'_>],
    resolve: impl AsyncFn(&str, u16) -> Vec<SocketAddr>,
) -> Result<String, Error> {
    let mut own_addresses = Vec::new();
    for url in advertised {
        own_addresses.push(resolve(url.host, url.port).await);
    }
    let (mut own, mut others, mut mismatched) = (Vec::new(), Vec::new(), None);
    for (is_tls, Target { host, port }) in records {
        let addresses = resolve(host, *port).await;
        let matching = advertised.iter().zip(&own_addresses).filter(|(url, own)| {
            (url.port == *port && url.host.eq_ignore_ascii_case(host)) || own.iter().any(|own| addresses.contains(own))
        });
        let schemes: Vec<bool> = matching.map(|(url, _)| url.is_tls).collect();
        let url = format!("{}://{host}:{port}", if *is_tls { "https" } else { "http" });
        match schemes.as_slice() {
            [] => others.push(url),
            schemes if schemes.contains(is_tls) => own.push(url),
            _ => mismatched = Some(url),
        }
    }
    // Even with a record of the right scheme too: the other members would count this one twice.
    if let Some(url) = mismatched {
        return Err(Error::Scheme(url));
    }
    if own.is_empty() {
        return Err(Error::NotListed { name: name.to_owned(), found: others.join(", ") });
    }
    let numbers = (0_usize..).map(|number| number.to_string()).filter(|number| number != name);
    let members = own.into_iter().map(|url| (name.to_owned(), url)).chain(numbers.zip(others));
    Ok(members.map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn members(records: &[(bool, &str)], name: &str, is_tls: bool, host: &str) -> Result<String, String> {
        let records: Vec<_> =
            records.iter().map(|(tls, host)| (*tls, Target { host: (*host).into(), port: 1 })).collect();
        let resolve = async |host: &str, port| match host {
            "a" | "192.0.2.1" => vec![SocketAddr::from(([192, 0, 2, 1], port))],
            "b" => vec![SocketAddr::from(([192, 0, 2, 2], port))],
            _ => Vec::new(),
        };
        name_members(&records, name, &[Advertised { is_tls, host, port: 1 }], resolve).await.map_err(|e| e.to_string())
    }

    #[tokio::test]
    async fn the_own_record_is_found_by_address_or_by_name_and_the_others_get_distinct_numbers() {
        let records = [(true, "a"), (true, "b"), (false, "unresolved")];
        let found = members(&records, "0", true, "192.0.2.1").await;
        assert_eq!(found.unwrap(), "0=https://a:1,1=https://b:1,2=http://unresolved:1");
        let found = members(&records, "n", false, "Unresolved").await;
        assert_eq!(found.unwrap(), "n=http://unresolved:1,0=https://a:1,1=https://b:1");
    }

    #[tokio::test]
    async fn a_member_that_is_missing_or_listed_under_the_other_scheme_is_rejected() {
        assert!(members(&[(true, "b")], "n", true, "a").await.unwrap_err().contains("none of https://b:1"));
        assert!(members(&[(true, "a")], "n", false, "a").await.unwrap_err().contains("scheme mismatch"));
    }
}
