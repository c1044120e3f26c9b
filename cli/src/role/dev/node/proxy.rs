//! The HTTP proxy through which a node's agent pulls images. It reaches what the host reaches, by the host's own proxy if the
//! environment names one.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_http::Body;
use fairlead_http::server::{Handler, Server};
use http::header::PROXY_AUTHORIZATION;
use http::{Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;

use super::network::Host;
use crate::role::process::complain;

const CONNECT_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Proxy {
    host: Host,
    upstream: Matcher,
}

impl Proxy {
    pub(super) fn new(host: Host) -> Proxy {
        Proxy { host, upstream: Matcher::from_env() }
    }

    pub(super) async fn serve(self: Arc<Proxy>, client: TcpStream) -> io::Result<()> {
        let service = Handler::new(|request| Arc::clone(&self).respond(request));
        Server::default().serve_http1(Box::new(client), service).await.map_err(io::Error::other)
    }

    async fn respond(self: Arc<Proxy>, request: Request<Incoming>) -> io::Result<Response<Body>> {
        Ok(self.forward(request).await.unwrap_or_else(|error| {
            // A client discards the body of a failed CONNECT.
            complain(format_args!("image pull or log shipping: {error:#}"));
            let mut response = Response::new(Body::from(format!("{error:#}")));
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            response
        }))
    }

    fn upstream(&self, target: &Uri) -> anyhow::Result<Option<Intercept>> {
        let host = target.host().context("the request names no host")?;
        if host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            return Ok(None);
        }
        // The target of a CONNECT has no scheme.
        let url = if target.scheme().is_some() { target.clone() } else { format!("https://{target}/").parse()? };
        let upstream = self.upstream.intercept(&url);
        let is_supported = upstream.as_ref().is_none_or(|upstream| upstream.uri().scheme_str() == Some("http"));
        anyhow::ensure!(is_supported, "the proxy for {host} in the environment must have an http:// URL");
        Ok(upstream)
    }

    async fn forward(&self, mut request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        let upstream = self.upstream(request.uri())?;
        let next = upstream.as_ref().map_or(request.uri(), Intercept::uri);
        let address = format!("{}:{}", next.host().unwrap_or_default(), next.port_u16().unwrap_or(80));
        let connected = tokio::time::timeout(CONNECT_WITHIN, self.host.connect(address.clone())).await;
        let server = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let server = server.with_context(|| format!("cannot connect to {address}"))?;
        let tunnel = (request.method() == Method::CONNECT).then(|| hyper::upgrade::on(&mut request));
        match (&upstream, tunnel) {
            (None, Some(client)) => {
                fairlead_task::spawn(copy(client, server));
                Ok(Response::new(Body::empty()))
            }
            (None, None) => {
                *request.uri_mut() = request.uri().path_and_query().map_or("/", |path| path.as_str()).parse()?;
                Ok(send(server, request).await?.map(Body::new))
            }
            (Some(upstream), tunnel) => {
                request.headers_mut().extend(upstream.basic_auth().map(|value| (PROXY_AUTHORIZATION, value.clone())));
                let mut response = send(server, request).await?;
                if let Some(client) = tunnel.filter(|_| response.status().is_success()) {
                    fairlead_task::spawn(copy(client, TokioIo::new(hyper::upgrade::on(&mut response).await?)));
                }
                Ok(response.map(Body::new))
            }
        }
    }
}

async fn send(server: TcpStream, request: Request<Incoming>) -> hyper::Result<Response<Incoming>> {
    let (mut sender, connection) = fairlead_http::client::http1(Box::new(server)).await?;
    fairlead_task::spawn(connection);
    sender.send_request(request.map(Body::new)).await
}

async fn copy(client: OnUpgrade, mut server: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<()> {
    copy_bidirectional(&mut TokioIo::new(client.await?), &mut server).await?;
    Ok(())
}
