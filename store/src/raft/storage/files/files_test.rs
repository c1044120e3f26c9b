//! Transfers between two states in RocksDB that break, meet damage, or fill the disk.

use std::fs;
use std::ops::ControlFlow;

use fairlead_proto::peer::{FilePiece, OfferedFile};
use fairlead_proto::served::etcdserverpb as pb;
use tempfile::TempDir;

use super::*;
use crate::raft::storage::state_dir::{Generation, StateDir};
use crate::state::mvcc::{self, Mvcc};
use crate::storage::engine::{Batch, Engine, Family, schema};
use crate::storage::meta;

const APPLIED: u64 = 10;

fn empty() -> (StateDir, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (StateDir::open(directory.path(), crate::storage::engine::open::rocks_engine()).unwrap(), directory)
}

/// A state with a table of several pieces in History, most of which a range deletion covers.
fn filled() -> (StateDir, TempDir) {
    let (state, directory) = empty();
    let (mvcc, mut writer) = Mvcc::open(state.engine(), mvcc::Config::default()).unwrap();
    let mut group = writer.begin();
    for number in 0..200 {
        let value = rand::random_iter::<u8>().take(4000).collect();
        let put = pb::PutRequest { key: format!("k{}", number % 5).into(), value, ..Default::default() };
        group.put(&put, &|_| true).unwrap().unwrap();
    }
    group.batch().put(Family::Meta, meta::APPLIED, meta::encode_applied(1, APPLIED - 1));
    group.compact(190).unwrap().unwrap();
    group.commit().unwrap();
    // An open snapshot keeps RocksDB from removing the rows.
    std::mem::forget(state.engine().shared_snapshot());
    mvcc.finish_compaction().unwrap();
    state.engine().flush().unwrap();
    (state, directory)
}

