//! Runaways beside a Lease and a lock on a real state, and the planted bugs of the reserve.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::state::mvcc::{self, Mvcc, Writer};
use crate::state::quota::put_cost;
use crate::storage::engine::mem::MemEngine;

const QUOTA: i64 = 1_000_000;
const RESERVE: i64 = QUOTA / 10;

/// A member's state and its admission.
struct Member {
    mvcc: Mvcc,
    writer: Writer,
    charges: Charges,
    leases: i64,
    is_alone: bool,
    now: Instant,
}

impl Member {
    fn new() -> Member {
        let (mvcc, writer) = Mvcc::open(Arc::new(MemEngine::new()), mvcc::Config::default()).unwrap();
        Member { mvcc, writer, charges: Charges::default(), leases: 0, is_alone: false, now: Instant::now() }
    }

    fn size(&self) -> i64 {
        self.mvcc.sizes().in_use + self.leases * LEASE_BYTES
    }

    fn decide(&mut self, client: &'static str, puts: Vec<pb::PutRequest>, cost: i64) -> Verdict {
        let quota = Quota::from_flag(QUOTA);
        if quota.admits(self.size(), cost) {
            return Verdict::Admit;
        }
        self.now += Duration::from_millis(100);
        let claim = Claim { client: Client::Named(client.into()), puts, cost, is_alone: self.is_alone };
        self.mvcc.read(|view| self.charges.decide(view, quota, self.leases * LEASE_BYTES, &claim, self.now)).unwrap()
    }

    fn put(&mut self, key: &str, value_bytes: usize) -> Verdict {
        let put =
            pb::PutRequest { key: key.to_owned().into(), value: vec![0; value_bytes].into(), ..Default::default() };
        let verdict = self.decide("apiserver", vec![put.clone()], put_cost(&put));
        if verdict == Verdict::Admit {
            let mut group = self.writer.begin();
            group.put(&put, &|_| true).unwrap().unwrap();
            group.commit().unwrap();
        }
        verdict
    }

    fn grant(&mut self, client: &'static str) -> Verdict {
        let verdict = self.decide(client, Vec::new(), LEASE_BYTES);
        self.leases += i64::from(verdict == Verdict::Admit);
        verdict
    }

    fn delete(&mut self, key: &str, end: &str) {
        let delete =
            pb::DeleteRangeRequest { key: key.to_owned().into(), range_end: end.to_owned().into(), prev_kv: false };
        let mut group = self.writer.begin();
        group.delete_range(&delete).unwrap().unwrap();
        group.commit().unwrap();
    }

    fn compact(&mut self) {
        let mut group = self.writer.begin();
        group.compact(group.revision()).unwrap().ok();
        group.commit().unwrap();
    }

    /// Puts until a put is not admitted, and returns that verdict.
    fn fill(&mut self, next: &mut u32, key: fn(u32) -> String, value_bytes: usize) -> Verdict {
        loop {
            *next += 1;
            match self.put(&key(*next), value_bytes) {
                Verdict::Admit => {}
                refused => return refused,
            }
        }
    }
}

const LEASE: &str = "/registry/leases/kube-system/scheduler";

/// A runaway's keys, and whether new keys beside it still fit.
type Runaway = (fn(u32) -> String, bool);

const RUNAWAYS: [Runaway; 7] = [
    (|n| format!("/registry/events/default/{n}"), true),
    (|_| "/registry/configmaps/default/hot".to_owned(), true),
    (|n| format!("/registry/{}/default/{n}", n % 200), true),
    (|n| format!("/registry/{}/default/hot", n % 10), true),
    (|n| format!("/jobs/{n}/state"), true),
    (|n| format!("flat{n}"), true),
    (|n| format!("/{n}/a/b"), false),
];

/// A runaway takes all that it can get, through compactions and restarts, while a Lease is renewed and a lock is taken.
fn check(seed: u64, (key, locks_work): Runaway) -> Result<(), String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let value_bytes = rng.random_range(500..3_000);
    let mut member = Member::new();
    let mut next = 0;
    member.put(LEASE, 300);
    for round in 0..20 {
        let failed = |what: &str| Err(format!("seed {seed}, {}, round {round}: {what}", key(0)));
        if member.fill(&mut next, key, value_bytes) != Verdict::Refuse {
            return failed("the alarm was raised");
        }
        if member.size() + value_bytes as i64 + 2 * PUT_OVERHEAD_BYTES < QUOTA {
            return failed("refused below the quota");
        }
        if (0..3).any(|_| member.put(LEASE, 300) != Verdict::Admit) {
            return failed("the Lease was refused");
        }
        let lock = format!("lock-{round}/1");
        if locks_work && (member.grant("quiet"), member.put(&lock, 0)) != (Verdict::Admit, Verdict::Admit) {
            return failed("the lock was refused");
        }
        member.delete(&lock, "");
        member.leases = 0;
        if round % 2 == 1 || rng.random_bool(0.5) {
            member.compact();
        }
        if rng.random_bool(0.3) {
            member.charges = Charges::default();
        }
    }
    Ok(())
}

