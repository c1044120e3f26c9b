//! Generated histories of an operator: wrong clocks, copied disks, drills, repeated restores, differing flags, lost objects and cut
//! listings. The real archiver runs on model clusters, on a paused clock, and writes real files. Each restore must be exactly
//! right or refused, and must not be refused if its files are whole and its point is clear.
//!
//! `FAIRLEAD_PROOF=1` runs 300 seeds, and `ARCHIVE_SEED=N` one.

mod cluster;
mod judge;
mod site;

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fairlead_destination::Destination;
use futures::future::LocalBoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::cluster::{Restored, State, Truth};
use self::site::{Ground, Site};
use super::{Keys, Point, Time, envelope};
use crate::base::planted::{Bug, on_this_thread};
use crate::base::simulated;

const EVENTS: usize = 7;
const SECOND: i64 = 1_000_000;

#[derive(Debug, Default)]
struct Tally {
    restored: usize,
    refused: usize,
}

struct World {
    rng: StdRng,
    ground: Ground,
    keys: Keys,
    sites: Vec<Site>,
    /// The site that clients use.
    production: usize,
    /// A backup file from the first minute.
    old_backup: Option<PathBuf>,
    tally: Tally,
}

impl World {
    fn now(&self) -> Time {
        self.ground.truth.now()
    }

    fn site(&mut self) -> &mut Site {
        &mut self.sites[self.production]
    }

    /// Lets time pass, with writes to every cluster that has a leader unless `is_idle`.
    async fn pass(&mut self, seconds: u64, is_idle: bool) {
        for _ in 0..seconds {
            let pause = Duration::from_millis(self.rng.random_range(1..1000));
            tokio::time::sleep(pause).await;
            for run in self.sites.iter().filter_map(Site::leader).filter(|_| !is_idle) {
                run.process.write(self.rng.random_range(1..4), true);
            }
            tokio::time::sleep(Duration::from_secs(1).saturating_sub(pause)).await;
        }
    }

    /// A member ends and starts again, and any member is elected.
    async fn restart(&mut self, index: usize, down_seconds: u64) {
        let (is_clean, leader) = (self.rng.random(), self.rng.random_range(0..self.ground.members));
        self.site().end(index, is_clean).await;
        self.pass(down_seconds, false).await;
        self.site().run(index);
        // It has asked the voters before it can lead.
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.site().cluster.state().elect(leader);
    }

    async fn outage(&mut self) {
        let (is_clean, seconds) = (self.rng.random(), self.rng.random_range(1..60));
        self.site().end_all(is_clean).await;
        self.pass(seconds, true).await;
        (0..self.ground.members).for_each(|index| self.site().run(index));
        let leader = self.rng.random_range(0..self.ground.members);
        self.site().cluster.state().elect(leader);
    }

    /// A member with a wrong clock leads for some seconds.
    async fn wrong_clock(&mut self) {
        let offset = *[40, -40, 86_400, -86_400, 31_536_000].choose(&mut self.rng).unwrap() * SECOND;
        let (index, began) = (self.rng.random_range(0..self.ground.members), self.now());
        for (offset, seconds) in [(offset, self.rng.random_range(3..9)), (0, 0)] {
            self.site().cluster.machines[index].offset.store(offset, Relaxed);
            if self.ground.members > 1 || self.rng.random() {
                self.restart(index, 0).await;
                self.site().cluster.state().elect(index);
            }
            let is_idle = self.rng.random_bool(0.2);
            self.pass(seconds, is_idle).await;
            if seconds > 0 && self.ground.members == 1 && self.rng.random_bool(0.3) {
                self.restart(0, 12).await;
                self.pass(2, false).await;
            }
        }
        // Two right clocks correct the third, at the next comparison.
        let ended = if self.ground.members == 1 { self.now() } else { began };
        let (from, to) = (began.plus(-3 * SECOND), ended.plus(3 * SECOND));
        self.site().doubtful.extend([(from.plus(offset), to.plus(offset)), (from, to)]);
    }

