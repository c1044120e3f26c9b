//! What faults stand on: the cluster, ways to ask its members past the proxies, the recorder, the ledger.
//!
//! Whoever tells a member to end says so here first, so that an end nobody asked for is told from one that was.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fairlead_etcd_client::{Client, ConnectOptions, Options};
use futures::future::join_all;
use tokio::time::timeout;

use super::activity::Activity;
use super::ledger::{Ledger, Undo};
use super::tracer::Tracer;
use super::{ELECTION_MS_DEFAULT, Error};
use crate::cluster::process::{Cluster, State, Target};
use crate::history::MemberStep;
use crate::operate::Operator;
use crate::page::Page;
use crate::record::Recorder;
use crate::run::Plan;
use crate::run::committed::Logs;
use crate::traffic::etcd::backup::Saved;
use crate::traffic::etcd::{Lull, Seat, Session, Stage, Standing};

/// How long a member may take to answer what the run itself asks.
const ASK_WITHIN: Duration = Duration::from_secs(3);
/// How long a status may take, which is asked for often.
const STATUS_WITHIN: Duration = Duration::from_millis(400);
/// How long a member may take to exit after SIGTERM.
pub(super) const EXIT_WITHIN: Duration = Duration::from_secs(30);

/// The ground of a run.
pub(crate) struct Ground {
    pub(crate) cluster: Cluster,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) ledger: Ledger,
    /// The program under test. In a run with an upgrade the members start on another one.
    pub(crate) program: Target,
    pub(crate) activity: Activity,
    pub(crate) lull: Lull,
    pub(crate) operator: Operator,
    /// The committed entries that were read so far; `None` if the run does without them.
    pub(crate) logs: Mutex<Option<Logs>>,
    /// The tracers that delay or fail syncs for an incident.
    pub(super) tracers: tokio::sync::Mutex<Vec<Tracer>>,
    /// Held during an outage of the archive's destination, so that the end of a late one does not end the next.
    pub(super) archive_outage: Arc<tokio::sync::Mutex<()>>,
    /// All members past their proxies, spares included.
    seats: Vec<Seat>,
    /// The election timeouts that faults have set, by member.
    election_ms: Mutex<HashMap<String, u64>>,
    backups: Mutex<Vec<Saved>>,
    /// Members past their proxies, in the cluster's order.
    admins: Vec<Client>,
    /// Members that were told to end, until they are started again.
    told: Mutex<HashSet<String>>,
}

impl Ground {
    /// Around a cluster, started or not, whose members beyond the plan's are spares.
    ///
    /// # Errors
    /// When a member's address cannot be used.
    pub(crate) fn new(
        cluster: Cluster,
        recorder: Arc<Recorder>,
        ledger: Ledger,
        program: Target,
        plan: &Plan,
    ) -> Result<Ground, Error> {
        let connect = ConnectOptions { timeout: STATUS_WITHIN, ..ConnectOptions::default() };
        let options =
            Options { connect, request_timeout: ASK_WITHIN, read_attempt_timeout: ASK_WITHIN, ..Options::default() };
        let seats: Vec<Seat> = (1..).zip(cluster.client_urls()).map(|(member, url)| Seat::at(member, url)).collect();
        seats.iter().skip(plan.members).for_each(|seat| seat.standing.set(Stage::Spare));
        let admin = |seat: &Seat| {
            let refused = |error: fairlead_etcd_client::Error| Error::Member {
                member: format!("n{}", seat.member),
                what: "have a usable address",
                why: error.to_string(),
            };
            Client::over([(seat.url.clone(), seat.channel(connect).map_err(refused)?)], options.clone())
                .map_err(refused)
        };
        let admins = seats.iter().map(admin).collect::<Result<_, _>>()?;
        let lull = Lull::default();
        let operator =
            Operator::new(Arc::clone(&recorder), seats.clone(), lull.clone(), plan.seed, cluster.dir().to_owned());
        // A put that is refused for want of space is in the log all the same: what it says there is not what happened.
        // The load on sick members, and a neighbour's, is purged from the log before the run could read it.
        let is_purged = !plan.sicknesses().is_empty() || plan.neighbour().is_some();
        let logged = matches!(program, Target::Fairlead(_)) && !plan.may_run_full() && !is_purged;
        Ok(Ground {
            cluster,
            recorder,
            ledger,
            program,
            activity: Activity::default(),
            lull,
            operator,
            logs: Mutex::new(logged.then(Logs::default)),
            tracers: tokio::sync::Mutex::default(),
            archive_outage: Arc::default(),
            seats,
            election_ms: Mutex::default(),
            backups: Mutex::default(),
            admins,
            told: Mutex::new(HashSet::new()),
        })
    }

