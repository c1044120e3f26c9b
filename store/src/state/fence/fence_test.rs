//! The fence in apply, and in backups. `store/cli/tests/process/migration/back` has the tests with members and with etcd.

use std::sync::Arc;

use bytes::BytesMut;
use fairlead_proto::served::etcdserverpb as pb;

use super::Fence;
use crate::offline::migration::{self, Digest};
use crate::state::apply::{Answer, Applier, Proposal, offline_applier};
use crate::state::auth::{self, Operation};
use crate::state::command::{BatchId, Command, encode_header};
use crate::state::member;
use crate::storage::engine::Engine;
use crate::storage::engine::mem::MemEngine;

struct Member {
    engine: Arc<dyn Engine>,
    applier: Applier,
    index: u64,
}

impl Member {
    fn on(engine: Arc<dyn Engine>) -> Member {
        Member { applier: offline_applier(&engine).unwrap().1, engine, index: 0 }
    }

    /// Applies the proposals as one entry.
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Answer> {
        self.index += 1;
        let mut entry = BytesMut::new();
        encode_header(BatchId { member: 1, boot: 1, batch: self.index }, proposals.len() as u32, &mut entry);
        proposals.iter().for_each(|proposal| proposal.encode(&mut entry));
        let mut applying = self.applier.begin();
        let (_, replies) = applying.proposals(1, self.index, entry.freeze()).unwrap();
        applying.commit(1, self.index).unwrap();
        replies.into_iter().map(|reply| reply.answer).collect()
    }

    fn is_fenced(&mut self) -> bool {
        self.apply(&[put()]) == [Answer::Fenced]
    }
}

fn put() -> Proposal {
    Proposal::Command(Command::Put(pb::PutRequest { key: "k".into(), ..Default::default() }))
}

fn change(generation: u64) -> Proposal {
    Proposal::Fence(Fence { generation, nonce: 7, ..Fence::default() })
}

#[test]
fn nothing_behind_the_fence_is_applied_even_in_the_same_entry() {
    let mut member = Member::on(Arc::new(MemEngine::new()));
    let grant = |id| Command::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 60 });
    let checkpoints = vec![pb::LeaseCheckpoint { id: 1, remaining_ttl: 5 }];
    let commands = [
        Command::DeleteRange(pb::DeleteRangeRequest { key: "k".into(), ..Default::default() }),
        Command::Txn(pb::TxnRequest::default()),
        Command::Compact(pb::CompactionRequest { revision: 2, physical: false }),
        grant(2),
        Command::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }),
        Command::LeaseExpire { id: 1, term: 1 },
        Command::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints }),
    ];
    let mut entry = vec![put(), Proposal::Command(grant(1)), change(1), put()];
    entry.extend(commands.map(Proposal::Command));
    let role = Operation::RoleAdd(pb::AuthRoleAddRequest { name: "r".into() });
    entry.push(Proposal::Auth(auth::Change::new(None, role)));
    entry.push(Proposal::Cluster(member::Change::downgrade_to(Some("3.6.0".into()))));
    let answers = member.apply(&entry);
    assert!(answers[..2].iter().all(|answer| matches!(answer, Answer::Command(Ok(_)))), "{answers:?}");
    assert!(answers.len() == entry.len() && answers[3..].iter().all(|answer| *answer == Answer::Fenced), "{answers:?}");
    assert!(Member::on(member.engine).is_fenced(), "after a restart");
}

#[test]
fn a_jump_behind_the_fence_takes_effect_with_the_cancellation() {
    let revision = |member: &Member| offline_applier(&member.engine).unwrap().0.revision();
    let mut member = Member::on(Arc::new(MemEngine::new()));
    member.apply(&[put(), change(1), Proposal::Jump(crate::state::jump::Jump { known: 2, to: 500 }), change(1)]);
    assert_eq!(revision(&member), 2);
    let mut member = Member { index: 1, ..Member::on(member.engine) };
    member.apply(&[change(2), put(), change(3), change(4)]);
    assert_eq!(revision(&member), 501);
}

#[test]
fn a_delayed_change_of_the_fence_has_no_effect() {
    let mut member = Member::on(Arc::new(MemEngine::new()));
    for (generation, is_fenced) in [(2, false), (1, true), (1, true), (2, false), (1, false), (3, true), (2, true)] {
        member.apply(&[change(generation)]);
        assert_eq!(member.is_fenced(), is_fenced, "after generation {generation}");
    }
}

#[test]
fn a_backup_keeps_the_fence_for_a_replay_but_not_for_a_restore() {
    let mut member = Member::on(Arc::new(MemEngine::new()));
    member.apply(&[put(), change(1)]);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    migration::export(&*member.engine.snapshot(), file.as_file_mut()).unwrap();
    migration::inspect(file.path(), Digest::Required, None).unwrap();
    let [replayed, restored] = [(); 2].map(|()| Arc::new(MemEngine::new()));
    migration::load_for_replay(file.path(), &*replayed, None).unwrap();
    migration::load_snapshot(file.path(), &*restored, None, None).unwrap();
    assert!(!Member::on(restored).is_fenced());
    let mut replayed = Member::on(replayed);
    assert!(replayed.is_fenced());
    replayed.apply(&[change(2)]);
    assert!(!replayed.is_fenced());
}
