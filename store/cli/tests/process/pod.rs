//! `etcd pod` as the Helm chart runs it, with an address on loopback for each pod, and the chart's values. `make helm` installs it.

use std::path::PathBuf;
use std::process::Stdio;

use fairlead_etcd_client::{Client, Credentials, Options, kv};
use fairlead_test_support::wait::{PATIENCE, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::node::{Node, ports};

/// Lua's JSON encoder keeps 14 digits.
const LUA_END: i64 = 100_000_000_000_000;

struct Pods {
    directory: TempDir,
    /// For clients, peers and metrics. The status port follows the last.
    ports: [u16; 3],
    running: [Option<Child>; 3],
    /// Counts the starts, and is each pod's UID.
    starts: usize,
    /// Further variables.
    settings: Vec<(&'static str, &'static str)>,
}

impl Drop for Pods {
    fn drop(&mut self) {
        self.running.iter().flatten().filter_map(pid).for_each(|pid| _ = kill_process_group(pid, Signal::KILL));
    }
}

fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// Waits for the effect of SIGSTOP. Until the thread that gets it is scheduled, the others go on.
async fn until_stopped(process: Pid) {
    let is_stopped = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())).unwrap().flatten();
        let mut statuses = threads.filter_map(|it| std::fs::read_to_string(it.path().join("status")).ok());
        statuses.all(|it| it.contains("\nState:\tT"))
    };
    assert!(eventually(async || is_stopped()).await, "{process:?} does not stop");
}

impl Pods {
    fn new() -> Pods {
        let mut ports = ports();
        ports.sort_unstable();
        let directory = tempfile::tempdir().unwrap();
        let pods = Pods { directory, ports, running: [None, None, None], starts: 0, settings: Vec::new() };
        std::fs::write(pods.path("size"), "3").unwrap();
        (0..3).for_each(|pod| std::fs::create_dir(pods.path(&pod.to_string())).unwrap());
        pods
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A reserved port makes the addresses unique among the tests.
    fn host(&self, pod: impl std::fmt::Display) -> String {
        format!("127.{}.{}.1{pod}", self.ports[0] >> 8, self.ports[0] & 255)
    }

    fn command(&self, pod: usize, line: &str) -> Command {
        let [client, peer, metrics] = self.ports.map(|port| format!("http://{}:{port}", self.host(pod)));
        let mut command = Command::new(crate::PROGRAM);
        command
            .arg("pod")
            .args(line.split(' '))
            .current_dir(self.directory.path())
            .kill_on_drop(true)
            .env_clear()
            .envs([
                ("FAIRLEAD_POD_HOST", self.host("{}").as_str()),
                ("FAIRLEAD_POD_SIZE_FILE", "size"),
                ("FAIRLEAD_POD_UID", &self.starts.to_string()),
                ("ETCD_NAME", &format!("p-{pod}")),
                ("ETCD_DATA_DIR", &format!("{pod}/store")),
                ("ETCD_LISTEN_CLIENT_URLS", &client),
                ("ETCD_ADVERTISE_CLIENT_URLS", &client),
                ("ETCD_LISTEN_PEER_URLS", &peer),
                ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer),
                ("ETCD_LISTEN_METRICS_URLS", &metrics),
                ("ETCD_MAX_LEARNERS", "7"),
                ("ETCD_HEARTBEAT_INTERVAL", "50"),
                ("ETCD_ELECTION_TIMEOUT", "400"),
                ("ETCD_UNSAFE_NO_FSYNC", "true"),
                ("ETCD_BCRYPT_COST", "4"),
                ("ETCDCTL_USER", "root"),
                ("ETCDCTL_PASSWORD", "secret"),
            ])
            .envs(self.settings.iter().copied());
        command
    }

    fn start(&mut self, pod: usize) {
        self.starts += 1;
        let log = std::fs::File::create(self.path(&format!("{pod}.log"))).unwrap();
        let child = self.command(pod, "run").process_group(0).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        assert!(self.running[pod].replace(child).is_none());
    }

