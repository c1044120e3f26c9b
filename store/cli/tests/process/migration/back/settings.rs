//! Step 1 refuses exactly the settings with which a real etcd runs differently, and prints some with which it does not.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use fairlead_chaos_tests::cluster::process::{Port, Target};
use fairlead_etcd_client::{self as etcd, kv, pb};
use fairlead_test_support::migration::{Server, fairlead, output};
use fairlead_test_support::wait::{PATIENCE, eventually};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::{assert_fails, on_cluster, on_member};
use crate::migration::real_etcd;
use crate::node::READY;
use crate::pki::{self, Pair, Pki};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    File,
    Flag,
    Variable,
}

/// Settings beside those that every member has. The paths of the CA and the CRL are filled in.
type Given = Vec<(Source, &'static str, &'static str)>;

#[derive(Debug, Default)]
struct Launch {
    flags: Vec<String>,
    variables: Vec<(String, String)>,
    file: Vec<String>,
}

/// What a client sees of a member's settings.
#[derive(Debug, PartialEq)]
struct Behaviour {
    has_key: bool,
    uses_wal_dir: bool,
    serves_without_certificate: bool,
    serves_revoked_certificate: bool,
    limits_txns: bool,
    quota: f64,
}

/// The ports and files of one member, which has its directories in `work`.
struct Site {
    place: Server,
    metrics: Port,
    pki: Pki,
    own: Pair,
}

impl Site {
    fn new() -> Site {
        let pki = Pki::new();
        let site = Site {
            place: Server::alone(),
            metrics: Port::reserve().unwrap(),
            own: pki.issue(1, "m", "127.0.0.1"),
            pki,
        };
        fs::create_dir(site.place.path("work")).unwrap();
        site
    }

    fn url(&self) -> String {
        self.place.url().replace("http:", "https:")
    }

    fn launch(&self, main: Source, given: &Given) -> Launch {
        let (url, peer) = (self.url(), self.place.peer_url());
        let common = [
            ("name", "m".to_owned()),
            ("listen-client-urls", url.clone()),
            ("advertise-client-urls", url),
            ("listen-peer-urls", peer.clone()),
            ("initial-cluster", format!("m={peer}")),
            ("initial-advertise-peer-urls", peer),
            ("listen-metrics-urls", format!("http://{}", self.metrics.address())),
            ("heartbeat-interval", "50".to_owned()),
            ("cert-file", self.own.cert.clone()),
            ("key-file", self.own.key.clone()),
        ];
        let given = given.iter().map(|&(source, name, value)| match name {
            "trusted-ca-file" => (source, name, self.pki.ca.clone()),
            "client-crl-file" => (source, name, self.pki.revoke(3)),
            _ => (source, name, value.to_owned()),
        });
        let (mut launch, mut block) = (Launch::default(), vec!["client-transport-security:".to_owned()]);
        for (source, name, value) in common.into_iter().map(|(name, value)| (main, name, value)).chain(given) {
            match source {
                Source::Flag => launch.flags.push(format!("--{name}={value}")),
                Source::Variable => {
                    launch.variables.push((format!("ETCD_{}", name.to_uppercase().replace('-', "_")), value));
                }
                Source::File if name.ends_with("-file") || name == "client-cert-auth" => {
                    block.push(format!("  {}: {value}", name.replace("client-crl", "crl")));
                }
                Source::File => launch.file.push(format!("{name}: {value}")),
            }
        }
        launch.file.extend(block.into_iter().filter(|_| main == Source::File));
        launch
    }

    /// `Err` has the log of a program that has exited.
    async fn start(&self, target: &Target, launch: &Launch) -> Result<Child, String> {
        let mut command = Command::new(target.program());
        command.args(matches!(target, Target::Fairlead(_)).then_some("store")).args(&launch.flags);
        if !launch.file.is_empty() {
            fs::write(self.place.path("etcd.yml"), launch.file.join("\n")).unwrap();
            command.arg("--config-file=../etcd.yml");
        }
        command.envs(launch.variables.clone()).current_dir(self.place.path("work")).kill_on_drop(true);
        let log = File::create(self.place.path("log")).unwrap();
        let mut child = command.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        let has_settled = eventually(async || child.try_wait().unwrap().is_some() || self.place.log().contains(READY));
        assert!(has_settled.await, "{launch:?}");
        if child.try_wait().unwrap().is_some() { Err(self.place.log()) } else { Ok(child) }
    }

    fn client(&self) -> etcd::Client {
        let identity =
            etcd::Identity { certificate: fs::read(&self.own.cert).unwrap(), key: fs::read(&self.own.key).unwrap() };
        let tls = etcd::TlsOptions { ca: fs::read(&self.pki.ca).unwrap(), identity: Some(identity), server_name: None };
        let (tls, request_timeout) = (Some(etcd::Tls::new(&tls).unwrap()), PATIENCE);
        let options = etcd::Options { tls, request_timeout, read_attempt_timeout: PATIENCE, ..Default::default() };
        etcd::Client::connect([self.url()], options).unwrap()
    }