#[test]
fn a_lease_and_a_lock_outlast_every_runaway_through_compactions_and_restarts() {
    for (seed, runaway) in (0..).zip(RUNAWAYS) {
        check(seed, runaway).unwrap();
    }
}

#[test]
fn updates_that_a_delete_overtakes_do_not_use_up_the_reserve() {
    for (key, _) in [RUNAWAYS[0], RUNAWAYS[4]] {
        let (mut member, mut keys) = (Member::new(), 0);
        member.put(LEASE, 300);
        member.fill(&mut keys, key, 1_000);
        for key in (1..keys).map(key) {
            let put = pb::PutRequest { key: key.clone().into(), value: vec![0; 1_000].into(), ..Default::default() };
            if member.decide("apiserver", vec![put.clone()], put_cost(&put)) != Verdict::Admit {
                break;
            }
            member.delete(&key, "");
            let mut group = member.writer.begin();
            group.put(&put, &|_| true).unwrap().unwrap();
            group.commit().unwrap();
        }
        assert_eq!([(); 5].map(|()| member.put(LEASE, 300)), [Verdict::Admit; 5], "{}", key(0));
    }
}

#[test]
fn one_large_put_cannot_end_the_updates_of_its_prefix() {
    let (mut member, mut keys, (key, _)) = (Member::new(), 0, RUNAWAYS[0]);
    while member.size() < QUOTA - 2_000 {
        keys += 1;
        assert_eq!(member.put(&key(keys), 1_000), Verdict::Admit);
    }
    assert_eq!(member.put(&key(0), RESERVE as usize * 85 / 100), Verdict::Refuse);
    assert_eq!(member.put(&key(0), RESERVE as usize * 70 / 100), Verdict::Admit);
    assert_eq!(member.put(&key(1), 1_000), Verdict::Admit);
}

/// Fills the store with small keys, deletes them all, and renews the Lease before any compaction.
fn renewal_after_a_clean_up() -> Verdict {
    let mut member = Member::new();
    member.put(LEASE, 300);
    member.fill(&mut 0, RUNAWAYS[0].0, 100);
    member.delete("/registry/events/", "/registry/events0");
    assert!(member.size() > QUOTA + RESERVE);
    member.put(LEASE, 300)
}

#[test]
fn a_clean_up_does_not_use_up_the_reserve() {
    assert_eq!(renewal_after_a_clean_up(), Verdict::Admit);
}

#[test]
fn planted_bugs_in_the_reserve_are_found() {
    planted::on_this_thread(Some(Bug::ChargesForgotten));
    assert!(check(0, RUNAWAYS[0]).unwrap_err().contains("was refused"));
    planted::on_this_thread(Some(Bug::TombstonesCharged));
    assert_eq!(renewal_after_a_clean_up(), Verdict::Alarm);
    planted::on_this_thread(None);
}

#[test]
fn a_runaway_stops_at_half_and_its_keys_can_still_be_updated() {
    let mut member = Member::new();
    assert_eq!(member.fill(&mut 0, RUNAWAYS[0].0, 1_000), Verdict::Refuse);
    assert!((member.size() - QUOTA - RESERVE / 2).abs() < 2_000, "{}", member.size());
    assert_eq!(member.put("/registry/events/default/1", 1_100), Verdict::Admit);
    assert_eq!(member.put("/registry/events/default/2", 5_000), Verdict::Refuse);
    member.compact();
    assert_eq!(member.put("compact_rev_key", 10), Verdict::Admit);
    assert_eq!(member.put("/registry/health", 10), Verdict::Admit);
}

#[test]
fn all_keys_of_a_runaway_can_be_updated_and_then_deleted_without_a_compaction() {
    let mut member = Member::new();
    let mut keys = 0;
    member.fill(&mut keys, RUNAWAYS[0].0, 5_000);
    for key in (1..keys).map(RUNAWAYS[0].0) {
        assert_eq!(member.put(&key, 5_060), Verdict::Admit, "{key}");
        member.delete(&key, "");
    }
    assert_eq!(member.put(LEASE, 300), Verdict::Admit);
}

#[test]
fn values_that_grow_a_little_at_a_time_leave_room_for_a_lease() {
    for (step_bytes, taken_max) in [(800, RESERVE / 16 * 15), (60, RESERVE / 100 * 99)] {
        grow_in_steps(step_bytes, taken_max);
    }
}

/// The sizes pass from steady updates over enlarging ones to growth.
#[test]
fn no_size_of_an_update_takes_more_than_half_of_the_reserve() {
    for added_bytes in (0..640).step_by(16) {
        let mut member = Member::new();
        member.put(LEASE, 300);
        let mut keys = 0;
        while member.size() < QUOTA - 2_000 {
            assert_eq!(member.put(&RUNAWAYS[0].0(keys), 1_500), Verdict::Admit);
            keys += 1;
        }
        let updated = (0..keys).take_while(|n| member.put(&RUNAWAYS[0].0(*n), 1_500 + added_bytes) == Verdict::Admit);
        assert!(updated.count() > 0, "{added_bytes} B more");
        assert!(member.size() < QUOTA + RESERVE / 100 * 55, "{added_bytes} B more: {}", member.size());
        assert_eq!(member.put(LEASE, 300), Verdict::Admit, "{added_bytes} B more");
    }
}

