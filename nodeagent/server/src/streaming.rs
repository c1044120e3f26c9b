//! `/exec`, `/attach` and `/portForward`: finds the container or sandbox, upgrades the connection and joins it to the runtime.

use std::io;
use std::sync::Arc;

use fairlead_cri::{Labels, Runtime, Stdio, TerminalSize, label, v1};
use fairlead_streams::command::{self, Options, Outcome, Streams};
use fairlead_streams::{Io, port_forward, upgrade};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::Request;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::host::{find_container, find_pod};
use crate::response::{Failure, Query, Response};
use crate::{Host, Shared};

/// Takes what a connection does after it has switched protocols.
pub(crate) type Sessions = mpsc::Sender<BoxFuture<'static, ()>>;

/// Terminal sizes that may wait for the runtime. Further ones are dropped, so that they never block stdin.
const RESIZE_QUEUE: usize = 64;

pub(crate) fn pod(host: &dyn Host, namespace: &str, name: &str, uid: Option<&str>) -> Result<Arc<Pod>, Failure> {
    // Clients know a static pod by the UID of its mirror pod.
    let is_static = |pod: &Pod| pod.annotation("kubernetes.io/config.source").is_some_and(|source| source != "api");
    let pod = find_pod(host, namespace, name).filter(|pod| uid.is_none_or(|uid| pod.uid() == uid || is_static(pod)));
    pod.ok_or_else(|| Failure::not_found("pod does not exist"))
}

fn pod_labels(pod: &Pod) -> Labels {
    Labels::from([(label::POD_UID.to_owned(), pod.uid().to_owned())])
}

fn start(
    sessions: &Sessions,
    request: Request<Incoming>,
    session: impl FnOnce(Box<dyn Io>) -> BoxFuture<'static, ()> + Send + 'static,
) -> Result<(), Failure> {
    let pending = hyper::upgrade::on(request);
    let session = async move {
        if let Ok(io) = upgrade::upgraded(pending).await {
            session(io).await;
        }
    };
    sessions.try_send(session.boxed()).map_err(|_| Failure::bad_request("the connection is already upgraded"))
}

pub(crate) async fn command(
    shared: &Shared,
    is_exec: bool,
    pod: &Pod,
    container: &str,
    request: Request<Incoming>,
    sessions: &Sessions,
) -> Result<Response, Failure> {
    let query = Query::of(request.uri());
    let is_set = |name| query.is_set(name);
    let options =
        Options { stdin: is_set("input"), stdout: is_set("output"), stderr: is_set("error"), tty: is_set("tty") };
    let server = command::Server::accept(request.headers(), options)?;
    let words = is_exec.then(|| query.all("command").into_iter().map(str::to_owned).collect::<Vec<_>>());
    if words.as_ref().is_some_and(Vec::is_empty) {
        return Err(Failure::bad_request("you must specify a command"));
    }

    let (runtime, mut labels) = (shared.host.runtime(), pod_labels(pod));
    labels.insert(label::CONTAINER_NAME.to_owned(), container.to_owned());
    let instances = runtime.list_containers(&labels).await.map_err(Failure::internal)?;
    let running = instances.into_iter().filter(|each| each.state() == v1::ContainerState::ContainerRunning);
    let newest = running.max_by_key(|each| each.created_at);
    let id = newest.ok_or_else(|| Failure::internal(format!("container not found ({container:?})")))?.id;
    // The main process has a terminal or not, whatever the client asks for.
    let tty = if is_exec { options.tty } else { find_container(pod, container).is_some_and(|found| found.tty()) };

    let (response, idle_timeout) = (server.response(), shared.idle_timeout());
    start(sessions, request, move |io| {
        server.serve(io, idle_timeout, move |streams| run(runtime, id, words, tty, streams)).boxed()
    })?;
    Ok(response)
}

/// Runs `words` in a container, or without them attaches to it.
async fn run(
    runtime: Arc<dyn Runtime>,
    id: String,
    words: Option<Vec<String>>,
    tty: bool,
    streams: Streams,
) -> Outcome {
    let Streams { stdin, stdout, stderr, resize: sizes } = streams;
    let (sender, receiver) = mpsc::channel(RESIZE_QUEUE);
    let stdio = Stdio { stdin, stdout, stderr: stderr.filter(|_| !tty), tty, resize: tty.then_some(receiver) };
    let resizing = async move {
        if let Some(mut sizes) = sizes {
            while let Some(size) = sizes.next().await {
                sender.try_send(TerminalSize { width: size.width, height: size.height }).ok();
            }
        }
        std::future::pending().await
    };
    let running = async {
        match &words {
            Some(words) => runtime
                .exec(&id, words, stdio)
                .await
                .map_err(|error| format!("error executing command in container: {error}")),
            None => runtime
                .attach(&id, stdio)
                .await
                .map(|()| 0)
                .map_err(|error| format!("error attaching to container: {error}")),
        }
    };
    tokio::select! {
        outcome = running => outcome,
        never = resizing => never,
    }
}

pub(crate) async fn forward_ports(
    shared: &Shared,
    pod: &Pod,
    request: Request<Incoming>,
    sessions: &Sessions,
) -> Result<Response, Failure> {
    let server = port_forward::Server::accept(request.headers(), &Query::of(request.uri()).all("port"))?;
    let runtime = shared.host.runtime();
    let sandboxes = runtime.list_sandboxes(&pod_labels(pod)).await.map_err(Failure::internal)?;
    let ready = sandboxes.into_iter().filter(|each| each.state() == v1::PodSandboxState::SandboxReady);
    let missing = || Failure::internal(format!("pod not found (\"{}_{}\")", pod.name(), pod.namespace()));
    let id = ready.max_by_key(|each| each.created_at).ok_or_else(missing)?.id;

    let (response, idle_timeout, target) =
        (server.response(), shared.idle_timeout(), format!("{id}, uid {}", pod.uid()));
    let dial = move |port| dial(Arc::clone(&runtime), id.clone(), port);
    start(sessions, request, move |io| async move { server.serve(io, idle_timeout, &target, dial).await }.boxed())?;
    Ok(response)
}

async fn dial(runtime: Arc<dyn Runtime>, sandbox: String, port: u16) -> io::Result<Box<dyn Io>> {
    Ok(Box::new(runtime.port_forward(&sandbox, port).await.map_err(io::Error::other)?))
}
