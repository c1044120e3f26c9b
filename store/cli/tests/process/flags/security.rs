//! TLS flags, on the client, metrics and peer listeners and on connections to peers.

use fairlead_test_support::wait::PATIENCE;
use rustls::version::{TLS12, TLS13};
use rustls::{ALL_VERSIONS, CipherSuite};
use tokio::net::TcpListener;

use super::Seen;
use crate::node::{Node, ports};
use crate::pki::{self, Pair, Pki};
use crate::wire;

const LOCAL: &str = "127.0.0.1";

pub(super) async fn certificates(seen: &mut Seen) {
    // The two sides have CAs of their own, so that a flag that reaches the wrong side is noticed.
    let (clients, peers) = (Pki::new(), Pki::new());
    let other_peer = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let [metrics] = ports();
    let mut node = Node::new("https", &format!("--listen-metrics-urls=https://{LOCAL}:{metrics}"));
    node.add("--tls-max-version=TLS1.2 --cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256");
    let other_address = other_peer.local_addr().unwrap();
    node.add(&format!("--initial-cluster=default=https://{LOCAL}:{},b=https://{other_address}", node.peer_port));
    let sides = [
        (&clients, &peers, "", "client-", vec![node.client_port, metrics]),
        (&peers, &clients, "peer-", "peer-", vec![node.peer_port]),
    ];
    let mut own = Vec::new();
    for (pki, _, prefix, side, _) in &sides {
        let pair = pki.issue(1, "good", LOCAL);
        node.add(&format!("{} --{prefix}client-cert-auth --{prefix}trusted-ca-file={}", pair.flags(prefix), pki.ca));
        node.add(&format!("--{side}crl-file={} --{side}cert-allowed-cn=good", pki.revoke(3)));
        own.push(pair);
    }
    let dialling = peers.issue(9, "dialling", LOCAL);
    node.add(&dialling.flags("peer-client-"));
    node.spawn().await;

    for ((pki, other_pki, prefix, side, ports), own) in sides.into_iter().zip(own) {
        let good = pki.issue(2, "good", LOCAL);
        for port in ports {
            let rejects = |pair: Option<&Pair>| pki::get(port, &pki.ca, pair, ALL_VERSIONS).is_none();
            let served = pki::get(port, &pki.ca, Some(&good), ALL_VERSIONS).expect("the right certificate is accepted");
            for (flags, has_effect) in [
                (format!("{prefix}cert-file {prefix}key-file"), served.certificate == own.der()),
                (format!("{prefix}client-cert-auth"), rejects(None) && wire::get(port, LOCAL, "/metrics").is_none()),
                (format!("{prefix}trusted-ca-file"), rejects(Some(&other_pki.issue(5, "good", LOCAL)))),
                (format!("{side}crl-file"), rejects(Some(&pki.issue(3, "good", LOCAL)))),
                (format!("{side}cert-allowed-cn"), rejects(Some(&pki.issue(4, "bad", LOCAL)))),
                ("tls-max-version".to_owned(), pki::get(port, &pki.ca, Some(&good), &[&TLS13]).is_none()),
                (
                    "cipher-suites".to_owned(),
                    served.suite == CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
                ),
            ] {
                seen.check(&node, &flags, has_effect);
            }
        }
    }
    let elsewhere = peers.issue(6, "good", "127.0.0.2");
    assert!(pki::get(node.peer_port, &peers.ca, Some(&elsewhere), ALL_VERSIONS).is_none(), "another address");

    // The member may have given up the connections that waited until now.
    let presented = async {
        loop {
            let socket = other_peer.accept().await.unwrap().0.into_std().unwrap();
            socket.set_nonblocking(false).unwrap();
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            if let Some(certificate) = peers.accept(socket, &peers.issue(7, "good", LOCAL)) {
                return certificate;
            }
        }
    };
    let presented = tokio::time::timeout(PATIENCE, presented).await;
    seen.check(&node, "peer-client-cert-file peer-client-key-file", presented == Ok(dialling.der()));
}

pub(super) async fn host_names(seen: &mut Seen) {
    let pki = Pki::new();
    let own = pki.issue(1, "member", LOCAL);
    let mut node = Node::new("https", "--tls-min-version=TLS1.3 --peer-skip-client-san-verification");
    // The host whitelist does not apply to connections with TLS.
    node.add("--client-cert-allowed-hostname=client.test --peer-cert-allowed-hostname=peer.test --host-whitelist=x");
    for prefix in ["", "peer-"] {
        node.add(&format!("{} --{prefix}trusted-ca-file={}", own.flags(prefix), pki.ca));
    }
    node.start().await;
    let (client, peer) = (pki.issue(2, "x", "client.test"), pki.issue(3, "x", "peer.test"));
    for (side, port, good, bad) in
        [("client", node.client_port, &client, &peer), ("peer", node.peer_port, &peer, &client)]
    {
        let accepts = |pair, versions: &[_]| pki::get(port, &pki.ca, Some(pair), versions).is_some();
        let by_name = accepts(good, ALL_VERSIONS) && !accepts(bad, ALL_VERSIONS);
        seen.check(&node, &format!("{side}-cert-allowed-hostname"), by_name);
        seen.check(&node, "tls-min-version", !accepts(good, &[&TLS12]));
    }
    let from_another_address = pki::get(node.peer_port, &pki.ca, Some(&peer), ALL_VERSIONS);
    seen.check(&node, "peer-skip-client-san-verification", from_another_address.is_some());
}

pub(super) async fn self_signed(seen: &mut Seen) {
    const YEAR_SECONDS: i64 = 365 * 24 * 60 * 60;
    let mut node = Node::new("https", "--data-dir=data --auto-tls --peer-auto-tls --self-signed-cert-validity=3");
    node.start().await;
    for (flag, side, port) in [("auto-tls", "client", node.client_port), ("peer-auto-tls", "peer", node.peer_port)] {
        let served = pki::get(port, node.path(&format!("data/fixtures/{side}/cert.pem")), None, ALL_VERSIONS);
        seen.check(&node, flag, served.is_some());
        let der = served.unwrap().certificate;
        let validity = x509_parser::parse_x509_certificate(&der).unwrap().1.validity().clone();
        let years = (validity.not_after.timestamp() - validity.not_before.timestamp()) / YEAR_SECONDS;
        seen.check(&node, "self-signed-cert-validity", years == 3);
    }
}
