//! The entries of `coredns-custom`, in the fixture of `dns_test`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use fairlead_http::Stream;
use fairlead_tls::client::{Trust, client_config};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;
use simple_dns::RCODE;
use tokio::net::TcpListener;

use crate::dns_test::{Fixture, LOOPBACK, PATIENCE, mock_response, start, upstream};
use crate::upstream::{read_message, write_message};
use crate::wire::Transport;

impl Fixture {
    /// Replaces the entries, in which a semicolon stands for a new line, and waits until they are in force.
    async fn customize(&self, entries: &[(&str, &str)]) {
        let marker = format!("marker-{}.cluster.local", rand::random::<u32>());
        let entries = entries.iter().map(|(key, text)| (*key, text.replace(';', "\n")));
        let entries = Vec::from_iter(entries.chain([("marker.override", format!("hosts {{\n192.0.2.9 {marker}\n}}"))]));
        let map = ConfigMap::named("kube-system", crate::CONFIG_MAP);
        self.api.put(map.with_data(entries.iter().map(|(key, text)| (*key, text.as_str()))).into_object());
        self.until(&marker, (RCODE::NoError, 1)).await;
    }

    async fn expect(&self, cases: &[(&str, &str)]) {
        for (query, expected) in cases {
            assert_eq!(self.dig(query).await, *expected, "{query}");
        }
    }
}

/// A resolver without UDP, and the number of its connections.
async fn stream_upstream(tls: Option<Arc<rustls::ServerConfig>>) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, connections) = (TcpListener::bind(LOOPBACK).await.unwrap(), Arc::new(AtomicUsize::new(0)));
    let (address, counter) = (listener.local_addr().unwrap(), connections.clone());
    let serve = async |mut stream: Stream, tls: Option<Arc<rustls::ServerConfig>>| {
        if let Some(config) = tls {
            stream = fairlead_http::tls::accept(config, stream).await?.0;
        }
        // It then closes the connection, which the forwarder still has as an idle one.
        for _ in 0..2 {
            let response = mock_response(&read_message(&mut stream).await?, Transport::Tcp);
            write_message(&mut stream, &response.unwrap()).await?;
        }
        std::io::Result::Ok(())
    };
    fairlead_task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counter.fetch_add(1, Relaxed);
            fairlead_task::spawn(serve(Box::new(stream), tls.clone()));
        }
    });
    (address, connections)
}

#[tokio::test]
async fn rewrites_lead_to_services_and_to_the_resolvers_of_their_block() {
    let ((usual, asked), (stub, stub_asked)) = (upstream().await, upstream().await);
    let dns = start(&[usual], PATIENCE);
    dns.service("web", "{clusterIP: 10.43.0.7}");
    dns.service("outer", "{type: ExternalName, externalName: web.f.test}");
    let overrides = r"rewrite name regex (.*)\.d\.test web.shop.svc.cluster.local
        rewrite stop {; name regex (.*)\.e\.test {1}.shop.svc.cluster.local; answer name (.*)\.shop\.svc\.cluster\.local {1}.e.test; }
        rewrite name suffix .f.test .shop.svc.cluster.local answer auto
        rewrite continue name prefix was. web.
        rewrite name substring .g.test .shop.svc.cluster.local
        rewrite name suffix .again.test .again.again.test
        rewrite name exact one.corp.test public.test";
    let server = format!("corp.test {{; rewrite name suffix .corp.test .inner.test; forward . {stub}; }}");
    dns.customize(&[("a.override", overrides), ("b.server", &server)]).await;
    let web = "NOERROR; A 10.43.0.7; CNAME web.shop~";
    dns.expect(&[
        ("x.d.test", web),
        ("web.e.test", web),
        ("web.f.test", web),
        ("was.g.test", web),
        ("none.f.test", "NXDOMAIN; CNAME none.shop~"),
        ("outer.shop.svc.cluster.local", "NOERROR; A 10.43.0.7; CNAME web.f.test.; CNAME web.shop~"),
        ("a.again.test", "NOERROR; A 192.0.2.1; CNAME a.again.again.test."),
        ("one.corp.test", "NOERROR; A 192.0.2.1; CNAME public.test."),
        ("was.corp.test", "NOERROR; A 192.0.2.1; CNAME was.inner.test."),
        ("f.test", "NOERROR; A 192.0.2.1"),
    ])
    .await;
    assert_eq!(*asked.lock().unwrap(), ["a.again.again.test", "public.test", "f.test"]);
    assert_eq!(*stub_asked.lock().unwrap(), ["was.inner.test"]);
}

