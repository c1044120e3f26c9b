//! A running demo: carries out what is typed, reports what happens by itself, until it is to end.
//!
//! One task. A command in progress can be called off only by the end of the demo.

use std::io;
use std::time::{Duration, Instant};

use anyhow::Context;
use fairlead_chaos_tests::cluster::process::{Cluster, State};
use fairlead_chaos_tests::cluster::proxy::LinkState;
use futures::StreamExt;
use futures::future::{FutureExt, LocalBoxFuture};
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::command::{Command, parse};
use super::screen::Screen;
use super::status::{Clients, Report};
use super::workload::{PATIENCE, Workload};
use super::{Actor, Extension, Faults, editor, partition, prompt};

/// How long a new leader may take before it is called missing.
const LEADER_WITHIN: Duration = Duration::from_secs(10);
/// Leadership cannot be subscribed to from outside; this is how often it is asked for while a new one is awaited.
const LEADER_ASK_INTERVAL: Duration = Duration::from_millis(20);
/// Between two live lines for a person, and for a program.
const LIVE_INTERVAL: Duration = Duration::from_secs(1);
const LIVE_INTERVAL_ON_PIPE: Duration = Duration::from_secs(5);
/// How long `failover` writes before the kill, and after the election.
const FAILOVER_MARGIN: Duration = Duration::from_secs(1);

/// A process has ended.
struct Ended<'a> {
    actor: &'a dyn Actor,
    status: String,
}

pub(crate) struct Session<'a> {
    cluster: &'a Cluster,
    extension: &'a dyn Extension,
    /// Members, processes of the control plane, and nodes.
    actors: Vec<&'a dyn Actor>,
    clients: Clients,
    screen: &'a mut Screen,
    /// Commands from the dashboard.
    clicks: Option<mpsc::Receiver<String>>,
    faults: Faults,
    workload: Option<Workload>,
    /// One a running process.
    exits: FuturesUnordered<LocalBoxFuture<'a, Ended<'a>>>,
    /// Processes that we have killed, and whose end is no news.
    killed: Vec<&'a str>,
}

/// What the loop is to do after a command.
enum Next {
    GoOn,
    /// As `GoOn`; the live line begins one interval from now.
    ShowLive,
    Quit,
}

impl<'a> Session<'a> {
    /// # Errors
    /// When a member's URL cannot be used.
    pub(crate) fn new(
        cluster: &'a Cluster,
        extension: &'a dyn Extension,
        screen: &'a mut Screen,
        clicks: Option<mpsc::Receiver<String>>,
    ) -> anyhow::Result<Self> {
        let members = cluster.members().iter().map(|member| -> &dyn Actor { member });
        let actors: Vec<_> = members.chain(extension.actors()).collect();
        Ok(Session {
            cluster,
            extension,
            exits: actors.iter().copied().map(until_ended).collect(),
            actors,
            clients: Clients::of(cluster)?,
            screen,
            clicks,
            faults: Faults::default(),
            workload: None,
            killed: Vec::new(),
        })
    }

