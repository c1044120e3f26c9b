//! A server in memory for tests: requests in, answers out, as a client would see them.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use fairlead_api::schema::Registry;
use fairlead_api::user::User;
use futures::StreamExt;
use http::{HeaderMap, Request, Response};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::admission::Plugin;
use crate::api::{Answers, Api, Parts};
use crate::call::Call;
use crate::crd::Definitions;
use crate::discovery;
use crate::handler::Handler;
use crate::health::{Fine, Hook};
use crate::metrics;
use crate::registry::terms::Gate;
use crate::registry::{Config, Stores, world};
use crate::request::Info;
use crate::storage::Backend;
use crate::storage::memory::Memory;

/// A server on a store in memory.
pub(crate) struct Server {
    pub(crate) api: Api,
    pub(crate) stores: Arc<Stores>,
    pub(crate) memory: Memory,
    /// What discovery tells of other servers.
    pub(crate) others: discovery::Others,
}

/// What a client got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) text: String,
    pub(crate) headers: HeaderMap,
    pub(crate) warnings: Vec<String>,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map(|value| value.to_str().unwrap()).unwrap_or_default()
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }
}

impl Server {
    pub(crate) fn new() -> Server {
        Server::over(Memory::default(), |_| Gate::default())
    }

    /// With reviewers that look at its objects.
    pub(crate) fn reviewed(plugins: impl FnOnce(&Arc<Stores>) -> Vec<Arc<dyn Plugin>>) -> Server {
        let named = |stores: &Arc<Stores>| plugins(stores).into_iter().map(|plugin| ("Test", plugin)).collect();
        Server::over(Memory::default(), |stores| Gate::new(named(stores), None, &metrics::Admission::default()))
    }

    /// Another server on the same store, which has seen nothing yet.
    pub(crate) fn on(other: &Server) -> Server {
        Server::over(other.memory.clone(), |_| Gate::default())
    }

    fn over(memory: Memory, gate: impl FnOnce(&Arc<Stores>) -> Gate) -> Server {
        Server::configured(memory, Config::default(), gate)
    }

    pub(crate) fn configured(memory: Memory, config: Config, gate: impl FnOnce(&Arc<Stores>) -> Gate) -> Server {
        Server::through(Arc::new(memory.clone()), memory, config, gate)
    }

    /// A server that reaches `memory` through `backend`.
    pub(crate) fn through(
        backend: Arc<dyn Backend>,
        memory: Memory,
        config: Config,
        gate: impl FnOnce(&Arc<Stores>) -> Gate,
    ) -> Server {
        let resources = Registry::builtin();
        discovery::serve_versions(&resources, &[]);
        let stores = Stores::with(backend, resources, config, Arc::new(world::testing::Still::default()));
        let others = discovery::Others::default();
        let parts = Parts {
            stores: Arc::clone(&stores),
            gate: Arc::new(gate(&stores)),
            answers: Answers::new(),
            connect: None,
            components: vec![Arc::new(Hook::new("scheduler").0), Arc::new(Fine("etcd-0"))],
            discovery: discovery::Config {
                address: "10.0.0.1:6443".to_owned(),
                others: others.clone(),
                ..discovery::Config::default()
            },
            watch_life_min: Duration::from_secs(1_800),
            metrics: metrics::Requests::default(),
        };
        Server { api: Api::new(parts), stores, memory, others }
    }

    /// Has what clients define served, until the guard is dropped.
    pub(crate) fn follow_definitions(&self) -> DropGuard {
        let end = CancellationToken::new();
        fairlead_task::spawn(Definitions::new(Arc::clone(&self.stores), None).run(end.clone()));
        end.drop_guard()
    }

    /// Defines a custom resource, in YAML or JSON, and waits until it is established.
    pub(crate) async fn define(&self, definition: &str) {
        const URL: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let created = self.yaml(&format!("POST {URL}"), definition).await;
        assert_eq!(created.code, 201, "{}", created.text);
        let name = &created.json()["metadata"]["name"];
        let mut watch =
            self.watch(&format!("{URL}?watch=1&fieldSelector=metadata.name={}", name.as_str().unwrap())).await;
        while let Some(event) = watch.next().await {
            let conditions = event["object"]["status"]["conditions"].as_array().cloned().unwrap_or_default();
            if conditions.iter().any(|condition| condition["type"] == "Established" && condition["status"] == "True") {
                return;
            }
        }
        panic!("the watch has ended");
    }

    /// `GET /api/v1/pods`, with headers as `name: value`.
    pub(crate) async fn begin(&self, request: &str, headers: &[&str], body: &str) -> (Response<Body>, Arc<Call>) {
        let (method, url) = request.split_once(' ').expect("a method and a URL");
        let mut builder = Request::builder().method(method).uri(url);
        for header in headers {
            let (name, value) = header.split_once(": ").expect("a name and a value");
            builder = builder.header(name, value);
        }
        let mut request = builder.body(Body::from(body.to_owned())).unwrap();
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let info = Info::read(request.method(), path, query).unwrap();
        let user = User { name: "tester".to_owned(), ..User::default() };
        let call = Arc::new(Call::new("test".to_owned(), Arc::default()));
        request.extensions_mut().insert(Arc::new(info));
        request.extensions_mut().insert(Arc::new(user));
        request.extensions_mut().insert(Arc::clone(&call));
        (self.api.serve(request).await, call)
    }

    /// One request with all of its answer.
    pub(crate) async fn send(&self, request: &str, headers: &[&str], body: &str) -> Answer {
        let (response, call) = self.begin(request, headers, body).await;
        let (head, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Answer { code: head.status.as_u16(), text, headers: head.headers, warnings: call.take_warnings() }
    }

    /// The same with YAML.
    pub(crate) async fn yaml(&self, request: &str, body: &str) -> Answer {
        self.send(request, &["content-type: application/yaml"], body).await
    }

    /// Begins a watch.
    pub(crate) async fn watch(&self, url: &str) -> Events {
        let (response, _) = self.begin(&format!("GET {url}"), &[], "").await;
        assert_eq!(response.status(), 200);
        Events { stream: response.into_body().into_data_stream().boxed(), rest: String::new() }
    }
}

/// The events of a watch.
pub(crate) struct Events {
    stream: futures::stream::BoxStream<'static, Result<bytes::Bytes, axum::Error>>,
    rest: String,
}

impl Events {
    /// The next event; `None` when the watch has ended.
    pub(crate) async fn next(&mut self) -> Option<serde_json::Value> {
        Some(serde_json::from_str(&self.line().await?).unwrap())
    }

    /// The same, as it came.
    pub(crate) async fn line(&mut self) -> Option<String> {
        loop {
            if let Some((line, rest)) = self.rest.split_once('\n') {
                let line = line.to_owned();
                self.rest = rest.to_owned();
                return Some(line);
            }
            let bytes = self.stream.next().await?.unwrap();
            self.rest.push_str(std::str::from_utf8(&bytes).unwrap());
        }
    }

    /// The next event as `ADDED name`.
    pub(crate) async fn short(&mut self) -> String {
        match self.next().await {
            None => "END".to_owned(),
            Some(event) => {
                let (word, name) = (event["type"].as_str().unwrap(), &event["object"]["metadata"]["name"]);
                format!("{word} {}", name.as_str().unwrap_or_default()).trim_end().to_owned()
            }
        }
    }
}