#[tokio::test]
async fn templates_answer_from_the_question() {
    let (usual, asked) = upstream().await;
    let dns = start(&[usual], PATIENCE);
    dns.service("web", "{clusterIP: 10.43.0.7}");
    let overrides = r#"template ANY AAAA h.test {; rcode NOERROR; }
        template ANY ANY ads.test {; rcode NXDOMAIN; authority "ads.test. 60 IN SOA a. b. (1 60 60 60 60)"; }
        template IN A ip.test {; match ^(?P<a>\d+)-(\d+)[.]ip[.]test[.]$; answer "{{ .Name }} 60 IN A 10.0.{{ .Group.a }}.{{ index .Match 2 }}"; fallthrough; }
        template IN ANY web.test {; match ^www; answer "{{.Name}} IN CNAME web.shop.svc.cluster.local."; }"#;
    let server = r#"g.test {; template IN A {; answer "{{ .Name }} 60 IN A 192.0.2.8"; }; }"#;
    dns.customize(&[("a.override", overrides), ("b.server", server)]).await;
    dns.expect(&[
        ("x.h.test AAAA", "NOERROR"),
        ("x.h.test A", "NOERROR; A 192.0.2.1"),
        ("x.ads.test", "NXDOMAIN"),
        ("3-4.ip.test", "NOERROR; A 10.0.3.4"),
        ("3-400.ip.test", "SERVFAIL"),
        ("other.ip.test", "NOERROR; A 192.0.2.1"),
        ("www.web.test", "NOERROR; A 10.43.0.7; CNAME web.shop~"),
        ("other.web.test", "SERVFAIL"),
        ("a.b.g.test", "NOERROR; A 192.0.2.8"),
        ("a.g.test AAAA", "SERVFAIL"),
    ])
    .await;
    assert_eq!(*asked.lock().unwrap(), ["x.h.test", "other.ip.test"]);
}

