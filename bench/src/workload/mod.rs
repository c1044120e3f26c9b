//! What is asked of a target, by name.
//!
//! A workload on a *shared* cluster runs on members that serve several workloads one after the other; one on its *own* cluster
//! starts members for itself, since it measures their memory, disk or start, or needs a slow disk. Those whose names begin with
//! `api` ask an apiserver and the others a store.

mod fill;
mod footprint;
mod get;
mod keep_alive;
mod mix;
mod put;
mod range;
mod read_under_writes;
mod restart;
mod scenario;
mod slow_disk;
mod txn;
mod watch;
mod written;

use std::slice;
use std::time::Duration;

use crate::Error;
use crate::closed_loop::Window;
use crate::kube::{self, Ask};
use crate::sample::Sample;
use crate::target::{Running, Target};
use range::Way;
use scenario::{Removal, Scenario};
use watch::{FanOut, Pace};
use written::Puts;

/// How large and how long.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long a repetition counts.
    pub length: Duration,
    /// Members of a cluster.
    pub members: usize,
    /// Keys where memory, disk or a restart is measured; pods of an apiserver. The data of `aged-*` and the other workloads
    /// with a long set-up is in proportion: it has the stated size at 100,000.
    pub keys: u64,
}

impl Settings {
    pub(crate) fn window(&self) -> Window {
        Window { warm: (self.length / 5).min(Duration::from_millis(500)), length: self.length }
    }
}

/// One workload.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Its name.
    pub name: &'static str,
    /// What it does.
    pub about: &'static str,
    /// What its rate and its CPU count.
    pub counted: &'static str,
    how: How,
}

#[derive(Clone, Copy, Debug)]
enum How {
    Put { clients: usize },
    PutAtFollower,
    Get { clients: usize, serializable: bool },
    GetAtFollower,
    Txn { clients: usize },
    Range { clients: usize, way: Way },
    Watch(FanOut),
    KeepAlive,
    Mix,
    ReadUnderWrites,
    SlowDisk,
    Footprint,
    Written(Puts),
    RestartOne,
    Step(Scenario),
    Kube(Ask),
}

const fn workload(name: &'static str, counted: &'static str, how: How, about: &'static str) -> Workload {
    Workload { name, about, counted, how }
}

const fn get(name: &'static str, clients: usize, serializable: bool, about: &'static str) -> Workload {
    workload(name, "get", How::Get { clients, serializable }, about)
}

const fn range(name: &'static str, clients: usize, way: Way, about: &'static str) -> Workload {
    workload(name, "key", How::Range { clients, way }, about)
}

const fn fan_out(name: &'static str, watchers: usize, pace: Pace, about: &'static str) -> Workload {
    workload(name, "event", How::Watch(FanOut { watchers, pace }), about)
}

/// `counted` is empty for a row that is a single time or a ratio.
const fn step(name: &'static str, counted: &'static str, scenario: Scenario, about: &'static str) -> Workload {
    workload(name, counted, How::Step(scenario), about)
}

const fn api(name: &'static str, counted: &'static str, ask: Ask, about: &'static str) -> Workload {
    workload(name, counted, How::Kube(ask), about)
}

