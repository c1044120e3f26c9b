//! Measures the round trip to a member and its clock, by repeating `GET /version` on one connection.
//!
//! The `Date` header has whole seconds only, but each response bounds the clock's offset from both sides. Requests that span a
//! change of the second narrow those bounds to about their spacing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use fairlead_http::{Body, client, resolve, tls};
use fairlead_store::base::config::Url;
use fairlead_store::base::net::Stream;
use fairlead_tls::Certificate;
use fairlead_tls::client::client_config;
use http_body_util::{BodyExt as _, Limited};
use rustls::pki_types::ServerName;
use tokio_util::task::AbortOnDropHandle;

use crate::etcd_flags::Connection;

const SPACING: Duration = Duration::from_millis(50);
const SPAN: Duration = Duration::from_millis(1_100);
const BODY_BYTES_MAX: usize = 64 << 10;

/// Bounds in milliseconds on how far a member's clock is ahead of ours.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offset {
    pub(super) min: i64,
    pub(super) max: i64,
}

pub(super) struct Sample {
    /// The median.
    pub(super) round_trip: Duration,
    /// `None` if the member sends no `Date`.
    pub(super) offset: Option<Offset>,
    pub(super) certificate: Option<Certificate>,
}

pub(super) async fn sample(url: &Url, connection: &Connection) -> anyhow::Result<Sample> {
    let limit = connection.connect.timeout + connection.request_timeout + SPAN;
    tokio::time::timeout(limit, measure(url, connection)).await.context("no response in time")?
}

/// The body of one page of a member, whatever its status.
pub(crate) async fn get(url: &Url, path: &str, connection: &Connection) -> anyhow::Result<Vec<u8>> {
    Ok(send(url, http::Request::get(path), connection).await?.1)
}

/// Sends a request without a body to a member. Returns the response's status and body.
pub(crate) async fn send(
    url: &Url,
    request: http::request::Builder,
    connection: &Connection,
) -> anyhow::Result<(http::StatusCode, Vec<u8>)> {
    send_limited(url, request, BODY_BYTES_MAX, connection).await
}

/// Like [`send`], for a response whose body has up to `bytes_max` bytes.
pub(super) async fn send_limited(
    url: &Url,
    request: http::request::Builder,
    bytes_max: usize,
    connection: &Connection,
) -> anyhow::Result<(http::StatusCode, Vec<u8>)> {
    let fetch = async {
        let (mut sender, driver) = client::http1(connect(url, connection).await?.0).await?;
        let _driver = AbortOnDropHandle::new(fairlead_task::spawn(driver));
        let response = sender.send_request(request.header("host", url.address()).body(Body::empty())?).await?;
        let (status, body) = (response.status(), Limited::new(response.into_body(), bytes_max));
        Ok((status, body.collect().await.map_err(anyhow::Error::from_boxed)?.to_bytes().into()))
    };
    tokio::time::timeout(connection.connect.timeout + connection.request_timeout, fetch)
        .await
        .context("no response in time")?
}

async fn connect(url: &Url, connection: &Connection) -> anyhow::Result<(Stream, Option<Certificate>)> {
    anyhow::ensure!(!url.is_unix(), "Unix sockets are not measured");
    let stream = resolve::connect(url.host(), url.port()).await?;
    stream.set_nodelay(true)?;
    if !url.is_tls() {
        return Ok((Box::new(stream), None));
    }
    let config = connection.with_material(|trust, identity| Ok(client_config(trust, identity, &[b"http/1.1"])?))?;
    let name = ServerName::try_from(url.host().to_owned())?;
    let (stream, session) = tls::connect(Arc::new(config), name, Box::new(stream)).await.context("TLS handshake")?;
    let leaf = session.peer_certificates.first().and_then(|leaf| Certificate::from_der(leaf).ok());
    Ok((stream, leaf))
}

async fn measure(url: &Url, connection: &Connection) -> anyhow::Result<Sample> {
    let (stream, certificate) = connect(url, connection).await?;
    let (mut sender, driver) = client::http1(stream).await?;
    let _driver = AbortOnDropHandle::new(fairlead_task::spawn(driver));
    let now = || jiff::Timestamp::now().as_millisecond();
    let (begun, mut round_trips, mut offset) = (Instant::now(), Vec::new(), None::<Offset>);
    while round_trips.len() < 3 || begun.elapsed() < SPAN {
        sender.ready().await?;
        let request = http::Request::get("/version").header("host", url.address()).body(Body::empty())?;
        let (sent, sent_at) = (Instant::now(), now());
        let response = sender.send_request(request).await?;
        round_trips.push(sent.elapsed());
        let date = response.headers().get("date").and_then(|date| jiff::fmt::rfc2822::parse(date.to_str().ok()?).ok());
        if let Some(date) = date.map(|date| date.timestamp().as_millisecond()) {
            let (min, max) = (date - now(), date + 1_000 - sent_at);
            offset = Some(
                offset.map_or(Offset { min, max }, |known| Offset { min: known.min.max(min), max: known.max.min(max) }),
            );
        }
        Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
        tokio::time::sleep(SPACING).await;
    }
    round_trips.sort();
    Ok(Sample { round_trip: round_trips[round_trips.len() / 2], offset, certificate })
}
