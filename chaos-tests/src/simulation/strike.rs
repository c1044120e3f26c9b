//! A fault of a schedule, brought into force and undone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::member::{End, Member};
use super::network::Host;
use super::schedule::{Blow, Strike, Whom};
use super::scripted::{self, Scripted};
use super::stage::Stage;
use crate::fault::figures;
use crate::history::{Event, Fault, FaultStep, Figures};
use crate::traffic::etcd::probe::Probes;

/// The time between two parcels of a link that is released late, microseconds.
const RELEASED_APART_US: u64 = 500;

/// A fault that is in force.
pub(super) struct InForce {
    strike: Strike,
    /// On whom it turned out to be.
    host: Host,
    /// Links that it cut or slowed.
    links: Vec<(Host, Host)>,
    /// Who is down for it.
    down: Vec<Host>,
    figures: Figures,
    /// Whether a leader has taken the transfer that was asked for.
    taken: Arc<AtomicBool>,
    script: Option<Scripted>,
    probes: Option<Probes>,
}

/// Records what is planned.
pub(super) fn plan(stage: &Stage, strike: &Strike) {
    let figures = figures([("for_ms", strike.for_ms)]);
    let step = FaultStep::Planned { kind: strike.blow.kind().to_owned(), members: Vec::new(), figures };
    stage.record(&Event::Fault(Fault { id: strike.number, step }));
}

/// Brings a fault into force, unless it has a [`Blow::script`].
pub(super) fn apply(stage: &mut Stage, strike: Strike, leader: Host) -> anyhow::Result<InForce> {
    let onward = (1..stage.count()).map(|step| (leader + step) % stage.count());
    let followers: Vec<Host> = onward.filter(|host| stage.standing(*host).is_target()).collect();
    let host = match strike.on {
        Whom::Follower(number) if strike.blow != Blow::StaleReplies && !followers.is_empty() => {
            // Of more than two followers, the fault's number chooses among all.
            let turn = usize::from(number) + if followers.len() > 2 { strike.number as usize } else { 0 };
            followers[turn % followers.len()]
        }
        _ => leader,
    };
    let applied = match strike.blow {
        Blow::RoundTrip { ms, .. } => {
            figures([("round_trip_ms", ms), ("election_ms", stage.election_ms().into_iter().min().unwrap_or(0))])
        }
        _ => Figures::new(),
    };
    let (links, down, figures, taken) = Default::default();
    let mut force = InForce { strike, host, links, down, figures, taken, script: None, probes: None };
    force.strike_with(stage)?;
    let members = if force.down.is_empty() { vec![host] } else { force.down.clone() };
    let members = members.into_iter().map(|host| host as u64 + 1).collect();
    force.tell(stage, FaultStep::Applied { members, figures: applied });
    Ok(force)
}

fn one_way_us(round_trip_ms: u64) -> i64 {
    i64::try_from(round_trip_ms.saturating_mul(500)).unwrap_or(i64::MAX)
}

impl InForce {
    fn tell(&self, stage: &Stage, step: FaultStep) {
        stage.record(&Event::Fault(Fault { id: self.strike.number, step }));
    }

