//! One run: the singleton's member fails until it is replaced, a random fault follows, and with an odd seed the hub is restored.
//! The user changes the workload throughout.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_client::rest::Client;
use fairlead_etcd_client::{self as etcd, kv, pb};
use fairlead_federation::membership;
use fairlead_federation_api::Member;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::Machine;
use crate::history::{Event, History};
use crate::observer::Observer;
use crate::testbed::{MEMBERS, Shape, Testbed, until};
use crate::workload::{Intent, SINGLETON, apply, config_map};

/// The time for convergence, in Leases.
const SETTLE_WITHIN: u32 = 10;

/// Each names a cluster or a process. A node's agent is never paused or killed alone, which at-most-one assumes.
#[derive(Clone, Debug)]
enum Fault {
    /// Cuts the members whose names begin so off the hub.
    Partition(&'static str),
    Pause(String),
    Kill(String),
    PowerOff(&'static str),
}

fn member_faults(member: &'static str) -> Vec<Fault> {
    let (agent, apiserver) = (format!("{member}-agent"), format!("{member}-apiserver"));
    vec![
        Fault::Partition(member),
        Fault::Pause(agent.clone()),
        Fault::Kill(agent),
        Fault::Pause(apiserver),
        Fault::PowerOff(member),
    ]
}

struct Run<'a> {
    testbed: Testbed<'a>,
    history: &'a History,
    observer: &'a Observer,
    store: &'a etcd::Client,
    hub: Client,
    random: StdRng,
    intent: Intent,
    lease: Duration,
}

pub(crate) async fn play(machine: &dyn Machine, seed: u64, directory: &Path, history: &History) -> anyhow::Result<()> {
    let url = machine.start_store(directory)?;
    let (store, observer) = (&etcd::Client::connect([url.clone()], etcd::Options::default())?, &Observer::default());
    let testbed = Testbed::start(machine, &url, directory, &MEMBERS, Shape::Nodes).await?;
    let (hub, random) = (testbed.admin("hub")?, StdRng::seed_from_u64(seed));
    let intent = Intent { each: 1, version: 0, host: MEMBERS[0], has_late: false, forgotten: None };
    let mut run = Run { testbed, history, observer, store, hub, random, intent, lease: machine.lease() };
    let result = tokio::select! {
        result = run.play(seed) => result,
        Err(error) = observer.follow(store, history) => Err(error),
    };
    MEMBERS.iter().chain(&["hub"]).try_for_each(|cluster| run.testbed.power_off(cluster, history))?;
    result
}

impl Run<'_> {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    async fn play(&mut self, seed: u64) -> anyhow::Result<()> {
        ensure!(self.until_members_are("Ready", SETTLE_WITHIN).await, "the members have not joined");
        for manifest in Intent::fixed() {
            apply(&self.hub, manifest).await?;
        }
        self.intent.apply(&self.hub).await?;
        self.settle().await?;
        // The backup has a move that is not carried out yet, and that the user takes back later.
        self.intent.host = MEMBERS[1];
        let backup = self.intent.apply(&self.hub).await?;
        apply(&self.hub, config_map("late", "late")).await?;
        self.intent.has_late = true;

        let holder = self.holders().next().context("the singleton has no member")?;
        let first = member_faults(holder).swap_remove((seed / 2 % 5) as usize);
        self.inject(&first)?;
        self.change().await?;
        let has_moved = until(self.lease * SETTLE_WITHIN, async || self.holders().any(|other| other != holder)).await;
        if !has_moved {
            let expected = [(format!("the singleton of {holder}"), "replaced".into())].into();
            self.history.record(Event::Settled { expected, found: [].into() });
        }
        self.heal(&first).await?;

