//! The follower on a disk that loses what was not synced.

use std::path::Path;
use std::time::Duration;

use fairlead_store::storage::log::MemDisk;

use super::*;
use crate::shared::testing::{self, LEADER, ME};
use crate::wire;

fn open(disk: &MemDisk) -> Log {
    let config = log::Config { fatal: Arc::new(|_| {}), segment_bytes: 64 << 10, ..log::Config::default() };
    Log::open(Path::new("/log"), Arc::new(disk.clone()), config, log::Metrics::default()).unwrap()
}

struct Running {
    disk: MemDisk,
    shared: Arc<Shared>,
    inbox: Inbox,
    responses: mpsc::Receiver<Bytes>,
    _directory: tempfile::TempDir,
}

async fn start() -> Running {
    let (disk, (shared, _directory)) = (MemDisk::new(true), testing::shared());
    let (log, (inbox, received), (sender, responses)) = (open(&disk), Inbox::new(), mpsc::channel(8));
    log.reset(LogId { term: 0, index: 0 }).await.unwrap();
    shared.lock().streams.insert(LEADER, sender);
    tokio::spawn(Follower::over(Arc::clone(&shared), log).unwrap().run(received));
    Running { disk, shared, inbox, responses, _directory }
}

fn append(index: u64) -> Message {
    let entries = vec![raftpb::Entry { term: 2, index, ..Default::default() }];
    let log_term = if index == 1 { 0 } else { 2 };
    Message {
        kind: wire::APPEND,
        to: ME,
        from: LEADER,
        term: 2,
        log_term,
        index: index - 1,
        entries,
        ..Message::default()
    }
}

#[tokio::test]
async fn entries_and_votes_are_acknowledged_only_after_a_sync_and_survive_a_power_cut() {
    let mut running = start().await;
    let context = "CampaignTransfer".into();
    let vote = Message { kind: wire::VOTE, term: 3, index: 2, entries: Vec::new(), context, ..append(3) };
    for message in [append(1), append(2), vote] {
        running.disk.hold_syncs(true);
        running.inbox.deliver(message, None).await;
        tokio::time::timeout(Duration::from_millis(100), running.responses.recv()).await.unwrap_err();
        running.disk.hold_syncs(false);
        assert!(!Message::parse(running.responses.recv().await.unwrap().slice(8..)).unwrap().reject);
    }
    let (shared, _directory) = testing::shared();
    let reopened = Follower::over(Arc::clone(&shared), open(&running.disk.power_cut(1))).unwrap();
    assert_eq!(reopened.raft.last(), LogId { term: 2, index: 2 });
    assert_eq!(reopened.raft.durable, Durable { term: 3, vote: LEADER, is_promoted: true });
    assert!(shared.promoted.is_cancelled());
}

#[tokio::test]
async fn failed_sync_stops_the_trial_without_a_response() {
    let mut running = start().await;
    running.inbox.deliver(append(1), None).await;
    running.responses.recv().await.unwrap();
    running.disk.set_failing_syncs(true);
    running.inbox.deliver(append(2), None).await;
    running.shared.stopping.cancelled().await;
    running.responses.try_recv().unwrap_err();
}

#[test]
fn lost_log_is_not_taken_for_a_new_one() {
    assert!(Follower::over(testing::shared().0, open(&MemDisk::new(true))).is_err());
}
