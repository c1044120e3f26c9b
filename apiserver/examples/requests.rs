//! What requests cost: CPU time of the whole process a request, client of the store and all, without HTTP and TLS around it.
//!
//! ```sh
//! etcd --data-dir /tmp/speed --unsafe-no-fsync &
//! cargo run --release -p fairlead-apiserver --example requests -- http://127.0.0.1:2379
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use fairlead_api::schema::Registry;
use fairlead_api::user::User;
use fairlead_apiserver::api::{Answers, Api, Parts};
use fairlead_apiserver::discovery;
use fairlead_apiserver::handler::Handler as _;
use fairlead_apiserver_base::request::Info;
use fairlead_apiserver_registry::registry::Stores;
use fairlead_apiserver_registry::registry::terms::Gate;
use fairlead_apiserver_storage::storage;
use fairlead_etcd_client::{Client, Options};
use futures::StreamExt as _;
use http::Request;

const PODS: usize = 10_000;
const WATCHERS: usize = 1_000;
const EVENTS: usize = 100;
const ROUNDS: usize = 5_000;
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/speed/leases/node-1";

/// CPU time of this process so far, in the kernel's ticks of 10 ms.
fn cpu() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux tells this");
    let behind = stat.rsplit_once(')').map_or("", |(_, behind)| behind);
    let ticks: u64 = behind.split_ascii_whitespace().skip(11).take(2).filter_map(|word| word.parse::<u64>().ok()).sum();
    Duration::from_millis(10 * ticks)
}

struct Server(Api);

impl Server {
    async fn begin(&self, method: &str, url: &str, body: impl Into<Body>) -> Body {
        let mut request = Request::builder().method(method).uri(url).body(body.into()).expect("a request");
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let info = Info::read(request.method(), path, query).expect("a path");
        request.extensions_mut().insert(Arc::new(info));
        request.extensions_mut().insert(Arc::new(User { name: "speed".to_owned(), ..User::default() }));
        let response = self.0.serve(request).await;
        assert!(response.status().is_success(), "{method} {url}: {}", response.status());
        response.into_body()
    }

    async fn send(&self, method: &str, url: &str, body: String) -> usize {
        to_bytes(self.begin(method, url, body).await, usize::MAX).await.expect("a body").len()
    }
}

async fn time<F: Future<Output = usize>>(what: &str, rounds: usize, each: impl Fn(usize) -> F) {
    let (began, before, mut bytes) = (Instant::now(), cpu(), 0);
    for round in 0..rounds {
        bytes += each(round).await;
    }
    let (wall, cpu) = (began.elapsed() / rounds as u32, (cpu() - before) / rounds as u32);
    println!("{what:<28} {cpu:>12.1?} CPU {wall:>12.1?} in all {:>10} bytes", bytes / rounds);
}

/// A pod as it runs on a node, of about 4.7 kB.
fn pod(name: &str) -> String {
    let variables: Vec<String> =
        (0..30).map(|at| format!(r#"{{"name":"SETTING_{at}","value":"a value of some length {at}"}}"#)).collect();
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"].map(|kind| {
        format!(r#"{{"type":"{kind}","status":"True","lastProbeTime":null,"lastTransitionTime":"2026-01-01T00:00:00Z"}}"#)
    });
    format!(
        r#"{{"kind":"Pod","apiVersion":"v1","metadata":{{"name":"{name}","labels":{{"app":"web","pod-template-hash":"6d4b75cb6d"}}}},
        "spec":{{"containers":[{{"name":"main","image":"registry.example.com/team/web:1.2.3","env":[{}],
        "resources":{{"requests":{{"cpu":"100m","memory":"128Mi"}}}}}}],"nodeName":"node-1"}},
        "status":{{"phase":"Running","conditions":[{}]}}}}"#,
        variables.join(","),
        conditions.join(",")
    )
}

fn lease(seconds: usize) -> String {
    format!(
        r#"{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{{"name":"node-1"}},
        "spec":{{"holderIdentity":"node-1","leaseDurationSeconds":40,"renewTime":"2026-01-01T{:02}:{:02}:{:02}.000000Z"}}}}"#,
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}

async fn watches(server: &Server) {
    let mut watchers = Vec::new();
    for _ in 0..WATCHERS {
        let body = server.begin("GET", "/api/v1/namespaces/speed/configmaps?watch=1", Body::empty()).await;
        watchers.push(tokio::spawn(async move { body.into_data_stream().take(EVENTS).count().await }));
    }
    let (before, map) = (cpu(), format!(r#""{}""#, "x".repeat(1_000)));
    for at in 0..EVENTS {
        let body = format!(r#"{{"metadata":{{"name":"map-{at}"}},"data":{{"a":{map}}}}}"#);
        server.send("POST", "/api/v1/namespaces/speed/configmaps", body).await;
    }
    let mut seen = 0;
    for watcher in watchers {
        seen += watcher.await.expect("a watcher ends by itself");
    }
    println!("{:<28} {:>12.1?} CPU", "event to a watcher", (cpu() - before) / seen as u32);
}

#[tokio::main]
async fn main() {
    let endpoint = std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:2379".to_owned());
    let client = Client::connect([endpoint], Options::default()).expect("an endpoint");
    let resources = Registry::builtin();
    discovery::serve_versions(&resources, &[]);
    let stores = Stores::new(Arc::new(storage::etcd::Etcd::new(client)), resources);
    let (gate, discovery) = (Arc::new(Gate::default()), discovery::Config::default());
    let parts = Parts {
        stores: Arc::clone(&stores),
        gate,
        answers: Answers::new(),
        connect: None,
        components: Vec::new(),
        discovery,
        watch_life_min: Duration::from_secs(1_800),
        metrics: Default::default(),
    };
    let server = Server(Api::new(parts));
    let (server, pods) = (&server, "/api/v1/namespaces/speed/pods");

    time("create pod", PODS, |at| server.send("POST", pods, pod(&format!("web-{at}")))).await;
    let url = |at: usize, more: &str| format!("{pods}/web-{}{more}", at % PODS);
    time("get pod", ROUNDS, |at| async move { server.send("GET", &url(at, ""), String::new()).await }).await;
    time("get pod from the cache", ROUNDS, |at| async move {
        server.send("GET", &url(at, "?resourceVersion=0"), String::new()).await
    })
    .await;
    time("renew lease", ROUNDS, |at| server.send("PUT", LEASE, lease(at))).await;
    let list = |more: &'static str| move |_: usize| async move { server.send("GET", more, String::new()).await };
    time("list pods", 20, list("/api/v1/pods?resourceVersion=0")).await;
    watches(server).await;
    stores.close().await;
}
