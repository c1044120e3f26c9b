//! One request: routing, filters, the exchange with a backend, and the tunnel of an upgrade.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::Body;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use super::connection::Client;
use super::policy::Check;
use super::pool::Lease;
use super::{body, headers, relay};
use crate::filter::{HeaderEdit, Redirect, edit_headers};
use crate::nginx::Variables;
use crate::path;

pub(super) async fn respond(client: Arc<Client>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let _waiting = client.activity.wait();
    let mut edits = Vec::new();
    let mut response = forward(&client, request, &mut edits).await.unwrap_or_else(|status| {
        let text = if status == StatusCode::NO_CONTENT { Body::empty() } else { format!("{status}\n").into() };
        let mut response = Response::new(text);
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
    });
    edit_headers(&edits, response.headers_mut());
    Ok(response)
}

/// `edits` are for the response, also if that is an error.
async fn forward(
    client: &Arc<Client>,
    request: Request<Incoming>,
    edits: &mut Vec<HeaderEdit>,
) -> Result<Response<Body>, StatusCode> {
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

    let upgrade = head.extensions.remove::<OnUpgrade>().and_then(|it| Some((it, headers::upgrade(&head.headers)?)));
    headers::rewrite(&mut head, &authority, peer);
    let (policy, transport) = (rule.action.policy.as_ref(), &target.transport);
    if let Some(policy) = policy {
        let path = path::decode(&path::normalize(head.uri.path())).into_owned();
        let variables = Variables {
            is_tls: peer.is_tls,
            host: &host,
            authority: authority.to_str().unwrap_or(""),
            method: head.method.clone(),
            uri: head.uri.clone(),
            groups: rule.matcher.regex.as_ref().and_then(|regex| regex.captures(&path)),
        };
        let check = Check { client, source: peer.address, variables, head: &mut head, edits };
        Box::pin(check.apply(policy, body.size_hint().lower())).await?;
    }
    let backend = target.backend.as_ref().map_err(|status| *status)?;
    let is_http2 = (transport.is_http2 || backend.is_http2()) && upgrade.is_none();
    target.filters.edit_request(&rule.matcher.path, &mut head)?;
    let (body, upload, sent) = body::upload(body, &client.activity, policy.and_then(|it| it.body_bytes_max));
    match is_http2 {
        true => headers::to_http2(&mut head, transport.tls.is_some())?,
        false => headers::to_http1(&mut head, sent.is_some()),
    }
    if let Some((_, offered)) = &upgrade {
        headers::set_upgrade(&mut head.headers, offered.clone());
    }
    let affinity = policy.and_then(|it| it.affinity.as_ref());
    let preferred = affinity.and_then(|it| it.endpoint(&head.headers, backend));
    let expired = async {
        let [read, send] =
            [transport.read_timeout, transport.send_timeout].map(|it| it.unwrap_or(config.response_timeout));
        match (rule.action.timeout, &sent) {
            (None, Some(sent)) => tokio::select! {
                () = sent.stalled(send, || upload.strong_count() == 0) => {}
                () = sent.stalled(read, || upload.strong_count() > 0) => {}
            },
            (timeout, _) => tokio::time::sleep(timeout.unwrap_or(read)).await,
        }
    };
    let is_too_large = || sent.as_ref().is_some_and(|sent| sent.is_too_large());
    let was_avoided = preferred.is_some_and(|it| backend.avoids(it));
    // Pinned here, because `select!` would copy this large future.
    let exchange = pin!(client.pool.send(
        backend,
        preferred,
        transport,
        Request::from_parts(head, body),
        upload.clone(),
        client.share.request()?
    ));
    let (mut response, lease) = tokio::select! {
        biased;
        result = exchange => if is_too_large() { Err(StatusCode::PAYLOAD_TOO_LARGE) } else { result }?,
        () = expired => return Err(StatusCode::GATEWAY_TIMEOUT),
    };

    let is_switching = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let upgrade = upgrade.and_then(|(front, _)| Some((front, headers::upgrade(response.headers())?)));
    // The client returns to an endpoint that is only suspected.
    if let Some(affinity) =
        affinity.filter(|_| preferred.is_none_or(|it| it != lease.endpoint() && !was_avoided && !backend.avoids(it)))
    {
        edits.push(HeaderEdit::Add(header::SET_COOKIE, affinity.cookie(lease.endpoint(), peer.is_tls)));
    }
    headers::strip_response(response.headers_mut());
    edit_headers(&target.filters.response, response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    if !is_switching {
        return Ok(response.map(|body| body::download(body, &client.activity, lease, transport.read_timeout)));
    }
    let (front, protocol) = upgrade.ok_or(StatusCode::BAD_GATEWAY)?;
    let sides = (front, hyper::upgrade::on(&mut response));
    fairlead_task::spawn(tunnel(sides, client.clone(), lease, transport.read_timeout.unwrap_or(relay::IDLE_TIMEOUT)));
    headers::set_upgrade(response.headers_mut(), protocol);
    Ok(response.map(|_| Body::empty()))
}

/// Holds `client` so that the tunnel counts as a connection, and the lease so that the upgrade can complete.
async fn tunnel(sides: (OnUpgrade, OnUpgrade), client: Arc<Client>, _lease: Lease, idle: Duration) {
    if let Ok(Ok((front, back))) = tokio::time::timeout(idle, futures::future::try_join(sides.0, sides.1)).await {
        relay::join(Box::new(TokioIo::new(front)), Box::new(TokioIo::new(back)), &client.activity, idle).await;
    }
}