    /// A member's number in the history: its place, from 1.
    pub(crate) fn number(&self, name: &str) -> u64 {
        let at = self.cluster.members().iter().position(|member| member.name() == name);
        at.map_or(0, |at| at as u64 + 1)
    }

    /// The names of all members, spares and removed ones included.
    pub(crate) fn names(&self) -> Vec<String> {
        self.cluster.members().iter().map(|member| member.name().to_owned()).collect()
    }

    /// Where a member is in its life in the cluster.
    pub(crate) fn standing(&self, name: &str) -> &Standing {
        &self.seats[self.index(name)].standing
    }

    /// The names of the present voters.
    pub(crate) fn voters(&self) -> Vec<String> {
        self.names().into_iter().filter(|name| self.standing(name).is_voter()).collect()
    }

    /// The voter that says that it leads, in the newest term.
    pub(crate) async fn leader(&self) -> Option<String> {
        let voters = self.voters();
        let statuses = join_all(voters.iter().map(|name| self.status(name))).await;
        let leading = voters.into_iter().zip(statuses).filter_map(|(name, status)| {
            status
                .filter(|it| it.header.is_some_and(|header| header.member_id == it.leader))
                .map(|it| (it.raft_term, name))
        });
        leading.max().map(|(_, name)| name)
    }

