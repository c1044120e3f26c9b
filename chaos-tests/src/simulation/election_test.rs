//! The client's election and cache under faults, in simulated time.
//!
//! Three replicas, each on a machine of its own, elect a leader and cache a prefix. An operator changes that prefix, compacts,
//! and watches every key. What the replicas saw and did is then checked against the operator's history.
//! `FAIRLEAD_SEEDS=17` or `17..20` chooses the seeds.

mod check;
mod faults;
mod programs;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use fairlead_etcd_client::planted::{self, Bug};
use fairlead_etcd_client::{Channel, Client, Options};
use fairlead_store::base::config::Config;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::call::Caller;
use super::member::{Member, client_url, members};
use super::network::Host;
use super::world::World;
use check::{Log, Rule, Shared, Violation};

const MEMBERS: Range<Host> = 0..3;
const REPLICAS: Range<Host> = 3..6;
const OPERATOR: Host = 6;

/// When faults begin, in steps of a millisecond. All have ended by [`HEAL_AT`].
const FAULTS_BEGIN: Range<u64> = 1_000..3_800;
const HEAL_AT: u64 = 5_200;
const FAULTS: usize = 6;
/// Longer than a request's timeout, an election of the store and a lease together.
const RECOVER_WITHIN: u64 = 15_000;
const CHECK_INTERVAL: u64 = 100;
/// A list takes several pages.
const PAGE_SIZE: NonZeroU32 = NonZeroU32::new(2).unwrap();

struct Run {
    world: World,
    members: Vec<Member>,
    log: Shared,
    chance: StdRng,
}

impl Run {
    fn start(seed: u64, directory: &std::path::Path) -> Run {
        let config = Config {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(500),
            log_segment_bytes: 64 << 10,
            ..Config::default()
        };
        let mut world = World::new(OPERATOR + 1, seed);
        let mut members = members(&world, &config, (MEMBERS.len(), 0), directory, seed).unwrap();
        members.iter_mut().for_each(|member| member.start(&mut world).unwrap());
        let mut run = Run { world, members, log: Shared::default(), chance: StdRng::seed_from_u64(!seed) };
        (REPLICAS.start..=OPERATOR).for_each(|host| run.power_on(host));
        run
    }

    /// Starts the program of a replica or of the operator.
    fn power_on(&mut self, host: Host) {
        let runtime = self.world.power_on(host).unwrap().0.handle().clone();
        let _here = runtime.enter();
        let channels = MEMBERS.map(|member| {
            let (network, url) = (self.world.network.clone(), client_url(member));
            (url.clone(), Channel::service(Caller { from: network.sender(host), network, url }))
        });
        let (log, chance) = (self.log.clone(), StdRng::from_rng(&mut self.chance));
        if host == OPERATOR {
            let options = Options { request_timeout: Duration::from_millis(300), ..Options::default() };
            drop(fairlead_task::spawn(programs::operator(Client::over(channels, options).unwrap(), log, chance)));
        } else {
            let client = Client::over(channels, Options::default()).unwrap().with_page_size(PAGE_SIZE);
            drop(fairlead_task::spawn(programs::replica(host, client, log, chance)));
        }
    }

    fn suffer(&mut self) {
        let mut starts: Vec<u64> = (0..FAULTS).map(|_| self.chance.random_range(FAULTS_BEGIN)).collect();
        starts.sort_unstable();
        let mut in_force = BTreeMap::new();
        for now in 0..=HEAL_AT {
            for number in (0..FAULTS).filter(|number| starts[*number] == now) {
                let (duration, undo) = faults::inject(self);
                in_force.insert((HEAL_AT.min(now + duration), number), undo);
            }
            while let Some(over) = in_force.first_entry().filter(|first| first.key().0 <= now) {
                over.remove()(self);
            }
            self.world.step();
        }
    }

    /// Steps until nothing is `missing`, or returns what still is.
    fn until(&mut self, missing: impl Fn(&Log) -> Option<String>) -> Result<(), Violation> {
        for _ in 0..RECOVER_WITHIN / CHECK_INTERVAL {
            if missing(&self.log.lock()).is_none() {
                return Ok(());
            }
            (0..CHECK_INTERVAL).for_each(|_| self.world.step());
        }
        missing(&self.log.lock()).map_or(Ok(()), |what| Err((Rule::Recovery, what)))
    }
}

/// Runs a seed on a thread of its own, which holds its randomness and its bug.
fn simulate(seed: u64, bug: Option<Bug>) -> (Log, Result<(), Violation>) {
    let run = move || {
        fairlead_store::base::simulated::this_thread(seed);
        planted::on_this_thread(bug);
        let directory = tempfile::tempdir().unwrap();
        let mut run = Run::start(seed, directory.path());
        run.suffer();
        run.log.lock().heal();
        let recovered = run.until(Log::unrecovered);
        run.log.lock().close();
        run.until(Log::unwatched).unwrap();
        assert_eq!(run.members.iter().find_map(Member::has_ended), None, "a member has exited");
        let log = std::mem::take(&mut *run.log.lock());
        let verdict = log.check().and(recovered);
        (log, verdict)
    };
    std::thread::Builder::new().name(format!("seed-{seed}")).spawn(run).unwrap().join().unwrap()
}

fn seeds() -> Range<u64> {
    let number = |text: &str| text.parse::<u64>().expect("FAIRLEAD_SEEDS is a seed, or two with .. between them");
    match std::env::var("FAIRLEAD_SEEDS") {
        Ok(seeds) => match seeds.split_once("..") {
            Some((from, to)) => number(from)..number(to),
            None => number(&seeds)..number(&seeds) + 1,
        },
        Err(_) if std::env::var_os("FAIRLEAD_QUICK").is_some() => 1..3,
        Err(_) => 1..101,
    }
}

#[test]
fn election_and_cache_hold_under_faults() {
    let (mut failed, mut totals) = (Vec::new(), BTreeMap::<_, usize>::new());
    for seed in seeds() {
        let (log, verdict) = simulate(seed, None);
        log.records.iter().for_each(|record| *totals.entry(record.kind()).or_default() += 1);
        failed.extend(verdict.err().map(|(rule, what)| format!("FAIRLEAD_SEEDS={seed}: {rule:?}: {what}")));
    }
    println!("seeds {:?}: {totals:?}", seeds());
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn planted_bugs_are_found() {
    for (bug, rule) in [
        (Bug::UncheckedCampaign, Rule::Win),
        (Bug::UnfencedTerm, Rule::Fence),
        (Bug::RevisionIsToken, Rule::Win),
        (Bug::RelistKeepsDeleted, Rule::Snapshot),
        (Bug::RelistHidesDeletions, Rule::Changes),
        (Bug::PagesAtLatestRevision, Rule::Snapshot),
    ] {
        // The other test passes these seeds without the bug.
        let found = (1..31).find_map(|seed| Some((seed, simulate(seed, Some(bug)).1.err()?)));
        let (seed, (broken, what)) = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: seed {seed}: {broken:?}: {what}");
        assert_eq!(broken, rule, "{bug:?}");
    }
}

#[test]
fn seed_repeats_its_run() {
    assert!(simulate(1, None).0 == simulate(1, None).0);
}
