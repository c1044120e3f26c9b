//! What the fuzz targets call: one function for each decoder that faces a peer or a file.
//!
//! Each takes any bytes, and panics only where a promise is broken: a decoder panicked, or what it accepted does not come
//! back the same once encoded. Compiled for `cargo fuzz` and for tests, which run each on a few hundred inputs.
//! Where a checksum stands before the interesting part, the bytes are a script from which a well-formed file is written and
//! then damaged; plain garbage would never get past it.

use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};

use prost::Message;

use crate::raft::{Lineage, wire};
use crate::rpc::validate;
use crate::state::alarm::Alarms;
use crate::state::apply::Proposal;
use crate::state::apply::batches::{Batches, Tracked};
use crate::state::apply::requests::{self, Requests};
use crate::state::auth::Auth;
use crate::state::command::{decode_header, encode_header};
use crate::state::member::Members;
use crate::state::{lease, mvcc, snapshot_file};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Batch, Engine as _, Family, schema};
use crate::storage::{log, meta};

/// etcd's default.
const TXN_OPS_MAX: usize = 128;

/// A log entry's commands, as a peer sends them and as apply reads them.
pub fn entry(data: &[u8]) {
    let mut rest = Bytes::copy_from_slice(data);
    let valid =
        crate::state::apply::entry::validate(rest.clone(), crate::state::member::version::CURRENT, usize::MAX).is_ok();
    if let Some(tracked) = Tracked::of(&rest) {
        assert_eq!(Tracked::of(&tracked.without_commands()), Some(tracked));
    }
    let Ok((id, count)) = decode_header(&mut rest) else { return assert!(!valid) };
    let mut again = BytesMut::new();
    encode_header(id, count, &mut again);
    assert_eq!(again[..], data[..again.len()], "a header comes back as it was");
    for _ in 0..count {
        let Ok(command) = Proposal::decode(&mut rest) else { return assert!(!valid) };
        let mut encoded = BytesMut::new();
        command.encode(&mut encoded);
        let mut encoded = encoded.freeze();
        assert_eq!(Proposal::decode(&mut encoded), Ok(command), "what was accepted survives the round trip");
        assert!(encoded.is_empty(), "and nothing more is written than is read");
    }
}

/// A frame of raft's, as a peer sends it; the first byte chooses which.
pub fn peer(data: &[u8]) {
    let mut frame = Bytes::copy_from_slice(data);
    let Ok(which) = frame.try_get_u8() else { return };
    /// Decodes; encodes what was accepted; that must decode to something with the same encoding.
    fn stable<T, E>(frame: Bytes, decode: impl Fn(Bytes) -> Result<T, E>, encode: impl Fn(&T) -> Bytes) {
        let Ok(value) = decode(frame) else { return };
        let encoded = encode(&value);
        let Ok(again) = decode(encoded.clone()) else { panic!("what was encoded does not decode: {encoded:?}") };
        assert_eq!(encode(&again), encoded, "what was accepted survives the round trip");
    }
    match which {
        0 => stable(frame, wire::decode_append, wire::encode_append),
        1 => {
            let prev = wire::get_log_id(&mut frame.clone()).ok().flatten();
            stable(frame, |bytes| wire::decode_append_response(bytes, prev, prev), wire::encode_append_response);
        }
        2 => stable(frame, wire::decode_stream_result, wire::encode_stream_result),
        3 => {
            let followed = wire::decode_vote(frame.slice(frame.len() / 2..)).ok();
            stable(frame, |bytes| wire::decode_vote_request(bytes, followed), wire::encode_vote_request);
        }
        4 => stable(frame, wire::decode_vote_response, wire::encode_vote_response),
        5 => stable(frame, wire::decode_transfer, wire::encode_transfer),
        6 => stable(frame, wire::decode_transfer_response, wire::encode_transfer_response),
        7 => stable(frame, wire::decode_stored_membership, wire::encode_stored_membership),
        8 => stable(frame, wire::decode_vote, wire::encode_vote),
        9 => stable(frame, |bytes| Ok::<_, ()>(Lineage::decode(&bytes)), Lineage::encode),
        _ => {}
    }
}

/// A record of the log, at a place that the first eight bytes choose.
pub fn log_record(data: &[u8]) {
    log::fuzz::fuzz_record(data);
}

/// A folder of log segments, written from a script and damaged, then opened and read.
pub fn log_open(data: &[u8]) {
    log::fuzz::fuzz_open(data);
}

/// A row of History or Latest, the applied log id, or a script of a whole state; the first byte chooses which.
pub fn state(data: &[u8]) {
    let Some((which, row)) = data.split_first() else { return };
    match which % 4 {
        0 => {
            let Some((header, event)) = schema::HistoryHeader::decode(row) else { return };
            let mut again = BytesMut::new();
            header.encode(&mut again);
            again.extend_from_slice(event);
            assert_eq!(
                schema::HistoryHeader::decode(&again),
                Some((header, event)),
                "a header survives the round trip"
            );
        }
        1 => {
            let Some((kv, extension, (main, sub))) = schema::split_latest(row) else { return };
            let mut again = BytesMut::from(&[kv, extension.unwrap_or_default()].concat()[..]);
            match extension {
                Some(extension) => schema::end_extension(extension.len(), (main, sub), &mut again),
                None => again.extend_from_slice(&schema::revision(main, sub)),
            }
            assert_eq!(again, row, "a row comes back as it was");
        }
        2 => drop(meta::decode_applied(Bytes::copy_from_slice(row))),
        _ => load_state(row),
    }
}

