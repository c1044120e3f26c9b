//! The follower's rules, case by case and on generated messages.

use proptest::prelude::*;

use super::*;

const ME: u64 = 9;

/// In term 2, with entry 5 of term 1 committed, and entries 6 and 7 of terms 1 and 2.
fn follower() -> Raft {
    Raft::new(ME, Durable { term: 2, ..Durable::default() }, LogId { term: 1, index: 5 }, [1, 2].into())
}

fn message(kind: i32, from: u64, term: u64, (log_term, index): (u64, u64)) -> Message {
    Message { kind, to: ME, from, term, log_term, index, ..Message::default() }
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { term, index, ..Entry::default() }
}

fn step(raft: &mut Raft, message: Message) -> Step {
    raft.step(message, Instant::now()).unwrap()
}

#[test]
fn append_replaces_conflicting_entries_and_keeps_those_after_a_repeated_one() {
    let mut raft = follower();
    let repeated = Message { entries: vec![entry(1, 6)], commit: 7, ..message(wire::APPEND, 1, 2, (1, 5)) };
    let Step { write, response } = step(&mut raft, repeated);
    assert_eq!((write, response.unwrap().index, raft.last().index, raft.committed.index), (None, 6, 7, 6));

    let mut raft = follower();
    let conflict = Message { entries: vec![entry(1, 6), entry(3, 7)], ..message(wire::APPEND, 2, 3, (1, 5)) };
    let expected = Write::Entries { after: LogId { term: 1, index: 6 }, entries: vec![entry(3, 7)] };
    assert_eq!((step(&mut raft, conflict).write, raft.last()), (Some(expected), LogId { term: 3, index: 7 }));
}

#[test]
fn append_that_does_not_match_is_rejected_with_a_hint() {
    for (previous, hint) in [((2, 20), 7), ((3, 7), 5)] {
        let response = step(&mut follower(), message(wire::APPEND, 1, 3, previous)).response.unwrap();
        assert_eq!((response.reject, response.index, response.reject_hint), (true, previous.1, hint));
    }
}

#[test]
fn vote_goes_to_one_candidate_a_term_and_only_to_a_complete_log() {
    let mut raft = follower();
    for (from, term, last, is_granted) in [
        (1, 3, (2, 6), false),
        (1, 3, (1, 99), false),
        (2, 3, (2, 7), true),
        (3, 3, (2, 8), false),
        (2, 2, (2, 7), false),
    ] {
        assert_eq!(!step(&mut raft, message(wire::VOTE, from, term, last)).response.unwrap().reject, is_granted);
    }
    assert_eq!(raft.durable, Durable { term: 3, vote: 2, is_promoted: true });
    let response = step(&mut raft, message(wire::PRE_VOTE, 3, 4, (2, 7))).response.unwrap();
    assert_eq!((response.reject, response.term, raft.durable.term, raft.durable.vote), (false, 4, 3, 2));
}

#[test]
fn vote_request_is_ignored_beside_a_live_leader_unless_it_is_a_transfer() {
    let (mut raft, now) = (follower(), Instant::now());
    raft.step(message(wire::HEARTBEAT, 1, 2, (0, 0)), now).unwrap();
    let request = message(wire::VOTE, 2, 3, (2, 7));
    assert_eq!((raft.step(request.clone(), now).unwrap(), raft.durable.term), (Step::default(), 2));
    assert!(!raft.step(Message { context: TRANSFER.into(), ..request }, now).unwrap().response.unwrap().reject);
}

#[test]
fn timeout_now_and_messages_for_another_member_change_nothing() {
    for ignored in [message(14, 1, 5, (0, 0)), Message { to: 8, ..message(wire::HEARTBEAT, 1, 5, (0, 0)) }] {
        let mut raft = follower();
        assert_eq!((step(&mut raft, ignored), raft.durable), (Step::default(), follower().durable));
    }
}

#[test]
fn heartbeat_beyond_the_log_shows_lost_entries() {
    let heartbeat = Message { commit: 8, ..message(wire::HEARTBEAT, 1, 2, (0, 0)) };
    assert_eq!(follower().step(heartbeat, Instant::now()), Err(LostEntries { acknowledged: 8, last: 7 }));
}

#[test]
fn snapshot_replaces_only_a_log_that_lacks_its_entry() {
    for (term, index, learner, last) in [(1, 3, ME, 7), (1, 6, ME, 7), (2, 30, 8, 7), (2, 30, ME, 30)] {
        let (mut raft, snapshot) = (follower(), Snapshot::encode(LogId { term, index }, &[1], &[learner]));
        let write = step(&mut raft, Message { snapshot, ..message(wire::SNAPSHOT, 1, 2, (0, 0)) }).write;
        assert_eq!((write.is_some(), raft.last().index, raft.durable.is_promoted), (last == 30, last, false));
    }
}

#[test]
fn promotion_is_noticed_before_it_is_committed() {
    for (kind, member, is_promoted) in [(3, ME, false), (ADD_VOTER, 8, false), (ADD_VOTER, ME, true)] {
        let data = ConfChange { kind, member, ..ConfChange::default() }.encode_to_vec().into();
        let (mut raft, entries) = (follower(), vec![Entry { kind: ENTRY_CONF_CHANGE, data, ..entry(2, 8) }]);
        step(&mut raft, Message { entries, ..message(wire::APPEND, 1, 2, (2, 7)) });
        assert_eq!(raft.durable.is_promoted, is_promoted);
    }
}

proptest! {
    #[test]
    fn fuzz_target_holds_on_random_scripts(script in prop::collection::vec(any::<u8>(), 0..400)) {
        crate::fuzzing::peer(&script);
    }

    #[test]
    fn fuzz_target_holds_on_damaged_streams(flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let to_target = |kind, previous| Message { to: 1, ..message(kind, 2, 2, previous) };
        let snapshot = Snapshot::encode(LogId { term: 2, index: 9 }, &[2], &[1]);
        let messages = [
            Message { entries: vec![entry(1, 1), entry(2, 2)], commit: 1, ..to_target(wire::APPEND, (0, 0)) },
            Message { snapshot, ..to_target(wire::SNAPSHOT, (0, 0)) },
            Message { entries: vec![entry(2, 10)], commit: 10, ..to_target(wire::APPEND, (2, 9)) },
            Message { context: TRANSFER.into(), term: 3, ..to_target(wire::VOTE, (2, 10)) },
        ];
        let mut stream: Vec<u8> = messages.iter().flat_map(Message::frame).collect();
        let length = stream.len();
        flips.into_iter().for_each(|(at, bits)| stream[at % length] ^= bits);
        crate::fuzzing::peer(&stream);
    }
}