    /// It writes nothing, because an etcd with the wrong WAL never responds to that.
    async fn behaviour(&self) -> Behaviour {
        let (client, get) = (self.client(), pb::RangeRequest { serializable: true, ..kv::key("/k") });
        let has_key = client.range(get.clone()).await.unwrap().count == 1;
        let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(get)) }; 6];
        let port = self.url().rsplit(':').next().unwrap().parse().unwrap();
        let serves = |pair: Option<&Pair>| pki::get(port, &self.pki.ca, pair, rustls::ALL_VERSIONS).is_some();
        let (mut stream, mut page) =
            (tokio::net::TcpStream::connect(self.metrics.address()).await.unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        let quota = page.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes ")).unwrap();
        let inner_logs = ["data/member/wal", "data/member/log", "m.etcd/member/wal", "m.etcd/member/log"];
        Behaviour {
            has_key,
            uses_wal_dir: !inner_logs.iter().any(|path| self.place.path("work").join(path).exists()),
            serves_without_certificate: serves(None),
            serves_revoked_certificate: serves(Some(&self.pki.issue(3, "revoked", "127.0.0.1"))),
            limits_txns: client.txn(pb::TxnRequest { success, ..Default::default() }).await.is_err(),
            quota: quota.parse().unwrap(),
        }
    }

    /// Returns whether it has succeeded, and all its output.
    async fn back(&self, args: &str) -> (bool, String) {
        let mut command = Command::new(crate::PROGRAM);
        command.arg("back-to-etcd").args(args.split_whitespace()).stdin(Stdio::null());
        let output = command.output().await.unwrap();
        (output.status.success(), String::from_utf8([output.stderr, output.stdout].concat()).unwrap())
    }
}

async fn version_flag(etcd: &Target) -> String {
    let version = output(Command::new(etcd.program()).arg("--version")).await.unwrap();
    format!("--etcd-version={}", version.split_whitespace().nth(2).unwrap())
}

fn printed(text: &str) -> Launch {
    let lines = text.lines().filter_map(|line| line.strip_prefix("    ")).map(str::to_owned).collect();
    match text.contains("needs this --config-file") {
        true => Launch { file: lines, ..Launch::default() },
        false => Launch { flags: lines, ..Launch::default() },
    }
}

async fn copy(from: &Path, to: &Path) {
    fs::remove_dir_all(to).ok();
    output(Command::new("cp").arg("-a").args([from, to])).await.unwrap();
}

/// Goes back, and starts etcd with the member's own settings and with the printed ones. Returns the refusal.
async fn go_back(etcd: &Target, main: Source, given: &Given) -> Option<String> {
    let site = Site::new();
    let launch = site.launch(main, given);
    let mut member = site.start(&fairlead(), &launch).await.unwrap();
    site.client().put(kv::put("/k", "")).await.unwrap();
    let expected = site.behaviour().await;
    let (Pair { cert, key }, version) = (&site.own, version_flag(etcd).await);
    let args = format!("--endpoints={} --cacert={} --cert={cert} --key={key} --yes {version}", site.url(), site.pki.ca);
    let (is_fenced, first) = site.back(&args).await;
    if !is_fenced {
        assert!(first.contains("nothing was changed: etcd would run differently"), "{first}");
        site.client().put(kv::put("/not-fenced", "")).await.unwrap();
        assert!(site.back(&format!("{args} --with-printed-settings")).await.0);
    }
    let (is_resumed, steps) = site.back(&args).await;
    assert!(is_resumed, "under the fence nothing is refused: {steps}");
    member.kill().await.unwrap();
    let (is_switched, said) = site.back(steps.lines().find_map(|it| it.split_once(" back-to-etcd ")).unwrap().1).await;
    assert!(is_switched, "{said}");

    let [work, switched] = ["work", "switched"].map(|name| site.place.path(name));
    copy(&work, &switched).await;
    let mut found = None;
    if let Ok(mut member) = site.start(etcd, &launch).await {
        found = Some(site.behaviour().await);
        member.kill().await.unwrap();
    }
    assert_eq!(is_fenced, found.as_ref() == Some(&expected), "{launch:?}: {found:?} for {expected:?}, after {first}");
    copy(&switched, &work).await;
    let _member = site.start(etcd, &printed(&first)).await.unwrap();
    assert_eq!(site.behaviour().await, expected, "{first}");
    site.client().put(kv::put("/k", "")).await.unwrap();
    (!is_fenced).then_some(first)
}

