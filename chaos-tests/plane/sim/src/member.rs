//! A member of the store, with its log and its state in memory. Both outlive its process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use fairlead_errors::chain;
use fairlead_store::base::config::{Config, InitialCluster, Url};
use fairlead_store::storage::engine::mem::MemEngine;
use fairlead_store::storage::engine::{self, Engine};
use fairlead_store::storage::log::{self, Disk, MemDisk};
use fairlead_store::{Seams, Store};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) fn name(index: usize) -> String {
    format!("store-{}", index + 1)
}

pub(crate) fn client_url(index: usize) -> String {
    format!("http://127.0.0.1:{}", 2379 + 10 * index)
}

fn peer_url(index: usize) -> String {
    format!("http://127.0.0.1:{}", 2380 + 10 * index)
}

pub(crate) struct Member {
    config: Config,
    disk: RefCell<MemDisk>,
    /// By directory. Installing a snapshot opens another.
    engines: Arc<Mutex<BTreeMap<PathBuf, Arc<MemEngine>>>>,
}

impl Member {
    pub(crate) fn new(index: usize, count: usize, directory: &Path) -> anyhow::Result<Member> {
        let peers: Vec<String> = (0..count).map(|index| format!("{}={}", name(index), peer_url(index))).collect();
        let (client, peer) = (vec![Url::parse(&client_url(index))?], vec![Url::parse(&peer_url(index))?]);
        let config = Config {
            name: name(index),
            data_dir: directory.join(name(index)),
            listen_client_urls: client.clone(),
            advertise_client_urls: client,
            listen_peer_urls: peer.clone(),
            initial_advertise_peer_urls: peer,
            initial_cluster: InitialCluster::parse(&peers.join(","))?,
            ..Config::default()
        };
        config.validate()?;
        Ok(Member { config, disk: RefCell::new(MemDisk::new(true)), engines: Arc::default() })
    }

    /// For a member that stays alone and is never restarted. Raft's timer is most of what it would do while idle.
    pub(crate) fn with_slow_timer(mut self) -> Member {
        self.config.heartbeat_interval *= 50;
        self.config.election_timeout *= 50;
        self
    }

    /// The member's process.
    pub(crate) fn main(&self, stop: CancellationToken) -> impl Future<Output = Result<(), String>> + use<> {
        let (config, disk, engines) = (self.config.clone(), self.disk.borrow().clone(), Arc::clone(&self.engines));
        // Where a real member would abort its process.
        let (abort, mut aborted) = mpsc::channel(1);
        let abort_log = abort.clone();
        let seams = Seams {
            disk: Some(Arc::new(move |directory, _| {
                // An empty directory would mean that the log is lost.
                std::fs::write(directory.join("IN-MEMORY"), "")?;
                Ok(Arc::new(disk.clone()) as Arc<dyn Disk>)
            })),
            engine: Some(Arc::new(move |directory| {
                let mut engines = engines.lock().unwrap_or_else(PoisonError::into_inner);
                engines.retain(|directory, _| directory.exists());
                let failed = |error: std::io::Error| engine::Error::Io { operation: "open", reason: error.to_string() };
                std::fs::create_dir_all(directory).map_err(failed)?;
                let engine = engines.entry(directory.to_owned()).or_insert_with(|| Arc::new(MemEngine::new()));
                Ok(Arc::clone(engine) as Arc<dyn Engine>)
            })),
            log: log::Config {
                drive: log::Drive::Task,
                fatal: Arc::new(move |error| drop(abort_log.try_send(chain(error)))),
                ..log::Config::default()
            },
            end: Arc::new(move |reason| drop(abort.try_send(reason.to_owned()))),
            ..Seams::real()
        };
        async move {
            let run = async { Store::build(config, seams).await?.run(stop).await };
            tokio::select! {
                result = run => result.map_err(|error| chain(&error)),
                Some(reason) = aborted.recv() => Err(reason),
            }
        }
    }

    /// Ends the process by `kill`, so that its destructors change nothing. The state falls back to its last flush, which half
    /// of the time is now. Without power the log loses some of what was not synced.
    pub(crate) fn crash(&self, has_power: bool, kill: impl FnOnce()) {
        self.disk.replace_with(|disk| if has_power { disk.kill() } else { disk.power_cut(rand::random()) });
        kill();
        for engine in self.engines.lock().unwrap_or_else(PoisonError::into_inner).values() {
            if rand::random() {
                engine.flush().expect("an engine in memory can be flushed");
            }
            engine.crash();
        }
    }
}
