//! `pod run`: runs the member as a child process, and carries out the steps of [`decide`].
//!
//! A member with data starts at once, without its peers. It always gets `--initial-cluster-state=existing`, so it cannot found a
//! cluster. If it fails, this process exits too, and the kubelet restarts both. A signal only stops the member.

use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fairlead_etcd_client::pb;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio_util::task::AbortOnDropHandle;

use super::decision::{Own, Pod, Step, decide};
use super::observe::{self, Observation};
use super::settings::{self, Settings};
use super::status::{self, Board};
use super::volume::Volume;
use crate::role::member::alarms;
use crate::role::process::runtime;
use crate::shutdown::Shutdown;
use crate::telemetry;

/// Longer than the member's own limit.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(1);
/// After a change, which is followed by the next one.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// After an error. Each attempt costs the cluster a password hash.
const LONG_PAUSE: Duration = Duration::from_secs(3);
/// Between two health checks of a member that votes.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn run(settings: Settings) -> Result<()> {
    telemetry::start(&settings.member.logging)?;
    let volume = Volume::of(&settings.member.config.data_dir)?;
    volume.claim(&settings.peer_url(settings.ordinal))?;
    let (pod, board) = (settings::variable("FAIRLEAD_POD_UID")?, Arc::new(Board::new(settings, volume)));
    let shutdown = Shutdown::listen(SHUTDOWN_MAX).context("cannot listen for signals")?.token();
    let runtime = runtime("pod")?;
    let result = runtime.block_on(async {
        let listener = status::bind(&board.settings.status).await?;
        let _serving = AbortOnDropHandle::new(fairlead_task::spawn(status::serve(listener, Arc::clone(&board))));
        let mut supervisor = Supervisor {
            board: &board,
            pod,
            member: None,
            added: None,
            is_removed: false,
            is_settled: false,
            whole_at: None,
        };
        let result = shutdown.run_until_cancelled(supervisor.supervise()).await.unwrap_or(Ok(()));
        supervisor.stop().await.and(result)
    });
    // A name lookup may still block a thread.
    runtime.shutdown_background();
    telemetry::flush();
    result
}

struct Supervisor<'a> {
    board: &'a Board,
    /// The pod's UID.
    pod: String,
    member: Option<Child>,
    /// See [`Own::Empty`].
    added: Option<u64>,
    /// The member has exited with status 0, which it does when it learns of its removal.
    is_removed: bool,
    /// The member was a voter at the last decision.
    is_settled: bool,
    /// The size at which every pod was last seen in this member's cluster.
    whole_at: Option<usize>,
}

