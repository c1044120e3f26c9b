//! Starts the runtimes under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use fairlead_cri::{Labels, Runtime};
use fairlead_image::{ArchiveFile, ArchiveImage, busybox_files, write_archive};
use fairlead_runtime::{Embedded, Settings};
use tokio::process::{Child, Command};

use crate::fixture::eventually;

pub(crate) const STATE: &str = "state, with: odd characters";
pub(crate) const IMAGE: &str = "fairlead.example/busybox:1";
const PAUSE_IMAGE: &str = "fairlead.example/pause:1";
const CNI_PLUGINS: &str = "/usr/lib/cni";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Fake,
    Embedded,
    Containerd,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fake => "fake",
            Self::Embedded => "embedded",
            Self::Containerd => "containerd",
        }
    }
}

pub(crate) fn search_path() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

pub(crate) fn program(name: &str) -> Result<PathBuf, String> {
    std::env::split_paths(&search_path())
        .map(|directory| directory.join(name))
        .find(|path| path.exists())
        .ok_or(format!("{name} is not installed"))
}

pub(crate) fn prerequisites(case: &str) -> Result<(), String> {
    if case.ends_with("pull_from_registry") {
        program("skopeo").and(program("docker-registry")).map(drop)
    } else if case.contains("host_port") {
        program("nft").map(drop)
    } else if case.contains("calls_newer") || case.contains("keyring") {
        program("/usr/bin/perl").map(drop)
    } else if case.contains("cgroup_v2") && !crate::isolation::is_unified() {
        Err("this machine has cgroup v1".into())
    } else if case.contains("apparmor") {
        fs::read("/sys/kernel/security/apparmor/profiles").map_err(|_| "AppArmor is not enabled")?;
        program("apparmor_parser").map(drop)
    } else {
        Ok(())
    }
}

pub(crate) async fn run(program: &str, args: &[&str]) {
    let output = Command::new(program).args(args).output().await.unwrap();
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
}

pub(crate) fn daemon(program: &str, args: &[&str]) -> Child {
    Command::new(program).args(args).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

/// Writes a busybox image, and returns the archive's path.
pub(crate) fn archive(directory: &Path, name: &str, change: impl FnOnce(&mut ArchiveImage)) -> String {
    let mut image = ArchiveImage::new(name, busybox_files(&program("busybox").unwrap()).unwrap());
    image.files.push(ArchiveFile::file("etc/group", 0o644, "root:x:0:\nlogs:x:7:nobody\nnogroup:x:65534:\n"));
    image.env = vec!["PATH=/bin".into(), "FROM_IMAGE=image".into(), "OVERRIDDEN=image".into()];
    change(&mut image);
    let path = directory.join(name.replace(['/', ':'], "-"));
    write_archive(&path, &image).unwrap();
    path.display().to_string()
}

pub(crate) async fn open_embedded(directory: &Path) -> Embedded {
    let mut settings = Settings::default();
    settings.state_dir = directory.join(STATE);
    settings.run_dir = run_directory(directory);
    settings.shim_command = vec![std::env::current_exe().unwrap().into(), "@shim".into()];
    settings.image_archives = vec![archive(directory, IMAGE, |_| {}).into()];
    Embedded::open(settings).await.unwrap()
}

/// Longer than a socket's address may be.
pub(crate) fn run_directory(directory: &Path) -> PathBuf {
    directory.join("run".repeat(40))
}

async fn start_containerd(directory: &Path) -> Child {
    let base = directory.display();
    let config = format!(
        r#"version = 2
root = "{base}/root"
state = "{base}/run"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc.address = "{base}/socket"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{CNI_PLUGINS}", conf_dir = "{base}/cni" }}
"#
    );
    let ipam = serde_json::json!({"type": "host-local", "subnet": "100.64.2.0/24", "routes": [{"dst": "0.0.0.0/0"}]});
    let network = serde_json::json!({"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isGateway": true, "ipam": ipam}]});
    fs::create_dir(directory.join("cni")).unwrap();
    fs::write(directory.join("cni/pods.conflist"), network.to_string()).unwrap();
    fs::write(directory.join("config.toml"), config).unwrap();
    let child = daemon("containerd", &["--config", &format!("{base}/config.toml")]);
    let socket = format!("{base}/socket");
    eventually("containerd's socket", || async { Path::new(&socket).exists() }).await;
    let pause = archive(directory, PAUSE_IMAGE, |image| image.entrypoint = vec!["sleep".into(), "100000".into()]);
    for path in [pause, archive(directory, IMAGE, |_| {})] {
        run("ctr", &["-a", &socket, "-n", "k8s.io", "image", "import", &path]).await;
    }
    child
}

pub(crate) struct Backend {
    pub(crate) kind: Kind,
    pub(crate) directory: PathBuf,
    runtime: Mutex<Option<Arc<dyn Runtime>>>,
    _daemon: Option<Child>,
}

impl Backend {
    /// The error is the reason to skip its cases.
    pub(crate) async fn start(kind: Kind, scratch: Result<&Path, String>) -> Result<Arc<Self>, String> {
        let directory = if kind == Kind::Fake { PathBuf::new() } else { scratch?.join(kind.name()) };
        fs::create_dir_all(&directory).unwrap();
        let mut daemon = None;
        if kind == Kind::Containerd {
            program("containerd")
                .and(program("ctr"))
                .and(program("runc"))
                .and(program(&format!("{CNI_PLUGINS}/bridge")))?;
            daemon = Some(start_containerd(&directory).await);
        }
        let backend = Arc::new(Self { kind, directory, runtime: Mutex::default(), _daemon: daemon });
        backend.open().await;
        let runtime = backend.runtime();
        if kind == Kind::Fake {
            runtime.pull_image(IMAGE, None).await.unwrap();
        }
        for image in [IMAGE].into_iter().chain((kind == Kind::Containerd).then_some(PAUSE_IMAGE)) {
            eventually("the image", || async { matches!(runtime.image_status(image).await, Ok(Some(_))) }).await;
        }
        Ok(backend)
    }

    pub(crate) fn runtime(&self) -> Arc<dyn Runtime> {
        self.runtime.lock().unwrap().clone().unwrap()
    }

    pub(crate) fn close(&self) {
        *self.runtime.lock().unwrap() = None;
    }

    pub(crate) async fn open(&self) {
        let runtime: Arc<dyn Runtime> = match self.kind {
            Kind::Fake => Arc::new(fairlead_fake::FakeRuntime::new()),
            Kind::Embedded => Arc::new(open_embedded(&self.directory).await),
            Kind::Containerd => Arc::new(fairlead_remote::Remote::connect(self.directory.join("socket"))),
        };
        let cidrs = if self.kind == Kind::Embedded { "100.64.1.0/24,fd00:1::/64" } else { "100.64.2.0/24" };
        eventually("the runtime", || async { runtime.version().await.is_ok() }).await;
        runtime.set_pod_cidrs(cidrs).await.unwrap();
        *self.runtime.lock().unwrap() = Some(runtime);
    }

    pub(crate) async fn remove_pods(self: Arc<Self>) {
        if self.runtime.lock().unwrap().is_none() {
            self.open().await;
        }
        let runtime = self.runtime();
        for sandbox in runtime.list_sandboxes(&Labels::new()).await.unwrap() {
            // containerd 1.6 fails this if a container exits at the same moment.
            eventually("the sandbox to stop", || async { runtime.stop_sandbox(&sandbox.id).await.is_ok() }).await;
            runtime.remove_sandbox(&sandbox.id).await.unwrap();
        }
        assert_eq!(runtime.list_containers(&Labels::new()).await.unwrap(), []);
    }
}
