//! What a client does with a member that answers, refuses, breaks off or is silent.

use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_proto::served::etcdserverpb as served;
use fairlead_proto::served::etcdserverpb::kv_server::{Kv, KvServer};
use tokio::time::Instant;
use tonic::{Code, Response, Status};
use tower::ServiceExt;

use super::call::RESTART_WAIT_MAX;
use super::*;

/// What a member does with every request.
#[derive(Clone, Copy)]
enum Member {
    Answers,
    Refuses(Code, &'static str),
    BreaksOff,
    IsSilent,
    IsUnreachable,
    /// As etcd does.
    RejectsIds,
    /// Responds after so many seconds.
    IsSlow(u64),
}

struct Fake {
    member: Member,
    received: Arc<AtomicUsize>,
    passes_probes: bool,
}

impl Fake {
    async fn answer<T: Default>(&self) -> Result<Response<T>, Status> {
        self.received.fetch_add(1, Ordering::Relaxed);
        match self.member {
            Member::Refuses(code, text) => Err(Status::new(code, text)),
            Member::IsSlow(seconds) => {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(Response::new(T::default()))
            }
            Member::IsSilent => std::future::pending().await,
            _ => Ok(Response::new(T::default())),
        }
    }
}

#[tonic::async_trait]
impl Kv for Fake {
    type RangeStreamStream = tokio_stream::Empty<Result<served::RangeStreamResponse, Status>>;

    async fn range(
        &self,
        range: tonic::Request<served::RangeRequest>,
    ) -> Result<Response<served::RangeResponse>, Status> {
        // Most of these tests are about single requests.
        if self.passes_probes && range.get_ref().key == probe::KEY.as_bytes() {
            let mut response = Response::new(served::RangeResponse::default());
            if range.metadata().contains_key("fairlead-ticket") {
                response.metadata_mut().insert("fairlead-ticket", 1.into());
            }
            return Ok(response);
        }
        self.answer().await
    }
    async fn range_stream(
        &self,
        _: tonic::Request<served::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("unknown method RangeStream"))
    }
    async fn put(&self, _: tonic::Request<served::PutRequest>) -> Result<Response<served::PutResponse>, Status> {
        self.answer().await
    }
    async fn delete_range(
        &self,
        _: tonic::Request<served::DeleteRangeRequest>,
    ) -> Result<Response<served::DeleteRangeResponse>, Status> {
        self.answer().await
    }
    async fn txn(&self, txn: tonic::Request<served::TxnRequest>) -> Result<Response<served::TxnResponse>, Status> {
        let response = self.answer().await;
        if matches!(self.member, Member::RejectsIds) && txn.get_ref().compare.iter().any(|it| it.key.is_empty()) {
            return Err(Status::invalid_argument("etcdserver: key is not provided"));
        }
        response
    }
    async fn compact(
        &self,
        _: tonic::Request<served::CompactionRequest>,
    ) -> Result<Response<served::CompactionResponse>, Status> {
        self.answer().await
    }
}

struct Cluster {
    client: Client,
    received: Vec<Arc<AtomicUsize>>,
}

impl Cluster {
    fn of(members: &[Member]) -> Self {
        let received: Vec<_> = members.iter().map(|_| Arc::default()).collect();
        let channels = members.iter().zip(&received).enumerate();
        let channels = channels.map(|(at, (member, received))| (format!("n{at}"), channel(*member, received)));
        Cluster { client: Client::over(channels, Options::default()).unwrap(), received }
    }

    fn received(&self) -> Vec<usize> {
        self.received.iter().map(|count| count.load(Ordering::Relaxed)).collect()
    }
}

fn channel(member: Member, received: &Arc<AtomicUsize>) -> Channel {
    let fake = KvServer::new(Fake { member, received: Arc::clone(received), passes_probes: true });
    match member {
        Member::IsUnreachable => {
            let refuse = || async { Err::<tokio::io::DuplexStream, _>(std::io::ErrorKind::ConnectionRefused.into()) };
            Channel::connector("http://nowhere".parse().unwrap(), ConnectOptions::default(), refuse)
        }
        // It receives the request, and its answer is lost.
        Member::BreaksOff => Channel::service(tower::service_fn(move |request| {
            let answered = fake.clone().oneshot(request);
            async {
                drop(answered.await);
                Err::<http::Response<tonic::body::Body>, _>(BoxError::from("reset"))
            }
        })),
        _ => Channel::service(fake),
    }
}

#[tokio::test]
async fn a_write_that_may_have_been_sent_is_never_sent_again() {
    for member in [
        Member::BreaksOff,
        Member::Refuses(Code::Unavailable, "etcdserver: leader changed"),
        Member::Refuses(Code::Unavailable, "etcdserver: request timed out"),
    ] {
        let cluster = Cluster::of(&[member, Member::Answers]);
        let error = cluster.client.put(kv::put("a", "1")).await.unwrap_err();
        assert!(error.is_outcome_unknown(), "{error}");
        assert_eq!(cluster.received(), [1, 0]);
    }
}

