//! The server on real sockets, with an API server in memory and mock upstream resolvers. `dig` is the independent client.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::fake;
use fairlead_client::typed::resource;
use fairlead_harness::parse;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{ConfigMap, Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use simple_dns::rdata::{RData, SOA};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;

use crate::cache::Cache;
use crate::resolver::Resolver;
use crate::server::FORWARDS_MAX;
use crate::upstream::{read_message, write_message};
use crate::wire::{self, Query, Question, Response, Transport};
use crate::{Config, Error, Server};

pub(crate) const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// An upstream timeout that ends only through [`skip_timeout`], and not because the machine is slow.
const SKIPPED_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Fixture {
    pub(crate) api: fake::Server,
    pub(crate) resolver: Arc<Resolver>,
    address: SocketAddr,
}

pub(crate) fn start(upstreams: &[SocketAddr], upstream_timeout: Duration) -> Fixture {
    let api = fake::Server::new([
        resource::<Service>(),
        resource::<EndpointSlice>(),
        resource::<ConfigMap>(),
        resource::<Node>(),
    ]);
    let config = Config { upstream_timeout, ..Config::new(vec![LOOPBACK], "Cluster.Local.", upstreams.to_vec()) };
    let (server, context) = (Server::bind(config).unwrap(), Context::new(api.client(1), CancellationToken::new()));
    let (address, resolver) = (server.addresses()[0], server.resolver.clone());
    fairlead_task::spawn(async move { server.run(&context).await });
    Fixture { api, resolver, address }
}

impl Fixture {
    pub(crate) fn service(&self, name: &str, spec: &str) {
        let yaml = format!("metadata: {{name: {name}, namespace: shop}}\nspec: {spec}");
        self.api.put(parse::<Service>(&yaml).into_object());
    }

    fn slice(&self, name: &str, service: &str, endpoints: &str) {
        let yaml = format!(
            "metadata: {{name: {name}, namespace: shop, labels: {{kubernetes.io/service-name: {service}}}}}\n\
             ports: [{{name: sql, port: 5432, protocol: TCP}}]\nendpoints: [{endpoints}]"
        );
        self.api.put(parse::<EndpointSlice>(&yaml).into_object());
    }

    async fn send(&self, message: &[u8]) -> Vec<u8> {
        let (socket, mut buffer) = (UdpSocket::bind(LOOPBACK).await.unwrap(), vec![0; 65_536]);
        socket.send_to(message, self.address).await.unwrap();
        let length = tokio::time::timeout(PATIENCE, socket.recv(&mut buffer)).await.unwrap().unwrap();
        buffer[..length].to_vec()
    }

    /// The response code and the number of answers.
    pub(crate) async fn ask(&self, name: &str) -> (RCODE, usize) {
        let response = self.send(&Question::new(name, wire::A).to_query(7, true)).await;
        let packet = Packet::parse(&response).unwrap();
        (packet.rcode(), packet.answers.len())
    }

    pub(crate) async fn until(&self, name: &str, expected: (RCODE, usize)) {
        let deadline = Instant::now() + PATIENCE;
        while self.ask(name).await != expected {
            assert!(Instant::now() < deadline, "{name} never became {expected:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn dig_raw(&self, arguments: &str) -> String {
        let mut dig = tokio::process::Command::new("dig");
        dig.args(["-r", "@127.0.0.1", "-p", &self.address.port().to_string(), "+time=30", "+tries=1", "+nosearch"]);
        let output = dig.args(arguments.split(' ')).output().await.expect("dig is installed (dev/scripts/setup.sh)");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The status, then the type and data of every record, sorted. An SOA record is only named.
    pub(crate) async fn dig(&self, arguments: &str) -> String {
        let text = self.dig_raw(arguments).await;
        assert!(!text.contains("malformed") && !text.contains("mismatch"), "{text}");
        let status = text.split("status: ").nth(1).and_then(|rest| rest.split(',').next()).expect(&text);
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with(';'));
        let data = |line: &str| line.split_whitespace().skip(3).collect::<Vec<_>>().join(" ");
        let mut records: Vec<_> =
            lines.map(data).map(|it| if it.starts_with("SOA") { "SOA".into() } else { it }).collect();
        records.sort();
        records.insert(0, status.into());
        records.join("; ").replace(".svc.cluster.local.", "~")
    }
}

/// Moves the runtime's clock past the timeout of the exchanges that have begun.
async fn skip_timeout() {
    tokio::time::pause();
    tokio::time::advance(SKIPPED_TIMEOUT).await;
    tokio::time::resume();
}

/// The mock's response. The first label of the name selects it.
pub(crate) fn mock_response(query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let query = Packet::parse(query).unwrap();
    let (name, has_edns) = (query.questions[0].qname.clone(), query.opt().is_some());
    let mut reply = query.into_reply();
    let address =
        |last: u8| ResourceRecord::new(name.clone(), CLASS::IN, 60, RData::A(Ipv4Addr::new(192, 0, 2, last).into()));
    match name.to_string().split('.').next().unwrap() {
        "silent" => return None,
        "broken" => return Some([reply.build_bytes_vec().unwrap()[..6].to_vec(), vec![0xff; 40]].concat()),
        "failing" => *reply.rcode_mut() = RCODE::ServerFailure,
        "old" if has_edns => *reply.rcode_mut() = RCODE::FormatError,
        "large" if transport == Transport::Udp => reply.set_flags(PacketFlag::TRUNCATION),
        "large" => reply.answers.extend((0..200).map(address)),
        "missing" | "9" => {
            let zone = Name::new_unchecked("test");
            let (mname, rname) = (zone.clone(), zone.clone());
            let soa = SOA { mname, rname, serial: 1, refresh: 1, retry: 1, expire: 1, minimum: 40 };
            reply.name_servers.push(ResourceRecord::new(zone, CLASS::IN, 3600, RData::SOA(soa)));
            *reply.rcode_mut() = RCODE::NameError;
        }
        _ => reply.answers.push(address(1)),
    }
    reply.build_bytes_vec_compressed().ok()
}

/// A mock resolver, and the names that it was asked by UDP. A response with a wrong id precedes each real one.
pub(crate) async fn upstream() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind(LOOPBACK).await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (tcp, udp);
        }
    };
    let (address, asked) = (udp.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
    let names = asked.clone();
    fairlead_task::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = udp.recv_from(&mut buffer).await {
            names.lock().unwrap().push(Packet::parse(&buffer[..length]).unwrap().questions[0].qname.to_string());
            if let Some(response) = mock_response(&buffer[..length], Transport::Udp) {
                let stray = [&[!buffer[0], buffer[1], 0x80, 3], &buffer[4..length]].concat();
                udp.send_to(&stray, client).await.unwrap();
                udp.send_to(&response, client).await.unwrap();
            }
        }
    });
    fairlead_task::spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let response = mock_response(&read_message(&mut stream).await.unwrap(), Transport::Tcp);
            write_message(&mut stream, &response.unwrap()).await.unwrap();
        }
    });
    (address, asked)
}

