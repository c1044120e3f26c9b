//! The ways in which an election goes wrong, each brought about at the step that matters.

#![allow(clippy::unwrap_used, reason = "these cases are parts of tests")]

use std::process::Stdio;
use std::time::Duration;

use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::{Client, Deposed, Error, Term, Txn, compare, kv};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::JoinHandle;

use super::{Store, is_pending, revision};

/// Longer than any case may take, so that no key goes because its lease expires, and no renewal notices a revocation.
const TTL: Duration = Duration::from_secs(600);

fn campaign(client: &Client, name: &'static str, value: &'static str) -> JoinHandle<Term> {
    let client = client.clone();
    fairlead_task::spawn(async move { client.campaign(name, value, TTL).await.unwrap() })
}

/// Waits until the election's keys, oldest first, are `wanted`.
async fn queue_when(store: &Store, name: &str, wanted: impl Fn(&[KeyValue]) -> bool) -> Vec<KeyValue> {
    loop {
        let mut keys = store.client.range(kv::prefix(format!("{name}/"))).await.unwrap().kvs;
        keys.sort_by_key(|kv| kv.create_revision);
        if wanted(&keys) {
            return keys;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn queue(store: &Store, name: &str, values: &[&str]) -> Vec<KeyValue> {
    queue_when(store, name, |keys| keys.iter().map(|kv| &kv.value).eq(values)).await
}

pub(super) async fn candidates_lead_in_turn_and_are_observed(store: &Store) {
    let mut observer = store.client.observe("turns");
    assert_eq!(observer.next().await.unwrap(), None);
    let first = campaign(&store.client, "turns", "a").await.unwrap();
    let leader = observer.next().await.unwrap().unwrap();
    assert_eq!((&leader.key, leader.create_revision, &leader.value[..]), (first.key(), first.token(), &b"a"[..]));
    assert_eq!(leader.key, format!("turns/{:x}", leader.lease));

    let mut second = campaign(&store.client, "turns", "b");
    queue(store, "turns", &["a", "b"]).await;
    assert_eq!(tokio::join!(is_pending(&mut second), is_pending(observer.next())), (true, true));
    first.resign().await.unwrap();
    assert_eq!(store.client.lease_time_to_live(leader.lease, false).await.unwrap().ttl, -1);
    let second = second.await.unwrap();
    assert_eq!(observer.next().await.unwrap().unwrap().create_revision, second.token());
    drop(second);
    assert_eq!(observer.next().await.unwrap(), None);
}

pub(super) async fn candidate_whose_lease_ends_while_it_waits_joins_again(store: &Store) {
    let _leader = campaign(&store.client, "waits", "a").await.unwrap();
    let waiting = campaign(&store.client, "waits", "b");
    let old = queue(store, "waits", &["a", "b"]).await.remove(1);
    store.client.lease_revoke(old.lease).await.unwrap();
    let new = queue(store, "waits", &["a", "b"]).await.remove(1);
    assert!(new.lease != old.lease && !waiting.is_finished());
    waiting.abort();
}

pub(super) async fn candidate_whose_lease_ends_as_its_turn_comes_does_not_win(store: &Store) {
    let (client, gate) = store.gated();
    let first = campaign(&store.client, "turn", "a").await.unwrap();
    // The first read is the list.
    let (confirmation, mut late) = (gate.catch("Range", 1), campaign(&client, "turn", "b"));
    let old = queue(store, "turn", &["a", "b"]).await.remove(1);
    first.resign().await.unwrap();
    let confirmation = confirmation.await;
    store.client.lease_revoke(old.lease).await.unwrap();
    let other = campaign(&store.client, "turn", "c").await.unwrap();
    drop(confirmation);
    assert!(is_pending(&mut late).await, "two leaders");
    let new = queue(store, "turn", &["c", "b"]).await.remove(1);
    other.resign().await.unwrap();
    assert_eq!(late.await.unwrap().token(), new.create_revision);
}

pub(super) async fn term_is_lost_when_its_key_is_deleted(store: &Store) {
    let term = campaign(&store.client, "deleted", "a").await.unwrap();
    assert!(is_pending(term.lost()).await);
    store.client.delete_range(kv::delete(term.key().clone())).await.unwrap();
    assert_eq!(term.lost().await, Deposed::KeyDeleted);
    assert!(matches!(term.put(kv::put("deleted-state", "")).await, Err(Error::Deposed(Deposed::KeyDeleted))));
    term.resign().await.unwrap();
}

pub(super) async fn term_is_lost_when_renewals_fail(store: &Store) {
    let (client, gate) = store.gated();
    // The candidate hears nothing of its key, and its lease is renewed only at the start.
    let _watch = gate.catch("Watch", 0);
    let _renewals: Vec<_> = (0..20).map(|at| gate.catch("LeaseKeepAlive", usize::from(at == 0))).collect();
    let term = client.campaign("silent", "a", Duration::from_secs(3)).await.unwrap();
    assert_eq!(term.lost().await, Deposed::NotRenewed);
    assert!(matches!(term.put(kv::put("silent-state", "")).await, Err(Error::Deposed(Deposed::NotRenewed))));
}

pub(super) async fn dropped_and_failed_campaigns_leave_no_key(store: &Store) {
    let _leader = campaign(&store.client, "leaves", "a").await.unwrap();
    let dropped = campaign(&store.client, "leaves", "b");
    queue(store, "leaves", &["a", "b"]).await;
    dropped.abort();
    queue(store, "leaves", &["a"]).await;

    let (client, gate) = store.gated();
    let (put, second_put) = (gate.catch("Put", 0), gate.catch("Put", 0));
    let (revocation, failed) = (gate.catch("LeaseRevoke", 0), campaign(&client, "leaves", "c"));
    put.await.lose_response();
    let (revocation, _second_put) = (revocation.await, second_put.await);
    queue(store, "leaves", &["a", "c"]).await;
    drop(revocation);
    queue(store, "leaves", &["a"]).await;
    failed.abort();
}

pub(super) async fn late_resignation_leaves_the_successor_alone(store: &Store) {
    let (client, gate) = store.gated();
    let first = campaign(&client, "resigns", "a").await.unwrap();
    let (revocation, repetition) = (gate.catch("LeaseRevoke", 0), gate.catch("LeaseRevoke", 0));
    let resigning = fairlead_task::spawn(first.resign());
    revocation.await.lose_response();
    let repetition = repetition.await;
    let second = campaign(&client, "resigns", "a").await.unwrap();
    drop(repetition);
    resigning.await.unwrap().unwrap();
    second.put(kv::put("resigns-state", "")).await.unwrap();
}

pub(super) async fn late_write_is_deposed_and_a_failed_compare_is_not(store: &Store) {
    let (client, gate) = store.gated();
    let term = campaign(&client, "fence", "a").await.unwrap();
    let create = |value| {
        let txn = Txn::new().when(compare::absent("fence-state")).then(kv::put("fence-state", value));
        txn.otherwise(kv::put("fence-otherwise", value)).build()
    };
    let (created, failed) = (term.txn(create("1")).await.unwrap(), term.txn(create("2")).await.unwrap());
    assert_eq!((created.succeeded, failed.succeeded), (true, false));
    assert!(revision(failed.header) > revision(created.header));
    assert_eq!(term.delete_range(kv::delete_prefix("fence-")).await.unwrap().deleted, 2);

    let write = gate.catch("Txn", 0);
    let depose = async {
        let _held = write.await;
        store.client.delete_range(kv::delete(term.key().clone())).await.unwrap();
    };
    let (late, ()) = tokio::join!(term.txn(create("3")), depose);
    assert!(matches!(late, Err(Error::Deposed(Deposed::KeyDeleted))), "{late:?}");
    assert_eq!(store.client.range(kv::prefix("fence-")).await.unwrap().count, 0);
}

pub(super) async fn revision_of_a_term_covers_the_previous_leaders_writes(store: &Store) {
    let (client, gate) = store.gated();
    let first = campaign(&store.client, "covers", "a").await.unwrap();
    let second = campaign(&store.client, "covers", "b");
    queue(store, "covers", &["a", "b"]).await;
    let (watch, cache) = (gate.catch("Watch", 0), client.cache("covers-"));
    let watch = watch.await;
    first.put(kv::put("covers-state", "last")).await.unwrap();
    first.resign().await.unwrap();
    let second = second.await.unwrap();
    assert!(cache.wait_for(second.token()).await.unwrap().is_empty(), "the token is too old to wait for");
    assert!(is_pending(cache.wait_for(second.revision())).await);
    drop(watch);
    assert_eq!(cache.wait_for(second.revision()).await.unwrap().get("covers-state").unwrap().value, "last");
}

pub(super) async fn invalid_campaigns_fail(store: &Store) {
    for (name, bytes, ttl, message) in [
        ("", 1, TTL, "must not be empty"),
        ("invalid", 1, Duration::MAX, "too large lease TTL"),
        ("invalid", 1_700_000, TTL, "too large"),
    ] {
        let error = store.client.campaign(name, vec![0_u8; bytes], ttl).await.unwrap_err();
        assert!(error.is_permanent() && error.to_string().contains(message), "{error}");
    }
}

pub(super) async fn etcdctl_competes_in_the_same_election(store: &Store) {
    let first = campaign(&store.client, "mixed", "rust").await.unwrap();
    let mut command = tokio::process::Command::new("etcdctl");
    command.args(["--endpoints", &store.url, "--dial-timeout=50s", "elect", "mixed", "go"]);
    let mut etcdctl = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut printed = BufReader::new(etcdctl.stdout.take().unwrap()).lines();
    let key = queue(store, "mixed", &["rust", "go"]).await.remove(1).key;
    let mut third = campaign(&store.client, "mixed", "rust");
    queue(store, "mixed", &["rust", "go", "rust"]).await;
    assert!(is_pending(printed.next_line()).await, "etcdctl leads beside the first term");

    first.resign().await.unwrap();
    assert_eq!(key, printed.next_line().await.unwrap().unwrap());
    assert_eq!(store.client.observe("mixed").next().await.unwrap().unwrap().value, "go");
    assert!(is_pending(&mut third).await, "a term begins while etcdctl leads");

    let pid = Pid::from_raw(etcdctl.id().unwrap().cast_signed()).unwrap();
    fairlead_chaos_tests::cluster::process::signal_child(pid, Signal::INT).unwrap();
    third.await.unwrap().put(kv::put("mixed-state", "")).await.unwrap();
}
