//! Stores to check, other clients of them, and the running command.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Port, Target};
use fairlead_etcd_client::{Client, Options, kv, pb};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::binary;

/// Part of every key, value and password that must not be recorded.
pub const SECRET: &str = "s3cr3t";
const PATIENCE: Duration = Duration::from_secs(180);
/// Lasts until [`Run::finish`], so that a test's steps fall into the run on a machine of any speed.
pub const HOLD: &str = "faults: [{name: hold, start: 'until [ -e release ]; do sleep 0.2; done', \
    after: 100ms, for: 100ms, timeout: 10m, may-go-unnoticed: true}]";

pub fn config(members: usize) -> Config {
    let args = vec!["--unsafe-no-fsync".to_owned()];
    Config { members, args, direct_peers: true, ready_within: PATIENCE, ..Config::new(Target::Fairlead(binary())) }
}

pub async fn start(config: Config) -> (Cluster, String, Client) {
    let cluster = Cluster::start(config).await.unwrap();
    let options = Options { request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Options::default() };
    let (endpoints, client) =
        (cluster.client_urls().join(","), Client::connect(cluster.client_urls(), options).unwrap());
    (cluster, endpoints, client)
}

/// The number of keys and of leases in the store.
pub async fn contents(client: &Client) -> (i64, usize) {
    let all = pb::RangeRequest { range_end: "\0".into(), ..kv::key("\0") };
    (client.range(all).await.unwrap().count, client.leases().await.unwrap().leases.len())
}

/// Writes one key and compacts up to it, until it is dropped. Requests fail while a test's fault is active.
pub async fn write_and_compact(client: Client) {
    for round in 0u64.. {
        if let (Ok(put), 0) = (client.put(kv::put(format!("/registry/pods/{SECRET}"), SECRET)).await, round % 20) {
            client
                .compact(pb::CompactionRequest { revision: put.header.unwrap().revision, physical: false })
                .await
                .ok();
        }
        sleep(Duration::from_millis(30)).await;
    }
}

/// A load balancer that passes the first connection to one member, and all later ones to another.
pub async fn balance(port: Port, first: String, later: String) {
    let (listener, mut tasks) =
        (tokio::net::TcpListener::bind(port.address()).await.unwrap(), tokio::task::JoinSet::new());
    for url in std::iter::once(first).chain(std::iter::repeat(later)) {
        let (mut client, _) = listener.accept().await.unwrap();
        tasks.spawn(async move {
            let mut member = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
            tokio::io::copy_bidirectional(&mut client, &mut member).await.ok();
        });
    }
}

/// `fairlead chaos run` in a directory of its own.
pub struct Run {
    pub process: Child,
    pub directory: TempDir,
}

impl Run {
    pub fn start(endpoints: &str, faults: Option<&str>, flags: &[&str]) -> Run {
        Run::of(&["--endpoints", endpoints], faults, flags)
    }

    pub fn of(subject: &[&str], faults: Option<&str>, flags: &[&str]) -> Run {
        let directory = tempfile::tempdir().unwrap();
        let output = File::create(directory.path().join("output")).unwrap();
        let mut command = Command::new(binary());
        command.args(["chaos", "run", "--out=out"]).args(subject).args(flags);
        if let Some(faults) = faults {
            fs::write(directory.path().join("faults.yaml"), faults).unwrap();
            command.arg("--faults=faults.yaml");
        }
        command.env("ETCDCTL_COMMAND_TIMEOUT", "30s").current_dir(directory.path()).kill_on_drop(true);
        Run { process: command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap(), directory }
    }

    pub fn held(endpoints: &str, flags: &[&str]) -> Run {
        Run::start(endpoints, Some(HOLD), flags)
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// The history or a report.
    pub fn path(&self, extension: &str) -> Option<PathBuf> {
        let mut paths = fs::read_dir(self.directory.path().join("out")).ok()?.map(|entry| entry.unwrap().path());
        paths.find(|path| path.extension().unwrap() == extension)
    }

    pub fn saved(&self, extension: &str) -> String {
        self.path(extension).map(|path| fs::read_to_string(path).unwrap()).unwrap_or_default()
    }

    pub async fn until(&mut self, is_reached: impl Fn(&Run) -> bool) {
        let begun = Instant::now();
        while !is_reached(self) {
            assert!(
                self.process.try_wait().unwrap().is_none() && begun.elapsed() < PATIENCE,
                "{}",
                self.read("output")
            );
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits until the history has this many more acknowledged puts.
    pub async fn puts(&mut self, count: usize) {
        let puts = |run: &Run| run.saved("jsonl").matches(r#""answer":{"put""#).count();
        let goal = puts(self) + count;
        self.until(|run| puts(run) >= goal).await;
    }

    /// Requires the exit status and the texts, and that no secret was printed or saved.
    pub async fn finish(&mut self, status: i32, texts: &[&str]) {
        fs::write(self.directory.path().join("release"), "").unwrap();
        let exited = timeout(PATIENCE, self.process.wait()).await;
        let output = self.read("output");
        assert_eq!(exited.expect(&output).unwrap().code(), Some(status), "{output}");
        for text in texts {
            assert!(output.contains(text), "no {text:?} in {output}");
        }
        assert!(!(output + &["jsonl", "json", "html", "xml"].map(|it| self.saved(it)).concat()).contains(SECRET));
    }

    /// The exit status of another chaos command on the saved history.
    pub async fn again(&self, command: &str) -> i32 {
        let output = Command::new(binary()).args(["chaos", command]).arg(self.path("jsonl").unwrap()).output().await;
        output.unwrap().status.code().unwrap()
    }

    /// The report's word for a checker.
    pub fn word(&self, checker: &str) -> String {
        let summary: serde_json::Value = serde_json::from_str(&self.saved("json")).unwrap();
        let found = summary["guarantees"].as_array().unwrap().iter().find(|it| it["checker"] == checker);
        found.unwrap()["word"].as_str().unwrap().to_owned()
    }
}
