//! The entry point of the fuzz target. It reads its input as a peer's stream, and again as a script of well-formed messages.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use fairlead_etcdfile::raftpb::Entry;
use fairlead_store::storage::log::LogId;

use crate::raft::{Durable, Raft, Write};
use crate::wire::{self, Decoder, Message};

const ME: u64 = 1;

/// etcd's peer protocol, from the bytes to the follower's responses.
pub fn peer(data: &[u8]) {
    follow(data);
    follow(&data.as_chunks::<7>().0.iter().flat_map(|it| scripted(it).frame()).collect::<Vec<u8>>());
}

fn scripted(bytes: &[u8]) -> Message {
    let number = |at: usize, range: u8| u64::from(bytes[at] % range);
    let kind = [wire::APPEND, wire::APPEND, wire::HEARTBEAT, wire::VOTE, wire::PRE_VOTE][usize::from(bytes[0] % 5)];
    let (log_term, index) = (number(1, 3), number(2, 6));
    let term = log_term + number(3, 3);
    let entries = (1..=number(4, 4)).map(|at| Entry { term, index: index + at, ..Entry::default() }).collect();
    let (from, commit) = (2 + number(5, 2), number(6, 4));
    Message { kind, to: ME, from, term, log_term, index, entries, commit, ..Message::default() }
}

/// Checks each response against a log that has only what the follower asked to write.
fn follow(stream: &[u8]) {
    let start = LogId { term: 0, index: 0 };
    let (mut decoder, mut raft) = (Decoder::default(), Raft::new(ME, Durable::default(), start, VecDeque::new()));
    let (mut log, mut votes, mut now) = (BTreeMap::from([(0, 0)]), BTreeMap::new(), Instant::now());
    for chunk in stream.chunks(13) {
        decoder.push(chunk);
        while let Some(message) = decoder.take().transpose() {
            let Ok(message) = message else { return };
            let (committed, term, offered) = (raft.committed, raft.durable.term, message.term);
            now += Duration::from_millis(600);
            let Ok(step) = raft.step(message, now) else { return };
            match step.write {
                Some(Write::Entries { after, entries }) => {
                    assert!(after.index >= committed.index && log.get(&after.index) == Some(&after.term));
                    log.retain(|index, _| *index <= after.index);
                    log.extend(entries.iter().map(|entry| (entry.index, entry.term)));
                }
                Some(Write::Snapshot(at)) => log = BTreeMap::from([(at.index, at.term)]),
                None => {}
            }
            assert_eq!(log.last_key_value(), Some((&raft.last().index, &raft.last().term)));
            assert!(raft.committed.index >= committed.index && (term..=term.max(offered)).contains(&raft.durable.term));
            match step.response.filter(|response| !response.reject) {
                Some(it) if it.kind == wire::APPEND_RESPONSE => assert!(it.index <= raft.last().index),
                Some(it) if it.kind == wire::VOTE_RESPONSE => assert_eq!(*votes.entry(it.term).or_insert(it.to), it.to),
                Some(it) => assert!([wire::HEARTBEAT_RESPONSE, wire::PRE_VOTE_RESPONSE].contains(&it.kind)),
                None => {}
            }
        }
    }
}
