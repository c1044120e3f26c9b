//! A real etcd that pauses, has a slow disk, limits its streams or is cut off, with kubectl and haproxy in front of the apiservers.

use std::process::{Child, Stdio};

use super::relay::Relay;
use super::*;
use crate::etcd::free_port;

const EVENTS: &str = "/api/v1/namespaces/default/events";

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn create_event(server: &Apiserver, name: &str) {
    let event = json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}}).to_string();
    assert_eq!(server.ask("POST", EVENTS, &event).await.0, 201);
}

/// Reads a watch until it names this object.
async fn delivers(watch: &mut http::Response<Incoming>, name: &str) {
    loop {
        let frame = timeout(COMES_WITHIN, watch.body_mut().frame()).await.unwrap().expect("the watch has ended");
        if String::from_utf8_lossy(frame.unwrap().data_ref().unwrap()).contains(name) {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pause_of_eight_seconds_fails_no_request_and_ends_no_watch() {
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    let server = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    server.ready().await;
    let (mut maps, _) = server.begin("GET", &format!("{MAPS}?watch=1"), "").await;
    let (mut events, _) = server.begin("GET", &format!("{EVENTS}?watch=1"), "").await;
    etcd.signal(Signal::STOP);
    let resume = async {
        sleep(Duration::from_secs(8)).await;
        etcd.signal(Signal::CONT);
    };
    let ((code, _), ..) =
        tokio::join!(server.ask("GET", MAPS, ""), write(&server, "late", ""), create_event(&server, "late"), resume);
    assert_eq!(code, 200);
    tokio::join!(delivers(&mut maps, "late"), delivers(&mut events, "late"));
    server.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_on_streams_below_the_number_of_caches_stops_no_request_and_no_watch() {
    let etcd = Etcd::start_with(&["--unsafe-no-fsync", "--max-concurrent-streams=40"]);
    let pki = tempfile::tempdir().unwrap();
    let server = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    server.ready().await;
    let mut watches = Vec::new();
    for _ in 0..50 {
        watches.push(server.begin("GET", &format!("{EVENTS}?watch=1"), "").await.0);
    }
    create_event(&server, "shared").await;
    for watch in &mut watches {
        delivers(watch, "shared").await;
    }
    server.ready().await;
    server.end().await;
}

/// The balancer leaves old connections alone, so only the GOAWAY moves client-go's informer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_leaves_an_apiserver_that_is_cut_off() {
    let Some(programs) = std::env::var_os("FAIRLEAD_KUBERNETES_BIN") else {
        fairlead_dev::skip!("FAIRLEAD_KUBERNETES_BIN is not set");
        return;
    };
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    let healthy = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    healthy.ready().await;
    let link = Relay::to(etcd.url.rsplit(':').next().unwrap().parse().unwrap()).await;
    let line = [format!("--etcd-servers=http://127.0.0.1:{}", link.port)];
    let cut_off = Apiserver::start_on(&line, pki.path(), "192.0.2.2");
    cut_off.ready().await;
    write(&healthy, "awaited", "").await;

    let balancer = Relay::to(cut_off.port).await;
    let mut command = Command::new(Path::new(&programs).join("kubectl"));
    command.env("HOME", pki.path()).arg("--kubeconfig").arg(&healthy.admin);
    command.arg(format!("--server=https://127.0.0.1:{}", balancer.port));
    let mut kubectl =
        Running(command.args(["wait", "--for=delete", "configmap/awaited", "--timeout=5m"]).spawn().unwrap());
    let is_watched = |line: &str| {
        line.starts_with("apiserver_longrunning_requests{") && line.contains("\"configmaps\"") && !line.ends_with(" 0")
    };
    eventually("kubectl watches", async || cut_off.ask("GET", "/metrics", "").await.1.lines().any(is_watched)).await;

    balancer.target.send_replace(healthy.port);
    drop(link);
    assert_eq!(healthy.ask("DELETE", &format!("{MAPS}/awaited"), "").await.0, 200);
    let status = timeout(COMES_WITHIN, async {
        loop {
            match kubectl.0.try_wait().unwrap() {
                Some(status) => return status,
                None => sleep(Duration::from_millis(100)).await,
            }
        }
    });
    assert!(status.await.expect("kubectl has stayed").success());
    healthy.end().await;
}

/// haproxy with the manual's configuration, and its log.
fn haproxy(servers: &[Apiserver], pki: &Path, name: &str) -> Option<(Running, PathBuf)> {
    let mut config = include_str!("../../../packaging/haproxy/haproxy.cfg")
        .replace("bind :6443", &format!("bind 127.0.0.1:{}", free_port()))
        .replace("/etc/haproxy/kubernetes-ca.crt", pki.join("ca.crt").to_str().unwrap());
    for (host, server) in (4..).zip(servers) {
        config = config.replace(&format!("10.0.0.{host}:6443"), &format!("127.0.0.1:{}", server.port));
    }
    assert!(!config.contains(":6443"), "haproxy must stay on loopback");
    let (file, log) = (pki.join(format!("{name}.cfg")), pki.join(format!("{name}.log")));
    std::fs::write(&file, format!("global\n    log stderr daemon\n    maxconn 100\n    nbthread 1\n{config}")).unwrap();
    let mut command = Command::new("/usr/sbin/haproxy");
    command.args(["-db", "-f"]).arg(file).stderr(std::fs::File::create(&log).unwrap());
    Some((Running(command.spawn().ok()?), log))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disk_takes_no_apiserver_out_of_haproxy() {
    let (etcd, pki) = (Etcd::start_durable(), tempfile::tempdir().unwrap());
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Apiserver::start(&etcd, pki.path(), &format!("192.0.2.{host}")));
        servers[host - 1].ready().await;
    }
    let Some((_haproxy, log)) = haproxy(&servers, pki.path(), "early") else {
        fairlead_dev::skip!("there is no haproxy here");
        return;
    };
    let client = Client::connect([&etcd.url], Options::default()).unwrap();
    for microseconds in [1_200_000, 3_000_000] {
        let mut command = Command::new("strace");
        command.args(["-f", "-p", &etcd.pid().to_string(), "-e", "trace=fsync,fdatasync", "-e"]);
        command.arg(format!("inject=fsync,fdatasync:delay_enter={microseconds}")).stderr(Stdio::null());
        let Ok(_strace) = command.spawn().map(Running) else {
            fairlead_dev::skip!("there is no strace here");
            return;
        };
        // With gaps, in which a check that reads from the store is lucky.
        let writing = async {
            loop {
                client.put(kv::put("a", "1")).await.ok();
                sleep(Duration::from_secs(2)).await;
            }
        };
        let starting_late = async {
            sleep(Duration::from_secs(5)).await;
            haproxy(&servers, pki.path(), "late").unwrap()
        };
        let (_, (_late, log)) = tokio::join!(timeout(Duration::from_secs(15), writing), starting_late);
        assert_all_stayed(&log);
    }
    assert_all_stayed(&log);
}

fn assert_all_stayed(log: &Path) {
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("Server quick/quick-1 is DOWN"), "the disk was not slow: {log}");
    assert!(!log.contains("Server kubernetes/"), "{log}");
}
