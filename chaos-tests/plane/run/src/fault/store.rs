//! Faults at and below the link between apiservers and store: frozen caches, flipped fields, restores, and the store's own.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use fairlead_chaos_tests::cluster::proxy::{LinkState, Links};
use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::{Planned, Role};
use fairlead_etcd_client::{Txn, compare, kv};
use fairlead_plane_history::{Facts, Object};
use futures::future::join;
use tokio::time::{Instant, sleep};

use super::{Active, EFFECT_WITHIN, no_effect};
use crate::cluster::{State, matches};
use crate::error::During as _;
use crate::{Cluster, Error};

/// How often a backup is saved until no write has come between it and the recorded state.
const BACKUP_ATTEMPTS: usize = 10;
/// 100 Mbit/s.
const BYTES_PER_SECOND: u32 = 12_500_000;

/// In a witness, before the milliseconds that a delay really took.
const MEASURED: &str = "; the mean time in ms was ";

/// Holds everything between some apiservers and the store, until it is dropped.
struct Cut<'a> {
    links: &'a Links,
    fault: u64,
}

impl<'a> Cut<'a> {
    fn new(active: &Active<'a>, apiservers: &str) -> Cut<'a> {
        impose(active.cluster, active.id, apiservers, LinkState::Hold);
        Cut { links: active.cluster.store().links(), fault: active.id }
    }
}

fn impose(cluster: &Cluster, id: u64, apiservers: &str, state: LinkState) {
    let store = cluster.store();
    for apiserver in cluster.components().iter().filter(|it| matches(apiservers, it.name())) {
        for member in store.members() {
            store.links().impose(id, apiserver.name(), member.name(), state);
            store.links().impose(id, member.name(), apiserver.name(), state);
        }
    }
}

/// Limits all connections of the apiservers for the rest of the run. That is no fault, so it excuses nothing.
pub(super) fn limit_bandwidth(cluster: &Cluster) {
    impose(cluster, cluster.recorder().next_id(), "apiserver-*", LinkState::Rate(BYTES_PER_SECOND));
    cluster.proxy().limit_bandwidth(BYTES_PER_SECOND);
}

impl Drop for Cut<'_> {
    fn drop(&mut self) {
        self.links.lift(self.fault);
    }
}

pub(super) async fn freeze_cache(active: &Active<'_>) -> Result<String, Error> {
    let held = || active.cluster.store().links().counts(|_, to| matches(&active.target, to)).held;
    let before = held();
    let _cut = Cut::new(active, &active.target);
    Ok(format!("data from the store was held {} times", active.stay(|| held() - before).await?))
}

pub(super) async fn delay(active: &Active<'_>, round_trip_ms: u64) -> Result<String, Error> {
    let links = active.cluster.store().links();
    let (before, _lifted) = (links.delays(), Cut { links, fault: active.id });
    impose(active.cluster, active.id, "apiserver-*", LinkState::Delay(Duration::from_millis(round_trip_ms) / 2));
    let mean_ms = || links.delays().mean_since(before).map_or(0, |one_way| (2 * one_way).as_millis() as u64);
    Ok(format!("round trips to the store were delayed{MEASURED}{}", active.stay(mean_ms).await?))
}

/// The time that a fault's witness has measured, if any.
pub(crate) fn measured_ms(witness: &str) -> Option<u64> {
    witness.rsplit_once(MEASURED)?.1.parse().ok()
}

pub(super) async fn inject(active: &Active<'_>, on: Role, spec: &Spec) -> Result<String, Error> {
    if let (Ok(member), Spec::Kill) = (active.cluster.store().member(&active.target), spec) {
        let status = member.kill().await.during("kill a member")?;
        active.stay(|| 1).await?;
        member.start().await.during("start a member")?;
        return Ok(format!("{} ended, {status}", member.name()));
    }
    let planned = Planned { number: active.id, at_ms: 0, for_ms: active.step.for_ms, on, fault: spec.clone() };
    let nested = active.run_nested();
    let measured = join(active.cluster.host().inject(&planned), nested).await.0.map_err(Error::Harness)?;
    let measured = measured.map(|ms| format!("{MEASURED}{ms}")).unwrap_or_default();
    Ok(format!("witnessed as fault {} of the store's history{measured}", active.id))
}

