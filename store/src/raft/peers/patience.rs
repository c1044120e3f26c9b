//! How long the sender of a snapshot waits for its receiver.
//!
//! A receiver is silent while it reads the files that it holds, and while it verifies and installs the state, so those waits
//! grow with the state's size. Each wait that runs out doubles all later ones: a slow member still catches up in the end.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tonic::Status;

use crate::base::simulated;
use crate::state::mvcc;
use crate::storage::engine::Engine;

/// The longest time without a piece, on both sides of a transfer.
pub(crate) const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(60);
/// The rate at which a silent receiver is expected to work through the state.
const BYTES_PER_SECOND_MIN: u64 = 4 << 20;
const DOUBLINGS_MAX: u32 = 6;

/// The bytes that the receiver of this state works through: its uncompressed rows, or its files if those are larger.
pub(super) async fn state_bytes(engine: Arc<dyn Engine>) -> u64 {
    let measure = move || mvcc::bytes_in_use(&*engine).unwrap_or(0).max(engine.disk_bytes());
    simulated::blocking(measure).await.unwrap_or(0)
}

/// Lasts through the attempts to send a snapshot to one member.
#[derive(Default)]
pub(super) struct Patience {
    doublings: u32,
}

impl Patience {
    /// Waits for a response for which the receiver may have to work through `bytes`.
    pub(super) async fn wait<T>(&mut self, bytes: u64, response: impl Future<Output = T>) -> Result<T, Status> {
        let limit = (SNAPSHOT_STALL_MAX + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)) * (1 << self.doublings);
        tokio::time::timeout(limit, response).await.map_err(|_| {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            Status::deadline_exceeded(format!("the peer has made no progress for {} s", limit.as_secs()))
        })
    }

    /// Passes `pieces` to the `transport` of a call, and returns its `response` for a state of `bytes`.
    ///
    /// The transport never owns `pieces`, so the thread that reads them ends with this future, whatever the peer does.
    pub(super) async fn upload<P, T>(
        &mut self,
        mut pieces: mpsc::Receiver<P>,
        transport: mpsc::Sender<P>,
        bytes: u64,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut response = pin!(response);
        let relay = async {
            while let Some(piece) = pieces.recv().await {
                if self.wait(0, transport.send(piece)).await?.is_err() {
                    break;
                }
            }
            Ok::<_, Status>(())
        };
        tokio::select! {
            biased;
            response = &mut response => return response,
            relayed = relay => relayed?,
        }
        drop((pieces, transport));
        self.wait(bytes, response).await?
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test]
    async fn state_bytes_counts_uncompressed_rows() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::storage::engine::open::rocks_engine()(directory.path()).unwrap();
        let (_, mut writer) = mvcc::Mvcc::open(Arc::clone(&engine), mvcc::Config::default()).unwrap();
        let (key, value) = ("k".into(), vec![7; 4 << 20].into());
        let put = fairlead_proto::served::etcdserverpb::PutRequest { key, value, ..Default::default() };
        let mut group = writer.begin();
        group.put(&put, &|_| true).unwrap().unwrap();
        group.commit().unwrap();
        engine.flush().unwrap();
        assert!(engine.disk_bytes() < 4 << 20);
        assert!(state_bytes(engine).await > 4 << 20);
    }

    /// Uploads three pieces of a state of `bytes` to a receiver that needs these seconds for each piece and for the install.
    async fn attempt(patience: &mut Patience, bytes: u64, [piece, install]: [u64; 2]) -> Result<u64, u64> {
        let ((reader, pieces), (transport, mut received)) = (mpsc::channel(3), mpsc::channel(1));
        (0..3).for_each(|_| reader.try_send(()).unwrap());
        drop(reader);
        let receiver = async {
            while received.recv().await.is_some() {
                sleep(Duration::from_secs(piece)).await;
            }
            sleep(Duration::from_secs(install)).await;
            Ok(())
        };
        let begun = Instant::now();
        let result = patience.upload(pieces, transport, bytes, receiver).await;
        result.map(|()| begun.elapsed().as_secs()).map_err(|_| begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_gets_time_for_the_size_of_the_state_but_not_for_a_piece() {
        assert_eq!(attempt(&mut Patience::default(), 30 << 30, [50, 900]).await, Ok(1_050));
        assert_eq!(attempt(&mut Patience::default(), 30 << 30, [900, 0]).await, Err(60));
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_is_slower_than_expected_gets_more_time_at_each_attempt() {
        let mut patience = Patience::default();
        for expected in [Err(60), Err(120), Ok(200)] {
            assert_eq!(attempt(&mut patience, 0, [0, 200]).await, expected);
        }
    }
}
