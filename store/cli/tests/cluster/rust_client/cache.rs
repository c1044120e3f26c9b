//! The ways in which a cache goes wrong, each brought about at the step that matters.

#![allow(clippy::unwrap_used, reason = "these cases are parts of tests")]

use std::num::NonZeroU32;
use std::time::Duration;

use fairlead_etcd_client::{Batch, Credentials, Error, Snapshot, kv};
use tonic::Code;

use super::{Store, is_pending, revision};

/// As `key=value`.
fn content(snapshot: &Snapshot) -> Vec<String> {
    snapshot.iter().map(|kv| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii())).collect()
}

/// Each key, whether it existed, and whether it exists.
fn changed(batch: &Batch) -> Vec<(&str, bool, bool)> {
    let changes = batch.changes.iter();
    changes.map(|it| (str::from_utf8(&it.key).unwrap(), it.previous.is_some(), it.current.is_some())).collect()
}

pub(super) async fn pages_are_read_at_one_revision(store: &Store) {
    let (client, gate) = store.gated();
    store.put("pages/a", "1").await;
    let listed = store.put("pages/b", "1").await;
    let (second_page, watch) = (gate.catch("Range", 1), gate.catch("Watch", 0));
    let cache = client.with_page_size(NonZeroU32::MIN).cache("pages/");
    let second_page = second_page.await;
    let changed = store.put("pages/b", "2").await;
    assert!(is_pending(cache.ready()).await, "a part of the list is published");
    drop(second_page);
    let snapshot = cache.snapshot().await.unwrap();
    assert_eq!((snapshot.revision(), content(&snapshot)), (listed, vec!["pages/a=1".into(), "pages/b=1".into()]));
    drop(watch.await);
    assert_eq!(content(&cache.wait_for(changed).await.unwrap()), ["pages/a=1", "pages/b=2"]);
}

pub(super) async fn compaction_between_pages_restarts_the_list(store: &Store) {
    let (client, gate) = store.gated();
    store.put("restart/a", "1").await;
    store.put("restart/b", "1").await;
    let (second_page, cache) = (gate.catch("Range", 1), client.with_page_size(NonZeroU32::MIN).cache("restart/"));
    let second_page = second_page.await;
    let changed = store.put("restart/a", "2").await;
    store.compact(changed).await;
    drop(second_page);
    assert_eq!(content(&cache.snapshot().await.unwrap()), ["restart/a=2", "restart/b=1"]);
}

pub(super) async fn deletions_are_reported_after_a_compaction(store: &Store) {
    // A compaction at the deletion's own revision removes its event from older releases of etcd.
    for ends_with_deletion in [false, true] {
        let (client, gate) = store.gated();
        store.put("relist/deleted", "1").await;
        store.put("relist/kept", "1").await;
        let (watch, mut changes) = (gate.catch("Watch", 0), client.cache("relist/").changes());
        assert_eq!(
            changed(&changes.next().await.unwrap()),
            [("relist/deleted", false, true), ("relist/kept", false, true)]
        );
        let watch = watch.await;
        let deleted = revision(store.client.delete_range(kv::delete("relist/deleted")).await.unwrap().header);
        let latest = if ends_with_deletion { deleted } else { store.put("elsewhere", "").await };
        store.compact(latest).await;
        drop(watch);
        let batch = changes.next().await.unwrap();
        assert_eq!((batch.revision, changed(&batch)), (latest, vec![("relist/deleted", true, false)]));
    }
}

pub(super) async fn quiet_prefix_reaches_a_later_revision(store: &Store) {
    let (client, gate) = store.gated();
    let listed = store.put("quiet/a", "1").await;
    let cache = client.cache("quiet/");
    cache.ready().await.unwrap();
    // The first requests for progress cannot bring this revision.
    let mut waiting = cache.wait_for(listed + 1);
    assert!(is_pending(&mut waiting).await);
    let later = store.put("elsewhere", "").await;
    let snapshot = waiting.await.unwrap();
    assert_eq!((snapshot.revision(), content(&snapshot)), (later, vec!["quiet/a=1".into()]));

    // A member that may report progress ahead of its events is read instead, and no other is.
    let is_trusted = fairlead_etcd_client::reports_progress_in_order(&client.status().await.unwrap().version);
    let (read, later) = (gate.catch("Range", 0), store.put("elsewhere", "").await);
    let was_read = tokio::select! {
        _ = read => true,
        reached = cache.wait_for(later) => reached.map(|_| false).unwrap(),
    };
    assert_eq!(was_read, !is_trusted);
}

pub(super) async fn missing_permission_stops_a_cache_and_a_campaign(store: &Store) {
    let users = ["user add root:secret", "role add root", "user grant-role root root", "user add app:secret"];
    for command in users.into_iter().chain(["auth enable"]) {
        etcdctl(store, command).await;
    }
    let client = store.client.with_credentials(Credentials::new("app", "secret"));
    let cache = client.cache("denied/");
    let errors = [cache.ready().await.err(), cache.wait_for(1).await.err(), cache.changes().next().await.err()];
    for error in errors.map(Option::unwrap) {
        assert!(matches!(error, Error::CacheStopped(_)) && error.code() == Some(Code::PermissionDenied), "{error:?}");
    }
    let error = client.campaign("denied", "", Duration::from_secs(600)).await.unwrap_err();
    assert_eq!(error.code(), Some(Code::PermissionDenied), "{error}");
}

async fn etcdctl(store: &Store, command: &str) {
    let mut etcdctl = tokio::process::Command::new("etcdctl");
    etcdctl.args(["--endpoints", &store.url, "--dial-timeout=50s", "--command-timeout=50s"]).args(command.split(' '));
    let output = etcdctl.output().await.unwrap();
    assert!(output.status.success(), "{command}: {}", output.stderr.escape_ascii());
}
