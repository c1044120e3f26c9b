//! The status port of `pod run`, which is open also while the member's ports are not, and its clients.
//!
//! `/livez` fails only if a member that has responded stops doing so. So no wait, restore or import is cut short by the probe.
//! Any other path gets the [`Status`].

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_http::Body;
use fairlead_http::server::{Handler, Server};
use fairlead_store::base::config::Url;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::settings::Settings;
use super::volume::Volume;
use crate::role::doctor::sampling;

const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Serialize, Deserialize)]
pub(super) struct Status {
    host: String,
    pub(super) is_empty: bool,
    is_unrivalled: bool,
    #[serde(default)]
    pub(super) was_ready: bool,
    message: String,
}

/// What the supervisor shares with the status port.
pub(super) struct Board {
    pub(super) settings: Settings,
    pub(super) volume: Volume,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// What the pod does or waits for; empty while its member votes.
    pub(super) message: String,
    /// Whether the running member has passed its liveness check once. `None` while no member runs.
    pub(super) has_responded: Option<bool>,
    /// Whether the pods were queried since the member's start, and no other cluster served. Only then is the pod ready.
    pub(super) is_unrivalled: bool,
    /// Whether the pod has been ready since the member's start.
    pub(super) was_ready: bool,
}

impl Board {
    pub(super) fn new(settings: Settings, volume: Volume) -> Board {
        Board { settings, volume, state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn respond(&self, path: &str) -> http::Response<Body> {
        if path != "/livez" {
            let (host, message) = (self.settings.host(self.settings.ordinal), self.state().message.clone());
            let State { is_unrivalled, was_ready, .. } = *self.state();
            let status = Status { host, is_empty: self.volume.is_empty(), is_unrivalled, was_ready, message };
            return http::Response::new(serde_json::to_string(&status).expect("strings have a JSON form").into());
        }
        let is_armed = self.state().has_responded;
        let checked = if is_armed.is_some() { check(&self.settings, "/livez").await } else { Ok(()) };
        let mut response = http::Response::new(Body::empty());
        match (&mut self.state().has_responded, checked) {
            (Some(has_responded), Ok(())) => *has_responded |= is_armed.is_some(),
            (Some(true), Err(_)) => *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE,
            _ => {}
        }
        response
    }
}

/// The URL by which this pod reaches one of its own listeners.
fn local(url: &Url) -> Url {
    if url.host().parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
        url.with_host("127.0.0.1")
    } else {
        url.clone()
    }
}

/// Runs one of the member's health checks.
pub(super) async fn check(settings: &Settings, path: &str) -> Result<()> {
    // Below the probes' time limit, so that a start that does not respond yet passes the liveness probe.
    let body = tokio::time::timeout(
        Duration::from_secs(4),
        sampling::get(&local(&settings.metrics), path, &settings.connection),
    )
    .await;
    let body = body.context("no response in time").flatten().context("the member does not respond")?;
    let text = String::from_utf8_lossy(&body);
    ensure!(
        text.trim() == "ok",
        "{}",
        text.lines().filter(|line| !line.starts_with("[+]")).collect::<Vec<_>>().join("; ")
    );
    Ok(())
}

async fn fetch(settings: &Settings, url: &Url) -> Result<Status> {
    Ok(serde_json::from_slice(&sampling::get(url, "/status", &settings.connection).await?)?)
}

pub(super) async fn of_pod(settings: &Settings, ordinal: usize) -> Result<Status> {
    let host = settings.host(ordinal);
    let status = fetch(settings, &settings.status.with_host(&host)).await?;
    ensure!(status.host == host, "another pod responds at {host}");
    Ok(status)
}

/// `pod status`: fails unless the member is a voter that serves, and no pod serves another cluster.
pub(super) async fn print(settings: &Settings) -> Result<()> {
    let checked = check(settings, "/readyz").await;
    match (checked, fetch(settings, &local(&settings.status)).await) {
        (Ok(()), Ok(status)) if !status.is_unrivalled => bail!(status.message),
        (Ok(()), _) => println!("the member votes and serves"),
        (Err(_), Ok(status)) if !status.message.is_empty() => bail!(status.message),
        (Err(error), _) => return Err(error),
    }
    Ok(())
}

/// Binds the port. Like the member's listeners, `0.0.0.0` includes IPv6.
pub(super) async fn bind(url: &Url) -> Result<TcpListener> {
    if url.host() == "0.0.0.0"
        && let Ok(listener) = TcpListener::bind((Ipv6Addr::UNSPECIFIED, url.port())).await
    {
        return Ok(listener);
    }
    TcpListener::bind((url.host(), url.port())).await.with_context(|| format!("cannot listen on {url}"))
}

/// Serves until it is dropped. Beyond the limit the oldest connection is closed, so that idle ones do not hold up a probe.
pub(super) async fn serve(listener: TcpListener, board: Arc<Board>) {
    let (server, mut open) = (Server::default(), VecDeque::<AbortOnDropHandle<()>>::new());
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let board = Arc::clone(&board);
        let handler = Handler::new(move |request| {
            let (board, path) = (Arc::clone(&board), request.uri().path().to_owned());
            async move { Ok::<_, Infallible>(board.respond(&path).await) }
        });
        let connection = server.serve_http1(Box::new(stream), handler);
        open.retain(|it| !it.is_finished());
        open.truncate(CONNECTIONS_MAX - 1);
        open.push_front(AbortOnDropHandle::new(fairlead_task::spawn(async move {
            drop(tokio::time::timeout(CONNECTION_TIME_MAX, connection).await);
        })));
    }
}
