//! Calls of the scripts: with a deadline, and recorded.

use std::time::Duration;

use fairlead_etcd_client::{Channel, ConnectOptions};
use fairlead_proto::etcd::etcdserverpb as pb;
use pb::kv_client::KvClient;
use tokio::time::{sleep, timeout};
use tonic::{Code as GrpcCode, Response, Status};

use crate::history::admin::{ADMIN_FROM, change};
use crate::history::{Answer, Answered, Code, Failure, Outcome, Request};
use crate::record::Recorder;
use crate::traffic::etcd::Seat;

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long one member may take in the final audit.
pub(super) const AUDIT_WITHIN: Duration = Duration::from_secs(10);
const CALL_WITHIN: Duration = Duration::from_secs(3);
/// Short, so that a script soon leaves a member that is cut off.
const BARRIER_WITHIN: Duration = Duration::from_millis(800);

/// Rejections that come before a proposal, although their gRPC code would leave the outcome open.
const NOT_PROPOSED: [&str; 3] = ["unhealthy cluster", "not enough started members", "etcdserver: no leader"];

/// A channel to a member, as root.
pub(super) fn connect(seat: &Seat) -> Result<Channel, Status> {
    seat.channel(ConnectOptions::default()).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// The response to a call, if it comes in time.
pub(super) async fn within<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let response = timeout(CALL_WITHIN, call).await.map_err(|_| Status::deadline_exceeded("no response in time"))?;
    response.map(Response::into_inner)
}

/// A linearizable read: afterwards the member has applied everything that was acknowledged before.
pub(super) async fn barrier(channel: &Channel) -> Result<(), Status> {
    let request = pb::RangeRequest { key: "barrier".into(), ..Default::default() };
    let read = timeout(BARRIER_WITHIN, KvClient::new(channel.clone()).range(request)).await;
    read.map_err(|_| Status::deadline_exceeded("no linearizable read in time"))?.map(drop)
}

/// Waits until a member serves linearizable reads, which includes root's login if it needs one.
pub(crate) async fn until_serving(seat: &Seat) {
    while async { barrier(&connect(seat)?).await }.await.is_err() {
        sleep(RETRY_AFTER).await;
    }
}

/// Records `call` as an operation on registers at a member; member 0 is the harness itself.
pub(super) async fn record<T>(
    recorder: &Recorder,
    member: u64,
    request: Request,
    call: impl Future<Output = Result<T, Status>>,
    answer: impl FnOnce(&T) -> Answer,
) -> Result<T, Status> {
    let op = recorder.invoke(recorder.client(), ADMIN_FROM + member, request);
    let result = call.await;
    let outcome = match &result {
        Ok(response) => succeeded(0, answer(response)),
        Err(status) if had_no_effect(status) => failed(status.message()),
        Err(status) => Outcome::Unknown(status.message().to_owned()),
    };
    recorder.returned(op, outcome);
    result
}

/// Records a change that the harness has just made itself.
pub(super) fn note(recorder: &Recorder, request: Request) {
    recorder.returned(recorder.invoke(recorder.client(), ADMIN_FROM, request), succeeded(0, Answer::Done));
}

/// Records a value in a register, as JSON.
pub(crate) fn note_json(recorder: &Recorder, register: String, value: &impl serde::Serialize) {
    let json = serde_json::to_string(value).expect("the history's types are valid JSON");
    note(recorder, change([(register, Some(json.as_str()))]));
}

pub(super) fn succeeded(revision: i64, answer: Answer) -> Outcome {
    Outcome::Ok(Answered { revision, term: 0, answer })
}

pub(super) fn failed(message: &str) -> Outcome {
    Outcome::Failed(Failure { code: Code::Other, message: message.to_owned() })
}

fn had_no_effect(status: &Status) -> bool {
    use GrpcCode::{FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated};
    matches!(status.code(), FailedPrecondition | InvalidArgument | NotFound | PermissionDenied | Unauthenticated)
        || NOT_PROPOSED.iter().any(|text| status.message().contains(text))
}