    /// A member leads while its `--archive-to` is forgotten.
    async fn forget_archive(&mut self, index: usize) {
        let (began, process) = (self.now(), self.site().runs[index].as_ref().unwrap().process.clone());
        self.site().end(index, true).await;
        self.site().cluster.state().elect(index);
        for _ in 0..self.rng.random_range(2..20) {
            self.pass(1, true).await;
            process.write(1, false);
        }
        self.pass(1, true).await;
        self.restart(index, 0).await;
        let now = self.now();
        self.site().doubtful.push((began.plus(-3 * SECOND), now.plus(3 * SECOND)));
    }

    /// The disks of the idle cluster are copied, and the copy runs with the same destination and a short retention.
    async fn copy_disks(&mut self) -> Result<(), String> {
        self.pass(5, true).await;
        let (timeline, state) = (self.site().timeline(), self.site().cluster.state().copy());
        self.sites.push(Site::start(&self.ground, state, false));
        self.pass(3, true).await;
        for _ in 0..15 {
            self.sites.last().and_then(Site::leader).unwrap().process.write(2, true);
            self.pass(1, true).await;
        }
        self.stop(self.sites.len() - 1).await;
        self.restore(timeline, Point::Newest).map(drop).map_err(|error| format!("after a copy, {error}"))
    }

    async fn stop(&mut self, at: usize) {
        let is_clean = self.rng.random();
        self.sites[at].end_all(is_clean).await;
        self.sites[at].stopped = Some(self.now());
    }

    /// Restores the production's archive or an old backup into empty directories, in its place or as a drill beside it.
    async fn restore_cluster(&mut self, is_drill: bool) -> Result<(), String> {
        let (old, back) = (self.production, self.rng.random_range(20..60) * SECOND + 500);
        let (timeline, point) = (self.site().timeline(), Point::Time(self.now().plus(-back)));
        // Several members know nothing of earlier restores from a lone file, as the manual says.
        let file = self.old_backup.clone().filter(|_| !is_drill && self.ground.members == 1 && self.rng.random());
        let (file, known, parent) = match (file, self.restore(timeline, point)?) {
            (Some(file), _) => (file.clone(), crate::offline::backup::verify(&file).unwrap().header.revision, None),
            (None, Ok((it, file))) => (file, it.newest_revision, it.point().map(|it| it.to_string())),
            (None, Err(_)) => return Ok(()),
        };
        if !is_drill {
            self.stop(old).await;
            self.pass(2, true).await;
        }
        let (revision, seen) =
            (crate::state::jump::Jump::above(known, self.now(), 0).to, self.site().cluster.state().mvcc.revision());
        if revision <= seen {
            return Err(format!("the revision went back from {seen} to {revision}"));
        }
        let has_parent = parent.is_some();
        let state = State::new(simulated::number(), Some(Restored { file, revision, parent }));
        self.sites.push(Site::start(&self.ground, state, !is_drill));
        let new = self.sites.len() - 1;
        self.pass(10, false).await;
        if is_drill {
            self.stop(new).await
        } else {
            self.production = new
        }
        let infos = self.open(None).unwrap().timelines();
        let follows =
            infos.into_iter().find(|it| Some(&it.name) == self.sites[new].timeline().as_ref()).unwrap().follows;
        if has_parent && follows != self.sites[old].timeline().filter(|_| !is_drill) {
            return Err(format!("a timeline follows {follows:?}, and is a drill's: {is_drill}"));
        }
        Ok(())
    }

    fn files(&mut self, directory: &str) -> Vec<PathBuf> {
        let timeline = self.site().timeline().unwrap();
        let entries = fs::read_dir(self.ground.archive.local_path().unwrap().join(timeline).join(directory));
        let mut files: Vec<PathBuf> = entries.into_iter().flatten().map(|it| it.unwrap().path()).collect();
        files.retain(|it| it.is_file());
        files.sort();
        files
    }

