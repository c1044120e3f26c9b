//! Many informers of many objects, while apiservers are cut off, killed and restarted, the store is compacted and members end.
//!
//! Each informer has a client, connections and a reader of its own, and reaches the apiservers through their load balancer. After
//! each act every reader must know exactly what a live list tells; on the way it must have been told of each life once, from its
//! beginning to its end, with no older state behind a newer one ([`told`]). Whole states are asked for once an informer, and once
//! more where changes were lost on purpose: the apiservers' audit logs tell ([`audit`]).
//!
//! `make test` does each act once with 20 informers of 1,000 objects, `make proof PROOF=informers` three times with 100 of 10,000.

mod audit;
mod crowd;
mod told;
mod writer;

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::ensure;
use audit::Audit;
use crowd::Crowd;
use fairlead_chaos_tests::cluster::process::{Apiserver, Cluster, Config, Plane};
use fairlead_chaos_tests::cluster::proxy::{LinkState, OUTSIDE};
use fairlead_etcd_client as etcd;
use told::State;
use writer::Writer;

use crate::settings::{PATIENT, is_proof};

const LEADER_WITHIN: Duration = Duration::from_secs(20);

struct Size {
    informers: usize,
    objects: usize,
    /// In each act.
    changes: usize,
    rounds: usize,
}

const TEST: Size = Size { informers: 20, objects: 1_000, changes: 300, rounds: 1 };
const PROOF: Size = Size { informers: 100, objects: 10_000, changes: 2_000, rounds: 3 };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_breaks_informers_end_with_the_live_state_and_ask_for_it_only_when_changes_were_lost()
-> anyhow::Result<()> {
    let size = if is_proof() { PROOF } else { TEST };
    let target = crate::settings::ours();
    let args = PATIENT.map(str::to_owned).to_vec();
    let cluster = Cluster::start(Config { args, direct_peers: true, ..Config::new(target.clone()) }).await?;
    cluster.wait_leader(LEADER_WITHIN).await?;
    let audit = Audit::new(cluster.dir())?;
    let plane = Plane::start(&cluster, &target, 2, &audit.flags()).await?;

    let mut writer = Writer::new(&plane);
    let live = writer.create(&plane.apiservers()[0], size.objects).await?;
    let mut crowd = Crowd::gather(&plane, size.informers)?;
    let mut play = Play {
        size,
        cluster: &cluster,
        plane: &plane,
        audit: &audit,
        asked: 0,
        writer: &mut writer,
        live,
        crowd: &mut crowd,
        begun: Instant::now(),
    };
    // Whoever is kept waiting for long while a state comes begins anew.
    play.agree("informers follow", 1..=2).await?;
    for _ in 0..play.size.rounds {
        play.cut_off_from_the_store().await?;
        play.kill_one_by_one().await?;
        play.end_a_member().await?;
        play.lose_changes().await?;
    }
    let (told, missed) = crowd.end().await?;
    ensure!(missed > 0, "no informer has missed the end of an object: nothing was proved");
    println!("informers: {told} differences told; of these {missed} ends that had been missed");
    Ok(())
}

struct Play<'a> {
    size: Size,
    cluster: &'a Cluster,
    plane: &'a Plane,
    audit: &'a Audit,
    /// How many whole states informers had asked for before this act.
    asked: usize,
    writer: &'a mut Writer,
    /// What there is since the last change, read before a crowd asks for it too.
    live: State,
    crowd: &'a mut Crowd,
    begun: Instant,
}

impl Play<'_> {
    /// Waits until all know what is there, and says what the act took: time, and whole states, of which each informer may ask for
    /// so many.
    async fn agree(&mut self, act: &str, states: RangeInclusive<usize>) -> anyhow::Result<()> {
        self.crowd.agree(self.live.clone()).await?;
        let (before, crowd) = (self.asked, self.size.informers);
        self.asked = self.audit.states()?;
        let asked = self.asked - before;
        println!("informers: {act}: all agree after {:.1} s and {asked} states", self.begun.elapsed().as_secs_f64());
        ensure!(
            (states.start() * crowd..=states.end() * crowd).contains(&asked),
            "{act}: {asked} whole states were asked for"
        );
        self.begun = Instant::now();
        Ok(())
    }

    async fn change(&mut self, through: &Apiserver) -> anyhow::Result<()> {
        self.live = self.writer.change(through, self.size.changes).await?;
        Ok(())
    }

    /// Whoever watches the first apiserver hears nothing for a while, and is not told that this is so.
    async fn cut_off_from_the_store(&mut self) -> anyhow::Result<()> {
        let [one, two] = self.plane.apiservers() else { unreachable!("there are two") };
        self.link(one.process().name(), self.cluster.members().iter().map(|member| member.name()), LinkState::Hold);
        self.change(two).await?;
        self.cluster.heal();
        self.agree("an apiserver was cut off from the store", 0..=0).await
    }

    async fn kill_one_by_one(&mut self) -> anyhow::Result<()> {
        let [one, two] = self.plane.apiservers() else { unreachable!("there are two") };
        for (killed, other) in [(one, two), (two, one)] {
            killed.process().kill().await?;
            self.change(other).await?;
            killed.start().await?;
        }
        self.agree("one apiserver after the other was killed", 0..=0).await
    }

    async fn end_a_member(&mut self) -> anyhow::Result<()> {
        let member = self.cluster.member("n2")?;
        member.kill().await?;
        self.change(&self.plane.apiservers()[0]).await?;
        member.start().await?;
        self.agree("a member of the store was killed", 0..=0).await
    }

    /// While no informer reaches an apiserver objects change and go, the store forgets how, and the apiservers with it.
    async fn lose_changes(&mut self) -> anyhow::Result<()> {
        let apiservers = self.plane.apiservers();
        self.link(OUTSIDE, apiservers.iter().map(|each| each.process().name()), LinkState::Reset);
        self.change(&apiservers[0]).await?;
        let store = etcd::Client::connect(self.cluster.client_urls(), etcd::Options::default())?;
        let now = store.range(etcd::kv::key("a")).await?.header.unwrap_or_default().revision;
        store.compact(etcd::pb::CompactionRequest { revision: now, physical: true }).await?;
        for apiserver in apiservers {
            apiserver.restart().await?;
            // It has read the objects when it can list them, and need put off nobody.
            self.writer.live(apiserver).await?;
        }
        self.cluster.heal();
        self.agree("changes were compacted that no informer had seen", 1..=2).await
    }

    fn link<'n>(&self, end: &str, others: impl Iterator<Item = &'n str>, state: LinkState) {
        for other in others {
            self.cluster.links().set(end, other, state);
            self.cluster.links().set(other, end, state);
        }
    }
}
