//! Faults that run as a task on the clients' machine: stale replies to a deposed leader, backups, and an operator's scripts.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::ASK_WITHIN;
use super::network::{Host, Network};
use super::stage::Stage;
use super::world::STEP;
use crate::fault::leadership::{move_leadership, slowest_to_step_down};
use crate::fault::stale_replies::{PeerLinks, Schedule, play};
use crate::fault::{Spec, figures};
use crate::history::Figures;
use crate::traffic::etcd::backup::save;

const ELECT_WITHIN: Duration = Duration::from_secs(2);
/// Parcels released on one link, at most; a response has up to three.
const RELEASES_MAX: u64 = 200;

/// A running fault.
pub(super) struct Scripted {
    task: JoinHandle<()>,
    result: Arc<Mutex<Figures>>,
}

impl Scripted {
    fn spawn(stage: &Stage, work: impl Future<Output = Figures> + Send + 'static) -> Scripted {
        let result = Arc::new(Mutex::new(Figures::new()));
        let shared = Arc::clone(&result);
        let task = stage.as_clients(|| {
            fairlead_task::spawn(async move {
                let figures = work.await;
                *shared.lock().unwrap_or_else(PoisonError::into_inner) = figures;
            })
        });
        Scripted { task, result }
    }

    /// Stops the fault and returns its figures; none if it had not finished.
    pub(super) fn stop(self) -> Figures {
        self.task.abort();
        std::mem::take(&mut *self.result.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Links that a schedule has cut; dropping this heals them.
struct Cuts {
    network: Network,
    links: Mutex<Vec<(Host, Host)>>,
}

#[tonic::async_trait]
impl PeerLinks for Cuts {
    fn hold(&self, from: usize, to: usize) {
        self.network.cut(from, to);
        self.links.lock().unwrap_or_else(PoisonError::into_inner).push((from, to));
    }

    async fn release_response(&self, from: usize, to: usize) -> bool {
        let any = self.network.release_response(from, to);
        sleep(STEP).await;
        any
    }
}

impl Drop for Cuts {
    fn drop(&mut self) {
        for (from, to) in self.links.get_mut().unwrap_or_else(PoisonError::into_inner).drain(..) {
            self.network.heal(from, to);
        }
    }
}

/// Starts the schedule of [`crate::fault::stale_replies`].
pub(super) fn stale_replies(stage: &Stage, number: u64, mut leader: Host) -> anyhow::Result<Scripted> {
    let clients = (0..stage.count()).map(|host| stage.client(host, ASK_WITHIN)).collect::<anyhow::Result<Vec<_>>>()?;
    let slowest = slowest_to_step_down(&stage.election_ms(), leader);
    let (recorder, seats) = (Arc::clone(&stage.recorder), stage.seats());
    let cuts = Cuts { network: stage.world.network.clone(), links: Mutex::default() };
    Ok(Scripted::spawn(stage, async move {
        if slowest != leader && move_leadership(&clients, slowest).await {
            leader = slowest;
        }
        let (elect_within, releases_max) = (ELECT_WITHIN, RELEASES_MAX);
        let schedule = Schedule { recorder: &recorder, seats: &seats, leader, number, elect_within, releases_max };
        play(schedule, &cuts).await.unwrap_or_default().figures()
    }))
}

/// Starts an operator's script, which records its fault itself and may outlast its time.
pub(super) fn operate(stage: &Stage, number: u64, operation: Spec, for_ms: u64) -> JoinHandle<Result<(), String>> {
    let (operator, machines) = (Arc::clone(&stage.operator), stage.machines.clone());
    let script = async move { operator.perform(&machines, number, &operation, Duration::from_millis(for_ms)).await };
    stage.as_clients(|| fairlead_task::spawn(script))
}

/// Starts a backup of a member; the end of the run restores it.
pub(super) fn backup(stage: &Stage, number: u64, host: Host) -> Scripted {
    let (recorder, seat) = (Arc::clone(&stage.recorder), stage.seats().swap_remove(host));
    let (file, backups) = (stage.folder.join(format!("backup-{number}.snap")), Arc::clone(&stage.backups));
    Scripted::spawn(stage, async move {
        // Another fault may have taken the member down.
        let saved = save(&recorder, &seat, file).await.ok();
        let count = u64::from(saved.is_some());
        backups.lock().unwrap_or_else(PoisonError::into_inner).extend(saved);
        figures([("saved", count)])
    })
}
