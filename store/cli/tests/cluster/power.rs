//! Power cuts of whole members under load: nothing acknowledged is lost, nothing deleted comes back, all members agree.
//!
//! Three members in this process on disks in memory that forget what was not synced (`cluster::sim`). The test first shows
//! that it finds losses where syncs do nothing. `make test` does a few rounds of each kind of cut, `make proof` fifty.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_chaos_tests::cluster::sim::{Cluster, Config, Cut};
use fairlead_chaos_tests::traffic::ledger::{Ledger, Stored};
use fairlead_chaos_tests::traffic::mixture::Mixture;
use fairlead_chaos_tests::traffic::writers::Writers;
use fairlead_proto::etcd::etcdserverpb as pb;
use futures::future::{select_all, try_join_all};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use rand::rngs::StdRng;
use rand::seq::index;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::settings::is_proof;

const MEMBERS: usize = 3;
const WRITERS: usize = 3;
const CLIENTS: usize = 4;
const ROUNDS_TEST: usize = 5;
const ROUNDS_PROOF: usize = 50;
/// A round is in vain if no write was acknowledged, or if a member fails for another reason than its damaged log.
const ROUNDS_WITHOUT_FSYNC: usize = 60;
/// What a round has written goes after so many rounds.
const ROUNDS_KEPT: usize = 4;
/// How often a compaction is tried to be cut midway.
const TRIES: usize = 8;
/// For what must come soon.
const PATIENCE: Duration = Duration::from_secs(20);

/// How power goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// For all members at once.
    All,
    /// For one or two, while the others go on.
    Some,
    /// At a change of the disk, for one, two or all; what still has power then loses it too.
    InOperation,
    /// For a member between two steps of its compaction.
    Midway,
}

impl Fault {
    const EACH: [Fault; 4] = [Fault::All, Fault::InOperation, Fault::Midway, Fault::Some];
}

/// What has been done.
#[derive(Default)]
struct Figures {
    rounds: usize,
    cuts: usize,
    state_behind: usize,
    log_purged: usize,
    log_behind: usize,
    midway: usize,
    between_steps: usize,
}

impl Figures {
    fn are_complete(&self) -> bool {
        self.state_behind > 0 && self.log_purged > 0 && self.between_steps > 0
    }

    fn count(&mut self, cuts: &[Cut]) {
        let count = |is: fn(&Cut) -> bool| cuts.iter().filter(|cut| is(cut)).count();
        self.cuts += cuts.len();
        self.state_behind += count(|cut| cut.state_behind);
        self.log_purged += count(|cut| cut.log_purged);
        self.log_behind += count(|cut| cut.log_behind);
        self.midway += count(|cut| cut.compaction_midway);
        self.between_steps += count(|cut| cut.compaction_between_steps);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} rounds, {} members cut ({} with a state behind what was applied, {} with a purged log, {} with a log behind \
             the state, {} amid a compaction, {} of them between its steps)",
            self.rounds,
            self.cuts,
            self.state_behind,
            self.log_purged,
            self.log_behind,
            self.midway,
            self.between_steps
        )
    }
}

/// A cluster, and what its clients know.
struct Trial {
    cluster: Cluster,
    rng: StdRng,
    ledger: Ledger,
    figures: Figures,
}

impl Trial {
    async fn start(seed: u64, fsync: bool) -> anyhow::Result<Trial> {
        let mut config = Config::new(seed);
        config.store.unsafe_no_fsync = !fsync;
        let cluster = Cluster::start(config).await?;
        Ok(Trial { cluster, rng: StdRng::seed_from_u64(seed), ledger: Ledger::default(), figures: Figures::default() })
    }

    /// Load, a cut, and what is wrong afterwards.
    async fn round(&mut self, fault: Fault) -> anyhow::Result<Vec<String>> {
        let round = self.figures.rounds;
        self.figures.rounds += 1;
        let urls = self.cluster.client_urls();
        let writers = Writers::start(&format!("round{round:04}/put"), WRITERS, &urls)?;
        let mixture = Mixture::start(&format!("round{round:04}/mix"), CLIENTS, &urls, self.rng.random())?;
        self.pause(100..400).await;
        if round >= ROUNDS_KEPT {
            self.forget(&format!("round{:04}/", round - ROUNDS_KEPT)).await?;
        }
        self.break_it(fault).await?;
        let (seen, known) = (writers.stop().await, mixture.stop().await);
        for put in &seen.acknowledged {
            self.ledger.put(&put.key, &put.key, put.revision);
        }
        self.ledger.merge(known);
        self.cluster.power_on().await?;
        self.wrong().await
    }

    async fn pause(&mut self, millis: std::ops::Range<u64>) {
        sleep(Duration::from_millis(self.rng.random_range(millis))).await;
    }

