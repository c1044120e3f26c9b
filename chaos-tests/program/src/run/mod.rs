//! One run: start a store and the replicas, wait until they work, inject one fault, and require that they recover.

mod faults;
mod wait;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use fairlead_chaos_tests::cluster::process::Member;
use futures::future::LocalBoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;

pub use self::faults::Fault;
use crate::check::Demand;
use crate::history::{DATA, Event, History, MARK, acts, cache_revision, caches, changes, elections_of};
use crate::replica::Replica;
use crate::report::{Outcome, remove_earlier};
use crate::store::Store;
use crate::{Error, Settings, failed};

/// A fault can miss, as when the leader changes just before it.
const ATTEMPTS_MAX: u32 = 3;
/// A replica that has been started this often before the fault does not work.
const EARLY_STARTS_MAX: u32 = 4;
/// How long the replicas may be idle between their start and their first act, unless they take longer to show any activity.
const FIRST_ACT_WITHIN: Duration = Duration::from_secs(10);
/// The time for what needs no more than a few requests.
const MOMENT: Duration = Duration::from_secs(1);
/// Revisions before the replicas start, so that each token has two digits. A shorter one would be found in unrelated bytes.
const FIRST_REVISION: i64 = 10;

const NO_REPORT: &str = "the program appended no line to $CHAOS_REPORT, so its election and its caches were not checked; \
    pass --no-report to check only what it writes to the store";
const NOT_CONNECTED: &str = "sent nothing to $CHAOS_ENDPOINTS";

/// What shows that the program works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sign {
    Acts,
    Writes,
    Caches,
}

struct Run<'s> {
    // Dropped in this order.
    replicas: Vec<Replica>,
    store: Store,
    settings: &'s Settings,
    seed: u64,
    random: StdRng,
    began: Instant,
    history: History,
    /// `None` until the program has worked without a fault.
    sign: Option<Sign>,
    /// About the time between two signs.
    period: Duration,
    /// The longest among the program's leases.
    ttl: Duration,
}

/// Carries out one run. Dropping the future kills all its processes.
///
/// # Errors
/// [`Error::Unstartable`]. Any other failure is an inconclusive outcome.
pub fn run(settings: &Settings, fault: Fault, seed: u64) -> LocalBoxFuture<'_, Result<Outcome, Error>> {
    // Boxed, so that it is compiled in this crate.
    Box::pin(run_and_check(settings, fault, seed))
}

async fn run_and_check(settings: &Settings, fault: Fault, seed: u64) -> Result<Outcome, Error> {
    let (began, name) = (Instant::now(), format!("{}-{seed}", fault.name()));
    let (history, is_complete, errors) = match Run::start(settings, &name, seed).await {
        Ok(mut run) => {
            let played = run.play(fault).await;
            if let Err(error @ Error::Unstartable(_)) = played {
                return Err(error);
            }
            let finished = run.finish().await;
            (run.history, finished.is_ok(), vec![played.err(), finished.err()])
        }
        Err(error) => (History::default(), false, vec![Some(error)]),
    };
    let errors = errors.into_iter().flatten().filter(|error| !matches!(error, Error::Stalled));
    let mut doubts: Vec<String> = errors.map(|error| error.to_string()).collect();
    doubts.dedup();
    let has_lines = history.records.iter().any(|record| matches!(record.event, Event::Line(..)));
    if settings.expects_report && !has_lines && doubts.is_empty() {
        doubts.push(NO_REPORT.to_owned());
    }
    Ok(Outcome::new(settings, (fault, seed), began.elapsed(), &history, is_complete, doubts))
}

/// Removes what an earlier run has left there.
fn renew(directory: &Path) -> Result<(), Error> {
    let removed = match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    removed.and_then(|()| fs::create_dir_all(directory)).map_err(failed(format!("create {}", directory.display())))
}

