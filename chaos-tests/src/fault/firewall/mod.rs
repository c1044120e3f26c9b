//! Faults of the kernel's firewall. A plan with one of them puts each member in a network namespace, which needs root.
//!
//! The witness of a rule is its own packet counter. In such a plan, faults of the peers' proxies have no effect.

mod forward;
mod link;
mod preferred;

use serde::{Deserialize, Serialize};

use super::{Error, Fault, Ground, figures, witnessed};
use crate::cluster::process::{Network, Rule};
use crate::history::Figures;

const LINK: &str = "F-45";
const REJECTED_FORWARD: &str = "F-46";
pub(crate) const PREFERRED_CUT_OFF: &str = "F-47";

/// A fault made of nftables rules. Not in simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Firewall {
    /// A rule on one direction of the link between a follower and the leader.
    Link {
        /// What happens to the packets.
        action: FirewallAction,
        /// Whether the rule is for the packets to the follower, or else for those to the leader.
        inbound: bool,
    },
    /// A follower's forwarded put is committed, REJECT cuts the follower off before the response, and the leader changes.
    RejectedForward,
    /// A follower has a higher `--leader-priority` than the leader, and reaches only the leader.
    PreferredCutOff,
}

/// What a firewall does to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FirewallAction {
    /// Discards it silently.
    Drop,
    /// Responds with ICMP "port unreachable".
    Reject,
    /// Responds with a TCP reset.
    Reset,
}

impl FirewallAction {
    pub(crate) const ALL: [FirewallAction; 3] = [FirewallAction::Drop, FirewallAction::Reject, FirewallAction::Reset];

    /// The rule for all TCP packets from a member.
    fn rule(self, from: usize) -> Rule {
        let verdict = match self {
            FirewallAction::Drop => "drop",
            FirewallAction::Reject => "reject with icmp type port-unreachable",
            FirewallAction::Reset => "reject with tcp reset",
        };
        Rule { from, peer_port_only: false, verdict }
    }

    fn name(self) -> &'static str {
        match self {
            FirewallAction::Drop => "drop",
            FirewallAction::Reject => "reject",
            FirewallAction::Reset => "reset",
        }
    }
}

impl Firewall {
    pub(super) fn id(self) -> &'static str {
        match self {
            Firewall::Link { .. } => LINK,
            Firewall::RejectedForward => REJECTED_FORWARD,
            Firewall::PreferredCutOff => PREFERRED_CUT_OFF,
        }
    }

    pub(super) fn figures(self) -> Figures {
        match self {
            Firewall::Link { action, inbound } => figures([(action.name(), 1), ("inbound", inbound.into())]),
            Firewall::RejectedForward | Firewall::PreferredCutOff => Figures::new(),
        }
    }

    pub(super) fn build(self, number: u64) -> Box<dyn Fault> {
        let rules = Rules { fault: number, members: Vec::new() };
        match self {
            Firewall::Link { action, inbound } => Box::new(link::Link { rules, action, inbound }),
            Firewall::RejectedForward => Box::new(forward::RejectedForward { rules, stopped: Vec::new() }),
            Firewall::PreferredCutOff => Box::new(preferred::PreferredCutOff { rules, preferred: None }),
        }
    }
}

/// The rules that one fault has in force.
struct Rules {
    fault: u64,
    /// The members whose firewalls have them.
    members: Vec<usize>,
}

impl Rules {
    /// Call at most once for each member.
    async fn add(&mut self, ground: &Ground, member: usize, rules: &[Rule]) -> Result<(), Error> {
        network(ground)?.add_rules(member, self.fault, rules).await.map_err(failed("add"))?;
        self.members.push(member);
        Ok(())
    }

    /// How many packets each rule has stopped, in the order in which they were added.
    async fn stopped(&self, ground: &Ground) -> Result<Vec<u64>, Error> {
        let mut counts = Vec::new();
        for member in &self.members {
            counts.extend(network(ground)?.stopped_packets(*member, self.fault).await.map_err(failed("list"))?);
        }
        Ok(counts)
    }

    /// An error unless some rule has stopped a packet.
    async fn witness(&self, ground: &Ground) -> Result<Figures, Error> {
        witnessed([("packets", self.stopped(ground).await?.iter().sum())], "the firewall has stopped no packet")
    }

    async fn remove(&mut self, ground: &Ground) -> Result<(), Error> {
        while let Some(member) = self.members.last() {
            network(ground)?.remove_rules(*member, self.fault).await.map_err(failed("remove"))?;
            self.members.pop();
        }
        Ok(())
    }
}

fn network(ground: &Ground) -> Result<&Network, Error> {
    let why = "the members are not in network namespaces";
    ground.cluster.network().ok_or_else(|| Error::Unavailable { fault: "a firewall rule", why: why.to_owned() })
}

fn failed(operation: &'static str) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::Unavailable { fault: "a firewall rule", why: format!("cannot {operation} rules: {error}") }
}

/// The indexes of the leader and of the follower that the schedule names.
async fn leader_and_follower(ground: &Ground, on: &[String]) -> Result<(usize, usize), Error> {
    let leader = ground.leader().await.ok_or_else(|| Error::NoEffect("there is no leader".to_owned()))?;
    // The member may have been elected since its role was resolved.
    let follower = on.iter().cloned().chain(ground.voters()).find(|name| *name != leader);
    let follower = follower.ok_or_else(|| Error::NoEffect("there is no follower".to_owned()))?;
    Ok((ground.index(&leader), ground.index(&follower)))
}

/// The indexes of the voters other than `except`.
fn other_voters(ground: &Ground, except: [usize; 2]) -> Vec<usize> {
    ground.voters().iter().map(|name| ground.index(name)).filter(|member| !except.contains(member)).collect()
}