    fn some_members(&mut self, most: usize) -> Vec<usize> {
        let count = self.rng.random_range(1..=most);
        index::sample(&mut self.rng, MEMBERS, count).into_vec()
    }

    /// Compacts to a revision that is still readable, chosen at random.
    async fn compact(&mut self) -> anyhow::Result<()> {
        let url = self.cluster.client_urls()[self.rng.random_range(0..MEMBERS)].clone();
        let mut maintenance = MaintenanceClient::new(lazily(&url)?);
        let answer = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await?.into_inner();
        let revision = self.rng.random_range(answer.compact_revision.max(1)..=answer.hash_revision) + 1;
        let compact = pb::CompactionRequest { revision: revision.min(answer.hash_revision), physical: false };
        // Refused where a compaction that had no answer was later; without an answer it is taken up or not.
        drop(KvClient::new(lazily(&url)?).compact(compact).await);
        Ok(())
    }

    /// Deletes all that a round has written.
    async fn forget(&mut self, prefix: &str) -> anyhow::Result<()> {
        let url = self.cluster.client_urls()[self.rng.random_range(0..MEMBERS)].clone();
        let end = prefix.replace('/', "0");
        let delete =
            pb::DeleteRangeRequest { key: prefix.to_owned().into(), range_end: end.into(), ..Default::default() };
        match KvClient::new(lazily(&url)?).delete_range(delete).await {
            Ok(answer) => {
                self.ledger.prefix_deleted(prefix, answer.into_inner().header.map_or(0, |header| header.revision));
            }
            Err(_) => self.ledger.prefix_maybe_deleted(prefix),
        }
        Ok(())
    }

    async fn break_it(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::All => {
                self.compact().await?;
                self.pause(0..150).await;
                if self.rng.random_bool(0.5) {
                    // Its state goes on and is flushed, its log does not follow.
                    let slow = self.rng.random_range(0..MEMBERS);
                    self.cluster.members()[slow].hold_syncs();
                    self.pause(50..300).await;
                }
                self.cut(&[0, 1, 2]).await?;
            }
            Fault::Some => {
                self.compact().await?;
                let some = self.some_members(MEMBERS - 1);
                self.cut(&some).await?;
                self.pause(100..500).await;
                // Whoever comes back catches up under load.
                self.cluster.power_on().await?;
                self.pause(50..200).await;
            }
            Fault::InOperation => {
                self.compact().await?;
                let failing = self.some_members(MEMBERS);
                for place in &failing {
                    let changes = self.rng.random_range(1..120);
                    self.cluster.member_mut(*place)?.power_off_in(changes);
                }
                // Without the first the others may have nothing to write any more.
                let dead = failing.iter().map(|place| Box::pin(self.cluster.members()[*place].dead()));
                timeout(PATIENCE, select_all(dead)).await.context("a member works on without its disk")?.0?;
                self.pause(0..50).await;
                self.cut(&[0, 1, 2]).await?;
            }
            Fault::Midway => self.cut_midway().await?,
        }
        Ok(())
    }

    async fn cut(&mut self, places: &[usize]) -> anyhow::Result<Vec<Cut>> {
        let cuts = self.cluster.power_cut(places).await?;
        self.figures.count(&cuts);
        Ok(cuts)
    }

    /// Cuts one member, or all, when that one has taken some steps of a compaction and has more to take.
    async fn cut_midway(&mut self) -> anyhow::Result<()> {
        for _ in 0..TRIES {
            let victim = self.rng.random_range(0..MEMBERS);
            let places =
                if self.rng.random_bool(0.5) { vec![victim] } else { vec![victim, (victim + 1) % 3, (victim + 2) % 3] };
            let mut steps = self.cluster.members()[victim].compaction_steps()?;
            let more = *steps.borrow_and_update() + self.rng.random_range(1..4);
            self.compact().await?;
            // A compaction of few revisions has fewer steps than that.
            // What is waited for comes with a lock on it, which the engine's next step would wait for.
            let stepped = timeout(Duration::from_secs(1), steps.wait_for(|steps| *steps >= more)).await.is_ok();
            let cuts = self.cut(&places).await?;
            if cuts[0].compaction_between_steps {
                return Ok(());
            }
            println!("a compaction was not midway when its member was cut ({}); again", stepped);
            self.cluster.power_on().await?;
            self.pause(100..300).await;
        }
        anyhow::bail!("no compaction was cut midway in {TRIES} tries")
    }

    /// What the members hold that they should not, or lack.
    async fn wrong(&mut self) -> anyhow::Result<Vec<String>> {
        let urls = self.cluster.client_urls();
        let url = &urls[self.rng.random_range(0..MEMBERS)];
        let (keys, revision) = stored(url).await?;
        let leases = LeaseClient::new(lazily(url)?).lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
        let leases: BTreeSet<i64> = leases.leases.iter().map(|lease| lease.id).collect();
        let mut wrong = self.ledger.violations(&keys, &leases, revision);
        let compacted = hash(url, 0).await?.1.max(1);
        for at in [revision, revision - (revision - compacted) / 2, compacted] {
            let hashes = try_join_all(urls.iter().map(|url| hash(url, at))).await?;
            if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
                wrong.push(format!("hashes at {at} differ: {hashes:?}"));
            }
        }
        Ok(wrong)
    }
}