pub(super) async fn flip_owner(active: &Active<'_>) -> Result<String, Error> {
    let is_fit = |object: &&Object| {
        object.deleted_at.is_none()
            && object.controller().is_some_and(|owner| owner.kind == "ReplicaSet")
            && matches!(&object.facts, Facts::Pod(pod) if pod.ready)
    };
    let deadline = Instant::now() + EFFECT_WITHIN;
    while Instant::now() < deadline {
        let pod = active.cluster.observer.state().objects.values().find(is_fit).cloned();
        if let Some(pod) = pod
            && flip(active.cluster, &pod).await?
        {
            active.stay(|| 1).await?;
            return Ok(format!("the owner's UID of {} was changed in the store", pod.key));
        }
        sleep(EFFECT_WITHIN / 100).await;
    }
    Err(no_effect("no ReplicaSet has a ready pod"))
}

/// Changes the first character of the owner's UID in the stored bytes, and returns whether the pod was still the same.
async fn flip(cluster: &Cluster, pod: &Object) -> Result<bool, Error> {
    let (client, key) = (&cluster.observer.client, format!("/registry/{}", pod.key));
    let stored = client.range(kv::key(key.clone())).await.during("read a pod")?.kvs;
    let (Some(stored), Some(owner)) = (stored.first(), pod.controller()) else { return Ok(false) };
    let mut value = stored.value.to_vec();
    for (at, _) in stored.value.windows(owner.uid.len()).enumerate().filter(|(_, it)| *it == owner.uid.as_bytes()) {
        value[at] = if value[at] == b'0' { b'1' } else { b'0' };
    }
    let unchanged = compare::mod_revision(key.clone()).equals(pod.rv.cast_signed());
    let txn = Txn::new().when(unchanged).then(kv::put(key, value)).build();
    Ok(client.txn(txn).await.during("write a pod")?.succeeded)
}

/// The apiservers are cut off while the backup is saved and restored, so that the history knows exactly what is undone.
pub(super) async fn restore(active: &Active<'_>, bump: u64) -> Result<String, Error> {
    let (cluster, observer) = (active.cluster, &active.cluster.observer);
    // The store's checkers cannot follow a restore that they have not recorded themselves.
    cluster.host().conclude().await?;
    let file = cluster.dir().join(format!("backup-{}.db", active.id));
    let cut = Cut::new(active, "apiserver-*");
    let backup = save(cluster, &file).await?;
    drop(cut);
    active.stay(|| (observer.state().revision - backup.revision).saturating_sub(1)).await?;

    let _cut = Cut::new(active, "apiserver-*");
    let (from, to) = (quiet_revision(cluster).await?, backup.revision);
    observer.suspend().await;
    observer.rewind(backup, bump);
    cluster.host().restore(&file, bump).await.map_err(Error::Harness)?;
    observer.resume().await;
    Ok(format!("the store went back from revision {from} to {to}"))
}

/// Waits until writes that were under way have ended.
async fn quiet_revision(cluster: &Cluster) -> Result<u64, Error> {
    let mut last = cluster.observer.sync().await?;
    for _ in 0..BACKUP_ATTEMPTS {
        let next = cluster.observer.sync().await?;
        if next == last + 1 {
            return Ok(next);
        }
        last = next;
    }
    Err(Error::Harness("somebody writes to the store although the apiservers are cut off".to_owned()))
}

async fn save(cluster: &Cluster, path: &Path) -> Result<State, Error> {
    let client = &cluster.observer.client;
    let member = client.endpoints().find_map(|endpoint| client.only(endpoint)).unwrap_or_else(|| client.clone());
    for _ in 0..BACKUP_ATTEMPTS {
        quiet_revision(cluster).await?;
        let state = cluster.observer.state().clone();
        // After a linearizable read the member has applied everything.
        member.range(kv::key("/")).await.during("read from the store")?;
        let mut file = std::fs::File::create(path).during(format_args!("create {}", path.display()))?;
        let mut snapshot = member.snapshot().await.during("save a backup")?;
        while let Some(chunk) = snapshot.next().await.during("save a backup")? {
            file.write_all(&chunk.blob).during(format_args!("write {}", path.display()))?;
        }
        if cluster.observer.sync().await? == state.revision + 1 {
            return Ok(state);
        }
    }
    Err(Error::Harness("every backup was overtaken by a write".to_owned()))
}
