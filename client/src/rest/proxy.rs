//! Selects the proxy for a server, and opens a tunnel through it, by HTTP's CONNECT or by SOCKS5.
//!
//! The proxy resolves the server's name. A proxy that cannot be used is an error, never a reason to connect directly.
//! Source: Go `golang.org/x/net/http/httpproxy`.

use std::io;
use std::net::IpAddr;

use fairlead_errors::chain;
use fairlead_http::{Body, Stream};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{Request, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::task::AbortOnDropHandle;

use super::connect::{self, Network, host_and_port};
use super::error::BoxError;

/// How a server is reached. `Debug` leaves the URL out, because it may hold a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Proxy {
    /// Without a proxy.
    #[default]
    Direct,
    /// As `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` specify.
    Environment,
    /// Through a kubeconfig's `proxy-url`.
    Url(String),
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Proxy::Direct => "Direct",
            Proxy::Environment => "Environment",
            Proxy::Url(_) => "Url",
        })
    }
}

impl Proxy {
    /// A stream to the server, without TLS.
    pub(super) async fn open(&self, server: &Uri, network: &Network) -> io::Result<Stream> {
        let url = match self {
            Proxy::Direct => None,
            Proxy::Environment => of_environment(server, &|name| std::env::var(name).ok()),
            Proxy::Url(url) => Some(url.clone()),
        };
        let Some(url) = url else { return connect::tcp(server).await };
        let invalid = || io::Error::other("the proxy in the environment is not an http://, https:// or socks5:// URL");
        let proxy = parse(&url).ok_or_else(invalid)?;
        let opened = match proxy.uri().scheme_str() {
            Some("http" | "https") => tunnel(&proxy, server, network).await,
            _ => socks(&proxy, server).await,
        };
        opened.map_err(|error| io::Error::other(format!("through the proxy {}: {}", proxy.uri(), chain(&*error))))
    }
}

/// Separates a proxy's URL from its credentials.
pub(super) fn parse(url: &str) -> Option<Intercept> {
    // Go takes the last `@` as the end of the password, and the library the first.
    let url = url.replacen('@', "%40", url.matches('@').count().saturating_sub(1));
    let proxy = Matcher::builder().all(url).build_lossy().intercept(&Uri::from_static("https://any"))?;
    matches!(proxy.uri().scheme_str(), Some("http" | "https" | "socks5" | "socks5h")).then_some(proxy)
}

/// The library's own selection follows curl, which differs in `ALL_PROXY`, loopback, ports and wildcards.
pub(super) fn of_environment(server: &Uri, variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let either = |name: &str| [name, &name.to_lowercase()].into_iter().filter_map(variable).find(|it| !it.is_empty());
    let url = either(if server.scheme_str() == Some("https") { "HTTPS_PROXY" } else { "HTTP_PROXY" })?;
    let (host, port) = host_and_port(server);
    let (host, exempt) = (host.to_lowercase(), either("NO_PROXY").unwrap_or_default().to_lowercase());
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
    (!is_local && !exempt.split(',').any(|entry| exempts(entry.trim(), &host, port))).then_some(url)
}