impl<'s> Run<'s> {
    async fn start(settings: &'s Settings, name: &str, seed: u64) -> Result<Run<'s>, Error> {
        let (out, kept) =
            (settings.out.join(name), settings.keep.as_ref().map(|keep| keep.join(format!("program-{name}"))));
        renew(&out)?;
        remove_earlier(&settings.out).map_err(failed("remove an earlier report"))?;
        kept.as_deref().map(renew).transpose()?;
        let store = Store::start(&settings.target, kept, seed).await?;
        while store.put(MARK, "").await? < FIRST_REVISION {}
        let members: Vec<_> = store.cluster.members().iter().map(Member::client_address).collect();
        let mut replicas = Vec::new();
        for index in 0..settings.replicas {
            replicas.push(Replica::new(index, &members, &out, store.cluster.dir()).await?);
        }
        let (random, history) = (StdRng::seed_from_u64(seed), History::default());
        let (began, period, ttl) = (Instant::now(), MOMENT, Duration::ZERO);
        Ok(Run { replicas, store, settings, seed, random, began, history, sign: None, period, ttl })
    }

    async fn play(&mut self, fault: Fault) -> Result<(), Error> {
        self.warm_up().await?;
        for attempt in 1.. {
            let delay = self.random.random_range(Duration::ZERO..MOMENT / 2);
            self.linger(delay).await?;
            let injected = self.inject(fault).await;
            if let Err(Error::Missed(why)) = &injected
                && attempt < ATTEMPTS_MAX
            {
                self.note(format!("the fault had no effect, and is tried again: {why}"));
                self.heal()?;
                self.require_progress("the attempt at a fault").await?;
            } else {
                injected?;
                break;
            }
        }
        self.heal()?;
        self.note("the fault is over".to_owned());
        self.require_progress("the fault was over").await?;
        // For what a resumed replica does wrong only now.
        self.linger(MOMENT).await?;
        self.require_deposed_to_stop().await?;
        self.require_final_caches().await
    }

    /// Starts the replicas, and learns what they show of their work. Nothing here is a violation of progress.
    async fn warm_up(&mut self) -> Result<(), Error> {
        self.heal()?;
        for index in 0..self.replicas.len() {
            if !self.wait(self.limit(), |run| run.replicas[index].proxies.sent_bytes() > 0).await? {
                let replica = &self.replicas[index];
                return Err(Error::Inconclusive(format!("{} {NOT_CONNECTED}{}", replica.process, replica.log_tail())));
            }
        }
        let has_acts = |run: &Run<'_>| acts(&run.history.records).next().is_some();
        let has_writes = |run: &Run<'_>| Demand::Writes { after: 0 }.is_met(&run.history.records);
        let tail = |run: &Run<'_>| run.replicas[0].log_tail();
        if !self.wait(self.limit(), |run| has_acts(run) || has_writes(run) || run.has_caches()).await? {
            let what = "without any fault, the program neither reported a line nor kept writing to the store";
            return Err(Error::Inconclusive(format!("{what}{}", tail(self))));
        }
        self.linger(MOMENT).await?;
        if self.settings.expects_report {
            self.wait(FIRST_ACT_WITHIN, |run| has_acts(run) || run.history.leased().next().is_none()).await?;
        }
        let sign = match (has_acts(self), has_writes(self)) {
            (true, _) => Sign::Acts,
            (false, true) => Sign::Writes,
            (false, false) => Sign::Caches,
        };
        self.learn_ttl().await?;
        let (demand, began) = (self.progress(sign).await?, Instant::now());
        self.expect(&demand).await?;
        self.period = began.elapsed().max(MOMENT / 4);
        if self.has_caches() {
            for replica in 0..self.replicas.len() {
                self.expect(&Demand::Cache { replica, revision: 1 }).await?;
            }
        }
        self.sign = Some(sign);
        Ok(())
    }

    async fn expect(&mut self, demand: &Demand) -> Result<(), Error> {
        if self.wait(self.limit(), |run| demand.is_met(&run.history.records)).await? {
            return Ok(());
        }
        let (what, tail) = (demand.shortfall(&self.history.records), self.replicas[0].log_tail());
        Err(Error::Inconclusive(format!("even without a fault, {what}{tail}")))
    }

    fn check_starts(&self) -> Result<(), Error> {
        let restarted = self.replicas.iter().find(|replica| replica.process.start >= EARLY_STARTS_MAX);
        let Some(replica) = restarted.filter(|_| self.sign.is_none()) else { return Ok(()) };
        let what = format!("{} keeps exiting without any fault; it has to run in the foreground", replica.process);
        Err(Error::Inconclusive(what + &replica.log_tail()))
    }

    async fn learn_ttl(&mut self) -> Result<(), Error> {
        /// A longer one would make a run endless.
        const TTL_MAX: Duration = Duration::from_secs(300);
        let longest = self.store.longest_ttl(self.history.leased().map(|key| key.lease).collect()).await?;
        self.ttl = self.ttl.max(longest.min(TTL_MAX));
        Ok(())
    }

    fn has_caches(&self) -> bool {
        caches(&self.history.records).next().is_some()
    }

    fn note(&mut self, text: String) {
        self.history.push(self.began.elapsed(), Event::Fault(text));
    }

    fn start_replica(&mut self, index: usize) -> Result<(), Error> {
        self.poll()?;
        if self.replicas[index].pid().is_none() {
            let started = self.replicas[index].start(self.settings)?;
            self.history.push(self.began.elapsed(), started);
        }
        Ok(())
    }

    /// Lets every replica run and reach the store.
    fn heal(&mut self) -> Result<(), Error> {
        for index in 0..self.replicas.len() {
            self.replicas[index].proxies.heal();
            self.replicas[index].signal(Signal::CONT);
            self.start_replica(index)?;
        }
        Ok(())
    }

    /// The demand that the program works from now on.
    async fn progress(&mut self, sign: Sign) -> Result<Demand, Error> {
        let after = self.catch_up().await?;
        Ok(match sign {
            Sign::Acts => Demand::Acts { since: self.history.records.len() },
            Sign::Writes => Demand::Writes { after },
            Sign::Caches => Demand::AnyCache { after },
        })
    }

    async fn require_progress(&mut self, after: &str) -> Result<(), Error> {
        let demand = self.progress(self.sign.expect("faults follow the warm-up")).await?;
        self.require(demand, after).await
    }

    /// Waits for a demand, and records that it is due.
    async fn require(&mut self, demand: Demand, after: &str) -> Result<(), Error> {
        self.learn_ttl().await?;
        let idle = self.limit();
        let is_met = self.wait(idle, |run| demand.is_met(&run.history.records)).await?;
        self.history.push(self.began.elapsed(), Event::Due { demand, after: after.to_owned(), idle });
        if is_met { Ok(()) } else { Err(Error::Stalled) }
    }

    /// Without this, a leader that never notices its loss would pass, and its acts would even count as progress.
    async fn require_deposed_to_stop(&mut self) -> Result<(), Error> {
        let (records, quiet) = (&self.history.records, self.period * 2 + MOMENT);
        let now = self.began.elapsed();
        let recent = acts(records).rev().take_while(|act| act.at + quiet > now);
        let terms: BTreeSet<(&str, i64)> = recent.map(|act| (act.election, act.token)).collect();
        let is_deposed = |(election, token): &(&str, i64)| {
            let mut keys = changes(records).filter(|(_, change)| change.revision == *token);
            keys.any(|(_, change)| elections_of(&change.key).any(|name| name == election.as_bytes()))
                && self.history.candidate(election, *token).is_none()
        };
        let demand = |(election, token): (&str, i64)| Demand::Stops { election: election.to_owned(), token, quiet };
        let demands: Vec<Demand> = terms.into_iter().filter(is_deposed).map(demand).collect();
        for demand in demands {
            self.require(demand, "the fault was over").await?;
        }
        Ok(())
    }

    async fn require_final_caches(&mut self) -> Result<(), Error> {
        if !self.has_caches() {
            return Ok(());
        }
        self.store.stop_writing().await?;
        // A new key that stays: a cache that merges changes need not report one that came and went.
        self.store.put(&format!("{DATA}last"), "last").await?;
        self.catch_up().await?;
        let revision = self.last_data_revision();
        for replica in 0..self.replicas.len() {
            if cache_revision(&self.history.records, replica).is_some() {
                self.require(Demand::Cache { replica, revision }, "the fault was over").await?;
            }
        }
        Ok(())
    }

    fn last_data_revision(&self) -> i64 {
        changes(&self.history.records).rfind(|(_, change)| change.is_data()).map_or(0, |(_, change)| change.revision)
    }

    /// Kills the replicas, and completes the history.
    async fn finish(&mut self) -> Result<(), Error> {
        self.replicas.iter_mut().for_each(Replica::kill);
        // No longer a reason to stop.
        self.sign.get_or_insert(Sign::Writes);
        self.catch_up().await.map(drop)
    }
}