    /// Someone deletes a segment, a backup, the record or everything. The leader must say so, and begin again.
    async fn lose_files(&mut self) -> Result<(), String> {
        let (changes, backups, record) = (self.files("changes"), self.files("backups"), self.files(""));
        let kind = self.rng.random_range(0..4);
        let lost = match kind {
            0 => {
                Vec::from_iter(changes.iter().rev().take(4).collect::<Vec<_>>().choose(&mut self.rng).copied().cloned())
            }
            1 => Vec::from_iter(backups.choose(&mut self.rng).cloned()),
            2 => record,
            _ => [changes, backups, record].concat(),
        };
        lost.iter().for_each(|path| fs::remove_file(path).unwrap());
        if kind != 2 {
            self.site().whole_from = self.now().plus(20 * SECOND);
        }
        let member = self.site().leader().unwrap().member.clone();
        let gaps = member.metrics.gaps.get();
        self.site().has_lost_files = true;
        self.judge(self.production)?;
        self.pass(6, false).await;
        if kind == 3 && member.metrics.gaps.get() == gaps && member.health.read(|it| it.write_error.is_none()) {
            return Err("an emptied archive was not reported".to_owned());
        }
        // The leader waits until the other members miss the record too.
        self.pass(if kind >= 2 { 13 } else { 0 }, false).await;
        if kind == 3 && (member.metrics.gaps.get() == gaps || self.open(None).unwrap().problems().is_empty()) {
            return Err("an emptied archive does not show its loss".to_owned());
        }
        // As `doctor` does. The leader's own listing would take ten minutes.
        member.health.check().await;
        Ok(())
    }

    /// A listing lacks the newest segments.
    fn cut_listing(&mut self) -> Result<(), String> {
        let mut hidden = self.files("changes");
        hidden.drain(..hidden.len().saturating_sub(self.rng.random_range(12..20)));
        hidden.iter().for_each(|path| fs::rename(path, path.with_extension("hidden")).unwrap());
        let timeline = self.site().timeline();
        let result = self.restore(timeline, Point::Newest);
        hidden.iter().for_each(|path| fs::rename(path.with_extension("hidden"), path).unwrap());
        result.map(drop)
    }

    async fn event(&mut self) -> Result<(), String> {
        let (index, seconds) = (self.rng.random_range(0..self.ground.members), self.rng.random_range(0..15));
        match self.rng.random_range(0..13) {
            0 => self.restart(index, seconds).await,
            1 => self.outage().await,
            2..=4 => self.wrong_clock().await,
            5 => self.copy_disks().await?,
            6 => self.restore_cluster(true).await?,
            7 | 8 => self.restore_cluster(false).await?,
            9 | 10 => self.lose_files().await?,
            11 => self.forget_archive(index).await,
            _ => self.cut_listing()?,
        }
        // Longer than any wrong clock has led.
        let is_idle = self.rng.random_bool(0.2);
        self.pass(25, is_idle).await;
        self.judge(self.production)
    }

    async fn run(&mut self) -> Result<(), String> {
        self.pass(30, false).await;
        let file = cluster::export(&self.sites[0].cluster, &self.ground.scratch).unwrap();
        self.old_backup = Some(file.keep().unwrap().1);
        for number in 0..EVENTS {
            self.event().await.map_err(|error| format!("event {number}, at {}: {error}", self.now()))?;
        }
        (0..self.sites.len()).try_for_each(|at| self.judge(at))?;
        let files = self.files("backups");
        let is_encrypted = |path: &PathBuf| fs::read(path).unwrap().starts_with(b"age-encryption");
        assert!(!files.is_empty() && files.iter().all(|it| is_encrypted(it) != self.keys.recipients().is_empty()));
        Ok(())
    }
}

fn history(seed: u64, bug: Option<Bug>) -> Result<Tally, String> {
    in_world(seed, bug, |world| Box::pin(world.run()))
}

type Script = fn(&mut World) -> LocalBoxFuture<'_, Result<(), String>>;

fn in_world(seed: u64, bug: Option<Bug>, script: Script) -> Result<Tally, String> {
    let run = async move || {
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let keys = if seed % 10 == 1 { envelope::tests::new_keys() } else { Keys::default() };
        let ground = Ground {
            truth: Truth(tokio::time::Instant::now()),
            archive: Destination::open(directory.path().join("archive").to_str().unwrap()).unwrap(),
            scratch: directory.path().into(),
            members: if seed % 3 == 1 { 3 } else { 1 },
            recipients: keys.recipients().to_vec(),
        };
        let (rng, sites) = (StdRng::seed_from_u64(seed), vec![Site::start(&ground, State::new(1, None), true)]);
        let mut world = World { rng, ground, keys, sites, production: 0, old_backup: None, tally: Tally::default() };
        script(&mut world).await.map(|()| world.tally)
    };
    let thread = std::thread::spawn(move || {
        simulated::this_thread(seed);
        on_this_thread(bug);
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(run())
    });
    thread.join().unwrap_or_else(|_| Err("it has panicked".to_owned()))
}