        // Some second faults come while the member returns, and some end just when a permit or a Lease does.
        sleep(self.lease.mul_f64(self.random.random_range(0.0..0.3))).await;
        let (member, replica) = (self.pick(&MEMBERS), self.pick(&["hub-1", "hub-2"]));
        let mut faults = member_faults(member);
        faults.extend([Fault::Partition("m"), Fault::PowerOff("hub"), Fault::Pause("hub-apiserver".into())]);
        faults.extend([Fault::Pause(replica.into()), Fault::Kill(replica.into())]);
        let second = self.pick(&faults);
        self.intent.host = MEMBERS[0];
        self.change().await?;
        self.inject(&second)?;
        sleep(self.lease.mul_f64(self.random.random_range(0.2..1.4))).await;
        self.heal(&second).await?;
        self.settle().await?;
        if seed % 2 == 1 {
            let forgotten = self.holders().find(|current| *current != holder);
            self.intent.forgotten = forgotten;
            self.restore(backup).await?;
            self.settle().await?;
        }
        apply(&self.testbed.admin(member)?, config_map("settings", "drift")).await?;
        self.settle().await
    }

    async fn change(&mut self) -> anyhow::Result<()> {
        (self.intent.each, self.intent.version) = (self.pick(&[1, 1, 1, 2]), self.intent.version + 1);
        self.intent.apply(&self.hub).await.map(drop)
    }

    /// The members that report the singleton as ready.
    fn holders(&self) -> impl Iterator<Item = &'static str> {
        MEMBERS.into_iter().filter(|member| {
            self.observer
                .state
                .borrow()
                .get(&format!("{member} deployment/{SINGLETON}"))
                .is_some_and(|it| it.ends_with("1/1"))
        })
    }

    async fn until_members_are(&self, state: &str, leases: u32) -> bool {
        self.until_members(&|member| member.state == state, leases).await
    }

    async fn until_members(&self, holds: &dyn Fn(&Member) -> bool, leases: u32) -> bool {
        let status = async || fairlead_federation_api::status(&self.hub, "none").await.ok().flatten();
        until(self.lease * leases, async || status().await.is_some_and(|it| it.members.iter().all(holds))).await
    }

    /// Waits until the observer has seen all writes so far, and returns their revision.
    async fn sync(&self) -> anyhow::Result<i64> {
        let revision = self.store.put(kv::put("/sync", "")).await?.header.context("a response has no header")?.revision;
        ensure!(until(self.lease, async || self.observer.revision.get() >= revision).await, "the observer lags");
        Ok(revision)
    }

    async fn settle(&self) -> anyhow::Result<()> {
        self.until_members_are("Ready", SETTLE_WITHIN).await;
        self.sync().await?;
        let expected = || self.intent.expected(self.holders().next().unwrap_or("some member"));
        let found = || {
            let mut state = self.observer.state.borrow().clone();
            state.retain(|key, _| !key.starts_with("hub configmap"));
            state
        };
        let has_converged = until(self.lease * SETTLE_WITHIN, async || expected() == found()).await;
        self.history.record(Event::Settled { expected: expected(), found: found() });
        ensure!(has_converged, "the run has ended early");
        Ok(())
    }

    fn cut(&self, prefix: &str, is_cut: bool) {
        self.testbed
            .cuts
            .iter()
            .filter(|(member, _)| member.starts_with(prefix))
            .for_each(|(_, cut)| _ = cut.send_replace(is_cut));
    }

    fn inject(&self, fault: &Fault) -> anyhow::Result<()> {
        self.history.record(Event::Fault(format!("{fault:?}").replace('"', "")));
        match fault {
            Fault::Partition(prefix) => self.cut(prefix, true),
            Fault::Pause(name) => self.testbed.machine.set_paused(name, true),
            Fault::Kill(name) => self.testbed.kill(name, self.history),
            Fault::PowerOff(cluster) => self.testbed.power_off(cluster, self.history)?,
        }
        Ok(())
    }

    async fn heal(&self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Partition(prefix) => self.cut(prefix, false),
            Fault::Pause(name) => self.testbed.machine.set_paused(name, false),
            Fault::Kill(name) => self.testbed.start_process(name)?,
            Fault::PowerOff(cluster) => self.testbed.power_on(cluster).await?,
        }
        self.history.record(Event::Healed);
        Ok(())
    }

    /// Puts the hub's keys back to a revision, with a higher revision and no history, as `--restore` does. Then follows the manual.
    async fn restore(&self, revision: i64) -> anyhow::Result<()> {
        self.testbed.power_off("hub", self.history)?;
        // Orders from before the restore may still be in flight.
        sleep(self.lease / 8).await;
        let old = self.store.range(pb::RangeRequest { revision, ..kv::prefix("/hub/") }).await?.kvs;
        let new = self.store.range(kv::prefix("/hub/")).await?.kvs;
        for added in new.iter().filter(|new| old.binary_search_by(|old| old.key.cmp(&new.key)).is_err()) {
            self.store.delete_range(kv::delete(added.key.clone())).await?;
        }
        for changed in old.iter().filter(|old| !new.contains(old)) {
            self.store.put(kv::put(changed.key.clone(), changed.value.clone())).await?;
        }
        self.store.compact(pb::CompactionRequest { revision: self.sync().await?, physical: false }).await?;
        self.history.record(Event::Restored);
        self.testbed.power_on("hub").await?;
        self.until_members_are("Held", 4).await;
        sleep(self.lease / 4).await;
        let lists_orphan = |member: &Member| member.problems.iter().any(|problem| problem.contains("configmap/late"));
        if !self.until_members(&lists_orphan, 4).await {
            let expected = [("the orphan configmap/late".into(), "listed".into())].into();
            self.history.record(Event::Settled { expected, found: [].into() });
        }
        self.intent.apply(&self.hub).await?;
        self.sync().await?;
        self.history.record(Event::Resumed);
        Ok(membership::resume(&self.hub).await.map(drop)?)
    }
}
