//! A running model cluster with an archiver on each member, and what the test knows about its archive.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_destination::Destination;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::cluster::{Cluster, Machine, Process, State, Truth};
use crate::archive::agreement::Wishes;
use crate::archive::metrics::Metrics;
use crate::archive::record::{Record, Retention};
use crate::archive::record_cache;
use crate::archive::task::{Member, Target};
use crate::base::simulated;
use crate::base::time::Time;

pub(super) const INTERVAL: Duration = Duration::from_secs(2);
const BACKUP_INTERVAL: Duration = Duration::from_secs(40);
pub(super) const RETENTION: Retention = Retention { backups: 3, seconds: 120 };
/// Of a member whose flag was forgotten, and of copies.
const SHORT_RETENTION: Retention = Retention { backups: 1, seconds: 1 };

pub(super) struct Run {
    pub(super) process: Arc<Process>,
    pub(super) member: Arc<Member>,
    stopping: CancellationToken,
    task: JoinHandle<()>,
}

/// Where the clusters of one history run.
#[derive(Clone)]
pub(super) struct Ground {
    pub(super) truth: Truth,
    pub(super) archive: Destination,
    pub(super) scratch: Arc<Path>,
    pub(super) members: usize,
    pub(super) recipients: Vec<String>,
}

pub(super) struct Site {
    ground: Ground,
    pub(super) cluster: Arc<Cluster>,
    pub(super) runs: Vec<Option<Run>>,
    pub(super) is_production: bool,
    /// The timeline that it has been copied with.
    inherited: Option<String>,
    /// From when on, and until when, every point must be restorable.
    pub(super) whole_from: Time,
    pub(super) stopped: Option<Time>,
    /// The times that a wrong clock has made doubtful.
    pub(super) doubtful: Vec<(Time, Time)>,
    pub(super) has_lost_files: bool,
}

impl Site {
    pub(super) fn start(ground: &Ground, state: State, is_production: bool) -> Site {
        let machine = |index: usize| {
            let retention = Some(if is_production && index < 2 { RETENTION } else { SHORT_RETENTION });
            // The third member also lacks the key.
            let recipients = if index < 2 { ground.recipients.clone() } else { Vec::new() };
            let (offset, is_up) = Default::default();
            Machine {
                offset,
                is_up,
                wishes: Wishes { retention, recipients, is_plain: false },
                disk: simulated::number(),
                health: Default::default(),
            }
        };
        let cluster = Arc::new(Cluster {
            truth: ground.truth,
            state: Mutex::new(state),
            machines: (0..ground.members).map(machine).collect(),
            scratch: ground.scratch.to_path_buf(),
        });
        let mut site = Site {
            ground: ground.clone(),
            cluster,
            runs: (0..ground.members).map(|_| None).collect(),
            is_production,
            inherited: None,
            whole_from: ground.truth.now().plus(15_000_000),
            stopped: None,
            doubtful: Vec::new(),
            has_lost_files: false,
        };
        (0..ground.members).for_each(|index| site.run(index));
        site.inherited = site.recorded();
        site.cluster.state().elect(0);
        site
    }

    fn recorded(&self) -> Option<String> {
        self.record().map(|it| it.timeline)
    }

    pub(super) fn record(&self) -> Option<Record> {
        let process = Process {
            cluster: self.cluster.clone(),
            index: 0,
            id: 0,
            clock: crate::base::time::clock::Clock::default(),
        };
        record_cache::decode(&crate::archive::host::Host::record(&process))
    }

    /// The timeline that is its own.
    pub(super) fn timeline(&self) -> Option<String> {
        self.recorded().filter(|name| Some(name) != self.inherited.as_ref())
    }

    pub(super) fn run(&mut self, index: usize) {
        let (cluster, id) = (self.cluster.clone(), simulated::number() as u32);
        let process = Arc::new(Process { cluster, index, id, clock: crate::base::time::clock::Clock::default() });
        let (destination, data_dir) = (self.ground.archive.clone(), self.ground.scratch.to_path_buf());
        let member = Arc::new(Member {
            host: process.clone(),
            flags_id: None,
            target: Target { destination, data_dir, can_spare: Arc::new(|_| true) },
            interval: INTERVAL,
            backup_interval: if self.is_production { BACKUP_INTERVAL } else { 4 * INTERVAL },
            wishes: self.cluster.machines[index].wishes.clone(),
            key_file: None,
            metrics: Metrics::register(&prometheus::Registry::new()).unwrap(),
            health: Arc::default(),
        });
        *self.cluster.machines[index].health.lock().unwrap() = member.health.clone();
        self.cluster.machines[index].is_up.store(true, Relaxed);
        let (stopping, running) = (CancellationToken::new(), member.clone());
        let token = stopping.clone();
        let task = tokio::spawn(async move { running.run(&token).await });
        self.runs[index] = Some(Run { process, member, stopping, task });
    }

    pub(super) fn leader(&self) -> Option<&Run> {
        self.runs[self.cluster.state().leader?].as_ref()
    }

    pub(super) async fn end(&mut self, index: usize, is_clean: bool) {
        let Some(Run { stopping, task, .. }) = self.runs[index].take() else { return };
        if is_clean {
            stopping.cancel()
        } else {
            task.abort()
        }
        assert!(!task.await.is_err_and(|it| it.is_panic()));
        self.cluster.machines[index].is_up.store(false, Relaxed);
        self.cluster.state().leader.take_if(|it| *it == index);
    }

    pub(super) async fn end_all(&mut self, is_clean: bool) {
        for index in 0..self.runs.len() {
            self.end(index, is_clean).await;
        }
    }
}
