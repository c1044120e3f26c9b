//! Puts the change journal and tracing around the filter chain.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::user::User;
use fairlead_apiserver_journal::{Journal, Options, Peers, Service, Tracer, timeline};
use fairlead_client::etcd::Client;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response};

use super::files::Files;
use super::tasks::{Tasks, Until};
use super::{Error, content, read};
use crate::config::Config;
use crate::filters::{Chain, Parts, answer};
use crate::handler::Handler;
use crate::registry::Stores;

/// The journal and the tracer, each if it is on.
#[derive(Default)]
pub(super) struct Observers {
    pub(super) journal: Option<Arc<Journal>>,
    peers: Option<Arc<Peers>>,
    tracer: Option<Arc<Tracer>>,
}

impl Observers {
    /// Opens the journal, and has `stores` record their writes in it.
    pub(super) fn new(
        options: &Options,
        config: &Config,
        files: &Files,
        advertised: SocketAddr,
        client: &Client,
        stores: &Stores,
        tasks: &mut Tasks,
    ) -> Observers {
        if options.bytes_max == 0 {
            return Observers::default();
        }
        let ip = if config.serving.bind.is_unspecified() { advertised.ip() } else { config.serving.bind };
        let host = rustix::system::uname().nodename().to_bytes().escape_ascii().to_string();
        let journal = Arc::new(Journal::open(options, &host, SocketAddr::new(ip, advertised.port())));
        stores.record_with(journal.clone());
        let certificate = files.tls(config).pair.certificate;
        let peers = Arc::new(Peers::new(Arc::clone(&journal), client.clone(), &config.etcd.prefix, certificate));
        let (flushed, announced) = (Arc::clone(&journal), Arc::clone(&peers));
        tasks.add(Until::Drained, |end| flushed.run(end));
        tasks.add(Until::Drained, |end| announced.run(end));
        Observers { journal: Some(journal), peers: Some(peers), tracer: None }
    }

    /// Turns tracing on, as the file of `--tracing-config-file` specifies.
    pub(super) fn trace(&mut self, file: &Path, advertised: SocketAddr, tasks: &mut Tasks) -> Result<(), Error> {
        const FLAG: &str = "tracing-config-file";
        let tracer = Arc::new(Tracer::new(&read(FLAG, file)?).map_err(|error| content(FLAG, file, error))?);
        self.tracer = Some(Arc::clone(&tracer));
        tasks.add(Until::Drained, move |end| tracer.run(advertised.to_string(), end));
        Ok(())
    }

    /// The filter chain around `routes`.
    pub(super) fn chain(&self, parts: Parts, routes: Arc<dyn Handler>) -> Arc<dyn Handler> {
        if self.peers.is_none() && self.tracer.is_none() {
            return Arc::new(Chain::new(parts, routes));
        }
        let service = self.peers.clone().map(|peers| Arc::new(Service::new(peers, Arc::clone(&parts.authorizer))));
        let inner = AfterFilters { service: service.clone(), tracer: self.tracer.clone(), routes };
        Arc::new(BeforeFilters {
            service,
            is_tracing: self.tracer.is_some(),
            chain: Chain::new(parts, Arc::new(inner)),
        })
    }
}

/// The query of a request for the journal.
fn query(request: &Request<Body>) -> Option<&str> {
    let is_journal = request.uri().path() == fairlead_journal::PATH && request.method() == Method::GET;
    is_journal.then(|| request.uri().query().unwrap_or_default())
}

fn json(body: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Serves other apiservers, which are no users, and starts a request's timeline.
#[derive(Debug)]
struct BeforeFilters {
    service: Option<Arc<Service>>,
    is_tracing: bool,
    chain: Chain,
}

#[async_trait]
impl Handler for BeforeFilters {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        if let (Some(service), Some(query), headers) = (&self.service, query(&request), request.headers())
            && let Some(page) = service.for_peer(headers, query).await
        {
            return json(page);
        }
        if request.method() == Method::GET && !self.is_tracing {
            return self.chain.serve(request).await;
        }
        let timeline = timeline(request.method(), request.headers());
        timeline.scope(self.chain.serve(request)).await
    }
}

/// Serves the journal to users, and samples requests.
#[derive(Debug)]
struct AfterFilters {
    service: Option<Arc<Service>>,
    tracer: Option<Arc<Tracer>>,
    routes: Arc<dyn Handler>,
}

#[async_trait]
impl Handler for AfterFilters {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        if let (Some(service), Some(query)) = (&self.service, query(&request))
            && let Some(user) = request.extensions().get::<Arc<User>>()
        {
            let page = service.for_user(user, request.headers(), query);
            return page.await.map_or_else(|status| answer::plain_json(&status), json);
        }
        let sampled = self.tracer.as_ref().and_then(|tracer| tracer.sample(&request));
        match sampled {
            Some(sampled) => Box::pin(sampled.serve(self.routes.serve(request))).await,
            None => self.routes.serve(request).await,
        }
    }
}