    /// The process of the pod's member, which is a child of its supervisor.
    fn member(&self, pod: usize) -> Pid {
        let parent = self.running[pod].as_ref().unwrap().id().unwrap();
        let is_child = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/status"))
                .is_ok_and(|it| it.contains(&format!("\nPPid:\t{parent}\n")))
        };
        let mut all = std::fs::read_dir("/proc").unwrap().filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
        all.find(is_child).and_then(Pid::from_raw).unwrap()
    }

    /// Ends all processes of the pod, as the end of a container does.
    async fn kill(&mut self, pod: usize) {
        let mut child = self.running[pod].take().unwrap();
        kill_process_group(pid(&child).unwrap(), Signal::KILL).unwrap();
        child.wait().await.unwrap();
        // The member may outlive its parent for a moment.
        let lock = std::fs::File::open(self.path(&format!("{pod}/store/member/LOCK")));
        assert!(eventually(async || lock.as_ref().map_or(true, |it| it.try_lock().is_ok())).await);
    }

    async fn lose_volume(&mut self, pod: usize) {
        self.kill(pod).await;
        std::fs::remove_dir_all(self.path(&pod.to_string())).unwrap();
        std::fs::create_dir(self.path(&pod.to_string())).unwrap();
    }

    fn log(&self, pod: usize) -> String {
        std::fs::read_to_string(self.path(&format!("{pod}.log"))).unwrap_or_default()
    }

    async fn logs(&self, pod: usize, text: &str) {
        assert!(eventually(async || self.log(pod).contains(text)).await, "{text}: {}", self.log(pod));
    }

    async fn exec(&self, pod: usize, line: &str) -> (bool, String) {
        let output = tokio::time::timeout(PATIENCE, self.command(pod, line).output()).await.unwrap().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    async fn expect(&self, pod: usize, line: &str, succeeds: bool, text: &str) {
        let (status, output) = self.exec(pod, line).await;
        assert!(status == succeeds && output.contains(text), "{line}: {output}\n{}", self.log(pod));
    }

    async fn ready(&self) {
        for pod in 0..3 {
            self.logs(pod, "the member votes").await;
            assert!(eventually(async || self.exec(pod, "status").await.0).await, "{}", self.log(pod));
        }
    }

    fn anonymous(&self, pod: usize) -> Client {
        let options = Options { request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Options::default() };
        Client::connect([format!("http://{}:{}", self.host(pod), self.ports[0])], options).unwrap()
    }

    fn root(&self, pod: usize) -> Client {
        self.anonymous(pod).with_credentials(Credentials::new("root", "secret"))
    }

    /// The members' names and ids.
    async fn members(&self) -> Vec<(String, u64)> {
        let mut members = Vec::new();
        let listed = async || self.root(0).member_list(true).await.map(|list| members = list.members).is_ok();
        assert!(eventually(listed).await);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members.into_iter().map(|it| (it.name, it.id)).collect()
    }

    async fn founded() -> Pods {
        let mut pods = Pods::new();
        (0..2).for_each(|pod| pods.start(pod));
        pods.logs(0, "p-1 is empty; p-2 does not respond").await;
        pods.expect(0, "found --timeout=100ms", false, "p-2 does not respond").await;
        pods.start(2);
        pods.logs(1, "etcd pod found").await;
        pods.expect(1, "status", false, "etcd pod found").await;
        pods.expect(1, "found", true, "founded a cluster in p-1").await;
        pods.ready().await;
        assert!(eventually(async || pods.root(0).put(kv::put("key", "value")).await.is_ok()).await);
        pods
    }

    /// The cluster's revision, after checking that `pod` has the key.
    async fn has_key(&self, pod: usize) -> i64 {
        let mut found = None;
        let read = async || self.root(pod).range(kv::key("key")).await.map(|it| found = Some(it)).is_ok();
        assert!(eventually(read).await, "{}", self.log(pod));
        let found = found.unwrap();
        assert_eq!(found.kvs[0].value, "value");
        found.header.unwrap().revision
    }
}

#[tokio::test]
async fn a_pod_that_has_lost_its_volume_replaces_its_member_across_kills() {
    let mut pods = Pods::founded().await;
    assert!(pods.anonymous(0).range(kv::key("key")).await.unwrap_err().message().contains("user name is empty"));
    pods.expect(1, "found", false, "already has data").await;
    pods.expect(1, "recover", false, "there must be no quorum").await;
    let before = pods.members().await;

    pods.lose_volume(1).await;
    pods.expect(1, "found --timeout=1s", false, "must confirm that its volume is empty").await;
    for step in ["removed member", "added learner", "is receiving the cluster's data"] {
        pods.start(1);
        // An earlier run may have come further before it was killed.
        let is_reached = async || [step, "the member votes"].iter().any(|text| pods.log(1).contains(text));
        assert!(eventually(is_reached).await, "{step}: {}", pods.log(1));
        pods.kill(1).await;
    }
    pods.start(1);
    pods.ready().await;
    pods.has_key(1).await;
    let after = pods.members().await;
    assert!(after.len() == 3 && after[0] == before[0] && after[1] != before[1] && after[2] == before[2], "{after:?}");

    let mut stopped = pods.running[2].take().unwrap();
    kill_process(pid(&stopped).unwrap(), Signal::TERM).unwrap();
    assert!(stopped.wait().await.unwrap().success(), "{}", pods.log(2));
    assert_eq!(pods.members().await, after, "a stop removes nothing");
}

