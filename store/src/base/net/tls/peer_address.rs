//! Does a member's certificate fit the address it connects from?
//!
//! As in etcd: a certificate without alternative names fits any address; an IP among them must be the remote one, or a
//! DNS name must resolve to it, or the address must resolve to one of the DNS names. Only that reverse look-up can match a
//! wildcard. Source: etcd `client/pkg/transport/listener_tls.go` `checkCertSAN`.

use std::net::IpAddr;

use super::Certificate;

/// Names looked up for one connection, so that a certificate cannot make us resolve without end.
const DNS_NAMES_MAX: usize = 32;

/// Why an address does not fit.
#[derive(Debug, thiserror::Error)]
#[error(
    "the certificate is valid for {names}, not for {remote}; --peer-skip-client-san-verification disables this check"
)]
pub(super) struct Unfit {
    names: String,
    remote: IpAddr,
}

/// Compares a certificate's names with the remote address; may resolve names.
///
/// # Errors
/// When none fits.
pub(super) async fn check(certificate: &Certificate, remote: IpAddr) -> Result<(), Unfit> {
    check_with(certificate, remote, &SystemResolver).await
}

/// Name resolution. A failed look-up has no results.
trait Resolver {
    async fn addresses(&self, name: &str) -> Vec<IpAddr>;
    async fn name(&self, address: IpAddr) -> Option<String>;
}

/// The C library's resolver. It returns only the first of an address's names.
struct SystemResolver;

impl Resolver for SystemResolver {
    async fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let found = fairlead_http::resolve::lookup(name, 0).await;
        found.into_iter().flatten().map(|address| address.ip().to_canonical()).collect()
    }

    async fn name(&self, address: IpAddr) -> Option<String> {
        fairlead_task::spawn_blocking(move || dns_lookup::lookup_addr(&address)).await.ok()?.ok()
    }
}

/// Whether a DNS name of a certificate covers `host`. As in etcd, the wildcard stands for one label or more.
fn covers(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_ascii_lowercase(), host.trim_end_matches('.').to_ascii_lowercase());
    if name.starts_with("*.") { host.ends_with(&name[1..]) } else { host == name }
}

async fn check_with(certificate: &Certificate, remote: IpAddr, resolver: &impl Resolver) -> Result<(), Unfit> {
    let Certificate { dns_names, ip_addresses, .. } = certificate;
    if (dns_names.is_empty() && ip_addresses.is_empty()) || ip_addresses.contains(&remote) {
        return Ok(());
    }
    if !dns_names.is_empty() {
        let forward = async {
            for name in dns_names.iter().filter(|name| !name.contains('*')).take(DNS_NAMES_MAX) {
                if resolver.addresses(name).await.contains(&remote) {
                    return true;
                }
            }
            false
        };
        let reverse =
            async { resolver.name(remote).await.is_some_and(|host| dns_names.iter().any(|name| covers(name, &host))) };
        // Side by side, so that a look-up that hangs does not use up the handshake's time.
        tokio::select! {
            true = forward => return Ok(()),
            true = reverse => return Ok(()),
            else => {}
        }
    }
    let names =
        dns_names.iter().cloned().chain(ip_addresses.iter().map(ToString::to_string)).collect::<Vec<_>>().join(", ");
    Err(Unfit { names, remote })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REMOTE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Resolves `forward.test` to [`REMOTE`] and that to the given name. A look-up of or with the name `hangs` never returns.
    struct Fixed(Option<&'static str>);

    impl Resolver for Fixed {
        async fn addresses(&self, name: &str) -> Vec<IpAddr> {
            match name {
                "hangs" => std::future::pending().await,
                "forward.test" => vec![REMOTE],
                _ => Vec::new(),
            }
        }

        async fn name(&self, address: IpAddr) -> Option<String> {
            match self.0 {
                Some("hangs") => std::future::pending().await,
                name => name.filter(|_| address == REMOTE).map(str::to_owned),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn check_matches_dns_names_by_forward_or_reverse_lookup() {
        for (names, reverse, expected) in [
            ("*.etcd.test", Some("m1.etcd.test"), true),
            ("*.etcd.test", Some("M1.Etcd.Test."), true),
            ("*.etcd.test", Some("m1.zone.etcd.test"), true),
            ("m1.etcd.test", Some("m1.etcd.test"), true),
            ("hangs *.etcd.test", Some("m1.etcd.test"), true),
            ("other.test forward.test", Some("hangs"), true),
            ("*.etcd.test", Some("etcd.test"), false),
            ("*.etcd.test", Some("m1.notetcd.test"), false),
            ("*.etcd.test", Some("m1.etcd.test.other"), false),
            ("*.etcd.test", None, false),
            ("* *. m*.etcd.test", Some("m1.etcd.test."), false),
            ("etcd.test", Some("m1.etcd.test"), false),
        ] {
            let certificate =
                Certificate { dns_names: names.split(' ').map(str::to_owned).collect(), ..Certificate::default() };
            let resolver = Fixed(reverse);
            let checked =
                tokio::time::timeout(std::time::Duration::from_secs(1), check_with(&certificate, REMOTE, &resolver));
            assert_eq!(checked.await.unwrap().is_ok(), expected, "{names} from {reverse:?}");
        }
    }

    #[tokio::test]
    async fn system_resolver_names_the_loopback_address() {
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let name = SystemResolver.name(loopback).await.unwrap();
        assert!(name.parse::<IpAddr>().is_err() && SystemResolver.addresses(&name).await.contains(&loopback), "{name}");
    }
}
