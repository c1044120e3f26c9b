//! Sends the same requests to the proxy and to nginx, for random sets of Ingresses. `make ingress` runs 500 seeds.
//!
//! The status, the backend and the path that it gets must be equal. The proxy may be stricter in the two ways that
//! `docs/cluster/ingress-nginx.md` lists, and those requests are counted.

mod generate;
mod render;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use fairlead_client::cache::Key;
use fairlead_client::typed::resource;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use self::generate::{AMBIGUOUS, INGRESSES_MAX, Spec};
use crate::fixture_test::{Backend, Cluster, HTTP, until, unused_loopback};
use crate::ingress_test::rules;
use crate::path::{decode, normalize};

const NGINX: &str = "/usr/sbin/nginx";
const REQUESTS: usize = 100;
const USERS: &str = "a:{PLAIN}b\n";

struct Outcome {
    /// The status, and then the backend with the target that it got.
    summary: String,
    is_open: bool,
}

async fn ask(server: SocketAddr, (target, headers): &(String, String)) -> Outcome {
    let (mut stream, mut response) = (TcpStream::connect(server).await.unwrap(), String::new());
    stream.write_all(format!("GET {target} HTTP/1.0\r\n{headers}\r\n").as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let summary = match (&head[9..12], &Vec::from_iter(body.split(' '))[..]) {
        ("200", [backend, _, target, ..]) => format!("200 {backend} {}", decode(&normalize(target)).escape_ascii()),
        (status, _) => status.into(),
    };
    // nginx redirects to a trailing slash before it enters the location.
    let adds_slash = summary == "301" && head.contains("Location: http://");
    Outcome { summary, is_open: head.contains("X-Open: true") && !adds_slash }
}

async fn start_nginx(directory: &Path, servers: &str, backends: &[Backend], last: SocketAddr) -> Child {
    let mut text = "daemon off; master_process off; pid pid; events {}\nhttp { access_log off;\n".to_owned();
    text.extend(["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path temp;\n")));
    text.extend(backends.iter().enumerate().map(|(at, it)| format!("upstream s{at} {{ server {}; }}\n", it.address)));
    text += &format!("{servers}upstream none {{ server {last}; }}\nserver {{ listen {last}; return 404; }} }}");
    for (name, content) in [("nginx.conf", text.as_str()), ("users", USERS), ("log", "")] {
        std::fs::write(directory.join(name), content).unwrap();
    }
    let mut command = Command::new(NGINX);
    command.arg("-p").arg(directory).args(["-c", "nginx.conf", "-e", "log", "-g", "error_log log;"]);
    let mut nginx = command.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    tokio::select! {
        _ = nginx.wait() => panic!("{:?}\n{text}", std::fs::read_to_string(directory.join("log"))),
        () = until(true, async || TcpStream::connect(last).await.is_ok()) => nginx,
    }
}

fn create(cluster: &Cluster, Spec { name, annotations, paths, tls_host, has_default_backend }: &Spec) {
    let annotations = annotations.iter().map(|(key, value)| format!("nginx.ingress.kubernetes.io/{key}: '{value}',"));
    let lines = Vec::from_iter(paths.iter().map(|it| format!("{} {} {} {name}", it.host, it.kind, it.text)));
    let mut spec = rules(&Vec::from_iter(lines.iter().map(String::as_str)));
    spec.extend(tls_host.map(|host| format!(", tls: [{{hosts: [{host}]}}]")));
    spec.extend(
        has_default_backend.then(|| format!(", defaultBackend: {{service: {{name: {name}, port: {{number: 80}}}}}}")),
    );
    let metadata = format!("annotations: {{{}}}", String::from_iter(annotations));
    cluster.put(&resource::<Ingress>(), name, &metadata, &format!("spec: {{ingressClassName: nginx, {spec}}}"));
}

/// An Ingress that shows when the proxy has read all earlier ones, and the passwords.
fn mark(cluster: &Cluster, seed: u64) {
    let metadata = format!("annotations: {{~auth-type: basic, ~auth-secret: users, ~auth-realm: '{seed}'}}");
    let spec = format!("spec: {{{}}}", rules(&["mark Prefix / s0"]));
    cluster.put(&resource::<Ingress>(), "mark", &metadata.replace('~', "nginx.ingress.kubernetes.io/"), &spec);
}

/// Returns what the request counts as.
async fn compare(request: &(String, String), proxy: SocketAddr, nginx: [SocketAddr; 2]) -> Result<String, String> {
    let (ours, usual) = (ask(proxy, request).await.summary, ask(nginx[0], request).await);
    if ours == "400" && AMBIGUOUS.iter().any(|ending| request.0.ends_with(ending)) {
        return Ok("stricter: an ambiguous path".into());
    }
    let strict = if usual.is_open { Some(ask(nginx[1], request).await).filter(|it| !it.is_open) } else { None };
    match &strict.as_ref().unwrap_or(&usual).summary {
        expected if *expected != ours => Err(format!("expected {expected} (nginx: {}), got {ours}", usual.summary)),
        expected if *expected != usual.summary => Ok("stricter: a protected path".into()),
        _ => Ok(ours[..3].into()),
    }
}

#[tokio::test]
async fn random_ingresses_route_and_refuse_as_in_nginx() {
    if !Path::new(NGINX).exists() {
        return fairlead_dev::skip!("nginx is not installed");
    }
    let seeds = std::env::var("FAIRLEAD_INGRESS_SEEDS").map_or(16, |count| count.parse().unwrap());
    let (cluster, directory, mut backends) = (Cluster::new(), tempfile::tempdir().unwrap(), Vec::new());
    for at in 0..INGRESSES_MAX {
        backends.push(cluster.service(&format!("s{at}")).await);
    }
    cluster.put(&resource::<IngressClass>(), "nginx", "", &format!("spec: {{controller: {}}}", crate::CONTROLLER));
    cluster.passwords("auth", USERS);
    let (proxy, ip) = (cluster.start("n", |_| ()), unused_loopback());
    let [usual, strict, last] = [1, 2, 3].map(|offset| SocketAddr::from((ip, HTTP + offset)));
    let (mut counts, mut failures) = (BTreeMap::<String, usize>::new(), Vec::new());
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let all = generate::ingresses(&mut random);
        all.iter().for_each(|spec| create(&cluster, spec));
        mark(&cluster, seed);
        let mut nginx = start_nginx(directory.path(), &render::servers(&all, [usual, strict]), &backends, last).await;
        let realm = format!("realm=\"{seed}\"");
        until(true, async || proxy.raw("GET / HTTP/1.0\r\nHost: mark\r\n\r\n").await.contains(&realm)).await;
        for _ in 0..REQUESTS {
            let request = generate::request(&mut random, &all);
            match compare(&request, (proxy.ip, HTTP).into(), [usual, strict]).await {
                Ok(kind) => *counts.entry(kind).or_default() += 1,
                Err(difference) => {
                    failures.push(format!("seed {seed}: {request:?}: {difference}\n  {all:?}"));
                    break;
                }
            }
        }
        nginx.kill().await.unwrap();
        for spec in &all {
            cluster.0.delete(&resource::<Ingress>(), &Key::new("shop", &spec.name));
        }
    }
    println!("{seeds} seeds: {counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(["200", "401", "403", "404"].iter().all(|status| counts.contains_key(*status)));
}
