//! A user's edits of a StatefulSet with claims, of its policies and of the members, in rounds of which some have an outage.
//!
//! To keep a seed cheap there are two members, and the harness plays their nodes. The other scenario checks a real node's fence.

mod check;
mod nodes;
mod user;

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use fairlead_etcd_client as etcd;
use fairlead_federation::membership;
use rand::RngExt as _;
use tokio::time::sleep;

use crate::Machine;
use crate::history::{Event, History};
use crate::testbed::{Shape, Testbed, until};
use nodes::Nodes;
use user::User;

pub(crate) use check::{Allowance, violations};

const MEMBERS: [&str; 2] = ["m1", "m2"];
const ROUNDS: usize = 4;
/// The time for convergence, in Leases.
const SETTLE_WITHIN: u32 = 10;
/// The hub notices a member's new labels within this time.
const QUIET_TIME: Duration = Duration::from_millis(750);

struct Run<'a> {
    testbed: &'a Testbed<'a>,
    history: &'a History,
    nodes: &'a Nodes,
    user: User<'a>,
    lease: Duration,
}

pub(crate) async fn play(machine: &dyn Machine, seed: u64, directory: &Path, history: &History) -> anyhow::Result<()> {
    let url = machine.start_store(directory)?;
    let store = etcd::Client::connect([url.clone()], etcd::Options::default())?;
    let testbed = &Testbed::start(machine, &url, directory, &MEMBERS, Shape::Claims).await?;
    let (nodes, user) = (&Nodes::default(), User::new(testbed.admin("hub")?, seed, history));
    let mut run = Run { testbed, history, nodes, user, lease: machine.lease() };
    let result = tokio::select! {
        result = run.play() => result,
        Err(error) = nodes.follow(&store, testbed, history) => Err(error),
        never = nodes.sample(history) => match never {},
    };
    MEMBERS.iter().chain(&["hub"]).try_for_each(|cluster| testbed.power_off(cluster, history))?;
    result
}

impl Run<'_> {
    async fn play(&mut self) -> anyhow::Result<()> {
        sleep(QUIET_TIME).await;
        self.user.begin().await?;
        ensure!(until(self.lease * SETTLE_WITHIN, async || !self.nodes.hosts().is_empty()).await, "no pod has started");
        self.settle().await?;
        let outage = self.user.random.random_range(0..ROUNDS);
        for round in 0..ROUNDS {
            self.user.edit(true).await?;
            self.settle().await?;
            if round == outage {
                self.outage().await?;
                self.settle().await?;
            }
        }
        Ok(())
    }

    /// Edits go on while a member that runs pods, or the hub's controllers, are away.
    async fn outage(&mut self) -> anyhow::Result<()> {
        // At-most-one pods wait for the fence after their member has connected.
        until(self.lease, async || !self.nodes.hosts().is_empty()).await;
        let hosts = self.nodes.hosts();
        let member = self.user.pick(if hosts.is_empty() { &MEMBERS[..] } else { &hosts });
        let fault = self.user.pick(&["Partition", "Partition", "Kill", "Kill", "Leave", "KillHub"]);
        let process = if fault == "KillHub" { "hub-1".into() } else { format!("{member}-agent") };
        self.history.record(Event::Fault(format!("{fault}({process})")));
        match fault {
            "Partition" => drop(self.testbed.cuts[member].send_replace(true)),
            "Leave" => {
                self.testbed.kill(&process, self.history);
                self.nodes.left.set(Some(member));
                membership::leave(&self.testbed.admin(member)?, false).await?;
            }
            _ => self.testbed.kill(&process, self.history),
        }
        self.user.edit(fault != "KillHub").await?;
        match fault {
            "Leave" => {
                let has_left = until(self.lease * SETTLE_WITHIN, async || self.user.has_left(member).await).await;
                ensure!(has_left, "{member} has not left");
                self.testbed.join(member).await?;
            }
            "KillHub" => {}
            // Long enough for a fail-over, and for the fence.
            _ => sleep(self.lease.mul_f64(self.user.random.random_range(1.2..1.8))).await,
        }
        match fault {
            "Partition" => drop(self.testbed.cuts[member].send_replace(false)),
            _ => self.testbed.start_process(&process)?,
        }
        // A new leader waits for the Lease of the killed one.
        sleep(if fault == "KillHub" { self.lease * 3 / 2 } else { self.lease / 4 }).await;
        self.nodes.left.set(None);
        self.history.record(Event::Healed);
        Ok(())
    }

    /// Waits until every order is carried out. What the edits so far have allowed ends then.
    async fn settle(&self) -> anyhow::Result<()> {
        sleep(QUIET_TIME).await;
        let is_done = until(self.lease * SETTLE_WITHIN, async || self.nodes.open_orders.borrow().is_empty()).await;
        self.history.record(Event::Settled { expected: [].into(), found: self.nodes.open_orders.borrow().clone() });
        ensure!(is_done, "the run has ended early");
        Ok(())
    }
}
