//! Every command that builds a new `member` keeps the disk that a link or a mount point has chosen, or refuses with advice that works.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::kv;
use fairlead_test_support::migration::{Server, fairlead, output};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rustix::process::Signal;
use tokio::process::Command;

use super::directories::start_all;
use super::real_etcd;

const INSIDE: &str = "FAIRLEAD_IN_MOUNT_NAMESPACE";

/// Runs the test again in a mount namespace of its own, unless this is that run. Returns etcd to that one.
fn in_own_namespace(test: &str) -> Option<Target> {
    let etcd = real_etcd()?;
    if std::env::var_os(INSIDE).is_some() {
        return Some(etcd);
    }
    let unshare = || {
        let mut command = std::process::Command::new("unshare");
        command.args(["--mount", "--propagation=private"]);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        fairlead_dev::skip!("no mount namespace can be created here");
        return None;
    }
    let name = format!("{}::{test}", module_path!().split_once("::").unwrap().1);
    let mut command = unshare();
    let ran = command.arg(std::env::current_exe().unwrap()).args(["--exact", &name]).env(INSIDE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success() && said.contains(" 1 passed"), "{said}");
    None
}

async fn shell(server: &Server, script: &str) {
    output(Command::new("sh").args(["-ec", script]).current_dir(server.path(""))).await.unwrap();
}

async fn run(server: &Server, args: &str) -> Result<String, String> {
    output(Command::new(crate::PROGRAM).args(args.split_whitespace()).current_dir(server.path(""))).await
}

/// The inode and the size of everything in `path`, which is not followed if it is a link.
fn tree(path: &Path) -> BTreeMap<PathBuf, (u64, u64)> {
    let Ok(status) = path.symlink_metadata() else { return BTreeMap::new() };
    let below = status.is_dir().then(|| fs::read_dir(path).unwrap()).into_iter().flatten();
    let mut found: BTreeMap<_, _> = below.flat_map(|entry| tree(&entry.unwrap().path())).collect();
    found.insert(path.to_owned(), (status.ino(), if status.is_file() { status.len() } else { 0 }));
    found
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Import,
    GoBack,
    Replace,
}

/// A member whose `path` is on the disk that the directory `disk` stands for.
struct Machine {
    server: Server,
    path: &'static str,
    is_mounted: bool,
    wal_dir: Option<String>,
}

impl Machine {
    async fn attach(&self) {
        let (path, disk) = (self.path, self.server.path("disk"));
        if self.is_mounted {
            let create = if disk.is_dir() { "mkdir -p" } else { "touch" };
            shell(&self.server, &format!("{create} {path}; mount --bind disk {path}")).await;
        } else if !self.server.path(path).exists() {
            symlink(disk, self.server.path(path)).unwrap();
        }
    }

    async fn detach(&self) {
        if self.is_mounted {
            shell(&self.server, &format!("umount {}", self.path)).await;
        }
    }

    async fn move_to_disk(&self) {
        fs::rename(self.server.path(self.path), self.server.path("disk")).unwrap();
        self.attach().await;
    }

    fn directories(&self) -> String {
        format!("--data-dir=data{}", self.wal_dir.as_ref().map(|it| format!(" --wal-dir={it}")).unwrap_or_default())
    }

    fn set_wal_dir(&mut self, path: &str) {
        self.server.flags += &format!(" --wal-dir={path}");
        self.wal_dir = Some(path.to_owned());
    }

    /// A refusal must leave the files as they are.
    async fn try_to(&mut self, action: Action) -> Result<(), String> {
        let files = |server: &Server| ["data", "wal", "disk"].map(|name| tree(&server.path(name)));
        let (before, directories, server) = (files(&self.server), self.directories(), &mut self.server);
        let result = match action {
            Action::Import => server.try_start(&fairlead()).await,
            Action::Replace => {
                let flags = format!("{} {directories}", server.flags.split(" --wal-dir").next().unwrap());
                let flags = flags.replacen("--data-dir=data ", "", 1);
                run(server, &format!("snapshot restore saved.db --replace --initial-cluster-token=new {flags}"))
                    .await
                    .map(drop)
            }
            Action::GoBack => {
                server.start(&fairlead()).await;
                let fenced = run(server, &format!("back-to-etcd --yes --endpoints={}", server.url())).await;
                if fenced.is_err() {
                    server.client().put(kv::put("/not-fenced", "")).await.unwrap();
                }
                server.stop(Signal::KILL).await;
                fenced?;
                run(server, &format!("back-to-etcd {directories}")).await.unwrap();
                return Ok(());
            }
        };
        match &result {
            Ok(()) if action == Action::Import => server.stop(Signal::KILL).await,
            Ok(()) => {}
            Err(refusal) => assert_eq!(files(server), before, "{refusal}"),
        }
        result
    }

