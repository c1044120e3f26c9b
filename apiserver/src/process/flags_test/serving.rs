//! Flags of the listener, TLS and HTTP.

use std::net::IpAddr;

use http::Request;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, NamedGroup};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;

use super::harness::{Apiserver, Checks, SETTLE};
use crate::remote::Remote;
use crate::remote::mock::{Mock, eventually};

const ADDRESS: &str = "127.0.0.2";

pub(super) async fn listener_flags(checks: &Checks) {
    // While this socket has the port, the apiserver can have it only on another address.
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port();
    let named = checks.ca.issue("named", &["named.example"]);
    checks.write_leaf("named", &named);
    let mut server = checks.spawn(&format!(
        "--bind-address={ADDRESS} --secure-port={port} --permit-port-sharing --tls-sni-cert-key=$/named.crt,$/named.key \
         --tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 --tls-curve-preferences=23,4588 \
         --http2-max-streams-per-connection=77 --cors-allowed-origins=//good\\.example$ \
         --strict-transport-security-directives=max-age=5,preload --goaway-chance=0.02 --shutdown-delay-duration=1h"
    ));
    let address: IpAddr = ADDRESS.parse().unwrap();
    checks.equal("bind-address secure-port", server.address, std::net::SocketAddr::new(address, port));
    let shared = crate::server::bind(address, port, true).map(drop);
    checks.that("permit-port-sharing", shared.is_ok(), &shared);

    for (flags, name, leaf) in [
        ("tls-cert-file tls-private-key-file", ADDRESS, &checks.serving),
        ("tls-sni-cert-key", "named.example", &named),
    ] {
        let stream = checks.handshake(&server, name, &TLS13, |_| {}).await.unwrap();
        checks.equal(flags, &stream.get_ref().1.peer_certificates().unwrap()[0], leaf.certificate.der());
    }
    algorithms(checks, &server).await;
    let stream = checks.handshake(&server, ADDRESS, &TLS13, |_| {}).await.unwrap();
    checks.equal("http2-max-streams-per-connection", max_concurrent_streams(stream).await, Some(77));
    checks.that("goaway-chance", sends_goaway(checks, &server).await, "the connection stayed open");

    for (origin, expected) in [("https://good.example", "https://good.example"), ("https://bad.example", "")] {
        let response = server.send(&server.client, "GET /livez/ping", &[("origin", origin)], "").await;
        checks.equal("cors-allowed-origins", response.header("access-control-allow-origin"), expected);
        let directives = response.header("strict-transport-security");
        checks.equal("strict-transport-security-directives", directives, "max-age=5; preload");
    }

    server.shutdown.cancel();
    let is_unready = eventually(async || server.get("admin", "/readyz/shutdown").await.code == 500).await;
    tokio::time::sleep(SETTLE).await;
    let seen = (is_unready, server.get("admin", "/version").await.code, server.task.try_join_next().is_some());
    checks.equal("shutdown-delay-duration", seen, (true, 200, false));
    drop(server);

    restricted(checks).await;

    let server = checks.spawn("--cert-dir=$/generated --tls-cert-file= --tls-private-key-file=");
    let client = Remote::new(Some(&std::fs::read(checks.path("generated/ca.crt")).unwrap()), None).unwrap();
    checks.equal(
        "cert-dir",
        server.send(&client, "GET /version", &[("authorization", "Bearer admin")], "").await.code,
        200,
    );
}

async fn algorithms(checks: &Checks, server: &Apiserver) {
    for (suite, is_allowed) in [
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, true),
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, false),
    ] {
        let only = |provider: &mut CryptoProvider| provider.cipher_suites.retain(|each| each.suite() == suite);
        checks.equal("tls-cipher-suites", checks.handshake(server, ADDRESS, &TLS12, only).await.is_ok(), is_allowed);
    }
    for (group, is_allowed) in [(NamedGroup::secp256r1, true), (NamedGroup::X25519, false)] {
        let only = |provider: &mut CryptoProvider| provider.kx_groups.retain(|each| each.name() == group);
        checks.equal(
            "tls-curve-preferences",
            checks.handshake(server, ADDRESS, &TLS13, only).await.is_ok(),
            is_allowed,
        );
    }
}

/// The flags that would get in the way of the other checks.
async fn restricted(checks: &Checks) {
    let stalled = Mock::https(&checks.ca, async |_| std::future::pending().await).await;
    checks.write_kubeconfig("stalled", &stalled);
    let server = checks.spawn(
        "--tls-min-version=VersionTLS13 --disable-http2-serving --request-timeout=1s \
         --authentication-token-webhook-config-file=$/stalled",
    );
    checks.equal("tls-min-version", checks.handshake(&server, "127.0.0.1", &TLS12, |_| {}).await.is_ok(), false);
    let stream = checks.handshake(&server, "127.0.0.1", &TLS13, |_| {}).await.unwrap();
    checks.equal("disable-http2-serving", stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    // The client gives up before the default of a minute.
    checks.equal("request-timeout", server.get("unknown", "/version").await.code, 504);
}

/// SETTINGS_MAX_CONCURRENT_STREAMS in the server's first frame (RFC 9113, 6.5).
async fn max_concurrent_streams(mut stream: TlsStream<TcpStream>) -> Option<u32> {
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.unwrap();
    let mut settings = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
    stream.read_exact(&mut settings).await.unwrap();
    let setting = settings.chunks(6).find(|setting| setting[..2] == [0, 3])?;
    Some(u32::from_be_bytes(setting[2..].try_into().unwrap()))
}

/// Whether the server closes an HTTP/2 connection in good order. At 2 % a request, the chance to miss that is below 1e-13.
async fn sends_goaway(checks: &Checks, server: &Apiserver) -> bool {
    let stream = Box::new(checks.handshake(server, ADDRESS, &TLS13, |_| {}).await.unwrap());
    let (mut sender, connection) = fairlead_http::client::http2(stream).await.unwrap();
    let connection = fairlead_task::spawn(connection);
    for _ in 0..1_500 {
        let request = Request::get(format!("https://{ADDRESS}/livez/ping")).header("authorization", "Bearer admin");
        if sender.send_request(request.body(fairlead_http::Body::empty()).unwrap()).await.is_err() {
            drop(sender);
            return connection.await.unwrap().is_ok();
        }
    }
    false
}
