//! One request: routing, filters, the exchange with a backend, and the tunnel of a WebSocket.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::Body;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::body::{self, Activity};
use super::connection::Client;
use super::headers;
use super::pool::Lease;
use crate::filter::{Redirect, edit_headers};

const WEBSOCKET_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) async fn respond(client: Arc<Client>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let _waiting = client.activity.wait();
    forward(&client, request).await.or_else(|status| {
        let mut response = Response::new(Body::from(format!("{status}\n")));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        Ok(response)
    })
}

async fn forward(client: &Arc<Client>, request: Request<Incoming>) -> Result<Response<Body>, StatusCode> {
    let (mut head, body) = request.into_parts();
    let authority = headers::check(&head)?;
    let host = headers::host(&authority).ok_or(StatusCode::BAD_REQUEST)?;
    let table = client.port.routing.table();
    // The port has changed its protocol since this connection began.
    if table.is_tls != client.peer.is_tls {
        return Err(StatusCode::NOT_FOUND);
    }
    let rule = table.route(&host, client.server_name.as_deref(), &mut head)?;
    let target = rule.action.choose().ok_or(StatusCode::INTERNAL_SERVER_ERROR)?;
    let config = &client.port.shared.config;
    let behind = client.peer.behind(&head.headers, &config.trusted_proxies)?;
    let peer = behind.as_ref().unwrap_or(&client.peer);
    let https_port = if behind.is_some() { 443 } else { config.https_port };
    let to_https = (rule.action.needs_tls && !peer.is_tls).then(|| Redirect::to_https(https_port));
    if let Some(redirect) = to_https.as_ref().or(target.filters.redirect.as_ref()) {
        let port = table.public_port.unwrap_or(client.port.number);
        let headers = redirect.headers(client.peer.is_tls, &host, port, &rule.matcher.path, &head.uri);
        let mut response = Response::new(Body::empty());
        *response.status_mut() = redirect.status;
        *response.headers_mut() = headers.ok_or(StatusCode::BAD_REQUEST)?;
        edit_headers(&target.filters.response, response.headers_mut());
        return Ok(response);
    }
    let backend = target.backend.as_ref().map_err(|status| *status)?;
    let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| headers::is_websocket(&head.headers));
    let is_http2 = backend.is_http2() && upgrade.is_none();

    headers::rewrite(&mut head, &authority, peer);
    target.filters.edit_request(&rule.matcher.path, &mut head)?;
    let (body, upload) = body::upload(body, &client.activity);
    let has_body = !body.is_end_stream();
    match is_http2 {
        true => headers::to_http2(&mut head)?,
        false => headers::to_http1(&mut head, has_body),
    }
    if upgrade.is_some() {
        headers::set_websocket(&mut head.headers);
    }
    let expired = async {
        let usual = client.port.shared.config.response_timeout;
        match rule.action.timeout {
            None if has_body => client.activity.upload_stalled(usual).await,
            timeout => tokio::time::sleep(timeout.unwrap_or(usual)).await,
        }
    };
    // Pinned here, because `select!` would copy this large future.
    let exchange = pin!(client.pool.send(backend, Request::from_parts(head, body), upload, client.share.request()?));
    let (mut response, lease) = tokio::select! {
        biased;
        result = exchange => result?,
        () = expired => return Err(StatusCode::GATEWAY_TIMEOUT),
    };

    let is_switching = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let upgrade = upgrade.filter(|_| is_switching && headers::is_websocket(response.headers()));
    headers::strip_response(response.headers_mut());
    edit_headers(&target.filters.response, response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    if !is_switching {
        return Ok(response.map(|body| body::download(body, &client.activity, lease)));
    }
    let sides = (upgrade.ok_or(StatusCode::BAD_GATEWAY)?, hyper::upgrade::on(&mut response));
    fairlead_task::spawn(tunnel(sides, client.clone(), lease));
    headers::set_websocket(response.headers_mut());
    Ok(response.map(|_| Body::empty()))
}

/// Holds `client` so that the tunnel counts as a connection, and the lease so that the upgrade can complete.
async fn tunnel(sides: (OnUpgrade, OnUpgrade), client: Arc<Client>, _lease: Lease) {
    let copy = async {
        let (front, back) = futures::try_join!(sides.0, sides.1).map_err(io::Error::other)?;
        let (front, back) = (tokio::io::split(TokioIo::new(front)), tokio::io::split(TokioIo::new(back)));
        futures::try_join!(pump(front.0, back.1, &client.activity), pump(back.0, front.1, &client.activity))
    };
    tokio::select! {
        _ = copy => {}
        () = client.activity.stalled(WEBSOCKET_IDLE_TIMEOUT) => {}
    }
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    activity: &Activity,
) -> io::Result<()> {
    let mut buffer = vec![0; 8192];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        activity.touch();
    }
}
