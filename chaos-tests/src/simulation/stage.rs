//! The stage of a run: the world with its members on it, who records what happens, and who is looked after.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, ensure};
use fairlead_etcd_client::{Channel, Client, ConnectOptions, Options};
use fairlead_store::base::config::Config;

use super::call::Caller;
use super::machines::Simulated;
use super::member::{End, Member, client_url, members};
use super::network::Host;
use super::world::World;
use crate::history::{Event, Member as MemberEvent, MemberStep, Panic};
use crate::operate::{Operator, Restore};
use crate::record::Recorder;
use crate::run::committed::Logs;
use crate::traffic::etcd::backup::Saved;
use crate::traffic::etcd::{self, Lull, Seat, Standing};

/// Steps between two looks at the logs: fewer than it takes to write and purge a segment.
const LOG_LOOK_STEPS: u64 = 200;
/// Ends that nobody asked for after which a member stays down.
const UNEXPECTED_ENDS_MAX: u32 = 3;

/// What a member has on top of itself.
struct Looked {
    member: Member,
    /// How many faults want it down.
    down: u32,
    unexpected_ends: u32,
    /// An incident starts and stops it, and it may exit.
    is_taken_down: bool,
}

/// The stage.
pub(super) struct Stage {
    pub(super) world: World,
    pub(super) seed: u64,
    pub(super) recorder: Arc<Recorder>,
    /// The directory of the run's files.
    pub(super) folder: PathBuf,
    pub(super) lull: Lull,
    /// The backups saved so far.
    pub(super) backups: Arc<Mutex<Vec<Saved>>>,
    pub(super) operator: Arc<Operator>,
    pub(super) machines: Simulated,
    members: Vec<Looked>,
    seats: Vec<Seat>,
    /// Committed entries that were seen in the members' logs in this epoch.
    logs: Logs,
}

impl Stage {
    /// Members that have just been started, and clients that can reach them; `recorder` makes the recorder, by the clients' clock.
    pub(super) fn build(
        (founders, spares): (usize, usize),
        store: &Config,
        folder: &Path,
        seed: u64,
        recorder: impl FnOnce() -> anyhow::Result<Recorder>,
    ) -> anyhow::Result<Stage> {
        let count = founders + spares;
        let mut world = World::new(count + 1, seed);
        let members = members(&world, store, (founders, spares), folder, seed ^ 0x6d65_6d62_6572)?;
        let (runtime, _) = world.power_on(count)?;
        let recorder = {
            let _here = runtime.enter();
            Arc::new(recorder()?)
        };
        let looked = |member| Looked { member, down: 0, unexpected_ends: 0, is_taken_down: false };
        let seat = |host: Host| {
            let (network, from, url) = (world.network.clone(), world.network.sender(count), client_url(host));
            let way = Some(Channel::service(Caller { network, from, url: url.clone() }));
            let standing = Standing::new(if host < founders { etcd::Stage::Voter } else { etcd::Stage::Spare });
            Seat { way, standing, ..Seat::at(host as u64 + 1, url) }
        };
        let (seats, lull): (Vec<Seat>, _) = ((0..count).map(seat).collect(), Lull::default());
        let operator = Operator::new(Arc::clone(&recorder), seats.clone(), lull.clone(), seed, folder.to_owned());
        let mut stage = Stage {
            machines: Simulated::new(world.network.clone(), count),
            operator: Arc::new(operator),
            seats,
            logs: Logs::default(),
            world,
            seed,
            recorder,
            folder: folder.to_owned(),
            lull,
            backups: Arc::default(),
            members: members.into_iter().map(looked).collect(),
        };
        for host in 0..founders {
            stage.start(host)?;
        }
        Ok(stage)
    }

    /// How many members there are, spares and removed ones included.
    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    /// Where a member is in its life in the cluster.
    pub(super) fn standing(&self, host: Host) -> &Standing {
        &self.seats[host].standing
    }

    /// Each member's election timeout in milliseconds.
    pub(super) fn election_ms(&self) -> Vec<u64> {
        self.members.iter().map(|looked| looked.member.election_ms()).collect()
    }

    fn clients(&self) -> Host {
        self.members.len()
    }