#[tokio::test]
async fn a_cluster_shrinks_only_while_it_is_healthy_and_a_removed_pod_stays_out() {
    let mut pods = Pods::founded().await;
    pods.kill(0).await;
    pods.expect(0, "prepare --members=1 --timeout=1s", false, "p-0 does not respond").await;
    pods.expect(0, "prepare --members=3 -- --quota-backend-bytes=much", false, "quota-backend-bytes").await;
    pods.start(0);
    pods.ready().await;
    assert_eq!(pods.members().await.len(), 3);

    pods.expect(0, "prepare --members=1", true, "removed member").await;
    for pod in [1, 2] {
        pods.logs(pod, "has been removed from the cluster. To join again").await;
    }
    assert_eq!(pods.members().await.len(), 1);
    for pod in [1, 2] {
        pods.kill(pod).await;
        pods.start(pod);
    }
    pods.ready().await;
    pods.has_key(2).await;
    assert!(pods.path("2/removed/member/IDENTITY").exists());
}

#[tokio::test]
async fn pods_that_return_with_a_given_up_cluster_do_not_become_ready() {
    let mut pods = Pods::founded().await;
    for pod in [1, 2] {
        pods.kill(pod).await;
    }
    pods.logs(0, "waiting for a quorum").await;
    pods.expect(0, "prepare --members=1 --timeout=1s", false, "only while it has a quorum").await;
    std::fs::write(pods.path("size"), "1").unwrap();
    pods.expect(0, "recover", true, "founded a cluster in p-0").await;
    let votes = async || pods.log(0).split_once("previous data aside").is_some_and(|it| it.1.contains("member votes"));
    assert!(eventually(votes).await, "{}", pods.log(0));
    std::fs::write(pods.path("size"), "3").unwrap();
    [1, 2].into_iter().for_each(|pod| pods.start(pod));
    assert!(eventually(async || pods.root(1).range(kv::key("key")).await.is_ok()).await, "the old cluster serves");
    pods.logs(1, "different clusters").await;
    pods.expect(1, "status", false, "different clusters").await;
    pods.expect(0, "status", true, "votes and serves").await;

    // Each cluster starts while the other is silent.
    for pod in [1, 2] {
        pods.kill(pod).await;
    }
    let supervisor = pid(pods.running[0].as_ref().unwrap()).unwrap();
    kill_process_group(supervisor, Signal::STOP).unwrap();
    until_stopped(pods.member(0)).await;
    [1, 2].into_iter().for_each(|pod| pods.start(pod));
    pods.logs(1, "the member votes").await;
    kill_process_group(supervisor, Signal::CONT).unwrap();
    for pod in [0, 1] {
        pods.logs(pod, "different clusters").await;
        pods.expect(pod, "status", false, "different clusters").await;
    }

    for pod in 0..3 {
        pods.kill(pod).await;
    }
    pods.expect(0, "prepare --members=1 --timeout=1s", false, "only while it has a quorum").await;
    pods.expect(0, "prepare --members=3", true, "").await;
}

#[tokio::test]
async fn after_two_lost_volumes_only_a_command_on_the_survivor_founds_a_cluster() {
    let mut pods = Pods::founded().await;
    let revision = pods.has_key(2).await;
    for pod in [0, 1] {
        pods.lose_volume(pod).await;
    }
    for pod in [0, 1] {
        pods.start(pod);
    }
    for pod in 0..3 {
        pods.logs(pod, "etcd pod recover").await;
    }
    pods.logs(0, "p-0 is empty; p-1 is empty; p-2 has data").await;
    pods.expect(0, "found", false, "p-2 has data").await;
    pods.expect(0, "recover", false, "this pod's volume is empty").await;
    assert!(!pods.path("0/store").exists() && !pods.path("1/store").exists());

    pods.expect(2, "recover", true, "founded a cluster in p-2").await;
    pods.ready().await;
    assert!((revision + 1_000_000_000..LUA_END).contains(&pods.has_key(0).await));
    assert_eq!(pods.members().await.len(), 3);
}

/// One pod, with a copy of the database of a stopped etcd in `db`. It has a user root.
async fn beside_etcd_s_database(has_auth: bool, password: Option<&str>) -> Pods {
    let (pods, mut etcd) = (Pods::new(), Node::new("http", "--data-dir=d --logger=zap"));
    std::fs::write(pods.path("size"), "1").unwrap();
    etcd.add(&format!("--initial-cluster=default={}", etcd.peer_url));
    etcd.launch_with(&mut Command::new(crate::real_etcd())).await;
    let client = etcd.client();
    assert!(eventually(async || client.put(kv::put("key", "value")).await.is_ok()).await, "{}", etcd.log());
    client.user_add("root", password).await.unwrap();
    if has_auth {
        client.user_grant_role("root", "root").await.unwrap();
        client.auth_enable().await.unwrap();
    }
    drop(client);
    etcd.signal(Signal::TERM);
    etcd.exit().await;
    std::fs::copy(etcd.path("d/member/snap/db"), pods.path("db")).unwrap();
    pods
}

