//! `/containerLogs`: the options, and which instance of a container they mean. Also `/retainedLogs`.

pub(crate) mod format;
mod reader;

use bytes::Bytes;
use fairlead_cri::{Error, v1};
use fairlead_typed::core_v1::Pod;
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use crate::Host;
use crate::host::{container_status, find_container, find_pod};
use crate::response::{Failure, JSON, Query, Response, TEXT, streamed, whole};
use format::Decoder;
use reader::{Following, Reader};

fn invalid() -> Failure {
    Failure(StatusCode::UNPROCESSABLE_ENTITY, r#"{"message": "Invalid request."}"#.to_owned())
}

fn undecodable<E>(_: E) -> Failure {
    Failure::bad_request(r#"{"message": "Unable to decode query."}"#)
}

fn number(query: &Query, name: &str, least: u64) -> Result<Option<u64>, Failure> {
    let Some(text) = query.first(name) else { return Ok(None) };
    let number = u64::try_from(text.parse::<i64>().map_err(undecodable)?).ok();
    number.filter(|number| *number >= least).ok_or_else(invalid).map(Some)
}

fn since(query: &Query) -> Result<Option<Timestamp>, Failure> {
    match (number(query, "sinceSeconds", 1)?, query.first("sinceTime")) {
        (Some(_), Some(_)) => Err(invalid()),
        // Beyond the range of times, everything is recent enough.
        (Some(seconds), None) => Ok(Timestamp::now().checked_sub(SignedDuration::from_secs(seconds as i64)).ok()),
        (None, time) => time.map(str::parse).transpose().map_err(undecodable),
    }
}

/// The ID, with its runtime's scheme, of the instance whose log is meant. A container that waits to restart shows its last run.
fn instance<'a>(pod: &'a Pod, name: &str, is_previous: bool) -> Result<&'a str, String> {
    let subject = format!("container {name:?} in pod {:?}", pod.name());
    let status = container_status(pod, name).ok_or_else(|| format!("{subject} is not available"))?;
    let state = status.state();
    let last = status.last_state().terminated().map(|last| last.container_id()).filter(|id| !id.is_empty());
    if is_previous {
        return last.ok_or_else(|| format!("previous terminated {subject} not found"));
    }
    if state.running().is_some() {
        return Ok(status.container_id());
    }
    if let Some(terminated) = state.terminated() {
        let id = Some(terminated.container_id()).filter(|id| !id.is_empty());
        return id.or(last).ok_or_else(|| format!("{subject} is terminated"));
    }
    last.ok_or_else(|| match state.waiting().map(|waiting| waiting.reason()) {
        Some("ErrImagePull") => format!("{subject} is waiting to start: image can't be pulled"),
        Some("ImagePullBackOff") => format!("{subject} is waiting to start: trying and failing to pull image"),
        Some(reason) => format!("{subject} is waiting to start: {reason}"),
        None => format!("{subject} is waiting to start - no logs yet"),
    })
}

pub(crate) async fn serve(
    host: &dyn Host,
    namespace: &str,
    name: &str,
    container: &str,
    query: &Query,
) -> Result<Response, Failure> {
    let decoder = Decoder::new(since(query)?, query.is_set("timestamps"), number(query, "limitBytes", 1)?);
    let tail_lines = number(query, "tailLines", 0)?;
    let pod =
        find_pod(host, namespace, name).ok_or_else(|| Failure::not_found(format!("pod {name:?} does not exist")))?;
    if find_container(&pod, container).is_none() {
        return Err(Failure::not_found(format!("container {container:?} not found in pod {name:?}")));
    }
    let full_id = instance(&pod, container, query.is_set("previous")).map_err(Failure::bad_request)?;
    let (runtime, id) = (host.runtime(), full_id.split_once("://").map_or(full_id, |(_, id)| id));
    let status = match runtime.container_status(id).await {
        Err(Error::NotFound(_)) => return Ok(whole(TEXT, format!("unable to retrieve container logs for {full_id}"))),
        status => status.map_err(Failure::internal)?,
    };
    let follows = query.is_set("follow") && status.state() == v1::ContainerState::ContainerRunning;
    let following = follows.then(|| Following { runtime, id: id.to_owned(), checked_at: Instant::now() });
    let reader = Reader::open(status.log_path.clone().into(), tail_lines, decoder, following).await;
    let reader =
        reader.map_err(|error| Failure::internal(format!("failed to open log file {:?}: {error}", status.log_path)))?;
    let frames = futures::stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|output| (Frame::data(Bytes::from(output)), reader)))
    });
    Ok(streamed(TEXT, StreamBody::new(frames).boxed_unsync()))
}

pub(crate) fn not_retained() -> Failure {
    Failure::not_found("the node does not retain logs\n")
}

pub(crate) fn retained(host: &dyn Host, namespace: &str, pod: &str, query: &str) -> Result<Response, Failure> {
    let chunks = host.retained_logs(namespace, pod, query).ok_or_else(not_retained)?.map_err(Failure::bad_request)?;
    let frames = futures::StreamExt::map(chunks, |chunk| Ok(Frame::data(Bytes::from(chunk))));
    Ok(streamed(JSON, StreamBody::new(frames).boxed_unsync()))
}