fn lazily(url: &str) -> anyhow::Result<Channel> {
    Ok(Endpoint::from_shared(url.to_owned())?.connect_lazy())
}

/// Every key, and the store's revision.
async fn stored(url: &str) -> anyhow::Result<(BTreeMap<String, Stored>, i64)> {
    let mut kv = KvClient::new(lazily(url)?).max_decoding_message_size(1 << 30);
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let answer = kv.range(all).await?.into_inner();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let keys =
        answer.kvs.iter().map(|kv| (text(&kv.key), Stored { value: text(&kv.value), mod_revision: kv.mod_revision }));
    Ok((keys.collect(), answer.header.map_or(0, |header| header.revision)))
}

/// (hash, compact revision) of a member at a revision.
async fn hash(url: &str, revision: i64) -> anyhow::Result<(u32, i64)> {
    // A barrier first: HashKV is local, and a member that has just come back may be behind.
    KvClient::new(lazily(url)?).range(pb::RangeRequest { key: "k".into(), ..Default::default() }).await?;
    let hashed = MaintenanceClient::new(lazily(url)?).hash_kv(pb::HashKvRequest { revision }).await?.into_inner();
    Ok((hashed.hash, hashed.compact_revision))
}

/// Cuts without syncs until something is lost; after how many.
async fn lose_something(rng: &mut StdRng) -> anyhow::Result<usize> {
    for round in 1..=ROUNDS_WITHOUT_FSYNC {
        let mut trial = Trial::start(rng.random(), false).await?;
        let mut outcome = trial.round(Fault::All).await;
        // The members refuse what is left of their logs. The ledger must then notice that they begin anew.
        if outcome.as_ref().is_err_and(|error| format!("{error:#}").contains("cannot use data directory")) {
            trial.cluster = Cluster::start(Config::new(rng.random())).await?;
            outcome = trial.wrong().await;
        }
        match outcome {
            Ok(wrong) if wrong.is_empty() => {}
            Ok(wrong) => {
                println!("without fsync, round {round}: {} things are wrong, such as: {}", wrong.len(), wrong[0]);
                return Ok(round);
            }
            // Not coming back is what may happen too, but it is not a loss that was looked for.
            Err(error) => println!("without fsync, round {round}: {error:#}"),
        }
    }
    anyhow::bail!("nothing was lost in {ROUNDS_WITHOUT_FSYNC} rounds without fsync: this test would not notice a loss")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_loses_nothing_acknowledged_but_for_members_that_do_not_sync() -> anyhow::Result<()> {
    let rounds = if is_proof() { ROUNDS_PROOF } else { ROUNDS_TEST };
    let seed = std::env::var("FAIRLEAD_SEED").ok().map(|seed| seed.parse()).transpose()?.unwrap_or_else(rand::random);
    println!("power seed {seed} (FAIRLEAD_SEED sets it)");
    let mut rng = StdRng::seed_from_u64(seed);
    let lost_after = lose_something(&mut rng).await?;

    let mut trial = Trial::start(rng.random(), true).await?;
    // On a busy machine a few rounds write too little for a purge.
    for round in 0..ROUNDS_PROOF {
        if round >= rounds && trial.figures.are_complete() {
            break;
        }
        let fault = Fault::EACH[round % Fault::EACH.len()];
        let wrong = trial.round(fault).await.with_context(|| format!("round {round}, {fault:?}, seed {seed}"))?;
        assert!(
            wrong.is_empty(),
            "round {round}, {fault:?}, seed {seed}: {} wrong: {:#?}",
            wrong.len(),
            &wrong[..wrong.len().min(10)]
        );
    }
    let Trial { cluster, ledger, figures, .. } = trial;
    println!(
        "power {figures}, {} acknowledged changes, none lost; without fsync a loss was found in round {lost_after}",
        ledger.acknowledged()
    );
    assert!(ledger.acknowledged() > rounds * 20, "there was no load");
    assert!(figures.are_complete(), "{figures}");
    cluster.shutdown().await
}