#[tokio::test]
async fn forward_uses_tcp_and_verified_tls() {
    let made = rcgen::generate_simple_self_signed(["dns.test".to_owned()]).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config =
        builder.with_single_cert(vec![made.cert.der().clone()], made.signing_key.serialize_der().try_into().unwrap());
    let ((usual, asked), (tcp, _)) = (upstream().await, stream_upstream(None).await);
    let (tls, connections) = stream_upstream(Some(Arc::new(config.unwrap()))).await;
    let dns = start(&[usual], PATIENCE);
    let trusting = client_config(Trust::Authorities(made.cert.pem().as_bytes()), None, &[]).unwrap();
    dns.resolver.forwarder.connections.tls.set(Ok(Arc::new(trusting))).unwrap();
    let servers = format!(
        "tcp.test {{; forward . {tcp} {{; force_tcp; }}; }}; node.test {{; forward . /etc/resolv.conf {{; force_tcp; }}; }}
        tls.test {{; forward . tls://{tls} {{; tls_servername dns.test; health_check 5s; }}; }}
        own.test {{; forward . tls://127.0.0.1%dns.test:{}; }}
        wrong.test {{; forward . tls://{tls} {{; tls_servername other.test; }}; }}",
        tls.port()
    );
    dns.customize(&[("a.server", &servers)]).await;
    for name in ["a.tcp.test", "a.node.test", "a.tls.test", "b.tls.test", "a.own.test"] {
        assert_eq!(dns.ask(name).await, (RCODE::NoError, 1), "{name}");
    }
    assert_eq!(connections.load(Relaxed), 2, "a connection is used again, and replaced once it is closed");
    assert_eq!(dns.ask("a.wrong.test").await, (RCODE::ServerFailure, 0));
    assert_eq!(*asked.lock().unwrap(), [""; 0], "nothing has gone out by UDP");
}

#[tokio::test]
async fn stub_domains_can_be_networks_lists_and_have_exceptions() {
    let ((usual, asked), (stub, stub_asked)) = (upstream().await, upstream().await);
    let dns = start(&[usual], PATIENCE);
    let servers = format!(
        "\u{feff}203.0.113.0/24 198.18.2.0/23 2001:db8::/32 {{\r; forward . {stub}\r; }}
        a.test,; \"b.test\" # both; {{ forward . {stub} {{ except no.a.test }} }}"
    );
    let overrides = format!("forward c.test {stub} {{; except pub.c.test; }}");
    dns.customize(&[("a.server", &servers), ("b.override", &overrides)]).await;
    let stubbed = [
        "7.113.0.203.in-addr.arpa",
        "7.3.18.198.in-addr.arpa",
        "0.8.b.d.0.1.0.0.2.ip6.arpa",
        "a.test",
        "b.test",
        "c.test",
    ];
    let others = ["7.4.18.198.in-addr.arpa", "x.pub.c.test"];
    for name in stubbed.iter().chain(&others) {
        assert_eq!(dns.ask(name).await, (RCODE::NoError, 1), "{name}");
    }
    assert_eq!(dns.ask("x.no.a.test").await, (RCODE::ServerFailure, 0));
    assert_eq!(
        (&*stub_asked.lock().unwrap(), &*asked.lock().unwrap()),
        (&stubbed.map(String::from).into(), &others.map(String::from).into())
    );
}

#[tokio::test]
async fn an_entry_that_cannot_be_served_closes_its_own_domains_and_no_others() {
    let (usual, asked) = upstream().await;
    let dns = start(&[usual], PATIENCE);
    let large = r"rewrite name regex (\w{100}){1000}\.corp\.test a.test";
    for (index, (kind, entry)) in [
        ("server", "corp.test {; file /etc/coredns/db; }"),
        ("server", "tls://corp.test:853 {; forward . 127.0.0.1:9; }"),
        ("server", "a.test {; forward . 127.0.0.1:9; corp.test {; forward . 127.0.0.1:9; }"),
        ("server", "a.test {; log \"x; }; corp.test {; }"),
        ("server", "corp.test{; forward . 127.0.0.1:9; }"),
        ("server", ". {; forward corp.test 127.0.0.1:9 {; tls ca.pem; }; }"),
        ("override", "forward . 127.0.0.1:9; forwad corp.test 127.0.0.1:9"),
        ("override", "corp.test {; forward . 127.0.0.1:9; }"),
        ("conf", "corp.test {; forward . 127.0.0.1:9; }"),
        ("server", "corp.test {; hosts /etc/coredns/custom/corp.hosts; }"),
        ("override", "hosts /etc/coredns/custom/corp.hosts corp.test"),
        ("override", "hosts {; 192.0.2.300 www.corp.test; }"),
        ("override", "rewrite name suffix .corp.test .public.test; rewrite type ANY HINFO"),
        ("override", r"rewrite name regex ^(www|db)\.corp\. public.test; rewrite name regex (.*) public.test; dnssec"),
        ("override", r"rewrite name regex (.*\.corp\.test$ public.test"),
        ("override", large),
        ("override", r#"template IN A corp.test {; answer "{{ .Remote }} IN A 192.0.2.8"; }; template ANY AAAA {; }"#),
        ("override", r#"template IN MX {; match corp[.]test; answer "{{ .Name }} IN MX 10 a.test"; }"#),
    ]
    .into_iter()
    .enumerate()
    {
        dns.customize(&[(&format!("e{index}.{kind}"), entry)]).await;
        assert_eq!(dns.ask("www.corp.test").await, (RCODE::ServerFailure, 0), "{entry}");
        assert_eq!(dns.ask("public.test").await, (RCODE::NoError, 1), "{entry}");
    }
    assert_eq!(*asked.lock().unwrap(), ["public.test"]);
    dns.customize(&[]).await;
    assert_eq!(dns.ask("www.corp.test").await, (RCODE::NoError, 1));
}

#[test]
fn damaged_entries_cause_no_panic() {
    let entry = "test, 10.0.0.0/9 {\nrewrite continue name regex (.*)\\.b {1}.c.test\nforward . tls://127.0.0.1%a:1 {\nexcept é\n}\n\
                 template IN A {\nmatch (?P<a>.)\nanswer \"{{ .Group.a }}.{{.Zone}} IN A 1.1.1.{{ index .Match 9 }}\"\n}\n}";
    for at in 0..entry.len() {
        let (start, end) = entry.as_bytes().split_at(at);
        for bytes in [start, &[start, &end[1..]].concat()] {
            crate::fuzzing::message(bytes);
        }
    }
}
