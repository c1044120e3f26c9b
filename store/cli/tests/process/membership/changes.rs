//! Operators' sequences of membership changes, on processes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use fairlead_etcd_client::{self as etcd, kv};
use fairlead_test_support::wait::{PATIENCE, eventually};

use super::harness::{found, id_of, named, remove};
use crate::node::Node;
use crate::pki::Pki;

/// With fsync, a slow disk would take longer to save a vote than an election lasts.
const FAST: &str = "--election-timeout=300 --heartbeat-interval=30 --unsafe-no-fsync";

/// Repeats a request until it succeeds. With [`FAST`], a short stall is enough for an election.
async fn between_elections<T>(request: impl AsyncFn() -> Result<T, etcd::Error>) -> T {
    let mut last = None;
    eventually(async || last.insert(request().await).is_ok()).await;
    last.unwrap().unwrap()
}

#[tokio::test]
async fn every_member_is_replaced_under_load_and_no_write_is_lost() {
    let mut servers = Vec::from(found::<1>(FAST).await);
    let mut ids = vec![id_of(&servers[0]).await];
    let (clients, done) = (RefCell::new(vec![servers[0].client()]), Cell::new(false));
    let acknowledged = RefCell::new(BTreeSet::new());
    let write = async |writer: usize| {
        for n in (0..).take_while(|_| !done.get()) {
            let client = clients.borrow()[n % clients.borrow().len()].clone();
            let key = format!("k/{writer}/{n}");
            // One that is sent to a member that has just exited would wait for it.
            if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(1), client.put(kv::put(key.clone(), ""))).await
            {
                acknowledged.borrow_mut().insert(key.into_bytes());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let change = async {
        // To three and five members, then without the first three.
        for removed in [None, None, None, None, Some(0), Some(1), None, Some(2)] {
            let via = servers.last().unwrap().client();
            if let Some(n) = removed {
                remove(&via, ids[n]).await;
                clients.borrow_mut().remove(0);
                assert_eq!(servers[n].exit().await, Some(0));
                assert!(servers[n].log().contains("the member has been permanently removed from the cluster"));
            } else {
                let name = format!("m{}", servers.len());
                let mut server = named("http", &name, FAST);
                ids.push(server.join(&name, &via).await);
                clients.borrow_mut().push(server.client());
                servers.push(server);
            }
            let before = acknowledged.borrow().len();
            assert!(eventually(async || acknowledged.borrow().len() > before + 10).await, "writes go on");
        }
        done.set(true);
    };
    tokio::join!(change, write(0), write(1), write(2));

    for server in &servers[3..] {
        let client = server.client();
        let stored = between_elections(async || client.range(kv::prefix("k/")).await).await.kvs;
        let stored: BTreeSet<Vec<u8>> = stored.iter().map(|kv| kv.key.to_vec()).collect();
        assert_eq!(acknowledged.borrow().difference(&stored).count(), 0);
        let listed = between_elections(async || client.member_list(true).await).await.members;
        assert_eq!(listed.iter().map(|it| it.id).collect::<BTreeSet<_>>(), ids[3..].iter().copied().collect());
    }
}

#[tokio::test]
async fn a_member_with_an_emptied_disk_is_replaced_as_the_error_advises() {
    let [first, _second, mut wiped] = found(FAST).await;
    let (cluster, id) = (first.client(), id_of(&wiped).await);
    between_elections(async || cluster.put(kv::put("k", "v")).await).await;
    wiped.kill().await;
    std::fs::remove_dir_all(wiped.path("data")).unwrap();
    let error = wiped.fails_with("--initial-cluster-state=existing").await;
    assert!(error.contains("has already been bootstrapped") && error.contains("runbooks/lost-disk.md"), "{error}");

    remove(&cluster, id).await;
    assert_ne!(wiped.join("m2", &cluster).await, id);
    // Its flags are a founder's again, and its id is not.
    wiped.launch().await;
    wiped.ready().await;
    assert_eq!(between_elections(async || wiped.client().range(kv::key("k")).await).await.count, 1);
}

#[tokio::test]
async fn kubeadm_joins_a_control_plane_with_mutual_tls() {
    let pki = Pki::new();
    let pair = pki.issue(1, "member", "127.0.0.1");
    let side = |p: &str| format!("{} --{p}trusted-ca-file={} --{p}client-cert-auth=true", pair.flags(p), pki.ca);
    let args =
        format!("{} {} --feature-gates=InitialCorruptCheck=true --snapshot-count=10000", side(""), side("peer-"));
    let client = |server: &Node| {
        let read = |path: &str| std::fs::read(path).unwrap();
        let identity = Some(etcd::Identity { certificate: read(&pair.cert), key: read(&pair.key) });
        let tls = etcd::Tls::new(&etcd::TlsOptions { ca: read(&pki.ca), identity, server_name: None }).unwrap();
        let options = etcd::Options { tls: Some(tls), request_timeout: PATIENCE, ..Default::default() };
        etcd::Client::connect([format!("https://127.0.0.1:{}", server.client_port)], options).unwrap()
    };
    let [mut first, mut second, mut third] = ["a", "b", "c"].map(|name| named("https", name, &args));
    first.launch().await;
    first.ready().await;
    client(&first).put(kv::put("k", "v")).await.unwrap();
    second.join("b", &client(&first)).await;
    // Through a follower.
    third.join("c", &client(&second)).await;
    assert!(eventually(async || client(&third).range(kv::key("k")).await.is_ok_and(|found| found.count == 1)).await);
}