fn rows(engine: &dyn Engine) -> Vec<(Family, Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    for family in Family::ALL {
        let mut visit = |key: &[u8], value: &[u8]| {
            rows.push((family, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        engine.snapshot().scan_bulk(family, b"", None, &mut visit).unwrap();
    }
    rows
}

/// Passes the pieces through `link`. Also returns the bytes that were not sent.
fn transfer(
    from: &StateDir,
    to: &StateDir,
    link: impl FnOnce(&mut Vec<FilePiece>),
) -> (Result<Generation, Rejection>, u64) {
    let (checkpoint, mut pieces) = (Checkpoint::of(from, APPLIED).unwrap(), Vec::new());
    let parts = Parts::prepare(to, checkpoint.files().to_vec()).unwrap();
    let mut send = |piece| {
        pieces.push(piece);
        Ok(())
    };
    let skipped = checkpoint.send(parts.held(), &mut send).unwrap();
    link(&mut pieces);
    let mut pieces = pieces.into_iter();
    let completed = parts.complete(to, APPLIED, &mut || pieces.next().ok_or_else(|| io::Error::other("cut")));
    (completed.map(|(_, generation)| generation), skipped)
}

fn flip(piece: &mut FilePiece, at: usize) {
    let mut data = piece.data.to_vec();
    data[at] ^= 1;
    piece.data = data.into();
}

#[test]
fn a_transfer_that_breaks_after_any_piece_resumes() {
    let ((from, _sender), mut count) = (filled(), 0);
    let (to, _receiver) = empty();
    transfer(&from, &to, |pieces| count = pieces.len()).0.unwrap();
    assert!(count > 6);
    for kept in 0..count {
        let ((to, _receiver), mut arrived) = (empty(), 0);
        let (broken, _) = transfer(&from, &to, |pieces| {
            pieces.truncate(kept);
            arrived = pieces.iter().map(|piece| piece.data.len() as u64).sum();
        });
        assert!(matches!(broken, Err(Rejection::Broken(_))));
        let (resumed, skipped) = transfer(&from, &to, |_| {});
        assert_eq!(skipped, arrived);
        assert!(rows(&**resumed.unwrap().engine()) == rows(&*from.engine()) && !to.incoming().exists());
    }
}

#[test]
fn what_is_held_is_not_trusted() {
    let ((from, _sender), (to, _receiver)) = (filled(), empty());
    assert!(transfer(&from, &to, |pieces| drop(pieces.pop())).0.is_err());
    for (number, entry) in fs::read_dir(to.incoming()).unwrap().enumerate() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if number % 2 == 0 {
            bytes.push(0)
        } else {
            bytes[3] ^= 1
        }
        fs::write(path, bytes).unwrap();
    }
    fs::write(to.incoming().join("999999.sst"), "of another offer").unwrap();
    let (generation, skipped) = transfer(&from, &to, |_| {});
    assert!(skipped == 0 && rows(&**generation.unwrap().engine()) == rows(&*from.engine()));
}

#[test]
fn damage_at_the_sender_or_on_the_way_is_rejected() {
    let ((from, _sender), (to, _receiver), mut count) = (filled(), empty(), 0);
    let (on_the_way, _) = transfer(&from, &to, |pieces| {
        count = pieces.len();
        flip(&mut pieces[0], 0);
    });
    assert!(matches!(on_the_way, Err(Rejection::Broken(_))));
    for damaged in 0..count {
        let (result, _) = transfer(&from, &to, |pieces| {
            flip(&mut pieces[damaged], 4);
            pieces[damaged].crc32c = crc32c::crc32c(&pieces[damaged].data);
        });
        assert!(matches!(result, Err(Rejection::Damaged(_))), "piece {damaged}: {:?}", result.err());
        assert!(!to.incoming().exists());
    }
}

#[test]
fn a_state_that_is_incomplete_or_too_old_is_rejected() {
    let (mut incomplete, mut old) = (Batch::default(), Batch::default());
    incomplete.delete(Family::History, schema::revision(195, 0).to_vec());
    old.put(Family::Meta, meta::APPLIED, meta::encode_applied(1, APPLIED - 2));
    for (change, reason) in [(incomplete, "revision 195 is missing"), (old, "9 log entries instead of at least 10")] {
        let ((from, _sender), (to, _receiver)) = (filled(), empty());
        from.engine().write(change).unwrap();
        from.engine().flush().unwrap();
        let rejection = transfer(&from, &to, |_| {}).0.err().unwrap();
        assert!(matches!(&rejection, Rejection::Damaged(text) if text.contains(reason)), "{rejection}");
    }
}

#[test]
fn a_full_disk_gets_its_space_back() {
    let ((from, _sender), (to, _receiver)) = (filled(), empty());
    for file in Checkpoint::of(&from, APPLIED).unwrap().files() {
        fs::create_dir(to.incoming()).unwrap();
        std::os::unix::fs::symlink("/dev/full", to.incoming().join(&file.name)).unwrap();
        assert!(matches!(transfer(&from, &to, |_| {}).0, Err(Rejection::NoSpace(_))) && !to.incoming().exists());
    }
    let huge = OfferedFile { name: "1.sst".into(), bytes: u64::MAX };
    assert!(matches!(Parts::prepare(&to, vec![huge]), Err(Rejection::NoSpace(_))));
}

#[test]
fn an_offer_names_only_files_of_a_database() {
    let (to, _receiver) = empty();
    for names in [&["../CURRENT"][..], &["../1.sst"], &["MANIFEST-"], &[""], &["LOCK"], &["1.sst", "1.sst"]] {
        let files = names.iter().map(|name| OfferedFile { name: (*name).into(), bytes: 1 }).collect();
        assert!(matches!(Parts::prepare(&to, files), Err(Rejection::Damaged(_))), "{names:?}");
    }
}

#[test]
fn damage_in_the_filters_of_a_table_is_rejected() {
    let ((from, _sender), (to, _receiver)) = (filled(), empty());
    // A table has its data blocks, then its filters, its index and its properties.
    let is_table_of_keys = |piece: &FilePiece| piece.offset == 0 && piece.data.windows(6).any(|it| it == b"latest");
    // The filters' index comes last of those, and only the count of failed checksums shows damage in it.
    for at in (0..).step_by(13) {
        let (result, _) = transfer(&from, &to, |pieces| {
            let table = pieces.iter_mut().find(|piece| is_table_of_keys(piece)).unwrap();
            flip(table, at);
            table.crc32c = crc32c::crc32c(&table.data);
        });
        let Err(Rejection::Damaged(reason)) = result else { panic!("damage at byte {at} has spread") };
        if reason.contains("filter is damaged") {
            return;
        }
    }
}
