//! Jumps of the revision, beside reads, watches and compactions.

use std::sync::Arc;

use fairlead_proto::served::etcdserverpb as pb;

use super::compact_test::{fill, record};
use super::consistency_test::{check, rows_of};
use super::{Config, Error, Mvcc, Writer};
use crate::state::watch::Source as _;
use crate::storage::engine::Engine as _;
use crate::storage::engine::mem::MemEngine;

const TO: i64 = 1_000_000;

fn jump(writer: &mut Writer, to: i64) {
    let mut group = writer.begin();
    group.jump(to).unwrap();
    group.commit().unwrap();
}

fn list(mvcc: &Mvcc, revision: i64) -> Result<String, Error> {
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), revision, ..Default::default() };
    mvcc.read(|view| view.range(&all)).map(|ranged| format!("{ranged:?}"))
}

#[test]
fn both_ends_have_the_same_keys_and_all_between_is_compacted() {
    let engine = Arc::new(MemEngine::new());
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    fill(&mut writer, 20);
    let from = mvcc.revision();
    let hash = mvcc.read(|view| view.hash_kv(from)).unwrap().hash;
    jump(&mut writer, TO);
    fill(&mut writer, 5);
    for mvcc in [mvcc, Mvcc::open(engine, Config::default()).unwrap().0] {
        assert_eq!(list(&mvcc, from).unwrap(), list(&mvcc, TO).unwrap());
        assert_eq!(mvcc.read(|view| view.hash_kv(from)).unwrap().hash, hash);
        assert!([from + 1, TO - 1].iter().all(|it| matches!(list(&mvcc, *it), Err(Error::Compacted))));
        assert_eq!([from + 1, from + 2, TO - 1, TO].map(|it| mvcc.jump_over(it)), [None, Some(TO), Some(TO), None]);
        let events = mvcc.read(|view| view.events(from + 1, usize::MAX, usize::MAX)).unwrap();
        assert_eq!(events.iter().find(|it| !it.events.is_empty()).unwrap().revision, TO + 1);
    }
}

#[test]
fn a_compaction_at_or_around_two_jumps_leaves_a_consistent_state() {
    for has_writes in [false, true] {
        for at in 0..5 {
            let engine = Arc::new(MemEngine::new());
            let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
            fill(&mut writer, 20);
            let from = mvcc.revision();
            jump(&mut writer, TO);
            fill(&mut writer, if has_writes { 3 } else { 0 });
            jump(&mut writer, 2 * TO);
            fill(&mut writer, 3);
            let keys = list(&mvcc, 0).unwrap();
            for revision in [from - 1, from, TO, 2 * TO, 2 * TO + 1].into_iter().skip(at) {
                record(&mut writer, revision);
                assert_eq!(check(&rows_of(&*engine.snapshot())), Ok(()), "{revision}");
                mvcc.finish_compaction().unwrap();
                assert_eq!(check(&rows_of(&*engine.snapshot())), Ok(()), "{revision}");
                assert_eq!(list(&mvcc, 0).unwrap(), keys);
                assert!(list(&mvcc, revision).is_ok());
            }
        }
    }
}