#[tokio::test]
async fn dig_gets_the_records_of_the_specification() {
    let dns = start(&[upstream().await.0], PATIENCE);
    let ports = "[{name: http, port: 80, protocol: TCP}, {name: dns, port: 53, protocol: UDP}]";
    dns.service("web", &format!("{{clusterIP: 10.0.0.5, clusterIPs: [10.0.0.5, 'fd00::5'], ports: {ports}}}"));
    dns.slice("web-1", "web", "{addresses: [10.1.0.9]}");
    dns.service("db", "{clusterIP: None}");
    dns.slice("db-1", "db", "{addresses: [10.1.0.1], hostname: db-0}, {addresses: [10.1.0.2]}");
    dns.slice("db-2", "db", "{addresses: [10.1.0.3], hostname: db-2, conditions: {ready: false}}");
    dns.service("empty", "{clusterIP: None}");
    for (name, target) in [
        ("mail", "www.test."),
        ("gone", "missing.test"),
        ("alias", "web.shop.svc.cluster.local"),
        ("circle", "circle.shop.svc.cluster.local"),
        ("long", &format!("{}.test", "a".repeat(64))),
    ] {
        dns.service(name, &format!("{{type: ExternalName, externalName: {target}}}"));
    }
    dns.until("db.shop.svc.cluster.local", (RCODE::NoError, 2)).await;
    for (query, expected) in [
        ("dns-version.cluster.local TXT", "NOERROR; TXT \"1.1.0\""),
        ("web.shop~ A", "NOERROR; A 10.0.0.5"),
        ("+tcp +dnssec WeB.sHoP.SVC.cluster.LOCAL AAAA", "NOERROR; AAAA fd00::5"),
        ("_dns._udp.web.shop~ SRV", "NOERROR; A 10.0.0.5; AAAA fd00::5; SRV 0 100 53 web.shop~"),
        ("-x 10.0.0.5", "NOERROR; PTR web.shop~"),
        ("-x fd00::5", "NOERROR; PTR web.shop~"),
        ("10-1-0-9.web.shop~ A", "NOERROR; A 10.1.0.9"),
        ("db.shop~ A", "NOERROR; A 10.1.0.1; A 10.1.0.2"),
        ("db-0.db.shop~ A", "NOERROR; A 10.1.0.1"),
        (
            "_sql._tcp.db.shop~ SRV",
            "NOERROR; A 10.1.0.1; A 10.1.0.2; SRV 0 100 5432 10-1-0-2.db.shop~; SRV 0 100 5432 db-0.db.shop~",
        ),
        ("-x 10.1.0.1", "NOERROR; PTR db-0.db.shop~"),
        ("10-1-2-3.shop.pod.cluster.local A", "NOERROR; A 10.1.2.3"),
        ("fd00--7.shop.pod.cluster.local AAAA", "NOERROR; AAAA fd00::7"),
        ("mail.shop~ A", "NOERROR; A 192.0.2.1; CNAME www.test."),
        ("mail.shop~ CNAME", "NOERROR; CNAME www.test."),
        ("gone.shop~ A", "NXDOMAIN; CNAME missing.test.; SOA"),
        ("alias.shop~ A", "NOERROR; A 10.0.0.5; CNAME web.shop~"),
        ("circle.shop~ A", "SERVFAIL"),
        ("cluster.local NS", "NOERROR; NS ns.dns.cluster.local."),
        ("db.shop~ AAAA", "NOERROR; SOA"),
        ("web.shop~ TYPE4242", "NOERROR; SOA"),
        ("shop~ A", "NOERROR; SOA"),
        ("_tcp.web.shop~ SRV", "NOERROR; SOA"),
        ("db-2.db.shop~ A", "NXDOMAIN; SOA"),
        ("empty.shop~ A", "NXDOMAIN; SOA"),
        ("long.shop~ A", "NXDOMAIN; SOA"),
        ("web\\.shop~ A", "NXDOMAIN; SOA"),
        ("_dns._tcp.web.shop~ SRV", "NXDOMAIN; SOA"),
        ("10-1-2.shop.pod.cluster.local A", "NXDOMAIN; SOA"),
        ("-x 10.1.0.9", "NOERROR; PTR 10-1-0-9.web.shop~"),
        ("-x 10.2.0.9", "NXDOMAIN; SOA"),
        ("notcluster.local A", "NOERROR; A 192.0.2.1"),
        ("+edns=1 +noednsneg web.shop~ A", "BADVERS"),
        ("+opcode=update web.shop~ A", "NOTIMP"),
        ("version.bind CH TXT", "REFUSED"),
    ] {
        assert_eq!(dns.dig(&query.replace('~', ".svc.cluster.local")).await, expected, "{query}");
    }
    assert!(dns.dig_raw("+noall +answer wEb.shop.svc.cluster.local").await.starts_with("wEb.shop"));
}

