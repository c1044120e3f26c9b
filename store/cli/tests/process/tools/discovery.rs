//! First starts that find their cluster: by a name server of the test's own, and through etcd or Fairlead as the discovery service.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, RCODE, ResourceRecord};
use tokio::net::{TcpListener, UdpSocket};
use tokio::process::Child;
use tokio_util::task::AbortOnDropHandle;

use super::{etcdctl, fairlead, finish, real_etcd, unused_url, url};
use crate::flags::Seen;
use crate::node::{Node, READY};
use crate::pki::Pki;

const WAITING: &str = "waiting for peers";

/// Serves SRV records for `service` with these ports of `localhost`. Returns its address.
async fn name_server(service: &'static str, ports: Vec<u16>) -> (String, AbortOnDropHandle<()>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let task = fairlead_task::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let query = Packet::parse(&buffer[..length]).unwrap();
            let (mut response, name) = (Packet::new_reply(query.id()), query.questions[0].qname.clone());
            response.questions = query.questions;
            if name.to_string() == service {
                let record = |port: &u16| {
                    RData::SRV(SRV { priority: 0, weight: 0, port: *port, target: Name::new_unchecked("localhost") })
                };
                response
                    .answers
                    .extend(ports.iter().map(|port| ResourceRecord::new(name.clone(), CLASS::IN, 1, record(port))));
            } else {
                *response.rcode_mut() = RCODE::NameError;
            }
            socket.send_to(&response.build_bytes_vec().unwrap(), client).await.unwrap();
        }
    });
    (address, AbortOnDropHandle::new(task))
}

/// Starts a member that binds no port before its discovery has ended.
fn launch(node: &Node) -> Child {
    std::fs::write(node.path("member.log"), "").unwrap();
    fairlead(node, "store").args(&node.args).spawn().unwrap()
}

async fn has_members(node: &Node, expected: [&str; 2]) -> bool {
    eventually(async || {
        let members = node.client().member_list(false).await.map(|list| list.members).unwrap_or_default();
        members.len() == 2 && expected.iter().all(|name| members.iter().any(|member| member.name == *name))
    })
    .await
}

pub(super) async fn srv_records(seen: &mut Seen) {
    let flags = |name| format!("--name={name} --data-dir=data --discovery-srv=cluster.test --discovery-srv-name=blue");
    let [mut a, mut b, stranger] = ["a", "b", "c"].map(|name| Node::new("http", &flags(name)));
    let (address, server) = name_server("_etcd-server-blue._tcp.cluster.test", vec![a.peer_port, b.peer_port]).await;
    for (more, expected) in
        [("", "cannot find local etcd member \"c\""), ("--discovery-srv-name=red", "no such record")]
    {
        let mut command = fairlead(&stranger, "store");
        let failed =
            finish(command.args(&stranger.args).args(more.split_whitespace()).env("FAIRLEAD_DNS_SERVER", &address))
                .await;
        assert!(failed.status == Some(1) && failed.stderr.contains(expected), "{failed:?}");
        assert!(!stranger.path("data").exists());
    }
    for node in [&mut a, &mut b] {
        node.environment.push(("FAIRLEAD_DNS_SERVER".to_owned(), address.clone()));
        node.spawn().await;
    }
    seen.check(&a, "discovery-srv discovery-srv-name", has_members(&a, ["a", "b"]).await);
    drop(server);
    a.start().await;
    assert!(a.logs(&["discovery is skipped"]).await && has_members(&a, ["a", "b"]).await, "{}", a.log());
}

pub(super) async fn registry_in_etcd(seen: &mut Seen) {
    let [service] = super::cluster();
    let endpoint = url(service.client_port);
    let flags = |name| format!("--name={name} --data-dir=data --discovery-token=t --discovery-endpoints={endpoint}");
    let [a, b, late] = ["a", "b", "c"].map(|name| Node::new("http", &flags(name)));

    // The service is not up yet; SIGTERM ends the wait for it.
    let mut first = launch(&a);
    assert!(a.logs(&["retry connecting"]).await, "{}", a.log());
    kill_process(Pid::from_raw(first.id().unwrap().try_into().unwrap()).unwrap(), Signal::TERM).unwrap();
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&first.wait().await.unwrap()), Some(15));

    let _etcd = real_etcd(&service);
    assert!(a.fails_with("").await.contains("etcdctl put /_etcd/registry/t/_config/size"));
    service.client().put(kv::put("/_etcd/registry/t/_config/size", "2")).await.unwrap();
    let mut first = launch(&a);
    assert!(a.logs(&[WAITING]).await, "{}", a.log());
    first.kill().await.unwrap();
    assert!(late.fails_with("--name=a").await.contains("the name \"a\" is registered"));

    let _members = [launch(&a), launch(&b)];
    seen.check(&a, "discovery-token discovery-endpoints", a.logs(&[READY]).await && has_members(&a, ["a", "b"]).await);
    assert!(late.fails_with("").await.contains("cluster is full"));
    let id = a.client().status().await.unwrap().header.unwrap().member_id;
    let registered = service.client().range(kv::key(format!("/_etcd/registry/t/members/{id:x}"))).await.unwrap().kvs;
    assert_eq!(registered[0].value, format!("a={}", url(a.peer_port)));
}