#[tokio::test]
async fn a_copy_of_etcd_s_database_is_restored_and_root_gets_a_password_only_on_request() {
    for (has_auth, password) in [(true, None), (false, None), (false, Some("theirs"))] {
        let mut pods = beside_etcd_s_database(has_auth, password).await;
        pods.expect(0, "restore db", false, "pass --skip-hash-check").await;
        pods.expect(0, "restore db -- --skip-hash-check", false, "add --set-root-password").await;
        let restore = "restore db --set-root-password -- --skip-hash-check";
        pods.settings.push(("ETCDCTL_USER", ""));
        pods.expect(0, restore, false, "needs auth.enabled").await;
        pods.settings.clear();
        pods.expect(0, restore, true, "founded a cluster").await;
        pods.start(0);
        assert!((1_000_000_000..LUA_END).contains(&pods.has_key(0).await));
        assert!(pods.anonymous(0).range(kv::key("key")).await.is_err());
    }
}

#[tokio::test]
async fn a_recovery_points_to_a_newer_archive_and_ends_above_it() {
    let mut pods = Pods::new();
    std::fs::write(pods.path("size"), "1").unwrap();
    pods.settings = vec![("ETCD_ARCHIVE_TO", "archive"), ("ETCD_ARCHIVE_INTERVAL", "100ms")];
    let sh = async |pods: &Pods, script: &str| {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script, crate::PROGRAM])
            .current_dir(pods.path(""))
            .output()
            .await
            .unwrap()
            .status
            .success()
    };
    pods.expect(0, "found", true, "founded a cluster").await;
    for (revision, then) in [(2, "cp -a 0 behind"), (3, "rm -r 0; mv behind 0")] {
        pods.start(0);
        pods.logs(0, "the member votes").await;
        pods.root(0).put(kv::put("key", "value")).await.unwrap();
        let is_archived = format!("$0 snapshot ls archive | grep ' to {revision}, '");
        assert!(eventually(async || sh(&pods, &is_archived).await).await, "{}", pods.log(0));
        pods.kill(0).await;
        assert!(sh(&pods, then).await);
    }
    // Another timeline of that archive is ahead of the clock.
    let backup = "archive/timeline-0/backups/0000000000000001-1-0-rev50000000000000.db";
    assert!(sh(&pods, &format!("install -D /dev/null {backup}")).await);
    pods.expect(0, "recover", true, "ends at revision 3, and this member at 2").await;
    pods.start(0);
    assert!((50_000_000_000_001..LUA_END).contains(&pods.has_key(0).await));
}

#[tokio::test]
async fn the_hook_rejects_further_files_that_are_missing() {
    let pods = Pods::new();
    std::fs::create_dir_all(pods.path("files/jwt/..data")).unwrap();
    pods.expect(0, "prepare --members=3 --files=files", false, "files.jwt is empty or missing").await;
    std::fs::write(pods.path("files/jwt/key"), "").unwrap();
    pods.expect(0, "prepare --members=3 --files=files", true, "").await;
    let mistyped = "prepare --members=3 --files=files -- --auth-token=jwt,sign-method=HS256,priv-key=files/jwt/typo";
    pods.expect(0, mistyped, false, "cannot use settings.auth-token").await;
}

#[tokio::test]
async fn the_liveness_probe_counts_only_once_the_member_has_responded() {
    let mut pods = Pods::new();
    std::fs::write(pods.path("size"), "1").unwrap();
    pods.expect(0, "found", true, "founded a cluster").await;
    pods.start(0);
    pods.logs(0, "the member votes").await;
    let member = pods.member(0);
    let url = format!("http://{}:{}/livez", pods.host(0), pods.ports[2] + 1);
    // A member that is stopped before the first probe is as silent as one that imports its data.
    for (signal, expected) in [(Signal::STOP, "200"), (Signal::CONT, "200"), (Signal::STOP, "503")] {
        kill_process(member, signal).unwrap();
        if signal == Signal::STOP {
            until_stopped(member).await;
        }
        let output = Command::new("curl").args(["-s", "--noproxy", "*", "-w", "%{http_code}", &url]).output().await;
        assert_eq!(output.unwrap().stdout, expected.as_bytes(), "after {signal:?}");
    }
}

#[test]
fn the_chart_rejects_wrong_values() {
    let output = std::process::Command::new(format!("{}/packaging/tests/helm-values.sh", crate::TOP)).output().unwrap();
    if output.status.code() == Some(77) {
        return println!("skipped: there is no helm or no promtool; run dev/scripts/setup.sh");
    }
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