/// All workloads, in the order in which they run.
pub const ALL: &[Workload] = &[
    workload("put-1", "put", How::Put { clients: 1 }, "puts of 256 B, 1 client of the leader"),
    workload("put-1-follower", "put", How::PutAtFollower, "puts of 256 B, 1 client of a follower"),
    workload("put-64", "put", How::Put { clients: 64 }, "puts of 256 B, 64 clients"),
    workload("put-256", "put", How::Put { clients: 256 }, "puts of 256 B, 256 clients"),
    get("get-1", 1, false, "linearizable gets, 1 client of the leader"),
    workload("get-1-follower", "get", How::GetAtFollower, "linearizable gets, 1 client of a follower"),
    get("get-64", 64, false, "linearizable gets, 64 clients"),
    get("get-256", 256, false, "linearizable gets, 256 clients"),
    get("get-serializable-1", 1, true, "serializable gets, 1 client"),
    get("get-serializable-64", 64, true, "serializable gets, 64 clients"),
    get("get-serializable-256", 256, true, "serializable gets, 256 clients"),
    workload("txn-1", "txn", How::Txn { clients: 1 }, "updates as Kubernetes sends them, 1 KiB, 1 client"),
    workload("txn-64", "txn", How::Txn { clients: 64 }, "updates as Kubernetes sends them, 1 KiB, 64 clients"),
    workload("txn-256", "txn", How::Txn { clients: 256 }, "updates as Kubernetes sends them, 1 KiB, 256 clients"),
    range("range-reply-1", 1, Way::Reply, "10,000 keys of 1 KiB in one reply, 1 client"),
    range("range-reply-8", 8, Way::Reply, "10,000 keys of 1 KiB in one reply, 8 clients"),
    range("range-pages-1", 1, Way::Pages, "10,000 keys of 1 KiB in pages of 500, 1 client"),
    range("range-pages-8", 8, Way::Pages, "10,000 keys of 1 KiB in pages of 500, 8 clients"),
    range("range-stream-1", 1, Way::Stream, "10,000 keys of 1 KiB by RangeStream, 1 client"),
    range("range-stream-8", 8, Way::Stream, "10,000 keys of 1 KiB by RangeStream, 8 clients"),
    fan_out("watch-100-paced", 100, Pace::PerSecond(50), "100 watchers of 50 puts/s of 256 B"),
    fan_out("watch-100-flat", 100, Pace::FlatOut, "100 watchers of 16 clients that put at full speed"),
    fan_out("watch-1000-paced", 1_000, Pace::PerSecond(50), "1,000 watchers of 50 puts/s of 256 B"),
    fan_out("watch-1000-flat", 1_000, Pace::FlatOut, "1,000 watchers of 16 clients that put at full speed"),
    workload("keep-alive-1000", "renewal", How::KeepAlive, "1,000 clients that keep a lease each alive"),
    workload("kube-mix-64", "request", How::Mix, "64 clients of a Kubernetes-like mix, and a watcher a member"),
    workload("get-under-puts", "get", How::ReadUnderWrites, "linearizable gets of 4 clients while 40 others put"),
    workload("put-slow-disk", "put", How::SlowDisk, "puts of 256 B, 256 clients, each fdatasync held 10 ms"),
    workload("footprint", "put", How::Footprint, "memory, bytes written, disk, and a follower's restart, 1 KiB a key"),
    workload("written-create", "put", How::Written(Puts::Creates), "bytes written: new keys of 1 KiB, scattered"),
    workload("written-update", "put", How::Written(Puts::Updates(10)), "bytes written: ten updates of each key"),
    workload("written-first-update", "put", How::Written(Puts::Updates(1)), "bytes written: one update of each key"),
    workload("restart-one", "put", How::RestartOne, "kill -9 to serving of a cluster of one member"),
    step("aged-lock", "request", Scenario::Aged, "the oldest key of a prefix with 100,000 deleted keys"),
    step("aged-lock-compacted", "request", Scenario::Aged, "the same, 5 s after a physical compaction"),
    step("aged-list-first", "", Scenario::Aged, "the median of the first nine lists of the keys of aged-list"),
    step("aged-list", "list", Scenario::Aged, "1,000 keys of 300 B, each written 300 times"),
    step("aged-list-old", "list", Scenario::Aged, "the same, 150 versions back"),
    step("aged-create", "", Scenario::Aged, "creating 150,000 keys of 4 KiB in random order"),
    step("aged-update", "txn", Scenario::Aged, "200,000 conditional updates of them, 64 clients"),
    step("aged-update-p999", "", Scenario::Aged, "the p99.9 of those updates"),
    step("aged-count", "", Scenario::Aged, "the first count of those keys"),
    step("aged-page-old", "", Scenario::Aged, "the first page of 500 at the revision before the updates"),
    step("aged-delete", "", Scenario::Aged, "deleting their prefix"),
    step("aged-delete-wait", "", Scenario::Aged, "the longest put of another client during that delete"),
    step("delay-put-leader", "put", Scenario::Delayed, "peers 5 ms apart each way: 400 puts/s at the leader"),
    step("delay-put-follower", "put", Scenario::Delayed, "the same at a follower"),
    step(
        "delay-get-leader",
        "get",
        Scenario::Delayed,
        "peers 5 ms apart each way: 400 linearizable gets/s at the leader",
    ),
    step("delay-get-follower", "get", Scenario::Delayed, "the same at a follower"),
    step("delay-put-32-leader", "put", Scenario::Delayed, "peers 5 ms apart each way: 32 clients put at the leader"),
    step("delay-put-32-follower", "put", Scenario::Delayed, "the same at a follower"),
    step("queue-new", "item", Scenario::Queue, "put at the tail, read the first key, delete it; 1 client"),
    step("queue-used", "item", Scenario::Queue, "the same after 100,000 items"),
    step("expiry-all", "", Scenario::Expiry, "10,000 leases of 10 keys expire within a second: until all are gone"),
    step("expiry-wait", "", Scenario::Expiry, "the longest put of another client meanwhile"),
    step("cold-start", "", Scenario::Cold, "start to serving with 150,000 keys of 4 KiB, none in the page cache"),
    step("cold-get", "get", Scenario::Cold, "random gets of 16 clients while the page cache is evicted"),
    step("cold-page", "key", Scenario::Cold, "pages of 500 from a random key while the page cache is evicted"),
    step("cold-list", "", Scenario::Cold, "a start and a list of all keys together, none in the page cache"),
    step("pods-mix-rate", "request", Scenario::Pods, "five minutes of a Kubernetes mix with real objects, 64 clients"),
    step("pods-mix-worst", "request", Scenario::Pods, "its worst second"),
    step("pods-mix-p999", "", Scenario::Pods, "its p99.9"),
    step("archive-put-off", "put", Scenario::ArchivePuts, "puts of 256 B, 64 clients, without an archive"),
    step("archive-put-on", "put", Scenario::ArchivePuts, "the same with --archive-to a directory"),
    step("archive-put-ratio", "", Scenario::ArchivePuts, "the rate with the archive, divided by the rate without"),
    step("archive-restore-small", "", Scenario::ArchiveRestore, "a restore from an archive of 40,000 puts of 4 KiB"),
    step("archive-restore-large", "", Scenario::ArchiveRestore, "the same with ten times the puts"),
    step("archive-restore-ratio", "", Scenario::ArchiveRestore, "its peak memory, divided by that of the small one"),
    step("upkeep-idle", "", Scenario::Upkeep, "three empty members for 4 times --seconds"),
    step(
        "upkeep-catch-up",
        "",
        Scenario::Upkeep,
        "a member that missed 100,000 puts of 3 kB, until it serves the last",
    ),
    step("upkeep-list", "", Scenario::Upkeep, "those 100,000 keys in pages of 10,000"),
    step("upkeep-snapshot", "", Scenario::Upkeep, "a snapshot of 500 MB streamed to a client"),
    step("upkeep-status", "", Scenario::Upkeep, "Status, repeated"),
    step("upkeep-alarm", "", Scenario::Upkeep, "the list of alarms, repeated"),
    step("upkeep-downgrade", "", Scenario::Upkeep, "the validation of a downgrade, repeated"),
    step("upkeep-hash", "", Scenario::Upkeep, "Hash of 500 MB"),
    step("upkeep-hash-kv", "", Scenario::Upkeep, "HashKV of 500 MB"),
    step("upkeep-compact", "", Scenario::Upkeep, "a physical compaction while the 100,000 values are live"),
    step("upkeep-defragment", "", Scenario::Upkeep, "Defragment of the leader"),
    step("upkeep-move-leader", "", Scenario::Upkeep, "MoveLeader"),
    step("updated-watch", "", Scenario::Updated, "a watch of a quiet prefix resumes over 350,000 writes of 4 KiB"),
    step("updated-compact", "", Scenario::Updated, "a physical compaction of 200,000 updates of 150,000 keys"),
    step("big-compact", "", Scenario::Big, "the first physical compaction of 500,000 live keys of 4 kB"),
    step("big-delete-half", "", Scenario::Big, "one request deletes half of those keys"),
    step("cost-count-restart", "", Scenario::Cost, "the first count of 80,000 keys after a restart"),
    step("cost-start-count", "", Scenario::Cost, "that restart and that count together"),
    step("cost-revoke-restart", "", Scenario::Cost, "revoking a lease of 80,000 keys of 800 B after a restart"),
    step("cost-count-old", "", Scenario::Cost, "a count at the revision before a tenth of the keys was replaced"),
    step("cost-hash-kv", "", Scenario::Cost, "HashKV of 80,000 keys of 800 B and as many of 3 kB"),
    step("cost-compact-live", "", Scenario::Cost, "a physical compaction of 80,000 live values of 3 kB"),
    step("cost-delete-compacted", "", Scenario::Cost, "deleting 80,000 compacted values of 800 B"),
    step("wide-count", "request", Scenario::Wide, "a count of 100 keys"),
    step("wide-txn-counts", "request", Scenario::Wide, "a Txn of 128 counts of 100 keys"),
    step("wide-txn-put-count", "request", Scenario::Wide, "a Txn of a put and a count of 10,000 keys"),
    step("wide-lease-keys-few", "request", Scenario::Wide, "TimeToLive with 10 keys"),
    step("wide-lease-keys-many", "request", Scenario::Wide, "TimeToLive with 1,000 keys"),
    step("wide-resume-few", "watcher", Scenario::Wide, "100 watches of one key resume on one stream"),
    step("wide-resume-many", "watcher", Scenario::Wide, "the same with 1,000"),
    step("wide-progress", "request", Scenario::Wide, "a put and a progress request beside 10,000 watches"),
    step("file-status-small", "", Scenario::File, "snapshot status of 100 keys of 1 KiB"),
    step("file-restore-small", "", Scenario::File, "snapshot restore of that file"),
    step("file-status-large", "", Scenario::File, "snapshot status of 50,000 keys of 1 KiB"),
    step("file-restore-large", "", Scenario::File, "snapshot restore of that file"),
    step(
        "stored-pods-create",
        "txn",
        Scenario::StoredPods,
        "one member: creating 100,000 realistic pods of 6 kB, 64 clients",
    ),
    step(
        "stored-pods-compact-live",
        "",
        Scenario::StoredPods,
        "a compaction of those pods, all live, until its disk is free",
    ),
    step(
        "stored-pods-update",
        "txn",
        Scenario::StoredPods,
        "20,000 of those pods go through five versions, 64 clients",
    ),
    step(
        "stored-pods-compact-load",
        "",
        Scenario::StoredPods,
        "a compaction of those versions under that load, until its disk is free",
    ),
    step(
        "stored-pods-rate-ratio",
        "",
        Scenario::StoredPods,
        "the update rate during that compaction, divided by the rate before",
    ),
    step(
        "stored-pods-disk",
        "",
        Scenario::StoredPods,
        "the state on disk per live byte of pods, compacted but not defragmented",
    ),
    step("stored-pods-list", "", Scenario::StoredPods, "all of those pods in pages of 10,000"),
    step("stored-pods-get", "get", Scenario::StoredPods, "linearizable gets of random pods, 64 clients"),
    step("mass-delete", "", Scenario::Mass(Removal::Delete), "one request deletes 1,000,000 watched keys"),
    step("mass-revoke", "", Scenario::Mass(Removal::Revoke), "revoking the lease of 1,000,000 watched keys"),
    api("api-lease-64", "renewal", Ask::RenewLease { clients: 64 }, "64 clients that renew a Lease each"),
    api("api-get-pod", "get", Ask::GetPod { clients: 16 }, "gets of a pod, 16 clients"),
    api("api-list-json", "list", Ask::List(kube::Way::Json), "all pods in one response, JSON, 1 client"),
    api("api-list-protobuf", "list", Ask::List(kube::Way::Protobuf), "all pods in one response, protobuf, 1 client"),
    api("api-list-table", "list", Ask::List(kube::Way::Table), "all pods as a Table in pages of 500, 1 client"),
    api("api-list-stream", "list", Ask::List(kube::Way::Stream), "all pods as events, 1 client"),
    api("api-create-pod", "create", Ask::CreatePod { clients: 16 }, "creations of a pod of 4.7 kB, 16 clients"),
    api("api-watch-100", "event", Ask::Watch { watchers: 100 }, "100 watchers of a client that updates at full speed"),
    api(
        "api-watch-1000",
        "event",
        Ask::Watch { watchers: 1_000 },
        "1,000 watchers of a client that updates at full speed",
    ),
    api("api-footprint", "create", Ask::Footprint, "start, memory idle, and memory with all pods"),
];

