//! Connections to the runtime's streaming server, at the URL that Exec, Attach and PortForward return.
//!
//! SPDY is used because runtimes serve no WebSocket protocol that can close stdin.

use std::io;
use std::time::Duration;

use fairlead_cri::{Error, Stdio};
use fairlead_streams::command::{self, Size, Streams};
use fairlead_streams::{Io, upgrade};
use futures::StreamExt as _;
use http::header::HOST;
use http::{HeaderMap, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use tokio::net::TcpStream;

const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BODY_MAX: usize = 4096;

pub(crate) async fn open(url: &str, headers: HeaderMap) -> Result<Box<dyn Io>, Error> {
    let opened = tokio::time::timeout(UPGRADE_TIMEOUT, request_upgrade(url, headers)).await;
    let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));
    opened.map_err(|error| Error::Failed(format!("cannot connect to the runtime's streaming server: {error}")))
}

async fn request_upgrade(url: &str, headers: HeaderMap) -> io::Result<Box<dyn Io>> {
    let url: Uri = url.parse().map_err(io::Error::other)?;
    let (Some("http"), Some(authority), Some(path)) = (url.scheme_str(), url.authority(), url.path_and_query()) else {
        return Err(io::Error::other("its URL does not start with http://; disable TLS streaming in the runtime"));
    };
    let stream = TcpStream::connect(format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80))).await?;
    stream.set_nodelay(true)?;
    let request = Request::post(path.as_str()).header(HOST, authority.as_str()).body(String::new());
    let mut request = request.map_err(io::Error::other)?;
    request.headers_mut().extend(headers);
    let response = upgrade::send(stream, request).await?;
    let status = response.status();
    if status != StatusCode::SWITCHING_PROTOCOLS {
        let body = Limited::new(response.into_body(), ERROR_BODY_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        return Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&body).trim())));
    }
    upgrade::upgraded(hyper::upgrade::on(response)).await
}

/// Drops what CRI forbids and adds what it requires: no stderr with a terminal, and at least one stream.
pub(crate) fn normalize(mut stdio: Stdio) -> Stdio {
    stdio.stderr = stdio.stderr.filter(|_| !stdio.tty);
    if stdio.stdin.is_none() && stdio.stdout.is_none() && stdio.stderr.is_none() {
        stdio.stdout = Some(Box::new(tokio::io::sink()));
    }
    stdio
}

pub(crate) async fn run(url: &str, stdio: Stdio) -> Result<i32, Error> {
    let sizes = futures::stream::unfold(stdio.resize, |mut sizes| async move {
        let size = sizes.as_mut()?.recv().await?;
        Some((Size { width: size.width, height: size.height }, sizes))
    });
    let resize = stdio.tty.then(|| sizes.boxed());
    let streams = Streams { stdin: stdio.stdin, stdout: stdio.stdout, stderr: stdio.stderr, resize };
    let outcome = command::run(open(url, command::request_headers()).await?, streams).await;
    // The node's server adds the same prefix.
    outcome.map_err(|text| Error::Failed(text.trim_start_matches("error executing command in container: ").to_owned()))
}