#[tokio::test]
async fn large_responses_are_truncated_over_udp_and_rotate() {
    let dns = start(&[upstream().await.0], PATIENCE);
    dns.service("db", "{clusterIP: None}");
    dns.slice("db", "db", &(0..200).map(|last| format!("{{addresses: [10.1.0.{last}]}},")).collect::<String>());
    dns.until("10-1-0-0.db.shop.svc.cluster.local", (RCODE::NoError, 1)).await;
    for name in ["db.shop.svc.cluster.local", "large.test"] {
        for (edns, limit) in [(false, 512), (true, 1232)] {
            let response = dns.send(&Question::new(name, wire::A).to_query(1, edns)).await;
            assert!((limit - 16..=limit).contains(&response.len()), "{}", response.len());
            assert!(Packet::parse(&response).unwrap().has_flags(PacketFlag::TRUNCATION));
        }
        assert_eq!(dns.dig(name).await.matches("; A ").count(), 200, "dig retries over TCP");
    }
    let mut responses = HashSet::new();
    for _ in 0..8 {
        responses.insert(dns.send(&Question::new("db.shop.svc.cluster.local", wire::A).to_query(1, false)).await);
    }
    assert!(responses.len() > 1);
}

#[tokio::test]
async fn nothing_is_denied_before_sync_and_records_survive_an_outage() {
    let (dns, web) = (start(&[upstream().await.0], PATIENCE), "web.shop.svc.cluster.local");
    dns.api.set_reachable(false);
    dns.service("web", "{clusterIP: 10.0.0.5}");
    assert_eq!(dns.ask(web).await, (RCODE::ServerFailure, 0));
    assert_eq!(dns.ask("9.0.0.10.in-addr.arpa").await, (RCODE::ServerFailure, 0));
    dns.api.set_reachable(true);
    dns.until(web, (RCODE::NoError, 1)).await;

    dns.api.set_reachable(false);
    dns.api.delete(&resource::<Service>(), &Key::new("shop", "web"));
    assert_eq!(dns.ask(web).await, (RCODE::NoError, 1));
    dns.api.set_reachable(true);
    dns.until(web, (RCODE::NameError, 0)).await;
    assert_eq!(dns.ask("shop.svc.cluster.local").await, (RCODE::NameError, 0));
}