/// The workloads for all these targets whose names are these or begin with them, in the order of [`ALL`]; all for none.
///
/// # Errors
/// When a name is none's, or apiservers are to be compared with stores.
pub fn chosen(names: &[String], targets: &[Target]) -> Result<Vec<&'static Workload>, Error> {
    let apiservers = targets.iter().filter(|target| target.is_apiserver()).count();
    if apiservers != 0 && apiservers != targets.len() {
        return Err(Error::Unable("an apiserver and a store have no workload in common".to_owned()));
    }
    let all = || ALL.iter().filter(|workload| workload.is_for_apiservers() == (apiservers != 0));
    let wanted = |workload: &&Workload, name: &String| {
        workload.name == name || ALL.iter().all(|other| other.name != name) && workload.name.starts_with(name.as_str())
    };
    if let Some(name) = names.iter().find(|name| !all().any(|workload| wanted(&workload, name))) {
        return Err(Error::Workload { name: name.clone() });
    }
    let is_chosen = |workload: &&Workload| names.is_empty() || names.iter().any(|name| wanted(workload, name));
    Ok(all().filter(is_chosen).collect())
}

impl Workload {
    /// Whether it asks an apiserver, and no store.
    pub(crate) fn is_for_apiservers(&self) -> bool {
        matches!(self.how, How::Kube(_))
    }