fn grow_in_steps(step_bytes: usize, taken_max: i64) {
    let mut member = Member::new();
    member.put(LEASE, 300);
    let mut sizes = [5_000; 190];
    (0..190).for_each(|n| assert_eq!(member.put(&RUNAWAYS[0].0(n), 5_000), Verdict::Admit));
    let mut next = 0;
    for _ in 0..400 {
        while member.put(&RUNAWAYS[0].0(next), sizes[next as usize] + step_bytes) == Verdict::Admit {
            sizes[next as usize] += step_bytes;
            next = (next + 1) % 190;
        }
        member.compact();
    }
    assert!(member.size() > QUOTA + RESERVE / 2 && member.size() < QUOTA + taken_max, "{}", member.size());
    assert_eq!(member.put(LEASE, 300), Verdict::Admit);
}

#[test]
fn every_put_of_a_transaction_is_checked() {
    let mut member = Member::new();
    member.fill(&mut 0, RUNAWAYS[0].0, 100);
    let puts =
        [LEASE, "/registry/events/default/new"].map(|key| pb::PutRequest { key: key.into(), ..Default::default() });
    assert_eq!(member.decide("apiserver", puts.into(), 1_000), Verdict::Refuse);
}

#[test]
fn a_lone_writer_raises_the_alarm_at_the_quota_but_the_survivor_of_a_runaway_does_not() {
    let mut lone = Member { is_alone: true, ..Member::new() };
    assert_eq!(lone.fill(&mut 0, RUNAWAYS[0].0, 1_000), Verdict::Alarm);
    assert!(lone.size() < QUOTA);

    let mut member = Member::new();
    member.fill(&mut 0, RUNAWAYS[0].0, 1_000);
    member.is_alone = true;
    for _ in 0..2 {
        assert_eq!((member.put(LEASE, 300), member.grant("quiet")), (Verdict::Admit, Verdict::Admit));
        member.compact();
    }
    assert_eq!(member.put("/registry/events/default/new", 1_000), Verdict::Alarm);
}

#[test]
fn a_client_that_leaks_leases_leaves_room_for_the_grants_of_others() {
    let mut member = Member::new();
    (0..200).for_each(|_| assert_eq!(member.put(LEASE, 300), Verdict::Admit));
    while member.grant("leaker") == Verdict::Admit {}
    assert!((member.size() - QUOTA - RESERVE / 9).abs() < 200, "{}", member.size());
    // Each is another member, or a restart: five members, and all of them restarted once.
    for round in 0..10 {
        let lock = format!("lock/{round}");
        assert_eq!((member.grant("quiet"), member.put(&lock, 0)), (Verdict::Admit, Verdict::Admit), "{round}");
        member.charges = Charges::default();
        while member.grant("leaker") == Verdict::Admit {}
    }
    assert_eq!(member.put(LEASE, 300), Verdict::Admit);
}

/// A runaway creates pods. The scheduler adds a condition to each and reports an Event, and all three keep trying.
#[test]
fn pods_with_their_statuses_and_events_leave_room_for_new_leases_and_for_their_deletion() {
    let pod = |n| format!("/registry/pods/default/{n}");
    for (pod_bytes, rounds) in [(1_500, 1), (1_500, 12), (5_000, 1), (5_000, 12)] {
        let mut member = Member::new();
        let (mut pods, mut events, mut updated) = (0, 0, 0);
        for round in 0..rounds {
            member.compact();
            while member.put(&pod(pods), pod_bytes) == Verdict::Admit {
                pods += 1;
            }
            while updated < pods && member.put(&pod(updated), pod_bytes + 400) == Verdict::Admit {
                updated += 1;
            }
            member.fill(&mut events, RUNAWAYS[0].0, 500);
            let lease = format!("/registry/leases/default/{round}");
            assert_eq!(member.put(&lease, 100), Verdict::Admit, "{pod_bytes} B, round {round}");
        }
        for n in 0..pods {
            let marked_bytes = pod_bytes + 20 + if n < updated { 400 } else { 0 };
            assert_eq!(member.put(&pod(n), marked_bytes), Verdict::Admit, "{pod_bytes} B, {rounds} rounds, pod {n}");
            member.delete(&pod(n), "");
        }
    }
}

#[test]
fn a_million_names_hardly_raise_the_sum_of_another() {
    let mut sums = Sums::default();
    (0..1_000_000).for_each(|name| sums.add(name, 1));
    assert!(sums.get("quiet") < 200 && sums.0.len() == Sums::COUNTERS);
}