    /// Does something as the clients' machine, which has the clock of the history.
    pub(super) fn as_clients<T>(&self, what: impl FnOnce() -> T) -> T {
        let runtime =
            self.world.runtime(self.clients()).expect("the clients' machine has power as long as the stage is");
        let _here = runtime.enter();
        what()
    }

    /// Records something.
    pub(super) fn record(&self, event: &Event) {
        self.as_clients(|| self.recorder.record(event));
    }

    fn record_member(&self, host: Host, step: MemberStep) {
        self.record(&Event::Member(MemberEvent { id: host as u64 + 1, step }));
    }

    /// The members as clients see them.
    pub(super) fn seats(&self) -> Vec<Seat> {
        self.seats.clone()
    }

    /// A client of one member, with as much patience.
    pub(super) fn client(&self, host: Host, patience: std::time::Duration) -> anyhow::Result<Client> {
        let connect = ConnectOptions::default();
        let options =
            Options { connect, request_timeout: patience, read_attempt_timeout: patience, ..Options::default() };
        Ok(Client::over([(client_url(host), self.seats[host].channel(connect)?)], options)?)
    }

    /// Takes a step, and looks after members that have ended.
    pub(super) fn step(&mut self) -> anyhow::Result<()> {
        self.world.step();
        self.machines.take_orders().into_iter().try_for_each(|order| order(self))?;
        for host in 0..self.count() {
            if let Some(reason) = self.members[host].member.has_ended() {
                self.has_ended(host, reason)?;
            }
        }
        if self.world.steps().is_multiple_of(LOG_LOOK_STEPS) {
            self.look_at_logs();
        }
        Ok(())
    }

    /// Takes `steps` steps.
    pub(super) fn steps(&mut self, steps: u64) -> anyhow::Result<()> {
        (0..steps).try_for_each(|_| self.step())
    }

