//! What an operator does to a running cluster: membership changes, auth changes, and the backup for a restore; and incidents.
//!
//! Real processes and the simulation share these scripts; [`Hosts`] is all that differs. A script retries through whatever
//! other faults do, so it may outlast them: the heal phase waits for it. Scripts of one kind run one after the other. Every
//! call is recorded as [`crate::history::admin`] describes.
//! Does not: replace the cluster for a restore (the run does, between two [`Epoch`]s).

mod auth;
mod call;
mod incident;
mod members;
mod restore;
mod users;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::FutureExt as _;
use tokio::sync::Mutex;
use tokio::time::timeout;

pub(crate) use call::{note_json, until_serving};
pub(crate) use incident::{Holder, hosts};
#[cfg(feature = "simulation")]
pub(crate) use restore::Restore;
pub(crate) use restore::{Epoch, epochs};

use self::hosts::Hosts;
use crate::fault::Spec;
use crate::history::{FaultStep, Figures};
use crate::record::Recorder;
use crate::traffic::etcd::backup::Saved;
use crate::traffic::etcd::{Lull, Seat};

/// How long a script may take beyond its planned time, once it is its turn.
const SCRIPT_WITHIN: Duration = Duration::from_secs(90);

/// The members' processes, disks and links. Members are named by their index, from 0.
#[tonic::async_trait]
pub(crate) trait Machines: Sync {
    /// Two peer URLs that both lead to an address. A member's own address has its index.
    fn peer_urls(&self, address: usize) -> [String; 2];
    /// Whether a new member can take the address of one that is gone.
    fn can_reuse_addresses(&self) -> bool;
    /// Makes later starts of a spare member join an existing cluster.
    fn prepare_join(&self, member: usize, address: usize, initial_cluster: &str);
    /// Starts a member, unless it runs or another fault keeps it down.
    async fn start(&self, member: usize) -> anyhow::Result<()>;
    /// Kills a member. Returns whether it was running.
    async fn stop(&self, member: usize) -> anyhow::Result<bool>;
    /// Deletes the data of a member that is stopped.
    async fn wipe(&self, member: usize) -> anyhow::Result<()>;
    /// Cuts the links between these members and all others, under the number of a fault.
    fn isolate(&self, fault: u64, members: &[usize]);
    /// Undoes [`Machines::isolate`].
    fn reconnect(&self, fault: u64, members: &[usize]);
}

/// The state that the scripts of one run share.
pub(crate) struct Operator {
    recorder: Arc<Recorder>,
    /// All members, spares included.
    seats: Vec<Seat>,
    lull: Lull,
    seed: u64,
    /// Where backups go.
    directory: PathBuf,
    membership: Mutex<members::State>,
    auth: Mutex<auth::State>,
    backup: Mutex<Option<Saved>>,
    /// Whether an incident was not completed, and may have left the cluster unable to serve.
    incident_failed: Mutex<bool>,
}

impl Operator {
    pub(crate) fn new(
        recorder: Arc<Recorder>,
        seats: Vec<Seat>,
        lull: Lull,
        seed: u64,
        directory: PathBuf,
    ) -> Operator {
        let membership = Mutex::new(members::State::new(seats.len()));
        Operator {
            recorder,
            seats,
            lull,
            seed,
            directory,
            membership,
            auth: Mutex::default(),
            backup: Mutex::default(),
            incident_failed: Mutex::default(),
        }
    }

    /// Runs the script of a fault and records the fault from `applied` to `healed`.
    ///
    /// # Errors
    /// Why it was not completed, which is also recorded.
    pub(crate) async fn perform(
        &self,
        machines: &impl Hosts,
        number: u64,
        operation: &Spec,
        time: Duration,
    ) -> Result<(), String> {
        let done = match operation {
            Spec::Auth => {
                let mut state = self.auth.lock().await;
                self.script(number, time, auth::change_for(self, &mut state, number, time)).await
            }
            Spec::Restore { .. } => self.script(number, time, restore::save_backup(self, number)).await,
            _ if operation.is_incident() => self.incident(machines, number, operation, time).await,
            _ => {
                let mut state = self.membership.lock().await;
                self.script(number, time, members::change(self, machines, &mut state, number, operation)).await
            }
        };
        let done = done.map_err(|error| format!("{error:#}"));
        match &done {
            Ok(figures) => self.recorder.fault(number, FaultStep::Witnessed { figures: figures.clone() }),
            Err(why) => self.recorder.fault(number, FaultStep::Missed { why: why.clone() }),
        }
        self.recorder.fault(number, FaultStep::Healed { figures: Figures::new() });
        done.map(drop)
    }

    /// Runs an incident, after the scripts that began before it and with no membership change beside it.
    async fn incident(
        &self,
        hosts: &dyn Hosts,
        number: u64,
        incident: &Spec,
        time: Duration,
    ) -> anyhow::Result<Figures> {
        let mut failed = self.incident_failed.lock().await;
        ensure!(!*failed, "an earlier incident was not completed");
        *failed = true;
        drop(self.auth.lock().await);
        let mut membership = self.membership.lock().await;
        incident::settle(self).await?;
        let mut play = incident::play(self, hosts, number, incident, time).boxed();
        if incident.needs_learner() {
            play = members::with_learner(self, hosts, &mut membership, number, play).boxed();
        }
        let played = self.script(number, time, play).await;
        hosts.lift(number).await?;
        *failed = played.is_err();
        played
    }

    async fn script(
        &self,
        number: u64,
        time: Duration,
        script: impl Future<Output = anyhow::Result<Figures>>,
    ) -> anyhow::Result<Figures> {
        self.recorder.fault(number, FaultStep::Applied { members: Vec::new(), figures: Figures::new() });
        timeout(time + SCRIPT_WITHIN, script).await.context("the cluster did not complete the change")?
    }

    /// Stops the clients of the auth workload.
    pub(crate) async fn stop_clients(&self) {
        self.auth.lock().await.stop_clients().await;
    }

    /// Records the member list and the auth state of every voter, if a script has changed them. What is missing makes the
    /// checkers inconclusive.
    pub(crate) async fn audit(&self) {
        members::audit(self, &*self.membership.lock().await).await;
        auth::audit(self, &*self.auth.lock().await).await;
    }

    fn voters(&self) -> Vec<&Seat> {
        self.seats.iter().filter(|seat| seat.standing.is_voter()).collect()
    }

    /// The voter whose turn it is.
    fn voter(&self, turn: usize) -> anyhow::Result<&Seat> {
        let voters = self.voters();
        voters.get(turn % voters.len().max(1)).copied().context("no voter is left")
    }
}