/// Whether an entry of `NO_PROXY` covers a server.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    let ip = host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)) {
        return ip.is_some_and(|ip| network.contains(&ip));
    }
    let name = entry.trim_suffix(&format!(":{port}"));
    match (ip, name.strip_prefix("*.").or_else(|| name.strip_prefix('.'))) {
        _ if entry == "*" => true,
        (Some(ip), _) => name.trim_matches(['[', ']']).parse() == Ok(ip),
        (None, Some(domain)) => host.ends_with(&format!(".{domain}")),
        (None, None) => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

async fn tunnel(proxy: &Intercept, server: &Uri, network: &Network) -> Result<Stream, BoxError> {
    let mut stream = connect::tcp(proxy.uri()).await?;
    if proxy.uri().scheme_str() == Some("https") {
        stream = network.secure(proxy.uri(), stream, false).await?.0;
    }
    let target = format!("{}:{}", server.host().unwrap_or_default(), host_and_port(server).1);
    let mut request = Request::connect(&target).header(HOST, &target).body(Body::empty())?;
    request.headers_mut().extend(proxy.basic_auth().map(|value| (PROXY_AUTHORIZATION, value.clone())));
    let (mut sender, connection) = fairlead_http::client::http1(stream).await?;
    let _connection = AbortOnDropHandle::new(fairlead_task::spawn(connection));
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("it responded with {}", response.status()).into());
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

fn with_length(text: &str) -> Result<Vec<u8>, BoxError> {
    let length = u8::try_from(text.len()).map_err(|_| "a name or a password is longer than 255 bytes")?;
    Ok([&[length], text.as_bytes()].concat())
}

/// Returns the first two bytes of the reply: a version and a code.
async fn exchange(stream: &mut Stream, message: &[u8]) -> io::Result<[u8; 2]> {
    stream.write_all(message).await?;
    stream.read_u16().await.map(u16::to_be_bytes)
}

/// Source: RFC 1928 and RFC 1929.
async fn socks(proxy: &Intercept, server: &Uri) -> Result<Stream, BoxError> {
    let mut stream = connect::tcp(proxy.uri()).await?;
    let methods: &[u8] = if proxy.raw_auth().is_some() { &[5, 2, 0, 2] } else { &[5, 1, 0] };
    match (exchange(&mut stream, methods).await?, proxy.raw_auth()) {
        ([5, 0], _) => {}
        ([5, 2], Some((user, password))) => {
            let login = [vec![1], with_length(user)?, with_length(password)?].concat();
            if exchange(&mut stream, &login).await?[1] != 0 {
                return Err("it rejected the user or the password".into());
            }
        }
        ([5, _], _) => return Err("it requires another kind of authentication".into()),
        _ => return Err("it does not use SOCKS5".into()),
    }
    let (host, port) = host_and_port(server);
    let (kind, address) = match host.parse() {
        Ok(IpAddr::V4(ip)) => (1, ip.octets().to_vec()),
        Ok(IpAddr::V6(ip)) => (4, ip.octets().to_vec()),
        Err(_) => (3, with_length(host)?),
    };
    let request = [&[5, 1, 0, kind][..], &address, &port.to_be_bytes()].concat();
    if let [_, code @ 1..=u8::MAX] = exchange(&mut stream, &request).await? {
        return Err(format!("it cannot connect to the server (SOCKS reply {code})").into());
    }
    // The reply ends with the proxy's own address and port.
    let length = match stream.read_u16().await? {
        1 => 4,
        3 => stream.read_u8().await?,
        4 => 16,
        _ => return Err("its reply has an unknown type of address".into()),
    };
    stream.read_exact(&mut vec![0; usize::from(length) + 2]).await?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_is_read_as_go_reads_it() {
        for (server, exempting, not_exempting) in [
            ("https://API.a.test", "* a.test .a.test *.a.test api.A.test:443", "pi.a.test .api.a.test a.test:1 ,"),
            ("https://10.1.2.3:6443", "10.0.0.0/8 10.1.2.3 x,10.1.2.3:6443", "10.2.0.0/16 2.3 10.1.2.3:443"),
            ("https://[fd00::1]:1", "fd00::/8 fd00:0::1 [fd00::1]:1", "fd00::1:1 0.0.0.0/0"),
            ("https://localhost", "x", ""),
            ("https://127.0.0.2", "x", ""),
            ("http://a.test", "x", ""),
        ] {
            let is_proxied = |exempt: &str| {
                let set = [("HTTPS_PROXY", ""), ("https_proxy", "p"), ("ALL_PROXY", "p"), ("NO_PROXY", exempt)];
                let variable = |name: &str| set.iter().find(|each| each.0 == name).map(|each| each.1.to_owned());
                of_environment(&server.parse().unwrap(), &variable).is_some()
            };
            assert_eq!(exempting.split_whitespace().find(|each| is_proxied(each)), None, "{server}");
            assert_eq!(not_exempting.split_whitespace().find(|each| !is_proxied(each)), None, "{server}");
        }
    }

    #[test]
    fn a_password_is_no_part_of_the_printed_url() {
        let proxy = parse("socks5://ann:a@b%21@p:1").unwrap();
        assert_eq!((&*proxy.uri().to_string(), proxy.raw_auth()), ("socks5://p:1/", Some(("ann", "a@b!"))));
        assert_eq!(parse("p:3128").unwrap().uri(), "http://p:3128/");
        assert!(parse("socks4://p").is_none());
    }
}
