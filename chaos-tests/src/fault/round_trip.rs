//! F-37: every link between members has the same steady round-trip time, as between distant zones.
//!
//! Probes with a long timeout measure each member's latency meanwhile; the checker of I-15 reads them.

use std::time::Duration;

use super::links::Cut;
use super::{Error, Fault, Ground, MEASURED_MS, figures, witnessed};
use crate::cluster::proxy::{Delays, LinkState};
use crate::history::Figures;
use crate::traffic::etcd::probe::Probes;

pub(super) struct RoundTrip {
    number: u64,
    ms: u64,
    idle: bool,
    cut: Cut,
    before: Delays,
    probes: Option<Probes>,
}

impl RoundTrip {
    pub(super) fn new(number: u64, ms: u64, idle: bool) -> RoundTrip {
        RoundTrip { number, ms, idle, cut: Cut::new(number), before: Delays::default(), probes: None }
    }
}

#[tonic::async_trait]
impl Fault for RoundTrip {
    async fn apply(&mut self, ground: &Ground, _: &[String]) -> Result<Figures, Error> {
        let names = ground.names();
        let pairs = names.iter().flat_map(|from| names.iter().map(move |to| (from.clone(), to.clone())));
        let links = pairs.filter(|(from, to)| from != to).collect();
        self.before = ground.cluster.links().delays();
        self.cut.impose(ground, links, LinkState::Delay(Duration::from_millis(self.ms) / 2));
        let probes = Probes::start(&ground.recorder, &ground.seats(), self.number, self.idle.then_some(&ground.lull));
        self.probes = Some(probes.map_err(Error::unusable)?);
        Ok(figures([("election_ms", ground.election_ms().into_iter().min().unwrap_or(0))]))
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let mut seen = witnessed([("late", self.cut.since(ground).late)], "nothing was delayed")?;
        let one_way = ground.cluster.links().delays().mean_since(self.before);
        seen.extend(one_way.into_iter().flat_map(|it| figures([(MEASURED_MS, (2 * it).as_millis() as u64)])));
        // Some faults act before they are recorded as applied, so the history alone does not show every overlap.
        if let Some(alone) = ground.activity.alone_for(self.number) {
            seen.extend(figures([("alone_ms", alone.as_millis() as u64)]));
        }
        Ok(seen)
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.probes = None;
        self.cut.lift(ground);
        Ok(Figures::new())
    }
}
