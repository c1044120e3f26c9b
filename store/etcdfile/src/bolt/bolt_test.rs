//! What is written is read back, and damage is an error. The process tests have etcd check the same files.

use std::io::Cursor;

use bytes::{Buf, Bytes};

use super::meta::Meta;
use super::*;
use crate::{Error, digest, fuzzing};

const PAGE: usize = 512;

type Contents = Vec<(Bytes, Vec<(Bytes, Bytes)>)>;

fn contents(count: usize, value_bytes: impl Fn(usize) -> usize) -> Contents {
    let record = |n: usize| (format!("key{n:06}").into(), vec![n as u8; value_bytes(n)].into());
    vec![("empty".into(), Vec::new()), ("key".into(), (0..count).map(record).collect())]
}

fn write(contents: &Contents, page_bytes: usize) -> Vec<u8> {
    let mut writer = Writer::with_page_size(Cursor::new(Vec::new()), page_bytes as u32).unwrap();
    for (name, records) in contents {
        writer.bucket(name, |bucket| records.iter().try_for_each(|(key, value)| bucket.put(key, value))).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn read(file: &[u8]) -> Result<Contents, Error> {
    let mut database = Database::open(Cursor::new(file))?;
    let buckets = database.buckets()?;
    buckets.iter().map(|it| Ok((it.name.clone(), database.records(it).collect::<Result<_, _>>()?))).collect()
}

/// The id, flags and count of each page that is not an overflow page.
fn pages(file: &[u8]) -> Vec<(usize, u16, u16)> {
    let (mut found, mut id) = (Vec::new(), 0);
    while let Some(mut header) = file.get(id * PAGE + 8..id * PAGE + 16) {
        found.push((id, header.get_u16_le(), header.get_u16_le()));
        id += 1 + header.get_u32_le() as usize;
    }
    found
}

#[test]
fn records_of_any_size_are_read_back_at_any_page_size() {
    for page_bytes in [512, 4096, 65536] {
        for contents in [contents(1, |_| 0), contents(3000, |n| n % 50), contents(40, |n| n * n * 53)] {
            assert_eq!(read(&write(&contents, page_bytes)).unwrap(), contents);
        }
    }
}

#[test]
fn every_branch_has_two_children() {
    // One record fills a leaf, so the counts cover the splits of the first two branch levels.
    for count in (1..60).chain(320..400) {
        let contents = contents(count, |_| 450);
        let file = write(&contents, PAGE);
        assert!(pages(&file).iter().all(|(_, flags, count)| *flags != BRANCH_PAGE || *count >= 2), "{count}");
        assert_eq!(read(&file).unwrap(), contents);
    }
}

#[test]
fn values_of_half_a_page_waste_little_space() {
    assert!(write(&contents(1000, |_| 2100), 4096).len() < 2_500_000);
}

#[test]
fn keys_out_of_order_are_rejected() {
    for keys in [["b", "a"], ["a", "a"], ["", "a"]] {
        let mut writer = Writer::new(Cursor::new(Vec::new())).unwrap();
        assert!(writer.bucket(b"b", |bucket| keys.iter().try_for_each(|key| bucket.put(key.as_bytes(), b""))).is_err());
    }
}

#[test]
fn the_newest_valid_meta_page_counts() {
    let contents = contents(5, |_| 5);
    let file = write(&contents, PAGE);
    for page in [0, 1] {
        let mut torn = file.clone();
        torn[page * PAGE + 33] ^= 1;
        assert_eq!(read(&torn).unwrap(), contents);
        torn[(1 - page) * PAGE + 33] ^= 1;
        assert!(read(&torn).unwrap_err().to_string().contains("both of its headers are damaged"));

        // Page 3 is the empty leaf. A newer transaction with it as the root has no buckets, and no free list.
        let (mut newer, mut record) = (file.clone(), Vec::new());
        Meta { page_bytes: PAGE as u32, root: 3, freelist: u64::MAX, pages: 4, transaction: 2 }.encode(&mut record);
        newer[page * PAGE + 16..][..record.len()].copy_from_slice(&record);
        assert_eq!(read(&newer).unwrap(), []);
    }
}

#[test]
fn cycles_overflows_and_truncation_are_errors() {
    let file = write(&contents(10, |_| 450), PAGE);
    let (branch, ..) = pages(&file).into_iter().find(|(_, flags, _)| *flags == BRANCH_PAGE).unwrap();
    let leaf = 4 * PAGE;
    for (at, value, expected) in [
        (branch * PAGE + 24, branch as u8, "refers to it twice"),
        (branch * PAGE + 24, 200, "no such page"),
        (leaf, 9, "id of another page"),
        (leaf + 8, 7, "neither a branch nor a leaf"),
        (leaf + 11, 1, "more elements than fit"),
        (leaf + 14, 1, "overflow pages exceed"),
        (leaf + 30, 1, "outside its page"),
        (leaf + 32, b'z', "out of order"),
    ] {
        let mut damaged = file.clone();
        damaged[at] = value;
        let error = read(&damaged).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(matches!(read(&file[..file.len() - 1]), Err(Error::Truncated { .. })));
    assert!(matches!(read(&[7; 9000]), Err(Error::Foreign { .. })));
}

#[test]
fn no_changed_byte_causes_a_panic_and_the_digest_detects_each() {
    let mut file = Cursor::new(write(&contents(4, |_| 200), PAGE));
    digest::append(&mut file).unwrap();
    digest::verify(&mut file, &mut |_| {}).unwrap();
    let file = file.into_inner();
    assert!(digest::is_present(file.len() as u64) && has_magic(&file));
    for at in 0..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 1 << (at % 8);
        fuzzing::database(&damaged);
        assert!(digest::verify(&mut Cursor::new(damaged), &mut |_| {}).is_err());
    }
    fuzzing::database(&file[..300]);
}

#[test]
fn scan_from_a_key_begins_in_its_leaf() {
    let contents = contents(3000, |n| n % 50);
    let (file, all) = (write(&contents, PAGE), &contents[1].1);
    let mut database = Database::open(Cursor::new(file)).unwrap();
    let bucket = database.buckets().unwrap().remove(1);
    let keys = (0..3000).step_by(37).map(|n| (n, all[n].0.clone()));
    for (at, key) in keys.chain([(0, Bytes::new()), (2999, "z".into())]) {
        let found: Vec<_> = database.records_from(&bucket, &key).map(Result::unwrap).collect();
        assert!(all.ends_with(&found) && (0..20).contains(&(found.len() - (3000 - at))), "{at}");
    }
}