    fn actor(&self, name: &str) -> anyhow::Result<&'a dyn Actor> {
        let found = self.actors.iter().find(|actor| actor.name() == name).copied();
        found.with_context(|| {
            let names: Vec<_> = self.actors.iter().map(|actor| actor.name()).collect();
            format!("unknown name {name:?}; the names are {}", names.join(", "))
        })
    }

    /// Runs until `shutdown`, `quit`, or the end of a person's input.
    ///
    /// # Errors
    /// When nothing can be shown any more.
    pub(crate) async fn run(self, shutdown: &CancellationToken) -> anyhow::Result<()> {
        if !self.screen.is_interactive() {
            return Ok(self.read(prompt::lines().context("read standard input")?, shutdown).await?);
        }
        let names = self.actors.iter().map(|actor| actor.name().to_owned()).collect();
        let (requests, lines, _terminal) = editor::start(names).context("set up the terminal")?;
        self.screen.use_editor(requests);
        Ok(self.read(lines, shutdown).await?)
    }

    async fn read(mut self, mut lines: mpsc::Receiver<String>, shutdown: &CancellationToken) -> io::Result<()> {
        let mut live = self.live_interval();
        let mut input_open = true;
        loop {
            self.screen.prompt()?;
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(ended) = self.exits.next() => self.report(&ended)?,
                line = lines.recv(), if input_open => {
                    self.screen.entered();
                    match line {
                        None if self.screen.is_interactive() => break,
                        None => input_open = false,
                        Some(line) => match shutdown.run_until_cancelled(self.obey(&line)).await.transpose()? {
                            None | Some(Next::Quit) => break,
                            Some(Next::ShowLive) => live.reset(),
                            Some(Next::GoOn) => {}
                        }
                    }
                }
                Some(line) = async { self.clicks.as_mut()?.recv().await } => {
                    shutdown.run_until_cancelled(self.obey(&line)).await.transpose()?;
                    live.reset();
                }
                _ = live.tick(), if self.workload.is_some() => self.show_live().await?,
            }
        }
        self.screen.leave_prompt()?;
        match self.workload.take() {
            Some(workload) => self.end_workload(workload).await,
            None => Ok(()),
        }
    }

    fn live_interval(&self) -> Interval {
        let mut live = interval(if self.screen.is_interactive() { LIVE_INTERVAL } else { LIVE_INTERVAL_ON_PIPE });
        live.set_missed_tick_behavior(MissedTickBehavior::Delay);
        live
    }

    async fn obey(&mut self, line: &str) -> io::Result<Next> {
        let command = match parse(line) {
            Ok(None) => return Ok(Next::GoOn),
            Ok(Some(command)) => command,
            Err(error) => return self.screen.fail("input", &error).map(|()| Next::GoOn),
        };
        match command {
            Command::Status => self.show_status().await?,
            Command::Kill(names) => self.each(names, "kill", Self::kill).await?,
            Command::Restart(names) => self.each(names, "restart", Self::restart).await?,
            Command::Pause(names) => self.each(names, "pause", Self::pause).await?,
            Command::Resume(names) => self.each(names, "resume", Self::resume).await?,
            Command::Partition(groups) => self.partition(groups).await?,
            Command::Heal => {
                self.cut(partition::Partition::default());
                self.screen.ok("heal", "all links restored", None)?;
                self.await_leader(None).await?;
            }
            Command::Workload(on) => {
                self.switch_workload(on).await?;
                self.extension.set_workload(self.workload.as_ref().map(Workload::stats));
                return Ok(Next::ShowLive);
            }
            Command::Failover => self.failover().await?,
            Command::Help => self.screen.help(!self.extension.actors().is_empty())?,
            Command::Quit => return Ok(Next::Quit),
        }
        Ok(Next::GoOn)
    }

    /// Carries an operation out on each member named, and says how it went; then whether the leader has changed.
    async fn each<F>(&mut self, names: Vec<String>, verb: &str, act: F) -> io::Result<()>
    where
        F: AsyncFn(&mut Self, &'a dyn Actor) -> anyhow::Result<&'static str>,
    {
        let report = match names.iter().any(|name| name == "leader") {
            true => self.after_election().await,
            false => self.clients.ask(self.cluster).await,
        };
        let before = report.leader().map(|(leader, _)| leader.to_owned());
        for name in names {
            let Some(name) = (if name == "leader" { before.clone() } else { Some(name) }) else {
                self.screen.fail(&format!("{verb} leader"), "the store has no leader now")?;
                continue;
            };
            let begun = Instant::now();
            let done = match self.actor(&name) {
                Ok(actor) => act(self, actor).await,
                Err(error) => Err(error),
            };
            match done {
                Ok(said) => self.screen.ok(&format!("{verb} {name}"), said, Some(begun.elapsed()))?,
                Err(error) => self.screen.fail(&format!("{verb} {name}"), &format!("{error:#}"))?,
            }
        }
        self.await_leader(before.as_deref()).await
    }

    fn change_faults(&mut self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults);
        self.extension.set_faults(&self.faults);
    }

    fn set_stopped(&mut self, name: &str, is_stopped: bool) {
        self.change_faults(|faults| {
            faults.paused.remove(name);
            if is_stopped {
                faults.stopped.insert(name.to_owned())
            } else {
                faults.stopped.remove(name)
            };
        });
    }

    async fn kill(&mut self, actor: &'a dyn Actor) -> anyhow::Result<&'static str> {
        let was_running = !actor.is_stopped();
        self.set_stopped(actor.name(), true);
        if let Ok(member) = self.cluster.member(actor.name()) {
            member.refuse_peers();
        }
        let result = actor.kill().await?;
        if was_running {
            self.killed.push(actor.name());
        }
        Ok(result)
    }

    async fn restart(&mut self, actor: &'a dyn Actor) -> anyhow::Result<&'static str> {
        if !actor.is_stopped() {
            self.kill(actor).await?;
        }
        actor.spawn()?;
        self.exits.push(until_ended(actor));
        // The commands that would bring the majority back wait behind this one.
        let member = self.cluster.member(actor.name()).ok().map(|member| member.name());
        if !self.clients.ask(self.cluster).await.expects_majority(member) {
            self.set_stopped(actor.name(), actor.is_stopped());
            return Ok("started; it waits for a majority of the store's members");
        }
        let ready = actor.ready().await;
        self.set_stopped(actor.name(), actor.is_stopped());
        ready?;
        Ok(if self.cluster.member(actor.name()).is_ok() { "restarted on its existing data" } else { "restarted" })
    }

    async fn pause(&mut self, actor: &'a dyn Actor) -> anyhow::Result<&'static str> {
        actor.set_paused(true)?;
        self.change_faults(|faults| faults.paused.extend([actor.name().to_owned()]));
        Ok("paused; `resume` continues it")
    }

    async fn resume(&mut self, actor: &'a dyn Actor) -> anyhow::Result<&'static str> {
        actor.set_paused(false)?;
        self.change_faults(|faults| faults.paused.retain(|name| name != actor.name()));
        Ok("resumed")
    }

    async fn partition(&mut self, groups: Vec<Vec<String>>) -> io::Result<()> {
        let text = groups.iter().map(|group| group.join(" ")).collect::<Vec<_>>().join(" | ");
        if let Some(error) = groups.iter().flatten().find_map(|name| self.actor(name).err()) {
            return self.screen.fail("partition", &error.to_string());
        }
        let members: Vec<&str> = self.cluster.members().iter().map(|member| member.name()).collect();
        let links = self.extension.links().into_iter();
        let links: Vec<_> = links.filter(|(client, _)| self.actor(client).is_ok()).collect();
        let partition = partition::plan(&groups, &members, &links);
        if partition.peers.is_empty() && partition.relayed.is_empty() {
            let why = if groups.len() == 1 {
                "a partition needs at least two groups"
            } else {
                "there is no link between these groups"
            };
            return self.screen.fail("partition", &format!("{why}; as in `partition n1 | n2 n3`"));
        }
        let before = self.clients.ask(self.cluster).await.leader().map(|(leader, _)| leader.to_owned());
        let is_restored = |(from, to, _): (String, String, _)| !partition.peers.contains(&(from, to));
        let replaces = self.cluster.links().faults().into_iter().any(is_restored)
            || !self.faults.cut.is_subset(&partition.relayed);
        self.cut(partition);
        let note = if replaces { "; the earlier partition has ended" } else { "" };
        self.screen.ok("partition", &format!("{text}{note}"), None)?;
        self.await_leader(before.as_deref()).await
    }

    /// Replaces the earlier cut.
    fn cut(&mut self, partition: partition::Partition) {
        self.cluster.heal();
        for (from, to) in &partition.peers {
            self.cluster.links().set(from, to, LinkState::Hold);
        }
        self.change_faults(|faults| (faults.cut, faults.without_store) = (partition.relayed, partition.without_store));
    }

    /// After a fault: waits until a leader is there that can commit, and says if it is another one than `before`.
    async fn await_leader(&mut self, before: Option<&str>) -> io::Result<()> {
        let begun = Instant::now();
        let report = self.after_election().await;
        match report.verdict() {
            Ok(_) if report.leader().map(|(leader, _)| leader) == before => Ok(()),
            Ok(verdict) => self.screen.ok("leader", &verdict, Some(begun.elapsed())),
            Err(verdict) => self.screen.fail("leader", &verdict),
        }
    }

    /// The members' status once a leader can commit, none can be elected, or [`LEADER_WITHIN`] has passed.
    async fn after_election(&mut self) -> Report {
        let begun = Instant::now();
        loop {
            let report = self.clients.ask(self.cluster).await;
            if report.quorum().is_ok() || !report.has_majority() || begun.elapsed() >= LEADER_WITHIN {
                return report;
            }
            tokio::time::sleep(LEADER_ASK_INTERVAL).await;
        }
    }

    async fn show_status(&mut self) -> io::Result<()> {
        let report = self.clients.ask(self.cluster).await;
        if self.screen.is_interactive() {
            self.screen.text(&report.table())?;
        } else {
            for line in report.lines() {
                self.screen.ok("status", &line, None)?;
            }
        }
        match report.verdict() {
            Ok(verdict) => self.screen.ok("quorum", &verdict, None)?,
            Err(verdict) => self.screen.fail("quorum", &verdict)?,
        }
        self.extension.show_status(report.has_majority(), self.screen).await
    }

    /// Kills the leader under writes to the other members, says what that cost, and restarts it.
    async fn failover(&mut self) -> io::Result<()> {
        let report = self.after_election().await;
        let is_whole =
            report.rows.iter().all(|row| row.state == State::Running) && self.cluster.links().faults().is_empty();
        let Some((leader, _)) = report.leader().filter(|_| is_whole) else {
            return self.screen.fail("failover", "it needs a leader, and all members running and connected");
        };
        let workload = Workload::start(self.clients.except(leader), LEADER_WITHIN);
        let stats = workload.stats();
        tokio::time::sleep(FAILOVER_MARGIN).await;
        self.each(vec![leader.to_owned()], "kill", Self::kill).await?;
        tokio::time::sleep(FAILOVER_MARGIN).await;
        let total = format!("at the other members: {}", workload.finish().await);
        match stats.totals() {
            (1.., 0) => self.screen.ok("failover", &total, None)?,
            _ => self.screen.fail("failover", &total)?,
        }
        self.each(vec![leader.to_owned()], "restart", Self::restart).await
    }

    async fn switch_workload(&mut self, on: bool) -> io::Result<()> {
        match (on, self.workload.take()) {
            (true, None) => {
                self.workload = Some(Workload::start(self.clients.all(), PATIENCE));
                self.screen.ok("workload on", "writing to every member; `workload off` stops it", None)
            }
            (true, running) => {
                self.workload = running;
                self.screen.fail("workload on", "the workload is already running")
            }
            (false, Some(workload)) => self.end_workload(workload).await,
            (false, None) => self.screen.fail("workload off", "the workload is not running"),
        }
    }

    async fn end_workload(&mut self, workload: Workload) -> io::Result<()> {
        self.screen.end_live();
        let total = workload.stop().await;
        self.screen.ok("workload off", &total, None)
    }

    async fn show_live(&mut self) -> io::Result<()> {
        let report = self.clients.ask(self.cluster).await;
        let leader = report.leader().map(|(leader, _)| leader);
        match &mut self.workload {
            Some(workload) => self.screen.live(&workload.live_line(leader)),
            None => Ok(()),
        }
    }

    /// Says so when a process has ended that nobody here has killed.
    fn report(&mut self, ended: &Ended<'_>) -> io::Result<()> {
        let name = ended.actor.name();
        if let Some(at) = self.killed.iter().position(|killed| *killed == name) {
            self.killed.swap_remove(at);
            return Ok(());
        }
        self.set_stopped(name, ended.actor.is_stopped());
        let (status, log) = (&ended.status, ended.actor.log().display());
        self.screen
            .fail(&format!("{name} ended"), &format!("unexpectedly, {status}; log {log}; `restart {name}` starts it"))
    }
}

/// Its process is up when this is called.
fn until_ended(actor: &dyn Actor) -> LocalBoxFuture<'_, Ended<'_>> {
    actor.exited().map(move |status| Ended { actor, status }).boxed_local()
}