#[tokio::test]
async fn settings_that_etcd_ignores_beside_its_file_or_rejects_are_named_before_the_fence() {
    let Some(etcd) = real_etcd() else { return };
    let given = vec![
        (Source::Variable, "data-dir", "data"),
        (Source::Variable, "wal-dir", "wal"),
        (Source::Variable, "trusted-ca-file", ""),
        (Source::Variable, "client-cert-auth", "true"),
        (Source::File, "client-crl-file", ""),
        (Source::Flag, "quota-backend-bytes", "8GiB"),
        (Source::Flag, "election-timeout", "1s"),
    ];
    let refusal = go_back(&etcd, Source::File, &given).await.unwrap();
    let reasons = refusal.split_once("nothing was changed").unwrap().1;
    assert!(given.iter().all(|(_, name, _)| reasons.contains(name)), "{refusal}");
}

fn generate(rng: &mut StdRng) -> (Source, Given) {
    let main = *[Source::File, Source::File, Source::Flag, Source::Variable].choose(rng).unwrap();
    let optional: [(&str, &[&str]); 6] = [
        ("data-dir", &["data"]),
        ("wal-dir", &["wal"]),
        ("trusted-ca-file", &[""]),
        ("max-txn-ops", &["5"]),
        ("quota-backend-bytes", &["100000000", "100000000", "100000000", "1GiB"]),
        ("backup-retention", &["3"]),
    ];
    let mut given = vec![(main, "election-timeout", if rng.random_bool(0.1) { "500ms" } else { "500" })];
    let source = |rng: &mut StdRng| *[main, main, main, Source::Flag, Source::Variable].choose(rng).unwrap();
    for (name, values) in optional {
        if rng.random_bool(if name.starts_with("backup") { 0.2 } else { 0.6 }) {
            given.push((source(rng), name, values[rng.random_range(0..values.len())]));
            if name == "trusted-ca-file" && rng.random_bool(0.4) {
                given.push((source(rng), "client-crl-file", ""));
            }
        }
    }
    if rng.random_bool(0.15) {
        given.push((Source::Variable, "name", "m"));
    }
    (main, given)
}

#[tokio::test]
async fn generated_settings_are_refused_exactly_if_etcd_runs_differently_with_them() {
    let Some(etcd) = real_etcd() else { return };
    for seed in crate::migration::seeds(3, 40) {
        let (main, given) = generate(&mut StdRng::seed_from_u64(seed));
        eprintln!("seed {seed}: {main:?} with {given:?}");
        eprintln!("refused: {}", go_back(&etcd, main, &given).await.is_some());
    }
}

#[tokio::test]
async fn a_quota_that_etcds_larger_file_would_exceed_is_refused_and_raised() {
    let Some(etcd) = real_etcd() else { return };
    let (mut server, version) = (Server::alone(), version_flag(&etcd).await);
    let flags = server.flags.clone();
    server.start(&fairlead()).await;
    for round in 0..12 {
        // One of these fills a page just enough for the rest to stay unused.
        let put = |key| pb::request_op::Request::RequestPut(kv::put(format!("/{round}/{key}"), vec![0; 3_620]));
        let success = (0..100).map(|key| pb::RequestOp { request: Some(put(key)) }).collect();
        server.client().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    let size = server.client().status().await.unwrap().db_size;
    for (percent, expected) in [(120, "add --yes"), (108, "quota-backend-bytes is too small")] {
        server.stop(Signal::KILL).await;
        server.flags = format!("{flags} --quota-backend-bytes={}", size * percent / 100);
        server.start(&fairlead()).await;
        assert_fails(on_cluster(&server, &version).await, expected);
    }
    let settings = printed(&on_cluster(&server, &version).await.unwrap_err());
    on_cluster(&server, "--yes --with-printed-settings").await.unwrap();
    server.stop(Signal::KILL).await;
    on_member(&server, "").await.unwrap();
    let file = fs::metadata(server.path("data/member/snap/db")).unwrap().len().cast_signed();
    assert!(file > size * 108 / 100, "{file} for {size}");
    server.flags = settings.flags.join(" ");
    server.start(&etcd).await;
    server.client().put(kv::put("/k", "")).await.unwrap();
}

#[tokio::test]
async fn the_logging_flags_of_etcd_3_4_start_a_member_and_only_that_release() {
    let mut server = Server::alone();
    server.flags += " --logger=capnslog --log-output=stderr";
    server.start(&fairlead()).await;
    assert!(server.log().contains("--logger=capnslog") && server.log().contains(r#""--log-output""#));
    assert_fails(on_cluster(&server, "--etcd-version=3.4.23").await, "add --yes");
    assert_fails(
        on_cluster(&server, "--yes").await,
        "3.5.16 or 3.6.0 or 3.7.0: etcd would exit, because it has no flag",
    );
}