#[test]
fn every_restore_of_an_operator_s_history_is_right_or_rightly_refused() {
    let count = if std::env::var_os("FAIRLEAD_PROOF").is_some() { 300 } else { 6 };
    let seeds = std::env::var("ARCHIVE_SEED").map_or(0..count, |it| it.parse().map(|seed| seed..seed + 1).unwrap());
    let (mut sum, mut failures) = (Tally::default(), Vec::new());
    for seed in seeds.clone() {
        match history(seed, None) {
            Ok(it) => sum = Tally { restored: sum.restored + it.restored, refused: sum.refused + it.refused },
            Err(error) => {
                eprintln!("seed {seed}: {error}");
                failures.push(seed);
            }
        }
    }
    println!("archive histories: seeds {seeds:?}, {} restored, {} refused", sum.restored, sum.refused);
    assert!(failures.is_empty() && sum.restored > sum.refused / 2, "seeds {failures:?} have failed");
}

#[test]
fn the_histories_find_each_planted_bug() {
    // Each search begins at a seed near one that finds its bug.
    for (bug, first, sign) in [
        (Bug::BumpOvertakesClock, 11, "the revision went back"),
        (Bug::ArchiveTrustsItself, 1, "was not reported"),
        (Bug::TimeOrdersFiles, 0, "the cluster had revision"),
        (Bug::CopyContinuesTimeline, 0, "after a copy"),
    ] {
        let finds = |seed: &u64| history(*seed, Some(bug)).is_err_and(|error| error.contains(sign));
        let seed = (first..first + 40).find(finds);
        println!("{bug:?}: found by seed {seed:?}");
        assert!(seed.is_some(), "{bug:?}");
    }
}

#[test]
fn time_without_a_leader_makes_no_file_expire() {
    async fn outages(world: &mut World) -> Result<(), String> {
        for survivor in [None, Some(0)] {
            world.pass(100, false).await;
            let (oldest, before) = (world.files("backups").remove(0), world.site().record().unwrap().running);
            world.site().cluster.state().leader = survivor;
            world.site().cluster.state().lacks_quorum = true;
            world.pass(2 * site::RETENTION.seconds, true).await;
            world.site().cluster.state().lacks_quorum = false;
            world.site().cluster.state().elect(0);
            world.pass(5, false).await;
            let aged = world.site().record().unwrap().running - before;
            assert!(aged < 60_000, "{aged} ms with the leader {survivor:?}");
            world.pass(site::RETENTION.seconds, false).await;
            assert!(!oldest.exists());
        }
        Ok(())
    }
    in_world(4, None, |world| Box::pin(outages(world))).unwrap();
}

#[test]
fn an_overflow_of_the_log_leaves_one_gap_without_a_backup_in_it() {
    async fn overflow(world: &mut World) -> Result<(), String> {
        world.pass(20, false).await;
        // The destination is away until a backup is due, while the writer has entries that it has read.
        let [archive, away] = ["archive", "away"].map(|name| world.ground.scratch.join(name));
        world.site().leader().unwrap().process.write(1, true);
        tokio::time::sleep(2 * super::task::POLL).await;
        fs::rename(&archive, &away).and_then(|()| fs::write(&archive, "")).unwrap();
        world.pass(50, false).await;
        let end = world.site().cluster.state().overflow();
        fs::remove_file(&archive).and_then(|()| fs::rename(&away, &archive)).unwrap();
        world.pass(20, false).await;
        let record = world.site().record().unwrap();
        let [(from, to)] = record.gaps[..] else { panic!("{:?}", record.gaps) };
        assert!(from < end && (end..end + 8).contains(&to), "{from}..{to} after an overflow at {end}");
        let backups: Vec<u64> = record.backups.iter().map(|it| it.end).filter(|it| *it > from).collect();
        assert!(matches!(backups[..], [only] if only > to), "{backups:?} after a gap until {to}");
        Ok(())
    }
    in_world(0, None, |world| Box::pin(overflow(world))).unwrap();
}
