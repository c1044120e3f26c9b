//! F-77: backups are saved under load, beside compactions and defragmentation. The run restores them at its end (I-14).
//!
//! Ballast keys make the export slow enough for a compaction to finish during it. A compaction before each backup moves the
//! remaining history into files that the next compaction drops whole.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Error, Fault, Ground, figures};
use crate::history::{Compact, Delete, Figures, Put, Range, Request};
use crate::traffic::etcd::Session;
use crate::traffic::etcd::backup::{BALLAST, save};

/// Ballast values in one MiB.
const VALUES_PER_MIB: u32 = 4;
/// Revisions that the preparing compaction leaves.
const BEHIND: i64 = 10;
/// Time for the engine to rewrite its files after the preparing compaction, and for traffic to add revisions.
const PREPARED_AFTER: Duration = Duration::from_millis(400);
/// No new write of ballast and no new attempt begins after this.
const BALLAST_WITHIN: Duration = Duration::from_secs(30);
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(55);

pub(super) struct Backup {
    number: u64,
    ballast_mib: u32,
    count: u32,
    saved: u64,
    last_error: String,
}

impl Backup {
    pub(super) fn new(number: u64, ballast_mib: u32, count: u32) -> Backup {
        Backup { number, ballast_mib, count, saved: 0, last_error: "none was requested".to_owned() }
    }

    fn prefix(&self, mib: u32) -> String {
        format!("{BALLAST}{}/{mib:04}/", self.number)
    }

    /// Returns the number of values that were acknowledged.
    async fn write_ballast(&self, session: &mut Session, until: Instant) -> u64 {
        let mut written = 0;
        for value in (0..self.ballast_mib * VALUES_PER_MIB).take_while(|_| Instant::now() < until) {
            let key = format!("{}{}", self.prefix(value / VALUES_PER_MIB), value % VALUES_PER_MIB);
            let value = format!("{value:08}").repeat((1 << 20) / VALUES_PER_MIB as usize / 8);
            written += u64::from(session.ask(Request::Put(Put { key, value, ..Put::default() })).await.ok().is_some());
        }
        written
    }
}

async fn prepare(session: &mut Session) {
    let now = session.ask(Request::Range(Range { key: "r/0".into(), ..Range::default() })).await.revision();
    if let Some(now) = now.filter(|now| *now > BEHIND) {
        session.ask(Request::Compact(Compact { revision: now - BEHIND, physical: true })).await;
    }
    sleep(PREPARED_AFTER).await;
}

#[tonic::async_trait]
impl Fault for Backup {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let (begun, seats) = (Instant::now(), ground.seats());
        let mut source = on.first().map_or(0, |name| ground.index(name));
        let mut session = ground.session(source)?;
        let ballast = self.write_ballast(&mut session, begun + BALLAST_WITHIN).await;
        while self.saved < u64::from(self.count) && begun.elapsed() < ATTEMPTS_WITHIN {
            prepare(&mut session).await;
            let file = ground.cluster.dir().join(format!("backup-{}-{}.snap", self.number, self.saved));
            match save(&ground.recorder, &seats[source], file).await {
                Ok(saved) => {
                    ground.add_backup(saved);
                    self.saved += 1;
                }
                // Another fault may have taken the member down.
                Err(error) => self.last_error = format!("{error:#}"),
            }
            let mut onward = (1..=seats.len()).map(|step| (source + step) % seats.len());
            source = onward.find(|at| seats[*at].standing.is_voter()).unwrap_or(source);
        }
        Ok(figures([("ballast_values", ballast)]))
    }

    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        match self.saved {
            0 => Err(Error::NoEffect(format!("no backup could be saved: {}", self.last_error))),
            saved => Ok(figures([("saved", saved)])),
        }
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let (mut session, begun) = (ground.session(0)?, Instant::now());
        // One MiB at a time, because watchers may receive the previous values. Ballast that stays does no harm.
        for mib in (0..self.ballast_mib).take_while(|_| begun.elapsed() < BALLAST_WITHIN) {
            let key = self.prefix(mib);
            let end = Some(format!("{key}~"));
            session.ask(Request::Delete(Delete { key, end, ..Delete::default() })).await;
        }
        Ok(Figures::new())
    }
}