#[tokio::test]
async fn a_refused_write_is_told_apart_and_not_sent_again() {
    let cluster = Cluster::of(&[Member::Refuses(Code::Unavailable, "etcdserver: no leader"), Member::Answers]);
    let error = cluster.client.put(kv::put("a", "1")).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
    assert_eq!((error.code(), error.message()), (Some(Code::Unavailable), "etcdserver: no leader"));
    assert_eq!(cluster.received(), [1, 0]);
}

#[tokio::test]
async fn a_write_goes_to_the_next_member_when_no_connection_can_be_made() {
    let cluster = Cluster::of(&[Member::IsUnreachable, Member::Answers]);
    cluster.client.put(kv::put("a", "1")).await.unwrap();
    assert_eq!(cluster.received(), [0, 1]);

    let cluster = Cluster::of(&[Member::IsUnreachable, Member::IsUnreachable]);
    let error = cluster.client.put(kv::put("a", "1")).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
}

#[tokio::test]
async fn a_read_is_asked_of_the_next_member() {
    for member in
        [Member::BreaksOff, Member::IsUnreachable, Member::Refuses(Code::Unavailable, "etcdserver: leader changed")]
    {
        let cluster = Cluster::of(&[member, Member::Answers]);
        cluster.client.range(kv::key("a")).await.unwrap();
        assert_eq!(cluster.received()[1], 1);
    }
    let cluster =
        Cluster::of(&[Member::Refuses(Code::InvalidArgument, "etcdserver: key is not provided"), Member::Answers]);
    let error = cluster.client.range(kv::key("")).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
    assert_eq!(cluster.received(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn silence_leaves_a_write_unknown_and_takes_a_read_elsewhere() {
    let cluster = Cluster::of(&[Member::IsSilent, Member::Answers]);
    let begun = Instant::now();
    cluster.client.range(kv::key("a")).await.unwrap();
    assert_eq!(begun.elapsed(), Options::default().read_attempt_timeout);

    let cluster = Cluster::of(&[Member::IsSilent, Member::Answers]);
    let begun = Instant::now();
    let error = cluster.client.put(kv::put("a", "1")).await.unwrap_err();
    assert!(error.is_outcome_unknown(), "{error}");
    assert_eq!(begun.elapsed(), Options::default().request_timeout);
    assert_eq!(cluster.received(), [1, 0]);
}

#[tokio::test]
async fn calls_are_spread_over_the_members_and_can_be_narrowed_down_to_one() {
    let cluster = Cluster::of(&[Member::Answers, Member::Answers]);
    for _ in 0..4 {
        cluster.client.range(kv::key("a")).await.unwrap();
    }
    assert_eq!(cluster.received(), [2, 2]);
    let one = cluster.client.only("n1").unwrap();
    for _ in 0..4 {
        one.range(kv::key("a")).await.unwrap();
    }
    assert_eq!(cluster.received(), [2, 6]);
    assert!(cluster.client.only("n2").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_txn_is_sent_again_only_with_a_request_id_and_stays_unknown_unless_that_succeeds() {
    use Member::{Answers, BreaksOff, IsUnreachable, Refuses, RejectsIds};
    let expired = Refuses(Code::FailedPrecondition, "fairlead: the request ID has expired");
    let (success, unknown) = (Ok(()), Err(true));
    for (has_ticket, first, second, expected, received) in [
        (false, BreaksOff, Answers, unknown, [1, 0]),
        (true, BreaksOff, Answers, success, [1, 1]),
        (true, Refuses(Code::Unavailable, "etcdserver: no leader"), Answers, success, [1, 1]),
        (true, Refuses(Code::Aborted, "not kept"), Answers, unknown, [1, 0]),
        (true, Refuses(Code::PermissionDenied, "etcdserver: permission denied"), Answers, Err(false), [1, 0]),
        (true, BreaksOff, IsUnreachable, unknown, [1, 0]),
        (true, BreaksOff, expired, unknown, [1, 1]),
        (true, BreaksOff, RejectsIds, unknown, [1, 1]),
        // The second attempt has no ID.
        (true, RejectsIds, RejectsIds, success, [1, 1]),
    ] {
        let mut cluster = Cluster::of(&[first, second]);
        cluster.client = cluster.client.with_request_ids();
        if has_ticket {
            let source = Cluster::of(&[Answers]).client;
            let source = Client { request_ids: cluster.client.request_ids.clone(), ..source };
            source.range(kv::key(probe::KEY)).await.unwrap();
        }
        let request = Some(pb::request_op::Request::RequestPut(kv::put("a", "1")));
        let txn = pb::TxnRequest { success: vec![pb::RequestOp { request }], ..Default::default() };
        let result = cluster.client.txn(txn).await.map(drop).map_err(|error| error.is_outcome_unknown());
        assert_eq!((result, cluster.received()), (expected, received.to_vec()));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_write_with_a_request_id_waits_for_a_lone_member_to_restart() {
    let client = Cluster::of(&[Member::IsUnreachable]).client.with_request_ids();
    let source = Client { request_ids: client.request_ids.clone(), ..Cluster::of(&[Member::Answers]).client };
    let request = Some(pb::request_op::Request::RequestPut(kv::put("a", "1")));
    let txn = pb::TxnRequest { success: vec![pb::RequestOp { request }], ..Default::default() };
    for waits in [false, true] {
        let began = Instant::now();
        assert!(matches!(client.txn(txn.clone()).await, Err(Error::Unreachable { .. })));
        assert_eq!(began.elapsed() >= RESTART_WAIT_MAX, waits);
        source.range(kv::key(probe::KEY)).await.unwrap();
    }
}

#[tokio::test]
async fn a_call_tries_another_member_before_the_same_one_again() {
    let cluster = Cluster::of(&[Member::Answers, Member::Answers]);
    let endpoints = &cluster.client.endpoints;
    let tried = endpoints.next();
    assert!((0..2).all(|_| endpoints.next_after(&[tried]).name != tried.name));
}

#[tokio::test(start_paused = true)]
async fn a_request_leaves_a_slow_member_only_for_one_that_is_not_slow() {
    let cluster = Cluster::of(&[Member::Answers, Member::Answers]);
    let endpoints = &cluster.client.endpoints;
    let all: Vec<_> = endpoints.iter().collect();
    all[0].set_health(health::Health::Unresponsive);
    for is_slow in [true, false] {
        all[1].answered();
        all[1].set_slow(is_slow);
        let left = tokio::time::timeout(Duration::from_secs(1), endpoints.abandoned(all[0], Duration::ZERO)).await;
        assert_eq!(left.is_err(), is_slow);
    }
}

#[tokio::test(start_paused = true)]
async fn with_stall_timeouts_a_slow_read_goes_on_while_another_member_is_asked() {
    use Member::{Answers, IsSilent, IsSlow};
    for (members, seconds, received) in [
        (&[IsSlow(8)][..], 8, &[1][..]),
        (&[IsSlow(8), IsSlow(8)], 8, &[1, 1]),
        (&[IsSlow(8), Member::Refuses(Code::Unavailable, "etcdserver: leader changed")], 8, &[1, 1]),
        (&[IsSilent, Answers], 3, &[1, 1]),
    ] {
        let (cluster, begun) = (Cluster::of(members), Instant::now());
        cluster.client.clone().with_stall_timeouts(Duration::ZERO).range(kv::key("a")).await.unwrap();
        assert_eq!((begun.elapsed().as_secs(), &cluster.received()[..]), (seconds, received));
    }
}

/// A client of a load balancer whose first connection leads to `first`, and all others to `later`.
async fn balanced(first: Member, later: Member) -> Client {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = Options { request_timeout: Duration::from_secs(60), ..Options::default() };
    let client = Client::connect([listener.local_addr().unwrap().to_string()], options).unwrap();
    fairlead_task::spawn(async move {
        for member in std::iter::once(first).chain(std::iter::repeat(later)) {
            let (socket, _) = listener.accept().await.unwrap();
            let fake = KvServer::new(Fake { member, received: Arc::default(), passes_probes: false });
            let handler = fairlead_http::server::Handler::new(move |request| fake.clone().oneshot(request));
            fairlead_task::spawn(fairlead_http::server::Server::default().serve_http2(Box::new(socket), handler));
        }
    });
    client.with_stall_timeouts(Duration::ZERO)
}

#[tokio::test]
async fn a_connection_is_replaced_only_by_one_that_does_better() {
    let failing = async {
        let client = balanced(Member::Refuses(Code::Unavailable, "etcdserver: no leader"), Member::Answers).await;
        client.range(kv::key("a")).await.unwrap_err();
        client.endpoint().replaced(0).await;
        client.range(kv::key("a")).await.unwrap();
    };
    let hanging = async { balanced(Member::IsSilent, Member::Answers).await.range(kv::key("a")).await.unwrap() };
    let slow = async |later| {
        let client = balanced(Member::IsSlow(4), later).await;
        for _ in 0..2 {
            client.range(kv::key("a")).await.unwrap();
        }
        assert_eq!(client.endpoint().generation(), 0);
    };
    let all = async { tokio::join!(failing, hanging, slow(Member::IsSlow(3)), slow(Member::IsSilent)) };
    tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
}