    fn strike_with(&mut self, stage: &mut Stage) -> anyhow::Result<()> {
        let (host, count) = (self.host, stage.count());
        let mut others: Vec<Host> = (0..count).filter(|other| *other != host).collect();
        // Faults that need one peer take the first.
        others.sort_by_key(|other| !stage.standing(*other).is_voter());
        // The link from it to another, and the one back.
        let both = |other: Host| [(host, other), (other, host)];
        match self.strike.blow {
            Blow::Kill => self.keep_down(stage, &[host], End::Kill),
            Blow::PowerCut => self.keep_down(stage, &[host], End::Power),
            Blow::PowerCutOfAll => self.keep_down(stage, &(0..count).collect::<Vec<_>>(), End::Power),
            Blow::DiskFails { after } => {
                stage.expect_down(host, |member| member.fail_after(after));
                self.down.push(host);
            }
            Blow::SyncsFail => {
                for host in [host, others[0]] {
                    stage.expect_down(host, Member::fail_syncs);
                    self.down.push(host);
                }
            }
            Blow::Partition | Blow::Lag => self.cut(stage, others.into_iter().flat_map(both)),
            Blow::Deaf => self.cut(stage, others.into_iter().map(|other| (other, host))),
            Blow::Mute => self.cut(stage, others.into_iter().map(|other| (host, other))),
            Blow::HalfPartition => self.cut(stage, both(others[0])),
            Blow::Delay { ms } => {
                self.links = others.into_iter().flat_map(both).collect();
                self.links.iter().for_each(|(from, to)| stage.world.network.slow(*from, *to, ms * 1_000));
            }
            Blow::Flags(flags) => {
                self.keep_down(stage, &[host], End::Kill);
                stage.member(host).set_flags(flags);
            }
            Blow::LateLink { inbound } => self.cut(stage, [both(others[0])[usize::from(inbound)]]),
            Blow::RoundTrip { ms, idle } => {
                let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
                self.links = pairs.filter(|(from, to)| from != to).collect();
                self.links.iter().for_each(|(from, to)| stage.world.network.add_latency(*from, *to, one_way_us(ms)));
                let start =
                    || Probes::start(&stage.recorder, &stage.seats(), self.strike.number, idle.then_some(&stage.lull));
                self.probes = Some(stage.as_clients(start)?);
            }
            Blow::StaleReplies => self.script = Some(scripted::stale_replies(stage, self.strike.number, host)?),
            Blow::Operation(_) => self.script = Some(scripted::backup(stage, self.strike.number, host)),
            Blow::Pause => stage.world.hold(host, false),
            Blow::ClockStop => stage.world.hold(host, true),
            Blow::Reset => {
                let calls = (0..=count).filter(|other| *other != host);
                let calls: u64 = calls.map(|other| stage.world.network.reset(host, other)).sum();
                self.figures = figures([("calls", calls)]);
            }
            Blow::Transfer => {
                let (to, ways) = (host, (0..count).map(|host| stage.client(host, super::ASK_WITHIN)));
                let clients = ways.collect::<anyhow::Result<Vec<_>>>()?;
                let taken = Arc::clone(&self.taken);
                stage.as_clients(|| {
                    drop(fairlead_task::spawn(async move {
                        let Ok(status) = clients[to].status().await else { return };
                        let target = status.header.unwrap_or_default().member_id;
                        for client in &clients {
                            // Only the leader takes it, and an election may come in between.
                            if client.move_leader(target).await.is_ok() {
                                return taken.store(true, Ordering::Relaxed);
                            }
                        }
                    }));
                });
            }
        }
        Ok(())
    }

    fn keep_down(&mut self, stage: &mut Stage, hosts: &[Host], how: End) {
        hosts.iter().for_each(|host| stage.keep_down(*host, how));
        self.down = hosts.to_vec();
    }

    fn cut(&mut self, stage: &Stage, links: impl IntoIterator<Item = (Host, Host)>) {
        self.links = links.into_iter().collect();
        self.links.iter().for_each(|(from, to)| stage.world.network.cut(*from, *to));
    }

    /// Undoes it.
    pub(super) fn undo(mut self, stage: &mut Stage) -> anyhow::Result<()> {
        match self.strike.blow {
            Blow::DiskFails { .. } => self.down.iter().for_each(|host| stage.cut_power(*host)),
            Blow::SyncsFail => {
                self.down.iter().for_each(|host| stage.cut_power(*host));
                let others: Vec<Host> = (0..stage.count()).filter(|host| !self.down.contains(host)).collect();
                others.iter().for_each(|host| stage.keep_down(*host, End::Power));
                self.down.extend(others);
            }
            Blow::Partition | Blow::Lag | Blow::Deaf | Blow::Mute | Blow::HalfPartition => {
                let held: u64 = self.links.iter().map(|(from, to)| stage.world.network.heal(*from, *to)).sum();
                self.figures = figures([("parcels_held", held)]);
            }
            Blow::Delay { ms } => {
                self.links.iter().for_each(|(from, to)| stage.world.network.hasten(*from, *to, ms * 1_000));
            }
            Blow::LateLink { .. } => {
                let release = |(from, to): &(Host, Host)| stage.world.network.heal_paced(*from, *to, RELEASED_APART_US);
                let held: u64 = self.links.iter().map(release).sum();
                self.figures = figures([("parcels_held", held)]);
            }
            Blow::RoundTrip { ms, .. } => {
                self.probes = None;
                self.links.iter().for_each(|(from, to)| stage.world.network.add_latency(*from, *to, -one_way_us(ms)));
            }
            Blow::StaleReplies | Blow::Operation(_) => {
                self.figures = self.script.take().map(Scripted::stop).unwrap_or_default()
            }
            Blow::Pause | Blow::ClockStop => stage.world.release(self.host),
            Blow::Transfer => self.figures = figures([("taken", u64::from(self.taken.load(Ordering::Relaxed)))]),
            Blow::Kill | Blow::PowerCut | Blow::PowerCutOfAll | Blow::Reset | Blow::Flags(_) => {}
        }
        // What a simulation does is done: a witness has nothing to find out. A transfer is a wish, and its figure says what came of it.
        let figures: BTreeMap<String, i64> = std::mem::take(&mut self.figures);
        self.tell(stage, FaultStep::Witnessed { figures });
        self.down.iter().try_for_each(|host| stage.let_up(*host))?;
        self.tell(stage, FaultStep::Healed { figures: Figures::new() });
        Ok(())
    }
}