    /// Lets clients do something, for `steps` steps at most.
    pub(super) fn until_done<T: Send + 'static>(
        &mut self,
        steps: u64,
        work: impl Future<Output = T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let doing = self.as_clients(|| fairlead_task::spawn(work));
        for _ in 0..steps {
            if doing.is_finished() {
                break;
            }
            self.step()?;
        }
        ensure!(doing.is_finished(), "clients are not done after {steps} steps");
        let runtime = self.world.runtime(self.clients()).context("the clients' machine has power")?;
        Ok(runtime.block_on(doing)?)
    }

    /// Starts a member, unless it runs, a fault wants it down, or it has ended too often.
    pub(super) fn start_if_allowed(&mut self, host: Host) -> anyhow::Result<()> {
        let Looked { member, down, unexpected_ends, .. } = &self.members[host];
        let is_allowed = *down == 0 && !member.has_power() && *unexpected_ends < UNEXPECTED_ENDS_MAX;
        if is_allowed { self.start(host) } else { Ok(()) }
    }

    /// Kills a member for a script, and returns whether it was running.
    pub(super) fn stop(&mut self, host: Host) -> bool {
        let had_power = self.member(host).has_power();
        self.end(host, End::Kill, "killed");
        // After a power cut its calls would hang for good.
        self.world.power_off(host, false);
        had_power
    }

    fn has_ended(&mut self, host: Host, reason: String) -> anyhow::Result<()> {
        if self.members[host].is_taken_down && !reason.contains("panic") {
            self.end(host, End::Kill, &reason);
            return Ok(());
        }
        let expected = self.members[host].member.may_end;
        // A member that joins, was removed or was wiped may exit; its script decides whether it starts again.
        if !expected && !self.standing(host).is_voter() && !reason.contains("panic") && !reason.contains("is dead") {
            self.end(host, End::Kill, &reason);
            return Ok(());
        }
        if !expected {
            self.members[host].unexpected_ends += 1;
            tracing::warn!(member = host + 1, reason, "a simulated member has ended by itself");
            let step = MemberStep::Ended { expected, status: reason.clone() };
            self.record_member(host, step);
            if reason.contains("panic") {
                self.record(&Event::Panic(Panic { member: host as u64 + 1, expected, text: reason.clone() }));
            }
        }
        self.end(host, End::Power, &reason);
        self.start_unless_down(host)
    }

    fn start_unless_down(&mut self, host: Host) -> anyhow::Result<()> {
        if self.standing(host).should_run() && !self.members[host].is_taken_down {
            self.start_if_allowed(host)
        } else {
            Ok(())
        }
    }

    pub(super) fn start(&mut self, host: Host) -> anyhow::Result<()> {
        self.members[host].member.start(&mut self.world)?;
        self.record_member(host, MemberStep::Started);
        Ok(())
    }

    /// A member's life ends; nothing where it has none.
    fn end(&mut self, host: Host, how: End, why: &str) {
        if self.members[host].member.has_power() {
            self.look_at_log(host);
            self.members[host].member.end(&mut self.world, how);
            self.record_member(host, MemberStep::Ended { expected: true, status: why.to_owned() });
        } else {
            self.members[host].member.end(&mut self.world, how);
        }
    }

    pub(super) fn member(&mut self, host: Host) -> &mut Member {
        &mut self.members[host].member
    }

    /// Kills a member, or begins its shutdown. Until [`Stage::bring_up`] it may exit, and is not restarted.
    pub(super) fn take_down(&mut self, host: Host, gracefully: bool) {
        self.members[host].is_taken_down = true;
        if gracefully { self.member(host).terminate() } else { self.end(host, End::Kill, "killed") }
    }

    /// Undoes [`Stage::take_down`].
    pub(super) fn bring_up(&mut self, host: Host) -> anyhow::Result<()> {
        self.members[host].is_taken_down = false;
        self.start_unless_down(host)
    }

    /// A member is down until a [`Stage::let_up`] for each of these.
    pub(super) fn keep_down(&mut self, host: Host, how: End) {
        self.members[host].down += 1;
        self.end(host, how, if how == End::Kill { "killed" } else { "its power was cut" });
    }

    /// What is done to a member that runs will end it; then it stays down, as by [`Stage::keep_down`].
    pub(super) fn expect_down(&mut self, host: Host, how: impl FnOnce(&mut Member)) {
        let looked = &mut self.members[host];
        looked.down += 1;
        if looked.member.has_power() {
            how(&mut looked.member);
        }
    }

    /// A member that is expected to be down is, now.
    pub(super) fn cut_power(&mut self, host: Host) {
        self.end(host, End::Power, "its power was cut");
    }

    /// A fault no longer wants a member down.
    pub(super) fn let_up(&mut self, host: Host) -> anyhow::Result<()> {
        let looked = &mut self.members[host];
        looked.down = looked.down.saturating_sub(1);
        self.start_unless_down(host)
    }

    /// Every member ends, and what is committed by its log goes into the history.
    pub(super) fn close(&mut self) -> anyhow::Result<()> {
        (0..self.count()).for_each(|host| self.end(host, End::Kill, "the run is over"));
        let entries = std::mem::take(&mut self.logs).into_entries()?;
        entries.into_iter().for_each(|entry| self.record(&Event::Entry(entry)));
        Ok(())
    }

    /// Restores and starts the members of a new cluster, after [`Stage::close`].
    pub(super) fn restore(&mut self, restore: &Restore, token: &str) -> anyhow::Result<()> {
        let hosts: Vec<Host> = restore.seats.iter().map(|seat| seat.member as usize - 1).collect();
        let peers: Vec<String> = hosts.iter().map(|host| self.members[*host].member.as_peer()).collect();
        for host in hosts {
            let member = &mut self.members[host].member;
            member.wipe()?;
            member.prepare_new_cluster(&self.world.network, &peers.join(","), token)?;
            member.restore(restore.file(), restore.bump)?;
            self.start(host)?;
        }
        Ok(())
    }

    fn look_at_logs(&mut self) {
        for host in 0..self.count() {
            if self.members[host].member.has_power() {
                self.look_at_log(host);
            }
        }
    }

    /// Notes what is committed by a member's log, before it is purged.
    fn look_at_log(&mut self, host: Host) {
        let (disk, folder) = self.members[host].member.log();
        // Where its disk fails there is nothing to see.
        self.logs.read(disk, &folder, host as u64 + 1).ok();
    }
}