impl Supervisor<'_> {
    /// Returns only an error.
    async fn supervise(&mut self) -> Result<()> {
        let Board { settings, volume, .. } = self.board;
        loop {
            if volume.is_founding() {
                self.stop().await?;
                self.report("a command is founding a cluster in this pod".to_owned());
                let Some(lock) = volume.try_lock()? else {
                    tokio::time::sleep(SHORT_PAUSE).await;
                    continue;
                };
                let volume = volume.clone();
                // Deleting an unfinished restore takes a while, and the probes must be served meanwhile.
                tokio::task::spawn_blocking(move || volume.finish_founding()).await??;
                drop(lock);
                (self.added, self.is_removed) = (None, false);
            }
            if volume.has_member() {
                self.added = None;
                if self.member.is_none() && !self.is_removed {
                    self.start(None)?;
                }
            }
            let pause = if self.is_settled && status::check(settings, "/readyz").await.is_ok() && !self.is_split().await
            {
                IDLE_PAUSE
            } else {
                self.is_settled = false;
                self.step().await.unwrap_or_else(|error| {
                    self.report(format!("retrying: {error:#}"));
                    LONG_PAUSE
                })
            };
            match &mut self.member {
                None => tokio::time::sleep(pause).await,
                Some(member) => {
                    if let Ok(status) = tokio::time::timeout(pause, member.wait()).await {
                        self.exited(status?).await?;
                    }
                }
            }
        }
    }

    /// Whether clients may be using another cluster too. A pod that was silent may have one, so this looks until all have responded.
    async fn is_split(&mut self) -> bool {
        let Board { settings, volume, .. } = self.board;
        let size = settings::read_size().ok().filter(|size| self.whole_at != Some(*size));
        let (Some(size), Some(own)) = (size, volume.identity().map(|it| it.cluster)) else { return false };
        let seen = observe::pods(settings, size).await;
        let is_own = |pod: &Pod| matches!(*pod, Pod::Member { cluster, .. } if cluster == own);
        self.whole_at = seen.view.pods[..size].iter().all(is_own).then_some(size);
        seen.serving.iter().any(|it| *it != own)
    }

    async fn exited(&mut self, status: ExitStatus) -> Result<()> {
        self.stop().await?;
        if !self.board.volume.has_member() {
            // As when another pod has changed the list of members meanwhile.
            self.report(format!("retrying: the member could not join ({status})"));
            tokio::time::sleep(PAUSE).await;
        } else if status.success() {
            self.is_removed = true;
        } else if !self.board.volume.is_founding() {
            bail!(
                "the member has failed ({status}), and the lines above say why. This volume may have writes that the others lack, \
                 so see \"When a pod is not ready\" in docs/helm.md before you replace it"
            );
        }
        Ok(())
    }

    /// Decides and does one step. Returns the time until the next.
    async fn step(&mut self) -> Result<Duration> {
        let Board { settings, volume, .. } = self.board;
        let own = match volume.identity() {
            Some(it) => Own::Member {
                cluster: it.cluster,
                id: it.member,
                was_listed: volume.was_listed_in(&self.pod)?,
                is_removed: self.is_removed,
            },
            None if self.member.is_none() && volume.is_empty() => Own::Empty { added: self.added },
            None => return Ok(SHORT_PAUSE),
        };
        let pods = observe::pods(settings, settings::read_size()?).await;
        self.board.state().is_unrivalled = matches!(own, Own::Member { cluster, .. } if !pods.view.has_rival(cluster));
        let seen = observe::list(settings, pods).await?;
        let step = decide(settings.ordinal, own, &seen.view);
        if matches!(step, Step::Promote(_) | Step::Serve) {
            self.is_removed = false;
            volume.note_listed_in(&self.pod)?;
        }
        match step {
            Step::Wait(reason) => {
                self.report(seen.advise(settings, reason));
                return Ok(PAUSE);
            }
            Step::Remove(id) => {
                seen.client()?.member_remove(id).await.context("cannot remove this pod's previous member")?;
                self.report(format!("removed member {id:x}, whose data this pod's volume does not have"));
            }
            Step::AddLearner => {
                let added = seen.client()?.member_add(vec![settings.peer_url(settings.ordinal)], true).await;
                let id = added.context("cannot add a learner")?.member.context("the response has no member")?.id;
                self.added = Some(id);
                self.report(format!("added learner {id:x}"));
            }
            Step::Join => self.start(Some(self.initial_cluster(&seen.members)))?,
            Step::Promote(id) => return self.promote(&seen, id).await,
            Step::SetAside => {
                self.stop().await?;
                let volume = volume.clone();
                let to = tokio::task::spawn_blocking(move || volume.set_aside()).await??;
                self.is_removed = false;
                self.report(format!("moved the data of a removed member to {}", to.display()));
            }
            Step::Serve => {
                if let Some(password) = &settings.root_password {
                    super::auth::enable(seen.client()?, password, super::auth::ExistingRoot::GetsPassword).await?;
                }
                self.report(String::new());
                (self.is_settled, self.board.state().was_ready) = (true, true);
                return Ok(IDLE_PAUSE);
            }
        }
        Ok(SHORT_PAUSE)
    }

    async fn promote(&self, seen: &Observation, id: u64) -> Result<Duration> {
        self.report(format!("learner {id:x} is receiving the cluster's data"));
        // A member publishes its name through the log, so this also covers the transfer of a snapshot.
        if seen.members.iter().any(|it| it.id == id && it.name.is_empty()) {
            return Ok(PAUSE);
        }
        match seen.client()?.member_promote(id).await {
            Err(error) if error.message().contains("in sync with leader") => return Ok(PAUSE),
            promoted => promoted.context("cannot promote the learner")?,
        };
        self.report(format!("promoted learner {id:x}"));
        alarms::disarm_removed(seen.client()?).await;
        Ok(SHORT_PAUSE)
    }

    fn initial_cluster(&self, members: &[pb::Member]) -> String {
        let own = &self.board.settings.member.config.name;
        let entries = members.iter().flat_map(|member| {
            let name = if Some(member.id) == self.added { own.clone() } else { format!("{:x}", member.id) };
            member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        });
        entries.collect::<Vec<_>>().join(",")
    }

    fn start(&mut self, initial_cluster: Option<String>) -> Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("store").env("ETCD_INITIAL_CLUSTER_STATE", "existing");
        command.envs(initial_cluster.map(|it| ("ETCD_INITIAL_CLUSTER", it)));
        self.member = Some(command.spawn().context("cannot start the member")?);
        self.board.state().has_responded = Some(false);
        self.board.state().is_unrivalled = false;
        (self.board.state().was_ready, self.whole_at) = (false, None);
        self.report("the member is starting".to_owned());
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        (self.board.state().has_responded, self.is_settled) = (None, false);
        let Some(member) = &mut self.member else { return Ok(()) };
        if let Some(pid) = member.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process(pid, Signal::TERM).context("cannot stop the member")?;
        }
        member.wait().await?;
        self.member = None;
        Ok(())
    }

    /// Sets the message of `pod status`, and logs it if it is new.
    fn report(&self, message: String) {
        let mut state = self.board.state();
        if state.message != message {
            tracing::info!(target: "pod", "{}", if message.is_empty() { "the member votes" } else { &message });
            state.message = message;
        }
    }
}