    /// The scenario of which it is a step.
    pub(crate) fn scenario(&self) -> Option<Scenario> {
        if let How::Step(scenario) = self.how { Some(scenario) } else { None }
    }

    /// Whether it is one closed loop of like operations, whose work the meter can count.
    pub(crate) fn is_closed_loop(&self) -> bool {
        let is_at_follower = matches!(self.how, How::PutAtFollower | How::GetAtFollower);
        is_at_follower || matches!(self.how, How::Put { .. } | How::Get { .. } | How::Txn { .. } | How::Range { .. })
    }

    /// Whether it starts members of its own.
    pub(crate) fn needs_own(&self) -> bool {
        match self.how {
            How::Kube(ask) => matches!(ask, Ask::Footprint),
            how => matches!(how, How::SlowDisk | How::Footprint | How::Written(_) | How::RestartOne),
        }
    }

    /// One repetition on members that run.
    pub(crate) async fn measure(&self, target: &Running, settings: &Settings) -> Result<Sample, Error> {
        let window = settings.window();
        match self.how {
            How::Put { clients } => put::measure(target, &target.endpoints, clients, window).await,
            How::PutAtFollower => put::measure(target, slice::from_ref(target.follower()?), 1, window).await,
            How::Get { clients, serializable } => {
                get::measure(target, &target.endpoints, clients, serializable, window).await
            }
            How::GetAtFollower => get::measure(target, slice::from_ref(target.follower()?), 1, false, window).await,
            How::Txn { clients } => txn::measure(target, clients, window).await,
            How::Range { clients, way } => range::measure(target, clients, way, window).await,
            How::Watch(fan_out) => watch::measure(target, fan_out, window.length).await,
            How::KeepAlive => keep_alive::measure(target, window).await,
            How::Mix => mix::measure(target, window).await,
            How::ReadUnderWrites => read_under_writes::measure(target, window).await,
            How::Kube(ask) => ask.measure(target, settings).await,
            How::SlowDisk => slow_disk::measure(target, window).await,
            How::Footprint => footprint::measure(target, settings.keys).await,
            How::Written(puts) => written::measure(target, settings.keys, puts).await,
            How::RestartOne => restart::measure(target, settings).await,
            How::Step(_) => Err(Error::Unable("it starts members of its own".to_owned())),
        }
    }