#[tokio::test]
async fn a_member_that_failed_right_after_discovery_does_not_found_a_cluster_alone() {
    let mut service = Node::new("http", "--unsafe-no-fsync");
    service.start().await;
    for (key, value) in [("_config/size", "2".to_owned()), ("members/1", format!("other={}", unused_url()))] {
        service.client().put(kv::put(format!("/_etcd/registry/t/{key}"), value)).await.unwrap();
    }
    let flags = format!("--data-dir=data --discovery-token=t --discovery-endpoints={}", url(service.client_port));
    let mut node = Node::new("http", &flags);
    node.spawn().await;
    drop(service);
    assert!(eventually(async || node.path("data/member/IDENTITY").exists()).await);
    // What a crash leaves between the creation of the member and its first log entry.
    let mut restarted = Node::new("http", "");
    (restarted.args, restarted.client_port) = (node.args.clone(), node.client_port);
    std::fs::create_dir_all(restarted.path("data/member")).unwrap();
    for file in ["data/discovered-cluster", "data/member/IDENTITY"] {
        std::fs::copy(node.path(file), restarted.path(file)).unwrap();
    }
    std::fs::write(restarted.path("data/member/CREATING"), "").unwrap();
    let ports = [node.client_port, node.peer_port];
    drop(node);
    assert!(
        eventually(async || ports.iter().all(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())).await
    );
    restarted.spawn().await;
    let listed = async || restarted.client().member_list(false).await.unwrap().members.len();
    assert!(eventually(async || listed().await > 0).await);
    assert_eq!(listed().await, 2);
}

pub(super) async fn secured_registry(seen: &mut Seen) {
    let pki = Pki::new();
    let pair = pki.issue(1, "no-such-user", "127.0.0.1");
    let tls = format!("{} {} --trusted-ca-file={}", pair.flags(""), pair.flags("peer-"), pki.ca);
    let mut service = Node::new("https", &format!("{tls} --bcrypt-cost=4 --unsafe-no-fsync"));
    service.start().await;
    let endpoint = format!("127.0.0.1:{}", service.client_port);
    let access = format!("--endpoints=https://{endpoint} --cacert={} --cert={} --key={}", pki.ca, pair.cert, pair.key);
    for command in ["put /_etcd/registry/t/_config/size 3", "user add root:secret", "auth enable"] {
        etcdctl(&format!("{access} {command}")).await;
    }
    let common = format!(
        "--discovery-token=t --discovery-endpoints={endpoint} --discovery-cert={} --discovery-key={} --discovery-user=root \
         --discovery-password=secret",
        pair.cert, pair.key
    );
    let verifying = Node::new("http", &format!("{common} --name=a --discovery-cacert={}", pki.ca));
    assert!(verifying.fails_with("--discovery-password=wrong").await.contains("authentication failed"));
    let trusting = Node::new("http", &format!("{common} --name=b --discovery-insecure-skip-tls-verify"));
    let _members = [launch(&verifying), launch(&trusting)];
    let flags = "discovery-cacert discovery-cert discovery-key discovery-user discovery-password";
    seen.check(&verifying, flags, verifying.logs(&[WAITING]).await);
    seen.check(&trusting, "discovery-insecure-skip-tls-verify", trusting.logs(&[WAITING]).await);
    assert!(!verifying.log().contains("secret"));
}

pub(super) async fn silent_registry(seen: &mut Seen) {
    // The kernel accepts the connections, and nothing reads them.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (more, flags, expected) in [
        (
            "--discovery-insecure-transport=false --discovery-dial-timeout=77ms",
            "discovery-insecure-transport discovery-dial-timeout",
            "no connection within 77ms",
        ),
        // With the default limit the pings would fail first.
        (
            "--discovery-request-timeout=20ms --discovery-keepalive-time=1s --discovery-keepalive-timeout=1s",
            "discovery-request-timeout",
            "timed out waiting for the response",
        ),
        // With either default the request would time out first.
        (
            "--discovery-keepalive-time=20ms --discovery-keepalive-timeout=20ms",
            "discovery-keepalive-time discovery-keepalive-timeout",
            "timed out",
        ),
    ] {
        let address = silent.local_addr().unwrap();
        let node = Node::new("http", &format!("--discovery-token=t --discovery-endpoints={address} {more}"));
        let _member = launch(&node);
        seen.check(&node, flags, node.logs(&["retry connecting", expected]).await);
    }
}