#[tokio::test]
async fn kube_dns_is_this_server_unless_that_service_exists() {
    let (dns, name) = (start(&[], PATIENCE), "kube-dns.kube-system.svc.cluster.local");
    dns.until(name, (RCODE::NoError, 1)).await;
    let service = "metadata: {name: kube-dns, namespace: kube-system}\nspec: {clusterIP: 'fd00::a'}";
    dns.api.put(parse::<Service>(service).into_object());
    dns.until(name, (RCODE::NoError, 0)).await;
    dns.api.delete(&resource::<Service>(), &Key::new("kube-system", "kube-dns"));
    dns.until(name, (RCODE::NoError, 1)).await;
    assert_eq!(dns.dig(name).await, "NOERROR; A 127.0.0.1");
}

#[tokio::test]
async fn imported_services_have_names_in_the_clusterset() {
    let dns = start(&[], PATIENCE);
    dns.until("db.shop.svc.clusterset.local", (RCODE::Refused, 0)).await;
    dns.service("derived-1, labels: {federation.fairlead.io/import: web}", "{clusterIP: 10.0.0.7}");
    dns.service("derived-2, labels: {federation.fairlead.io/import: db}", "{clusterIP: None}");
    dns.slice(
        "s",
        "derived-2, multicluster.kubernetes.io/source-cluster: east",
        "{addresses: [10.1.0.1], hostname: db-0}",
    );
    for name in ["web", "db", "db-0.east.db"] {
        dns.until(&format!("{name}.shop.svc.clusterset.local"), (RCODE::NoError, 1)).await;
    }
    assert_eq!(dns.ask("other.shop.svc.clusterset.local").await, (RCODE::NameError, 0));
}

#[tokio::test]
async fn a_slice_that_changes_its_service_leaves_the_old_one() {
    let dns = start(&[], PATIENCE);
    dns.service("a", "{clusterIP: None}");
    dns.service("b", "{clusterIP: None}");
    dns.slice("s", "a", "{addresses: [10.1.0.1]}");
    dns.until("a.shop.svc.cluster.local", (RCODE::NoError, 1)).await;
    dns.slice("s", "b", "{addresses: [10.1.0.1]}");
    dns.until("b.shop.svc.cluster.local", (RCODE::NoError, 1)).await;
    assert_eq!(dns.ask("a.shop.svc.cluster.local").await, (RCODE::NameError, 0));
    assert_eq!(dns.dig("-x 10.1.0.1").await, "NOERROR; PTR 10-1-0-1.b.shop~");
    assert_eq!(dns.ask("www.test").await, (RCODE::Refused, 0));
}