    /// One repetition on members started for it.
    pub(crate) async fn on_own(&self, target: &Target, settings: &Settings) -> Result<Sample, Error> {
        if !target.is_program() {
            return Err(Error::Unable(
                "the workload starts its own members, but this target is already running".to_owned(),
            ));
        }
        let running = match self.how {
            How::SlowDisk => target.start(settings.members, slow_disk::wrapper()?).await?,
            How::RestartOne => target.start(1, Vec::new()).await?,
            _ => target.start(settings.members, Vec::new()).await?,
        };
        let sample = self.measure(&running, settings).await;
        running.end().await?;
        sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workload_has_a_name_of_its_own() {
        let names: std::collections::BTreeSet<_> = ALL.iter().map(|workload| workload.name).collect();
        assert_eq!(names.len(), ALL.len());
    }

    #[test]
    fn workloads_are_chosen_by_name_or_by_its_beginning() {
        let names = |asked: &[&str]| -> Vec<&str> {
            let asked: Vec<String> = asked.iter().map(|name| (*name).to_owned()).collect();
            chosen(&asked, &[]).unwrap().iter().map(|workload| workload.name).collect()
        };
        assert_eq!(names(&["put-1"]), ["put-1"]);
        assert_eq!(names(&["watch-1000", "put-6"]), ["put-64", "watch-1000-paced", "watch-1000-flat"]);
        assert_eq!(names(&[]).len(), ALL.iter().filter(|workload| !workload.name.starts_with("api")).count());
        for wrong in ["nothing", "api-get-pod"] {
            chosen(&["put".to_owned(), wrong.to_owned()], &[]).expect_err(wrong);
        }
    }
}
