//! Early takeovers, with the test in the place of the apiserver that marks the Lease.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use tokio::time::{Instant, sleep, timeout};

use super::record::Record;
use super::takeover::{GRACE, mark_disconnected};
use super::*;
use crate::cache::Key;
use crate::fake::{Link, Server};
use crate::rest::{Permit as _, Resource};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
const MINUTE: Duration = Duration::from_secs(60);

fn elector(link: &Link, name: &str) -> Elector {
    Elector::new(&link.client(1), Election::new("test", name)).allowing_takeover()
}

fn lease(server: &Server) -> Object {
    server.get(&LEASES, &Key::new("kube-system", "test")).unwrap()
}

fn mark(server: &Server, term: i64) -> bool {
    let mut lease = lease(server);
    let is_marked = mark_disconnected(&mut lease, term);
    server.put(lease);
    is_marked
}

#[tokio::test(start_paused = true)]
async fn a_standby_follows_a_release_at_once_a_mark_after_the_grace_and_silence_at_the_expiry() {
    for (end, expected) in [("release", Duration::ZERO), ("mark", GRACE), ("silence", Duration::from_millis(14_700))] {
        let server = Server::new([LEASES]);
        let (term, mut standby) = (elector(&server.link(), "a").acquire().await, elector(&server.link(), "b"));
        let ending = async {
            sleep(Duration::from_millis(300)).await;
            match end {
                "release" => term.release().await.unwrap(),
                "mark" => assert!(!mark(&server, 1) && mark(&server, 0)),
                _ => {}
            }
            Instant::now()
        };
        let (ended, next) = tokio::join!(ending, standby.acquire());
        assert!(ended.elapsed().abs_diff(expected) < Duration::from_millis(10), "{end}: {:?}", ended.elapsed());
        let record = Record::of(next.lease());
        assert_eq!((record.transitions, record.is_fenced, record.is_disconnected), (1, true, false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_live_leader_contradicts_every_mark() {
    let server = &Server::new([LEASES]);
    let link = &server.link();
    let (mut term, mut standby) = (elector(link, "a").acquire().await, elector(&server.link(), "b"));
    let lying = async {
        for round in 0..20 {
            sleep(Duration::from_millis(1_300)).await;
            if round % 2 == 0 {
                link.cut();
            }
            assert!(mark(server, 0));
        }
    };
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        _ = standby.acquire() => panic!("the Lease was taken"),
        () = lying => {}
    }
}

#[tokio::test(start_paused = true)]
async fn consent_does_not_pass_to_a_successor_that_keeps_the_labels() {
    // A handover by `kubectl patch` does not count a transition.
    for transitions in [1_i64, 0] {
        let server = Server::new([LEASES]);
        drop(elector(&server.link(), "a").acquire().await);
        assert!(mark(&server, 0));
        let mut taken = lease(&server);
        taken.fields.map_entry("spec").insert("holderIdentity", "upstream");
        taken.fields.map_entry("spec").insert("leaseTransitions", transitions);
        server.put(taken);
        assert!(!mark(&server, 0) && !mark(&server, 1));
        let started = Instant::now();
        elector(&server.link(), "b").acquire().await;
        assert!(started.elapsed() >= Duration::from_secs(15));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_write_is_sent_unfenced_only_after_the_lease_has_lost_its_consent() {
    let server = Server::new([LEASES, PODS]);
    let mut elector = elector(&server.link(), "a");
    let mut term = elector.acquire().await;
    let permit = term.permit().clone();
    let pods = server.client(2).permitted(Arc::new(permit.clone())).api(&PODS).within("x");
    let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
    pod.set_name("a");
    server.refuse(Some(("POST", Status::not_acceptable(&["application/json"]))));
    let mut create = Box::pin(pods.create(&pod));
    // Nothing renews the Lease meanwhile.
    assert!(timeout(Duration::from_secs(1), &mut create).await.is_err());
    assert!(permit.requires_fence() && server.requests("POST pods").len() == 1);
    server.refuse(None);
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        created = timeout(MINUTE, create) => drop(created.unwrap().unwrap()),
    }
    assert!(!permit.requires_fence() && !mark(&server, 0));
    drop(term);
    assert!(!Record::of(elector.acquire().await.lease()).is_fenced, "the epoch is the same");
}

#[tokio::test(start_paused = true)]
async fn a_leader_withdraws_its_consent_if_its_watch_is_not_accepted() {
    let server = Server::new([LEASES]);
    server.refuse(Some(("fairleadTerm=0", Status::not_acceptable(&["application/json"]))));
    let mut term = elector(&server.link(), "a").acquire().await;
    assert!(timeout(Duration::from_millis(10), term.keep()).await.is_err());
    assert!(!term.permit().requires_fence() && !mark(&server, 0));
}

#[tokio::test(start_paused = true)]
async fn each_broken_watch_is_followed_by_a_renewal_late_enough_to_remove_its_mark() {
    let server = Server::new([LEASES]);
    let link = server.link();
    let mut term = elector(&link, "a").acquire().await;
    let cutting = async {
        sleep(Duration::from_millis(1_100)).await;
        link.cut();
        sleep(GRACE * 2 / 5).await;
        link.cut();
        sleep(GRACE * 3 / 5).await;
    };
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        () = cutting => assert_eq!(server.requests("PUT").len(), 2),
    }
}