#[tokio::test]
async fn an_address_points_to_its_most_telling_name() {
    let dns = start(&[], PATIENCE);
    let node = "metadata: {name: n1}\nstatus: {addresses: [{type: InternalIP, address: 192.0.2.1}]}";
    dns.api.put(parse::<Node>(node).into_object());
    dns.service("web", "{clusterIP: 10.0.0.5}");
    dns.slice(
        "web",
        "web",
        "{addresses: [10.1.0.1]}, {addresses: [10.1.0.2]}, {addresses: [10.1.0.3]}, {addresses: [192.0.2.1]}",
    );
    dns.service("db", "{clusterIP: None}");
    dns.slice("db", "db", "{addresses: [10.1.0.1], hostname: db-0}");
    dns.service("peers", "{clusterIP: None}");
    dns.slice("peers", "peers", "{addresses: [10.1.0.1]}, {addresses: [10.1.0.2]}");
    dns.until("peers.shop.svc.cluster.local", (RCODE::NoError, 2)).await;
    dns.until("n1", (RCODE::NoError, 1)).await;
    for (address, name) in [
        ("10.1.0.1", "db-0.db.shop~"),
        ("10.1.0.2", "10-1-0-2.peers.shop~"),
        ("10.1.0.3", "10-1-0-3.web.shop~"),
        ("192.0.2.1", "n1."),
    ] {
        assert_eq!(dns.dig(&format!("-x {address}")).await, format!("NOERROR; PTR {name}"));
    }
}

#[tokio::test]
async fn forwarding_fails_over_and_caches_all_but_failures() {
    let (silent, (address, asked)) = (UdpSocket::bind(LOOPBACK).await.unwrap(), upstream().await);
    let dns = start(&[silent.local_addr().unwrap(), address], SKIPPED_TIMEOUT);
    fairlead_task::spawn(async move {
        while silent.recv(&mut [0; 512]).await.is_ok() {
            skip_timeout().await;
        }
    });
    for (name, expected, exchanges) in [
        ("www.test", (RCODE::NoError, 1), 1),
        ("missing.test", (RCODE::NameError, 0), 1),
        ("old.test", (RCODE::NoError, 1), 2),
        ("failing.test", (RCODE::ServerFailure, 0), 2),
    ] {
        assert_eq!([dns.ask(name).await, dns.ask(&name.to_uppercase()).await], [expected; 2], "{name}");
        assert_eq!(asked.lock().unwrap().iter().filter(|each| *each == name).count(), exchanges, "{name}");
    }
    // The forwarder ignores this response and waits for its timeout.
    let dns = start(&[address], Duration::from_millis(500));
    assert_eq!(dns.ask("broken.test").await, (RCODE::ServerFailure, 0));
}

#[tokio::test]
async fn a_forwarding_loop_ends_after_one_round() {
    let relay = UdpSocket::bind(LOOPBACK).await.unwrap();
    let dns = start(&[relay.local_addr().unwrap()], SKIPPED_TIMEOUT);
    let mut buffer = [0; 512];
    let both_attempts = async {
        for _ in 0..2 {
            let length = tokio::time::timeout(PATIENCE, relay.recv(&mut buffer)).await.unwrap().unwrap();
            relay.send_to(&buffer[..length], dns.address).await.unwrap();
            // The server reads in order, so after this response it has the relayed query.
            dns.ask("ns.dns.cluster.local").await;
            skip_timeout().await;
        }
    };
    assert_eq!(tokio::join!(dns.ask("www.test"), both_attempts).0, (RCODE::ServerFailure, 0));
    for _ in 0..2 {
        let (_, from) = tokio::time::timeout(PATIENCE, relay.recv_from(&mut buffer)).await.unwrap().unwrap();
        assert_eq!(from, dns.address, "a relayed query was forwarded again instead of failing with the first");
    }
}

#[tokio::test]
async fn a_stalled_upstream_fills_a_bounded_queue_and_delays_no_cluster_name() {
    let dns = start(&[upstream().await.0], PATIENCE * 10);
    dns.until("ns.dns.cluster.local", (RCODE::NoError, 1)).await;
    let socket = UdpSocket::bind(LOOPBACK).await.unwrap();
    for _ in 0..FORWARDS_MAX {
        socket.send_to(&Question::new("silent.test", wire::A).to_query(1, false), dns.address).await.unwrap();
        assert_eq!(dns.ask("ns.dns.cluster.local").await, (RCODE::NoError, 1));
    }
    assert_eq!(dns.ask("www.test").await, (RCODE::Refused, 0));
    let (other, mut response) = (UdpSocket::bind("127.0.0.2:0").await.unwrap(), [0; 512]);
    other.send_to(&Question::new("www.test", wire::A).to_query(1, false), dns.address).await.unwrap();
    let length = other.recv(&mut response).await.unwrap();
    assert_eq!(Packet::parse(&response[..length]).unwrap().answers.len(), 1, "another client is still served");
}