/// Reads a state as a member does. Each row of the script is a byte for its family, then key and value, each after a length byte.
fn load_state(mut script: &[u8]) {
    // Making one reads files.
    static AUTH: LazyLock<Auth> = LazyLock::new(Auth::default);
    fn take_sized(script: &mut &[u8]) -> Option<Bytes> {
        let length = *script.split_off_first()?;
        script.split_off(..usize::from(length)).map(Bytes::copy_from_slice)
    }
    let (engine, mut batch) = (MemEngine::new(), Batch::default());
    while let Some(family) = script.split_off_first()
        && let Some(key) = take_sized(&mut script)
        && let Some(value) = take_sized(&mut script)
    {
        batch.put(Family::ALL[usize::from(*family) % Family::ALL.len()], key, value);
    }
    engine.write(batch).expect("memory is writable");
    let snapshot = &*engine.snapshot();
    drop(lease::load(snapshot));
    drop(Members::load(snapshot).map(|members| members.list()));
    drop(Alarms::load(snapshot));
    drop(AUTH.reload(snapshot));
    drop((Requests::load(snapshot), requests::epoch(snapshot), Batches::load(snapshot)));
    drop(mvcc::removal_of(snapshot));
    let view = mvcc::View::at(snapshot);
    drop(view.events(view.compact_revision(), usize::MAX, usize::MAX));
    drop(view.hash_for_client(view.compact_revision()));
    let (key, range_end, revision) = ("\0".into(), "\0".into(), view.compact_revision().max(1));
    drop(view.range(&fairlead_proto::served::etcdserverpb::RangeRequest {
        key,
        range_end,
        revision,
        ..Default::default()
    }));
}

/// A transaction, as a client sends it: decoded, checked, and sent back as it came.
pub fn txn(data: &[u8]) {
    let decode = |bytes: &[u8]| crate::state::command::txn::decode(Bytes::copy_from_slice(bytes));
    let Ok(mut request) = decode(data) else { return };
    crate::rpc::kv::request_id::take(&mut request);
    let checked = validate::txn(&request, TXN_OPS_MAX);
    let mut encoded = Vec::new();
    crate::state::command::txn::encode(&request, &mut encoded);
    assert_eq!(encoded, request.encode_to_vec(), "the encoding is prost's");
    let again = decode(&encoded).expect("what was encoded decodes");
    assert_eq!(again, request, "a request survives the round trip");
    assert_eq!(validate::txn(&again, TXN_OPS_MAX).is_ok(), checked.is_ok(), "checks do not depend on the encoding");
}

/// A token of either kind, as a client sends it.
pub fn token(data: &[u8]) {
    crate::state::auth::fuzz_token(data);
}

/// A client's bytes, as HTTP/2 frames and as a request body with gzip messages.
pub fn connection(data: &[u8]) {
    crate::base::net::fuzz::http2(data);
    crate::rpc::fuzz_gzip(data);
}

/// A name or a segment of an archive.
pub fn archive(data: &[u8]) {
    crate::archive::fuzz(data);
}

/// A snapshot file, as a peer or a backup holds it.
pub fn snapshot_file(data: &[u8]) {
    snapshot_file::fuzz(data);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_target_panics_on_any_bytes(data in proptest::collection::vec(any::<u8>(), 0..300)) {
            for target in [entry, peer, log_record, log_open, state, txn, token, connection, snapshot_file, archive] {
                target(&data);
            }
        }

        #[test]
        fn each_kind_of_frame_refuses_garbage_without_a_panic(which in 0_u8..9, rest in proptest::collection::vec(0_u8..4, 0..120)) {
            peer(&[&[which], &rest[..]].concat());
        }

        #[test]
        fn a_txn_with_a_request_id_survives_the_round_trip(slot: u128, sequence: u64, since: u64, user: Option<u64>) {
            let identity = user.map(|revision| crate::state::auth::Identity { name: "user".into(), revision });
            let txn = crate::state::command::Command::Txn(fairlead_proto::served::etcdserverpb::TxnRequest::default());
            let proposal = Proposal::Once(requests::RequestId { slot, sequence, since }, identity, txn);
            let mut encoded = BytesMut::new();
            proposal.encode(&mut encoded);
            assert_eq!(Proposal::decode(&mut encoded.clone().freeze()), Ok(proposal));
            for length in 0..=encoded.len() - 5 {
                let head = [&[1; 25][..], &[0, 0, 0, 1, 15], &(length as u32).to_be_bytes()].concat();
                entry(&[&head[..], &encoded[5..5 + length]].concat());
            }
        }

        #[test]
        fn entries_of_many_kinds_are_tried(kind in 0_u8..16, body in proptest::collection::vec(any::<u8>(), 0..60)) {
            let mut data = vec![1; 25];
            data.extend(1_u32.to_be_bytes());
            data.push(kind);
            data.extend((body.len() as u32).to_be_bytes());
            data.extend(&body);
            entry(&data);
        }
    }
}
