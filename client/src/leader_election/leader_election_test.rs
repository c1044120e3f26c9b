//! Candidates on networks that break: never two with a permit, and never long without one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::cache::Key;
use crate::chance::Chance;
use crate::fake::{Link, Server};
use crate::rest::{Permit as _, Resource};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");

fn elector(link: &Link, name: &str) -> Elector {
    Elector::new(&link.client(name.len() as u64), Election::new("test", name))
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_lets_go_is_followed_at_once_and_one_that_dies_after_its_lease() {
    let server = Server::new([LEASES]);
    let mut first = elector(&server.link(), "a").acquire().await;
    let mut second = elector(&server.link(), "bb");
    assert!(
        tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(first.keep(), second.acquire()) })
            .await
            .is_err()
    );
    let released = Instant::now();
    first.release().await.unwrap();
    let second = second.acquire().await;
    assert!(released.elapsed() <= 2 * Duration::from_secs(2), "{:?}", released.elapsed());

    let died = Instant::now();
    drop(second);
    elector(&server.link(), "ccc").acquire().await;
    let waited = died.elapsed();
    assert!(waited >= Duration::from_secs(15) && waited <= Duration::from_secs(15 + 2 * 2 + 1), "{waited:?}");
    let lease = server.get(&LEASES, &Key::new("kube-system", "test")).unwrap();
    assert_eq!(record::Record::of(&lease).transitions, 2);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_was_paused_finds_its_permit_gone() {
    let server = Server::new([LEASES]);
    let term = elector(&server.link(), "a").acquire().await;
    assert!(term.permit().ask().is_ok());
    advance(Duration::from_secs(11)).await;
    assert!(term.permit().ask().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_fenced_leader_says_by_which_lease_it_leads_and_how_often_that_had_changed_hands() {
    let server = Server::new([LEASES]);
    let mut said = Vec::new();
    for name in ["a", "bb"] {
        let election = Election { fenced: true, ..Election::new("test", name) };
        let term = Elector::new(&server.link().client(1), election).acquire().await;
        said.push(term.permit().ask().unwrap().unwrap());
        term.release().await.unwrap();
    }
    assert_eq!(said, ["kube-system/test/0", "kube-system/test/1"]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_not_answered_stops_before_its_deadline() {
    let server = Server::new([LEASES]);
    let link = server.link();
    let mut term = elector(&link, "a").acquire().await;
    link.set_delay(Duration::from_secs(3_600));
    let started = Instant::now();
    assert_eq!(term.keep().await, Loss::Late);
    assert!(started.elapsed() <= Duration::from_secs(10));
    assert!(!term.permit().is_valid());
}

#[tokio::test(start_paused = true)]
async fn leader_keeps_its_term_when_one_renewal_hangs() {
    let server = Server::new([LEASES]);
    let link = server.link();
    let mut term = elector(&link, "a").acquire().await;
    link.set_delay(Duration::from_secs(3_600));
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        () = async {
            sleep(Duration::from_secs(3)).await;
            link.set_delay(Duration::ZERO);
            sleep(Duration::from_secs(60)).await;
        } => assert!(term.permit().is_valid()),
    }
}

#[tokio::test(start_paused = true)]
async fn leader_recreates_a_deleted_lease_and_keeps_its_term() {
    let (server, key) = (Server::new([LEASES]), Key::new("kube-system", "test"));
    elector(&server.link(), "a").acquire().await.release().await.unwrap();
    let mut term = elector(&server.link(), "bb").acquire().await;
    let mut standby = elector(&server.link(), "ccc");
    let deleting = async {
        // At every phase of the two periods, so that the standby is sometimes the first to notice.
        for _ in 0..20 {
            sleep(Duration::from_millis(2_700)).await;
            server.delete(&LEASES, &key);
            sleep(Duration::from_millis(2_100)).await;
            let record = record::Record::of(&server.get(&LEASES, &key).expect("the Lease is back"));
            assert_eq!((record.holder.as_str(), record.transitions), ("bb", 1));
        }
    };
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        _ = standby.acquire() => panic!("two leaders"),
        () = deleting => {}
    }
    server.delete(&LEASES, &key);
    let next = standby.acquire().await;
    assert!(!term.permit().is_valid());
    assert_eq!(record::Record::of(next.lease()).transitions, 2);
}

/// A candidate that stands again and again, and shows its permit.
async fn stand(link: Link, name: String, permit: Arc<Mutex<Option<Leadership>>>) {
    loop {
        let mut term = elector(&link, &name).acquire().await;
        *permit.lock().unwrap() = Some(term.permit().clone());
        term.keep().await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_never_act_together_and_nobody_waits_for_ever() {
    for seed in 0..6 {
        let (server, chance) = (Server::new([LEASES]), Chance::seeded(seed));
        let links: Vec<Link> = (0..3).map(|_| server.link()).collect();
        let permits: Vec<Arc<Mutex<Option<Leadership>>>> = (0..3).map(|_| Arc::default()).collect();
        let mut candidates = JoinSet::new();
        for (at, (link, permit)) in links.iter().zip(&permits).enumerate() {
            candidates.spawn_boxed(stand(link.clone(), "x".repeat(at + 1), Arc::clone(permit)));
        }
        let acting = || {
            permits.iter().filter(|permit| permit.lock().unwrap().as_ref().is_some_and(Leadership::is_valid)).count()
        };
        let mut led = 0;
        for tick in 0..3_000 {
            if tick % 40 == 0 {
                let link = &links[(chance.fraction() * 3.0) as usize];
                match (chance.fraction() * 6.0) as u32 {
                    0 => link.cut(),
                    1 => link.set_reachable(false),
                    2 => link.set_delay(chance.between(Duration::ZERO, Duration::from_secs(20))),
                    _ => {
                        link.set_reachable(true);
                        link.set_delay(Duration::ZERO);
                    }
                }
            }
            sleep(Duration::from_millis(100)).await;
            assert!(acting() <= 1, "two leaders, seed {seed}, tick {tick}");
            led += acting();
        }
        for link in &links {
            link.set_reachable(true);
            link.set_delay(Duration::ZERO);
        }
        sleep(Duration::from_secs(40)).await;
        assert_eq!(acting(), 1, "nobody leads after all is well, seed {seed}");
        assert!(led > 500, "only {led} ticks of 3000 with a leader, seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_changed_since_the_last_renewal_is_released() {
    let (server, key) = (Server::new([LEASES]), Key::new("kube-system", "test"));
    let term = elector(&server.link(), "a").acquire().await;
    let mut lease = server.get(&LEASES, &key).unwrap();
    lease.metadata_mut().map_entry("labels").insert("changed", "yes");
    server.put(lease);
    term.release().await.unwrap();
    assert_eq!(record::Record::of(&server.get(&LEASES, &key).unwrap()).holder, "");
}

fn set_transitions(server: &Server, transitions: i64) {
    let mut lease = server.get(&LEASES, &Key::new("kube-system", "test")).unwrap();
    let mut record = record::Record::of(&lease);
    record.transitions = transitions;
    record.write(&mut lease);
    server.put(lease);
}

#[tokio::test(start_paused = true)]
async fn fenced_leader_ends_its_term_when_the_transitions_change_and_begins_another_at_once() {
    let server = Server::new([LEASES]);
    let election = Election { fenced: true, ..Election::new("test", "a/ü") };
    let mut elector = Elector::new(&server.client(1), election.clone());
    let (mut term, started) = (elector.acquire().await, Instant::now());
    set_transitions(&server, 7);
    let loss = tokio::time::timeout(election.lease_duration, term.keep()).await.unwrap();
    assert_eq!((loss, term.permit().is_valid()), (Loss::Replaced(election.identity), false));
    let next = elector.acquire().await;
    assert_eq!(next.permit().ask().unwrap().unwrap(), "kube-system/test/7");
    assert_eq!(next.permit().holder().unwrap(), "a%2F%C3%BC");
    assert_eq!(started.elapsed(), election.retry_period);
}

#[tokio::test(start_paused = true)]
async fn unfenced_leader_ignores_the_transitions_and_the_largest_number_has_a_successor() {
    let server = Server::new([LEASES]);
    let mut term = elector(&server.link(), "a").acquire().await;
    set_transitions(&server, i32::MAX.into());
    assert!(tokio::time::timeout(Duration::from_secs(30), term.keep()).await.is_err());
    assert_eq!(record::Record::of(elector(&server.link(), "bb").acquire().await.lease()).transitions, 0);
}

#[tokio::test(start_paused = true)]
async fn fractional_lease_duration_outlasts_the_renew_deadline() {
    let server = Server::new([LEASES]);
    let [lease_duration, renew_deadline, retry_period] = [2_900, 2_500, 100].map(Duration::from_millis);
    let election = |name| Election { lease_duration, renew_deadline, retry_period, ..Election::new("test", name) };
    let first = Elector::new(&server.client(1), election("a")).acquire().await;
    Elector::new(&server.client(2), election("b")).acquire().await;
    assert!(!first.permit().is_valid());
}