#[tokio::test]
async fn malformed_queries_get_formerr() {
    let (dns, query) = (start(&[], PATIENCE), Question::new("a.cluster.local", wire::A).to_query(9, true));
    let pointer = [&query[..12], &[0xc0, 12, 0, 1, 0, 1]].concat();
    let two_opts = [&query[..11], &[2], &query[12..], &query[query.len() - 11..]].concat();
    for message in [&query[..12], &query[..20], &query[..query.len() - 1], &pointer, &two_opts] {
        let response = dns.send(message).await;
        assert_eq!((response[1], response[3] & 15), (9, 1), "{message:?}");
    }
    assert!(Query::parse(&dns.send(&query).await, Transport::Udp).is_none(), "a response gets no response");
}

#[test]
fn damaged_messages_cause_no_panic() {
    let query = |name| Question::new(name, wire::A).to_query(1, true);
    let response = |name| mock_response(&query(name), Transport::Tcp).unwrap();
    let seeds = [query("1-2-3-4.a.pod.k"), query("dns-version.k"), response("missing.test"), response("www.test")];
    let mut random = StdRng::seed_from_u64(1);
    for round in 0..4000 {
        let mut message = seeds[round % seeds.len()].clone();
        for _ in 0..random.random_range(0..3) {
            let at = random.random_range(0..message.len());
            message[at] = [0, 1, 0xc0, random.random()][random.random_range(0..4)];
        }
        message.truncate(random.random_range(0..message.len() * 4));
        crate::fuzzing::message(&message);
    }
}

#[test]
fn the_cache_ages_expires_and_evicts() {
    let (mut cache, now, question) = (Cache::default(), Instant::now(), Question::new("missing.test", wire::A));
    let message = question.to_query(1, false);
    let response = Arc::new(Response::parse(mock_response(&message, Transport::Udp).unwrap()).unwrap());
    cache.insert(question.clone(), response.clone(), now);
    let ((cached, age), mut out) = (cache.get(&question, now + Duration::from_secs(39)).unwrap(), Vec::new());
    Query::parse(&message, Transport::Udp).unwrap().respond(&cached, age, &mut out);
    assert_eq!(Packet::parse(&out).unwrap().name_servers[0].ttl, 1, "the SOA's minimum, less the age");
    assert!(cache.get(&question, now + Duration::from_secs(40)).is_none());
    for number in 0..20_000 {
        cache.insert(Question::new(&format!("n{number}"), wire::A), response.clone(), now);
        assert!(cache.get(&Question::new("n0", wire::A), now).is_some(), "an entry in use stays");
    }
    assert!(Arc::strong_count(&response) <= 10_002);
}

#[tokio::test]
async fn bad_settings_are_reported() {
    let taken = start(&[], PATIENCE).address;
    let bind = |address, domain| Server::bind(Config::new(vec![address], domain, Vec::new())).unwrap_err();
    assert!(bind(taken, "k").to_string().starts_with(&format!("failed to listen for DNS on {taken}: ")));
    assert!(matches!(bind(LOOPBACK, "a..b"), Error::Domain(_)));
    assert!(matches!(bind("0.0.0.0:0".parse().unwrap(), "k"), Error::Unspecified(_)));

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "#nameserver 192.0.2.9\nnameserver 192.0.2.1;a\r\nnameserver x\nnameserver fd00::1\n")
        .unwrap();
    assert_eq!(format!("{:?}", crate::upstreams(file.path()).unwrap()), "[192.0.2.1:53, [fd00::1]:53]");
    assert!(matches!(crate::upstreams(&file.path().join("none")), Err(Error::ResolvConf(..))));
}

