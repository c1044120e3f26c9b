//! Reads the plugin `forward`. No I/O.

use std::net::SocketAddr;

use rustls::pki_types::ServerName;

use super::syntax::Directive;
use super::{DOMAINS_MAX, Result, at, unsupported, zones};
use crate::stubs::{Destination, Stub};
use crate::upstream::{Protocol, Upstream};

const RESOLVERS_MAX: usize = 15;
/// Options that change neither where nor how a query is sent, or that ask for what is done anyway.
const TUNING: &str = "expire failfast_all_unhealthy_upstreams health_check max_concurrent max_connect_attempts \
    max_fails max_idle_conns policy prefer_udp";

#[derive(Default)]
struct Options {
    except: Vec<String>,
    forces_tcp: bool,
    server_name: Option<ServerName<'static>>,
}

fn server_name(text: &str) -> Result<ServerName<'static>> {
    text.to_owned().try_into().map_err(|_| format!("{text:?} is not a server name"))
}

impl Options {
    fn read(&mut self, words: &[&str]) -> Result<()> {
        match words {
            ["except", _, ..] if self.except.len() >= DOMAINS_MAX => {
                return Err(format!("the limit is {DOMAINS_MAX} exceptions"));
            }
            ["except", domains @ ..] => self.except.extend(zones(domains)?),
            ["force_tcp"] => self.forces_tcp = true,
            ["tls_servername", name] => self.server_name = Some(server_name(name)?),
            // Without files, it stands for the machine's CA certificates.
            ["tls"] => {}
            ["failover", codes @ ..] if codes.iter().all(|code| ["SERVFAIL", "REFUSED"].contains(code)) => {}
            [first, ..] if TUNING.split(' ').any(|it| it == *first) => {}
            _ => return unsupported(words),
        }
        Ok(())
    }

    fn plain(&self) -> Protocol {
        if self.forces_tcp { Protocol::Tcp } else { Protocol::Udp }
    }

    fn upstream(&self, text: &str) -> Result<Upstream> {
        let address = |plain: &str, port| {
            let parsed = plain.parse().or_else(|_| plain.parse().map(|ip| SocketAddr::new(ip, port)));
            parsed.map_err(|_| format!("{text:?} is not an IP address with an optional port"))
        };
        let Some(rest) = text.strip_prefix("tls://") else {
            return Ok(Upstream { address: address(text.trim_start_matches("dns://"), 53)?, protocol: self.plain() });
        };
        // `IP%NAME` and `IP%NAME:PORT` have a server name of their own.
        let (address, name) = match rest.split_once('%') {
            Some((ip, name)) => {
                let (name, port) = name.split_once(':').unwrap_or((name, "853"));
                let port = port.parse().map_err(|_| format!("{port:?} is not a port"))?;
                (address(ip, port)?, Some(server_name(name)?))
            }
            None => (address(rest, 853)?, self.server_name.clone()),
        };
        Ok(Upstream { address, protocol: Protocol::Tls(name.unwrap_or(address.ip().into())) })
    }
}

/// `servers` are the domains of the server block.
pub(super) fn read(from: &str, to: &[&str], block: &[Directive], servers: &[String]) -> Result<Stub> {
    let mut options = Options::default();
    block.iter().try_for_each(|option| at(option, |words| options.read(words)))?;
    let to = match to {
        ["/etc/resolv.conf"] => Destination::Node(options.plain()),
        _ if (1..=RESOLVERS_MAX).contains(&to.len()) => {
            Destination::Resolvers(to.iter().map(|text| options.upstream(text)).collect::<Result<_>>()?)
        }
        _ => return Err(format!("forward needs 1 to {RESOLVERS_MAX} resolvers")),
    };
    Ok(Stub { domains: if from == "." { servers.into() } else { zones(&[from])? }, except: options.except, to })
}
