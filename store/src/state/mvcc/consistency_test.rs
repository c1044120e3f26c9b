//! The consistency check rejects a state that lacks any row it needs. `model_test` holds it to accepting every real state.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::compact::run_to_end;
use super::compact_test::{fill, record};
use super::{Config, Consistency, Mvcc, store};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Direction, Engine, Family, Snapshot, schema};

pub(super) type Rows = BTreeMap<(Family, Bytes), Bytes>;

const COMPACTED: i64 = 12;

pub(super) fn rows_of(snapshot: &dyn Snapshot) -> Rows {
    let mut rows = Rows::new();
    for family in Family::ALL {
        let mut visit = |key: &[u8], value: &[u8]| {
            rows.insert((family, Bytes::copy_from_slice(key)), Bytes::copy_from_slice(value));
            ControlFlow::Continue(())
        };
        snapshot.scan(family, &[], None, Direction::Ascending, &mut visit).unwrap();
    }
    rows
}

pub(super) fn check(rows: &Rows) -> Result<(), String> {
    let meta = |name: &[u8]| rows.get(&(Family::Meta, Bytes::copy_from_slice(name))).cloned();
    let revision = store::read_state(|name| Ok(meta(name))).map_err(|error| error.to_string())?.revision;
    let mut check = Consistency::new(revision, meta, true)?;
    rows.iter().for_each(|((family, key), value)| check.row(*family, key, value));
    check.finish()
}

/// A compacted state with rows in every family that is checked, and with revisions of several events.
fn state() -> Rows {
    let engine = Arc::new(MemEngine::new());
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    fill(&mut writer, 20);
    record(&mut writer, COMPACTED);
    run_to_end(&mvcc.shared).unwrap();
    let mut group = writer.begin();
    let (lease, granted) = crate::state::lease::record(7, 60, 0);
    group.batch().put(Family::Leases, lease, granted);
    let put = pb::PutRequest { key: "leased".into(), value: "value".into(), lease: 7, ..Default::default() };
    group.put(&put, &|_| true).unwrap().unwrap();
    for (key, range_end) in [("k3", "k5"), ("k5", "k7")] {
        let delete = pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false };
        assert_eq!(group.delete_range(&delete).unwrap().unwrap().deleted, 2);
    }
    group.commit().unwrap();
    let rows = rows_of(&*engine.snapshot());
    assert_eq!(check(&rows), Ok(()));
    rows
}

#[test]
fn check_rejects_a_state_without_any_one_of_its_rows() {
    let whole = state();
    let mut tried = Vec::new();
    for ((family, key), value) in &whole {
        let is_needed = match family {
            Family::Meta => Consistency::RECORDS.contains(&&key[..]),
            Family::Graves => schema::read_revision(value).unwrap().0 > COMPACTED,
            _ => true,
        };
        let mut rows = whole.clone();
        rows.remove(&(*family, key.clone()));
        assert_eq!(check(&rows).is_err(), is_needed, "without {key:?} of {family:?}");
        tried.extend(is_needed.then_some(*family));
    }
    tried.dedup();
    assert_eq!(tried.len(), Family::ALL.len() - 2, "all but members and alarms: {tried:?}");
}

#[test]
fn check_names_what_is_missing() {
    let whole = state();
    let without = |family: Family, goes: &dyn Fn(&[u8]) -> bool| {
        let mut rows = whole.clone();
        rows.retain(|(of, key), _| *of != family || !goes(key));
        check(&rows).unwrap_err()
    };
    let below = |main| move |key: &[u8]| key < &schema::revision(main, 0)[..];
    assert_eq!(without(Family::History, &below(16)), "revisions 12 to 15 are missing from the history");
    assert_eq!(without(Family::History, &below(13)), "revision 12 is missing from the history");
    let second = |key: &[u8]| schema::read_revision(key).unwrap().1 == 1;
    assert!(without(Family::History, &second).starts_with("some events of revision "));
    assert_eq!(without(Family::Leases, &|_| true), "lease 0000000000000007 of key \"leased\" is missing");
    assert!(without(Family::Latest, &|key| key == b"kleased").contains("live keys instead of"));
    assert!(without(Family::Base, &|_| true).contains("versions at the compact revision"));
}

#[test]
fn check_rejects_a_live_value_that_differs_from_its_event() {
    let mut rows = state();
    let live = rows.get_mut(&(Family::Latest, schema::key(b"leased"))).unwrap();
    let mut changed = live.to_vec();
    changed[live.windows(5).position(|bytes| bytes == b"value").unwrap()] = b'V';
    *live = changed.into();
    assert!(check(&rows).unwrap_err().starts_with("key \"leased\" differs from its event"));
}

#[test]
fn check_survives_random_damage() {
    let (whole, mut rng) = (state(), StdRng::seed_from_u64(1));
    let mut rejected = 0;
    for _ in 0..2_000 {
        let mut rows = whole.clone();
        let value = rows.values_mut().nth(rng.random_range(0..whole.len())).unwrap();
        let mut damaged = value.to_vec();
        let from = rng.random_range(0..=damaged.len());
        let byte = [0, 0x7f, 0xff, rng.random()][rng.random_range(0..4)];
        damaged.iter_mut().skip(from).take(rng.random_range(1..10)).for_each(|at| *at = byte);
        *value = damaged.into();
        rejected += usize::from(check(&rows).is_err());
    }
    assert!(rejected > 1_000, "{rejected}");
}
