//! The sender of a snapshot's files, and a receiver that accepts the offer and then stops reading.

use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use fairlead_proto::peer::TransferReply;
use fairlead_proto::peer::state_files_server::{StateFiles, StateFilesServer};
use futures::stream::{self, BoxStream};
use tonic::{Request, Response, Streaming};
use tower::ServiceExt as _;

use super::*;
use crate::base::net::fabric::{Failure, InProcess};
use crate::raft::base::types::Peer;
use crate::raft::peers::{Contacts, Identity, Incarnations, Peers, Way};
use crate::storage::engine::Batch;

/// Keeps every request, as the transport does.
#[derive(Clone, Default)]
struct Hung(Arc<Mutex<Vec<Streaming<TransferRequest>>>>);

#[tonic::async_trait]
impl StateFiles for Hung {
    type TransferStream = BoxStream<'static, Result<TransferReply, Status>>;

    async fn transfer(
        &self,
        request: Request<Streaming<TransferRequest>>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let mut incoming = request.into_inner();
        let first = incoming.message().await?.and_then(|message| message.part);
        let Some(transfer_request::Part::Offer(offer)) = first else { panic!("there is no offer") };
        self.0.lock().unwrap().push(incoming);
        let held = |_| Ok(TransferReply { part: Some(transfer_reply::Part::Held(HeldFile::default())) });
        Ok(Response::new(Box::pin(stream::iter(offer.files.into_iter().map(held)).chain(stream::pending()))))
    }
}

/// Sends a state of many pieces, which it creates in `directory`.
async fn send_to(receiver: Hung, directory: &Path) -> Result<Option<Vote>, String> {
    let (state, mut batch) =
        (StateDir::open(directory, crate::storage::engine::open::rocks_engine()).unwrap(), Batch::default());
    batch.put(
        Family::Latest,
        "k",
        rand::random_iter::<u128>().take(1 << 18).flat_map(u128::to_le_bytes).collect::<Vec<_>>(),
    );
    state.engine().write(batch).unwrap();
    let serve =
        move |request: http::Request<tonic::body::Body>| StateFilesServer::new(receiver.clone()).oneshot(request);
    let way = Way::InProcess(InProcess::new(tower::service_fn(serve).map_err(Failure::from)));
    let families = crate::base::metrics::Metrics::new(prometheus::Registry::new()).unwrap().network;
    let (me, dial) = (Identity { cluster: 1, member: 1, incarnation: 1 }, Arc::new(move |_: &str| way.clone()));
    let peers = Peers::new(me, Incarnations::default(), dial, Contacts::new(me.member, families), 1 << 20);
    peers.client(2, &Peer { urls: Vec::new() }, false);
    let mut client = StateFilesClient::new(peers.http(2).unwrap());
    send(&mut client, &mut Patience::default(), "2", &Vote::new_committed(1, 1), 0, Arc::new(state)).await
}

fn has_links(directory: &Path) -> bool {
    directory.read_dir().unwrap().any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with("outgoing-"))
}

/// Waits in real time for another thread, and lets the paused clock go on by `step` at each look.
async fn until(step: Duration, what: &str, is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(60), "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(2));
        tokio::time::advance(step).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_hung_receiver_fails_and_removes_its_links() {
    let (receiver, directory) = (Hung::default(), tempfile::tempdir().unwrap());
    let error = tokio::select! {
        sent = send_to(receiver.clone(), directory.path()) => sent.unwrap_err(),
        () = until(Duration::from_secs(1), "the end of the transfer", || false) => unreachable!(),
    };
    assert_eq!(error, "the peer has made no progress for 60 s");
    until(Duration::ZERO, "the removal of the links", || !has_links(directory.path())).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_is_dropped_with_its_term_removes_its_links() {
    let (receiver, directory) = (Hung::default(), tempfile::tempdir().unwrap());
    let is_sending = async {
        until(Duration::ZERO, "the offer", || !receiver.0.lock().unwrap().is_empty()).await;
        let mut incoming = receiver.0.lock().unwrap().remove(0);
        incoming.message().await.unwrap().expect("a piece");
        assert!(has_links(directory.path()));
        incoming
    };
    let _unread = tokio::select! {
        sent = send_to(receiver.clone(), directory.path()) => panic!("the transfer has ended: {sent:?}"),
        incoming = is_sending => incoming,
    };
    until(Duration::ZERO, "the removal of the links", || !has_links(directory.path())).await;
}

#[tokio::test]
async fn a_restored_state_is_sent_as_rows_until_the_cluster_version_has_its_format() {
    for (version, is_offered) in [(8_u32, false), (9, true)] {
        let (receiver, directory) = (Hung::default(), tempfile::tempdir().unwrap());
        let mut batch = Batch::default();
        batch.put(Family::Meta, schema::META_FORMAT, schema::FORMAT_4);
        batch.put(Family::Meta, meta::CLUSTER_VERSION, version.to_be_bytes().to_vec());
        StateDir::open(directory.path(), crate::storage::engine::open::rocks_engine())
            .unwrap()
            .engine()
            .write(batch)
            .unwrap();
        let offer = async {
            while receiver.0.lock().unwrap().is_empty() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            sent = send_to(receiver.clone(), directory.path()) => assert!(sent == Ok(None) && !is_offered, "{sent:?}"),
            () = offer => assert!(is_offered),
        }
    }
}
