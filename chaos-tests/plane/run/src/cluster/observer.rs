//! Records every revision of the store under `/registry/`, and keeps the current objects.
//!
//! Each member is watched, and the first to deliver a revision wins, so a member that is paused or cut off delays nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::{Client, Options, Update, kv, mvccpb};
use fairlead_plane_history::{Change, Event, Key, Object, Restore, lock};
use fairlead_plane_proxy::{decode, digest, stored_content};
use fairlead_plane_workload::FLOOD_KEYS;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Recorder;
use crate::Error;
use crate::error::During as _;

/// A key that is watched and holds no object.
const BARRIER: &str = "/registry/ranges/chaos-barrier";
/// Where a fault stores bytes that are no object. Its changes are not recorded.
pub(crate) const UNDECODABLE_KEY: &str = "/registry/namespaces/chaos-undecodable";
const SYNC_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The store's objects at a revision.
#[derive(Clone, Default)]
pub struct State {
    /// The last revision seen.
    pub revision: u64,
    /// The objects at that revision.
    pub objects: BTreeMap<Key, Object>,
}

/// Follows the store until it is dropped.
pub struct Observer {
    /// For all members.
    pub client: Client,
    recorder: Recorder,
    state: Arc<Mutex<State>>,
    watches: tokio::sync::Mutex<JoinSet<()>>,
}

impl Observer {
    /// Starts to watch the members at these URLs.
    pub async fn start(members: Vec<String>, recorder: Recorder) -> Result<Observer, Error> {
        let client = Client::connect(members, Options::default()).during("connect to the store")?;
        let observer = Observer { client, recorder, state: Arc::default(), watches: tokio::sync::Mutex::default() };
        observer.resume().await;
        Ok(observer)
    }

    /// The objects, as last recorded.
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Starts the watches after the last revision seen.
    pub(crate) async fn resume(&self) {
        let mut watches = self.watches.lock().await;
        for member in self.client.endpoints().filter_map(|endpoint| self.client.only(endpoint)) {
            watches.spawn_boxed(follow(member, Arc::clone(&self.state), self.recorder.clone()));
        }
    }

    pub(crate) async fn suspend(&self) {
        self.watches.lock().await.shutdown().await;
    }

    /// Calls `begin`, and records the last change of each stored object before any later change.
    pub(crate) async fn record_again(&self, begin: &dyn Fn() -> Result<(), Error>) -> Result<(), Error> {
        self.sync().await?;
        self.suspend().await;
        let mut stored = self.client.range(kv::prefix("/registry/")).await.during("read the store's objects")?;
        stored.kvs.sort_by_key(|kv| kv.mod_revision);
        let puts = stored.kvs.into_iter().map(|kv| mvccpb::Event { kv: Some(kv), ..mvccpb::Event::default() });
        begin()?;
        let mut state = State::default();
        apply(&mut state, &Vec::from_iter(puts), &self.recorder);
        *self.state() = State { revision: stored.header.unwrap_or_default().revision.unsigned_abs(), ..state };
        self.resume().await;
        Ok(())
    }

    /// Records a restore of `backup`, while the watches are suspended.
    pub(crate) fn rewind(&self, backup: State, bump: u64) {
        let resumes_at = backup.revision + bump;
        self.recorder.record(Restore { revision: backup.revision, resumes_at });
        *self.state() = State { revision: resumes_at, ..backup };
    }

    /// Waits until everything that was written before the call is recorded.
    pub async fn sync(&self) -> Result<u64, Error> {
        let sync = async {
            let revision = loop {
                match self.client.put(kv::put(BARRIER, "")).await {
                    Ok(response) => break response.header.unwrap_or_default().revision.unsigned_abs(),
                    Err(_) => sleep(RETRY_AFTER).await,
                }
            };
            while self.state().revision < revision {
                sleep(RETRY_AFTER / 10).await;
            }
            revision
        };
        timeout(SYNC_WITHIN, sync).await.during("follow the store's revisions")
    }
}

async fn follow(member: Client, state: Arc<Mutex<State>>, recorder: Recorder) {
    loop {
        let next = lock(&state).revision + 1;
        let mut watch = member.watch(kv::watch_prefix("/registry/").from(next.cast_signed()));
        while let Ok(update) = watch.next().await {
            if let Update::Events { events, .. } = update {
                apply(&mut lock(&state), &events, &recorder);
            }
        }
        sleep(RETRY_AFTER).await;
    }
}

fn apply(state: &mut State, events: &[mvccpb::Event], recorder: &Recorder) {
    let seen = state.revision;
    for event in events {
        let Some(kv) = event.kv.as_ref().filter(|kv| kv.mod_revision.unsigned_abs() > seen) else { continue };
        let revision = kv.mod_revision.unsigned_abs();
        state.revision = revision;
        if kv.key.starts_with(FLOOD_KEYS.as_bytes()) || kv.key == UNDECODABLE_KEY.as_bytes() {
            continue;
        }
        let Some(key) = Key::from_store_path(&String::from_utf8_lossy(&kv.key)) else { continue };
        if event.r#type() == EventType::Delete {
            state.objects.remove(&key);
            recorder.record(Change { revision, deleted: true, object: Object { key, ..Object::default() } });
            continue;
        }
        match decode(&kv.value) {
            Ok(stored) => {
                let object = Object { key: key.clone(), rv: revision, ..digest(&stored) };
                state.objects.insert(key, object.clone());
                recorder.record_with(&Change { revision, deleted: false, object }.into(), &stored_content(&stored));
            }
            Err(error) => recorder.record(Event::Doubt(format!("cannot decode {key} at revision {revision}: {error}"))),
        }
    }
}
