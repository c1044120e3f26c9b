//! Puts the change journal and tracing around the filter chain.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use fairlead_api::user::User;
use fairlead_apiserver_journal::{Journal, Options, Peers, Service, Tracer, timeline};
use fairlead_etcd_client::Client;
use fairlead_task::BoxFuture;
use http::{Method, Request, Response};

use super::files::Files;
use super::tasks::{Tasks, Until};
use super::{Error, content, read};
use crate::config::Config;
use crate::filters::{Chain, Parts, answer};
use crate::handler::{Handler, typed_response};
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

fn is_for_journal(request: &Request<Body>) -> bool {
    request.method() == Method::GET && request.uri().path() == fairlead_journal::PATH
}

/// Serves other apiservers, which are no users, and starts a request's timeline.
#[derive(Debug)]
struct BeforeFilters {
    service: Option<Arc<Service>>,
    is_tracing: bool,
    chain: Chain,
}

// Without `async_trait`, so that a request that only passes through is not moved into another boxed future.
impl Handler for BeforeFilters {
    fn serve<'a: 'f, 'f>(&'a self, request: Request<Body>) -> BoxFuture<'f, Response<Body>> {
        let Some(service) = self.service.as_ref().filter(|_| is_for_journal(&request)) else {
            return self.pass(request);
        };
        Box::pin(async move {
            let page = service.for_peer(request.headers(), request.uri().query().unwrap_or_default());
            match page.await {
                Some(page) => typed_response("application/json", page),
                None => self.pass(request).await,
            }
        })
    }
}

impl BeforeFilters {
    fn pass(&self, request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        if request.method() == Method::GET && !self.is_tracing {
            return self.chain.serve(request);
        }
        let mut timeline = timeline(request.method(), request.uri().path(), request.headers());
        timeline.has_steps |= self.is_tracing;
        Box::pin(timeline.scope(self.chain.serve(request)))
    }
}

/// Serves the journal to users, and samples requests.
#[derive(Debug)]
struct AfterFilters {
    service: Option<Arc<Service>>,
    tracer: Option<Arc<Tracer>>,
    routes: Arc<dyn Handler>,
}

impl Handler for AfterFilters {
    fn serve<'a: 'f, 'f>(&'a self, request: Request<Body>) -> BoxFuture<'f, Response<Body>> {
        if let Some(service) = self.service.as_ref().filter(|_| is_for_journal(&request))
            && let Some(user) = request.extensions().get::<Arc<User>>().cloned()
        {
            let (head, _) = request.into_parts();
            return Box::pin(async move {
                let page = service.for_user(&user, &head.headers, head.uri.query().unwrap_or_default());
                page.await
                    .map_or_else(|status| answer::plain_json(&status), |page| typed_response("application/json", page))
            });
        }
        match self.tracer.as_ref().and_then(|tracer| tracer.sample(&request)) {
            Some(sampled) => Box::pin(sampled.serve((*self.routes).serve(request))),
            None => (*self.routes).serve(request),
        }
    }
}