#[tokio::test]
async fn nothing_is_forwarded_until_the_config_map_is_read_or_denied() {
    let ((usual, asked), (stub, _)) = (upstream().await, upstream().await);
    let start_unread = async || {
        let dns = start(&[usual], Duration::from_millis(300));
        dns.api.refuse(Some(("configmaps", Status::internal("the store is away"))));
        let entry = format!("corp.test {{\nforward . {stub}\n}}");
        let map = ConfigMap::named("kube-system", crate::CONFIG_MAP).with_data([("a.server", entry.as_str())]);
        dns.api.put(map.into_object());
        dns.until("none.shop.svc.cluster.local", (RCODE::NameError, 0)).await;
        assert_eq!(dns.ask("www.corp.test").await, (RCODE::ServerFailure, 0));
        dns
    };
    let dns = start_unread().await;
    dns.api.refuse(None);
    dns.until("www.corp.test", (RCODE::NoError, 1)).await;
    let dns = start_unread().await;
    assert_eq!(*asked.lock().unwrap(), [""; 0]);
    dns.api.refuse(Some(("configmaps", Status::forbidden(&GroupResource::of("", "configmaps"), "", "no role"))));
    dns.until("other.test", (RCODE::NoError, 1)).await;
}

#[tokio::test]
async fn stub_domains_and_overrides_follow_the_config_map() {
    let ((usual, asked), (stub, stub_asked)) = (upstream().await, upstream().await);
    let dns = start(&[usual], PATIENCE);
    dns.service("web", "{clusterIP: 10.43.0.7, clusterIPs: [10.43.0.7]}");
    let put = |server: &str, rest: &str| {
        let map = ConfigMap::named("kube-system", crate::CONFIG_MAP);
        dns.api.put(map.with_data([("a.server", server), ("b.override", rest)]).into_object());
    };
    let hosts = "hosts {\n192.0.2.50 missing.corp.test # printer\nfallthrough\n}";
    put(&format!("Corp.test:53 {{\ncache 30\n{hosts}\nforward . {stub} {{\npolicy random\n}}\n}}"), "");
    dns.until("missing.corp.test", (RCODE::NoError, 1)).await;
    put(
        "corp.test {\nforwad . 192.0.2.1\n}",
        "rewrite name shop.test web.shop.svc.cluster.local\nforward pub.corp.test /etc/resolv.conf",
    );
    dns.until("shop.test", (RCODE::NoError, 2)).await;
    assert!(dns.dig("missing.corp.test").await.contains("A 192.0.2.50"));
    for name in ["corp.test", "www.corp.test", "pub.corp.test", "mycorp.test"] {
        assert_eq!(dns.ask(name).await, (RCODE::NoError, 1));
    }
    assert_eq!(*stub_asked.lock().unwrap(), ["corp.test", "www.corp.test"]);
    assert_eq!(asked.lock().unwrap().last().unwrap(), "mycorp.test");
    put("", "");
    dns.until("missing.corp.test", (RCODE::NameError, 0)).await;
    for (text, message) in [
        ("a {\nforwad . ::1\n}", "line 2: \"forwad . ::1\" is not supported"),
        ("a {\nforward . https://192.0.2.1\n}", "is not an IP address"),
        ("a {", "a } is missing"),
        ("}", "expected a domain"),
    ] {
        assert!(crate::corefile::parse("a.server", text).unwrap_err().message.contains(message), "{text}");
    }
}

#[tokio::test]
async fn nodes_have_their_names_unless_a_service_or_an_override_could() {
    let dns = start(&[], PATIENCE);
    for (name, last) in [("web.shop.svc.cluster.local", 9), ("n1", 1), ("n2", 2)] {
        let yaml = format!(
            "metadata: {{name: {name}}}\nstatus: {{addresses: [{{type: InternalIP, address: 192.0.2.{last}}}]}}"
        );
        dns.api.put(parse::<Node>(&yaml).into_object());
    }
    dns.until("n2", (RCODE::NoError, 1)).await;
    assert_eq!([dns.dig("n1").await, dns.dig("-x 192.0.2.1").await], ["NOERROR; A 192.0.2.1", "NOERROR; PTR n1."]);
    assert_eq!(dns.ask("web.shop.svc.cluster.local").await, (RCODE::NameError, 0));
    let hosts = [("a.override", "hosts {\n192.0.2.3 n1\n192.0.2.4 n1\n}")];
    dns.api.put(ConfigMap::named("kube-system", crate::CONFIG_MAP).with_data(hosts).into_object());
    dns.until("n1", (RCODE::NoError, 2)).await;
    dns.api.delete(&resource::<Node>(), &Key::new("", "n2"));
    dns.until("n2", (RCODE::Refused, 0)).await;
}