    async fn follow(&mut self, advice: &str) {
        if advice.contains("put the whole data directory on that disk") {
            self.detach().await;
            shell(&self.server, &format!("rm -d {0}; mv disk {0}", self.path)).await;
            self.path = "data";
            self.move_to_disk().await;
        } else if advice.contains("mount that disk outside of `member` instead") {
            self.detach().await;
            self.path = "elsewhere";
            self.attach().await;
            self.set_wal_dir("elsewhere");
        } else {
            let (_, path) = advice.rsplit_once("set wal-dir, or --wal-dir, to ").unwrap_or_else(|| panic!("{advice}"));
            self.set_wal_dir(path.lines().next().unwrap());
            if self.path.starts_with("data/") {
                self.path = "disk";
            }
        }
    }
}

async fn keeps_the_disk(etcd: &Target, (action, path, is_mounted): (Action, &'static str, bool)) {
    eprintln!("{action:?} with {path} as a {}", if is_mounted { "mount point" } else { "link" });
    let mut machine = Machine { server: Server::alone(), path, is_mounted, wal_dir: None };
    if path == "wal" {
        machine.set_wal_dir("wal");
    }
    let ours = fairlead();
    machine.server.start(if action == Action::Import { etcd } else { &ours }).await;
    machine.server.client().put(kv::put("/k", "")).await.unwrap();
    if action == Action::Replace {
        machine.server.save("").await;
    }
    machine.server.stop(Signal::KILL).await;
    machine.move_to_disk().await;

    if let Err(refusal) = machine.try_to(action).await {
        machine.follow(&refusal).await;
        machine.try_to(action).await.unwrap();
    }
    let (next, log, state) = if action == Action::GoBack { (etcd, "wal", "snap") } else { (&ours, "log", "state") };
    let live = match path.ends_with("wal") || path.ends_with("log") {
        true => machine.wal_dir.clone().unwrap_or_else(|| format!("data/member/{log}")),
        false => format!("data/member/{state}"),
    };
    let inode = machine.server.path(&live).metadata().unwrap().ino();
    assert!(tree(&machine.server.path("disk")).values().any(|it| it.0 == inode), "{live} has left its disk");

    // As a reboot does.
    machine.detach().await;
    machine.attach().await;
    machine.server.start(next).await;
    assert_eq!(machine.server.client().range(kv::key("/k")).await.unwrap().count, 1);
    machine.server.stop(Signal::KILL).await;
    machine.detach().await;
}

#[tokio::test]
async fn generated_layouts_keep_their_disk_or_are_refused() {
    let Some(etcd) = in_own_namespace("generated_layouts_keep_their_disk_or_are_refused") else { return };
    let mut cases = Vec::new();
    for action in [Action::Import, Action::GoBack, Action::Replace] {
        let own = match action {
            Action::Import => ["data/member/wal", "data/member/snap/db"],
            _ => ["data/member/log", "data/member/state"],
        };
        for path in ["data", "wal", "data/member", "data/member/snap"].into_iter().chain(own) {
            cases.extend([(action, path, false), (action, path, true)]);
        }
    }
    cases.shuffle(&mut StdRng::seed_from_u64(1));
    for seed in super::seeds(4, cases.len() as u64) {
        keeps_the_disk(&etcd, cases[seed as usize % cases.len()]).await;
    }
}

#[tokio::test]
async fn a_mounted_wal_is_refused_while_etcd_runs_and_opens_after_an_earlier_import() {
    let Some(etcd) = in_own_namespace("a_mounted_wal_is_refused_while_etcd_runs_and_opens_after_an_earlier_import")
    else {
        return;
    };
    keeps_the_disk(&etcd, (Action::Import, "data/member/wal", true)).await;

    let mut machine = Machine { server: Server::alone(), path: "data/member/wal", is_mounted: true, wal_dir: None };
    machine.server.start(&etcd).await;
    machine.server.client().put(kv::put("/k", "")).await.unwrap();
    machine.server.stop(Signal::KILL).await;
    machine.move_to_disk().await;
    machine.server.start(&etcd).await;
    shell(&machine.server, "mkdir twice; mount --bind disk twice").await;
    for flags in ["", "--wal-dir=data/member/wal", "--wal-dir=twice"] {
        let refusal = run(&machine.server, &format!("import-ahead --data-dir=data {flags}")).await.unwrap_err();
        assert!(refusal.contains("mount that disk outside"), "{refusal}");
    }
    machine.server.stop(Signal::KILL).await;

    // What the import of 0.5.0 and a reboot have left.
    shell(&machine.server, "umount twice data/member/wal; cp -a disk/. data/member/wal").await;
    machine.try_to(Action::Import).await.unwrap();
    machine.attach().await;
    let mut doctor = Command::new(crate::PROGRAM);
    doctor.args(["doctor", "--data-dir=data"]).current_dir(machine.server.path(""));
    let report = String::from_utf8(doctor.output().await.unwrap().stdout).unwrap();
    assert!(report.contains("the Raft log is not on this disk"), "{report}");
    assert!(machine.try_to(Action::GoBack).await.unwrap_err().contains("member/wal is a mount point"));
    assert!(machine.server.log().contains("replacing its files with those of member/log"));

    machine.follow("mount that disk outside of `member` instead").await;
    shell(&machine.server, "rm elsewhere/*; mv data/member/log/* elsewhere").await;
    machine.try_to(Action::GoBack).await.unwrap();
    machine.server.start(&etcd).await;
    assert_eq!(machine.server.client().range(kv::key("/k")).await.unwrap().count, 1);
    machine.server.stop(Signal::KILL).await;
    machine.detach().await;
}

#[tokio::test]
async fn a_disk_in_the_place_of_the_state_ahead_keeps_its_files() {
    let Some(etcd) = in_own_namespace("a_disk_in_the_place_of_the_state_ahead_keeps_its_files") else { return };
    for (path, is_mounted) in
        [("data/member.ahead", true), ("data/member.ahead", false), ("data/member.ahead/state", true)]
    {
        let mut machine = Machine { server: Server::alone(), path, is_mounted, wal_dir: None };
        machine.server.start(&etcd).await;
        machine.server.client().put(kv::put("/k", "")).await.unwrap();
        shell(&machine.server, "mkdir -p disk/state; echo mine > disk/state/CURRENT; echo mine > disk/notes").await;
        machine.attach().await;
        let files = tree(&machine.server.path("disk"));
        let refusal = run(&machine.server, "import-ahead --data-dir=data").await.unwrap_err();
        assert!(refusal.contains("unmount it, or remove the link"), "{refusal}");
        machine.server.stop(Signal::KILL).await;

        // The import does without it, and so does every later start.
        for _ in 0..2 {
            machine.server.start(&fairlead()).await;
            assert_eq!(machine.server.client().range(kv::key("/k")).await.unwrap().count, 1);
            machine.server.stop(Signal::KILL).await;
        }
        assert_eq!(tree(&machine.server.path("disk")), files, "{path}");
        machine.detach().await;
    }
}

#[tokio::test]
async fn a_repair_refuses_a_linked_log_before_it_changes_the_members() {
    let mut servers = Server::cluster(3);
    start_all(&mut servers, &fairlead()).await;
    let client = servers[0].client();
    servers[2].client().put(kv::put("/k", "")).await.unwrap();
    let mut machine = Machine { server: servers.remove(2), path: "data/member/log", is_mounted: false, wal_dir: None };
    machine.server.stop(Signal::TERM).await;
    machine.move_to_disk().await;
    let ids = async || Vec::from_iter(client.member_list(true).await.unwrap().members.iter().map(|it| it.id));
    let repair = |machine: &Machine| {
        format!("member repair --force --no-wait --endpoints={} {}", servers[0].url(), machine.directories())
    };
    let before = ids().await;
    let refusal = run(&machine.server, &repair(&machine)).await.unwrap_err();
    assert_eq!(ids().await, before, "{refusal}");
    machine.follow(&refusal).await;
    run(&machine.server, &repair(&machine)).await.unwrap();
    machine.server.start(&fairlead()).await;
    assert!(machine.server.path("disk/OWNER").exists() && !machine.server.path("data/member/log").exists());
}
