//! How each part of a cluster dies, hangs, is cut off or responds only with errors, and how that is undone.

use std::net::SocketAddr;

use fairlead_chaos_tests::cluster::process::{Member, State};
use fairlead_chaos_tests::cluster::proxy::{Counts, LinkState};
use fairlead_chaos_tests::traffic::cpu::status_field;
use fairlead_plane_history::{Cell, Mode, Part};
use fairlead_plane_proxy::{Action, Failure, Injected, Rule, WEBHOOK, fail_grpc_calls};
use futures::future::try_join_all;

use crate::cluster::BALANCER;
use crate::error::During as _;
use crate::fault::{Active, conversion};
use crate::{Component, Error};

/// A cell that is in force.
pub(super) struct Breakage<'a> {
    active: &'a Active<'a>,
    cell: Cell,
    /// The members that fail.
    members: Vec<&'a Member>,
    rules: Vec<Injected>,
    /// The directed links whose traffic shows the fault's effect.
    links: Vec<(String, String)>,
    /// The processes that were paused.
    paused: Vec<u32>,
    /// The effects that earlier faults have left in the counters.
    earlier: u64,
}

impl<'a> Breakage<'a> {
    pub(super) async fn impose(active: &'a Active<'a>, cell: Cell) -> Result<Breakage<'a>, Error> {
        let (members, rules, links, paused) = Default::default();
        let mut breakage = Breakage { active, cell, members, rules, links, paused, earlier: 0 };
        match cell.part {
            Part::Member | Part::Store => breakage.break_members().await?,
            Part::Apiserver => breakage.break_apiserver().await?,
            Part::Balancer => breakage.break_balancer().await?,
            Part::Webhook => breakage.break_webhook()?,
        }
        breakage.earlier = breakage.counted();
        Ok(breakage)
    }

    /// Each apiserver with its member.
    fn pairs(&self) -> impl Iterator<Item = (&'a Component, &'a Member)> + use<'a> {
        self.active.cluster.apiservers().iter().zip(self.active.cluster.store().members())
    }

    fn set_link(&mut self, one: &str, other: &str, state: LinkState) {
        for (from, to) in [(one, other), (other, one)] {
            self.active.cluster.store().links().impose(self.active.id, from, to, state);
            self.links.push((from.to_owned(), to.to_owned()));
        }
    }

    fn add_rule(&mut self, action: Action, server: &str) {
        self.rules.push(self.active.cluster.proxy().inject(Rule::new(action).server(server)));
    }

    /// Keeps the proxy from answering pings in the place of a server that cannot.
    fn silence(&mut self, server: &str) {
        self.add_rule(Action::Partition, server);
    }

    async fn break_members(&mut self) -> Result<(), Error> {
        for (apiserver, member) in self.pairs() {
            if self.cell.part == Part::Member && apiserver.name() != self.active.target {
                continue;
            }
            self.members.push(member);
            match self.cell.mode {
                Mode::Hung => {
                    member.pause().during("pause a member")?;
                    self.paused.extend(member.pid());
                }
                Mode::CutOff => {
                    for (_, peer) in self.pairs().filter(|(_, peer)| peer.name() != member.name()) {
                        self.set_link(member.name(), peer.name(), LinkState::Hold);
                    }
                }
                _ => {
                    member.kill().await.during("kill a member")?;
                    self.links.push((member.name().to_owned(), apiserver.name().to_owned()));
                }
            }
        }
        Ok(())
    }

    async fn break_apiserver(&mut self) -> Result<(), Error> {
        let apiserver = self.active.cluster.component(&self.active.target)?;
        let name = apiserver.name();
        match self.cell.mode {
            Mode::Dead => apiserver.kill().await?,
            Mode::Hung => {
                apiserver.pause()?;
                self.paused.extend(apiserver.process().pid());
                self.silence(name);
            }
            Mode::CutOff => {
                self.set_link(name, BALANCER, LinkState::Hold);
                self.pairs().for_each(|(_, member)| self.set_link(name, member.name(), LinkState::Hold));
                self.silence(name);
            }
            // Its `/readyz` still passes, so the balancer goes on sending it new connections.
            _ => {
                self.add_rule(Action::Fail(Failure::Internal), name);
                self.add_rule(Action::ErrorEvent(Failure::Internal), name);
            }
        }
        Ok(())
    }

    async fn break_balancer(&mut self) -> Result<(), Error> {
        let process = &self.active.cluster.balancer()?.process;
        match self.cell.mode {
            Mode::Dead => _ = process.kill().await.during("kill haproxy")?,
            Mode::Hung => {
                process.pause().during("pause haproxy")?;
                self.paused.extend(process.pid());
                self.silence("apiserver-*");
            }
            Mode::CutOff => {
                self.pairs().for_each(|(apiserver, _)| self.set_link(BALANCER, apiserver.name(), LinkState::Hold));
                self.silence("apiserver-*");
            }
            _ => self.pairs().for_each(|(apiserver, _)| self.set_link(BALANCER, apiserver.name(), LinkState::Reset)),
        }
        Ok(())
    }

    fn break_webhook(&mut self) -> Result<(), Error> {
        match self.cell.mode {
            Mode::Dead => self.pairs().for_each(|(it, _)| self.set_link(it.name(), WEBHOOK, LinkState::Reset)),
            Mode::Hung => self.silence(WEBHOOK),
            Mode::CutOff => self.pairs().for_each(|(it, _)| self.set_link(it.name(), WEBHOOK, LinkState::Hold)),
            _ => conversion::of(self.active)?.set_failing(true),
        }
        Ok(())
    }

    /// Takes the place of the members that respond only with errors. It returns only if that fails.
    pub(super) async fn serve_errors(&self) -> Result<u64, Error> {
        let failing = self.members.iter().filter(|_| self.cell.mode == Mode::OnlyErrors);
        try_join_all(failing.map(async |member| {
            let url = member.client_url();
            let address: SocketAddr = url.trim_start_matches("http://").parse().during(format_args!("parse {url}"))?;
            fail_grpc_calls(address).await.during(format_args!("listen in the place of {}", member.name()))
        }))
        .await?;
        std::future::pending().await
    }

    /// What the fault has held, reset or failed, added to what earlier faults have.
    fn counted(&self) -> u64 {
        let is_affected = |from: &str, to: &str| self.links.iter().any(|link| link.0 == from && link.1 == to);
        let Counts { held, reset, passed_bytes, .. } = self.active.cluster.store().links().counts(is_affected);
        match (self.cell.part, self.cell.mode) {
            (Part::Member | Part::Store, Mode::OnlyErrors) => passed_bytes,
            (Part::Webhook, Mode::OnlyErrors) => self.active.conversion.map_or(0, conversion::Conversion::failures),
            _ => held + reset,
        }
    }

    /// The processes that are gone or stopped, and the requests and transfers that were affected.
    pub(super) fn effects(&self) -> u64 {
        let is_stopped = |pid: &&u32| status_field(**pid, "State").is_ok_and(|state| state.starts_with('T'));
        let is_killed = self.cell.mode == Mode::Dead && self.cell.part != Part::Webhook;
        let processes = self.paused.iter().filter(is_stopped).count() as u64 + u64::from(is_killed);
        processes + self.rules.iter().map(Injected::effects).sum::<u64>() + self.counted() - self.earlier
    }

    /// Undoes the fault, and returns the names of its victims.
    pub(super) async fn repair(self) -> Result<String, Error> {
        let (cluster, target) = (self.active.cluster, &self.active.target);
        cluster.store().links().lift(self.active.id);
        drop(self.rules);
        for member in &self.members {
            match member.state() {
                State::Paused => member.resume().during("resume a member")?,
                State::Stopped => member.spawn().during("start a member")?,
                _ => {}
            }
        }
        for member in &self.members {
            member.ready().await.during("start a member")?;
        }
        match (self.cell.part, self.cell.mode) {
            (Part::Apiserver, Mode::Dead) => cluster.start_component(target).await?,
            (Part::Apiserver, Mode::Hung) => cluster.component(target)?.resume()?,
            (Part::Balancer, Mode::Dead) => cluster.balancer()?.start(cluster.store(), cluster.raw()).await?,
            (Part::Balancer, Mode::Hung) => cluster.balancer()?.process.resume().during("resume haproxy")?,
            (Part::Webhook, _) => conversion::of(self.active)?.set_failing(false),
            _ => {}
        }
        let members: Vec<&str> = self.members.iter().map(|member| member.name()).collect();
        Ok(if members.is_empty() { target.clone() } else { members.join(", ") })
    }
}