    /// Reads the committed log of a member that has stopped, if the run uses logs.
    pub(crate) fn read_log(&self, name: &str) -> std::io::Result<()> {
        let data_dir = self.cluster.members()[self.index(name)].data_dir();
        let outside = self.cluster.disks().map(|disks| disks.from_outside(data_dir));
        match &mut *self.logs.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(logs) => logs.read_directory(outside.as_deref().unwrap_or(data_dir), self.number(name)),
            None => Ok(()),
        }
    }

    /// A way to ask a member past its proxy.
    pub(crate) fn admin(&self, name: &str) -> &Client {
        &self.admins[self.index(name)]
    }

    /// A member's place in [`Ground::names`], from 0.
    pub(crate) fn index(&self, name: &str) -> usize {
        self.number(name).max(1) as usize - 1
    }

    /// A client of each member that bypasses the proxies, in the cluster's order.
    pub(crate) fn admins(&self) -> &[Client] {
        &self.admins
    }

    /// The members' addresses that bypass the proxies.
    pub(crate) fn seats(&self) -> Vec<Seat> {
        self.seats.clone()
    }

    /// The members as the run's clients reach them, through the proxies.
    pub(crate) fn proxied_seats(&self) -> Vec<Seat> {
        let proxied = self.seats().into_iter().zip(self.cluster.members());
        proxied.map(|(seat, member)| Seat { url: member.client_proxy_url(), ..seat }).collect()
    }

    /// Each member's election timeout in milliseconds, in the cluster's order.
    pub(crate) fn election_ms(&self) -> Vec<u64> {
        let set = self.election_ms.lock().unwrap_or_else(PoisonError::into_inner);
        self.names().iter().map(|name| set.get(name).copied().unwrap_or(ELECTION_MS_DEFAULT)).collect()
    }

    /// Notes that a member runs with another election timeout.
    pub(crate) fn set_election_ms(&self, name: &str, election_ms: u64) {
        self.election_ms.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), election_ms);
    }

    /// The members that have not been upgraded to the program under test yet.
    pub(crate) fn outdated(&self) -> Vec<String> {
        let outdated = self.cluster.members().iter().filter(|member| member.program() != self.program);
        outdated.map(|member| member.name().to_owned()).filter(|name| self.standing(name).is_voter()).collect()
    }

    /// Keeps a backup for the end of the run.
    pub(crate) fn add_backup(&self, saved: Saved) {
        self.backups.lock().unwrap_or_else(PoisonError::into_inner).push(saved);
    }

    /// Removes and returns the backups saved so far.
    pub(crate) fn take_backups(&self) -> Vec<Saved> {
        std::mem::take(&mut *self.backups.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops a member with SIGTERM, starts it again and waits until it serves.
    pub(crate) async fn restart(&self, name: &str) -> Result<(), Error> {
        let member = self.cluster.member(name)?;
        self.tell(name);
        if member.state() != State::Stopped {
            let terminated = member.terminate(EXIT_WITHIN).await?;
            self.ended(name, &terminated.status.to_string());
        }
        self.start(name).await
    }

    /// A client that records what it does, past the proxies: what faults write has to be known to the checkers.
    pub(crate) fn session(&self, first: usize) -> Result<Session, Error> {
        Session::open(&self.recorder, &self.seats(), first, false, ASK_WITHIN).map_err(Error::unusable)
    }

    /// Whether a member that is down was told to be.
    pub(crate) fn was_told(&self, name: &str) -> bool {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// From here on the member may end.
    pub(crate) fn tell(&self, name: &str) {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned());
    }

    /// kill -9, and waits until it is gone; nothing if it is down already.
    pub(crate) async fn kill(&self, name: &str) -> Result<(), Error> {
        let member = self.cluster.member(name)?;
        self.tell(name);
        if member.state() == State::Stopped {
            return Ok(());
        }
        let status = member.kill().await?;
        self.ended(name, &status.to_string());
        Ok(())
    }

    /// Its end, as the run wanted it.
    pub(crate) fn ended(&self, name: &str, status: &str) {
        let step = MemberStep::Ended { expected: true, status: status.to_owned() };
        self.recorder.member(self.number(name), step);
    }

    /// Starts a member that is down and should run, and waits until it serves if it is a voter; nothing if it runs.
    pub(crate) async fn start(&self, name: &str) -> Result<(), Error> {
        self.resume(name)?;
        if self.standing(name).is_voter() {
            match self.cluster.member(name)?.ready().await {
                Ok(()) => self.recorder.member(self.number(name), MemberStep::Ready),
                Err(error) if self.standing(name).is_voter() => return Err(error.into()),
                // It was removed meanwhile.
                Err(_) => {}
            }
        }
        self.expect_running(name);
        Ok(())
    }

    /// From here on an exit of the member is a violation.
    pub(super) fn expect_running(&self, name: &str) {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }

    /// Starts members at once, and waits until all of them serve.
    pub(crate) async fn start_together(&self, names: &[String]) -> Result<(), Error> {
        for name in names {
            self.resume(name)?;
        }
        for name in names {
            self.start(name).await?;
        }
        Ok(())
    }

    fn resume(&self, name: &str) -> Result<(), Error> {
        if self.standing(name).should_run() { self.spawn(name) } else { Ok(()) }
    }

    /// Starts a member that is down, without waiting.
    pub(super) fn spawn(&self, name: &str) -> Result<(), Error> {
        let member = self.cluster.member(name)?;
        if member.state() == State::Stopped {
            member.spawn()?;
            self.recorder.member(self.number(name), MemberStep::Started);
        }
        Ok(())
    }

    /// Enters something to be undone.
    pub(crate) fn enter(&self, undo: Undo) -> Result<u64, Error> {
        self.ledger.enter(undo).map_err(|source| Error::Io { what: "write the undo ledger".to_owned(), source })
    }

    /// It is undone.
    pub(crate) fn undone(&self, entry: u64) -> Result<(), Error> {
        self.ledger.done(entry).map_err(|source| Error::Io { what: "write the undo ledger".to_owned(), source })
    }

    /// What a member says of itself.
    pub(crate) async fn status(&self, name: &str) -> Option<fairlead_proto::etcd::etcdserverpb::StatusResponse> {
        let state = self.cluster.member(name).ok()?.state();
        if !matches!(state, State::Running | State::Starting) {
            return None;
        }
        timeout(STATUS_WITHIN, self.admin(name).status()).await.ok()?.ok()
    }

    /// A counter on a member's metrics page, summed over its labels; 0 for none.
    pub(crate) async fn metric(&self, name: &str, metric: &str) -> Result<u64, Error> {
        let url = self.cluster.member(name)?.client_url();
        let failed = |why: String| Error::Member { member: name.to_owned(), what: "show its metrics", why };
        match timeout(ASK_WITHIN, Page::of(&url)).await {
            Ok(page) => Ok(page.map_err(|error| failed(error.to_string()))?.sum(metric) as u64),
            Err(_) => Err(failed("no answer in time".to_owned())),
        }
    }
}
