//! Short ways to make pods and containers, and to wait for them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use fairlead_cri::v1::{self, ContainerState, NamespaceMode};
use fairlead_cri::{Error, Labels, Runtime, Stdio};
use tokio::io::{AsyncReadExt, DuplexStream};

use crate::backend::{Backend, IMAGE, Kind, STATE, archive, run};

pub(crate) const PATIENCE: Duration = Duration::from_secs(40);
pub(crate) const IDLE: &str = "exec sleep 10000";

pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, mut check: impl FnMut() -> F) {
    let deadline = Instant::now() + PATIENCE;
    while !check().await {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn shell(script: &str) -> Vec<String> {
    vec!["sh".into(), "-c".into(), script.into()]
}

pub(crate) fn context(config: &mut v1::ContainerConfig) -> &mut v1::LinuxContainerSecurityContext {
    config.linux.get_or_insert_default().security_context.get_or_insert_default()
}

pub(crate) fn pod_context(config: &mut v1::PodSandboxConfig) -> &mut v1::LinuxSandboxSecurityContext {
    config.linux.get_or_insert_default().security_context.get_or_insert_default()
}

/// Streams for exec or attach, and the client's ends of stdin and stdout.
pub(crate) fn streams(tty: bool) -> (Stdio, DuplexStream, DuplexStream) {
    let (stdin, stdout) = (tokio::io::duplex(1024), tokio::io::duplex(1024));
    (
        Stdio { stdin: Some(Box::new(stdin.0)), stdout: Some(Box::new(stdout.0)), tty, ..Stdio::default() },
        stdin.1,
        stdout.1,
    )
}

pub(crate) async fn read_until(stream: &mut DuplexStream, expected: &str) {
    let mut bytes = Vec::new();
    while !String::from_utf8_lossy(&bytes).contains(expected) {
        let count = tokio::time::timeout(PATIENCE, stream.read_buf(&mut bytes)).await;
        assert!(matches!(count, Ok(Ok(1..))), "expected {expected:?} in {:?}", String::from_utf8_lossy(&bytes));
    }
}

pub(crate) struct Pod {
    pub(crate) id: String,
    pub(crate) config: v1::PodSandboxConfig,
}

pub(crate) struct Fixture {
    pub(crate) backend: Arc<Backend>,
    pub(crate) directory: PathBuf,
    name: String,
    counter: AtomicU32,
}

impl Fixture {
    pub(crate) fn new(backend: Arc<Backend>, case: &str) -> Self {
        let name = case.replace("::", "-");
        Self { directory: backend.directory.join(&name), backend, name, counter: AtomicU32::new(0) }
    }

    pub(crate) fn runtime(&self) -> Arc<dyn Runtime> {
        self.backend.runtime()
    }

    fn unique(&self) -> String {
        format!("{}-{}", self.name, self.counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Imports a busybox image with more files.
    pub(crate) async fn import(&self, files: Vec<fairlead_image::ArchiveFile>) -> Option<v1::ImageSpec> {
        let (image, directory) = (format!("fairlead.example/{}:1", self.unique()), &self.backend.directory);
        let path = archive(directory, &image, |image| image.files.extend(files));
        if self.backend.kind == Kind::Containerd {
            run("ctr", &["-a", directory.join("socket").to_str()?, "-n", "k8s.io", "image", "import", &path]).await;
        } else {
            self.backend.close();
            let store = fairlead_image::Store::open(&directory.join(STATE).join("images"), &[]).unwrap();
            store.import(path.as_ref()).unwrap();
            self.backend.open().await;
        }
        eventually("the image", || async { matches!(self.runtime().image_status(&image).await, Ok(Some(_))) }).await;
        Some(v1::ImageSpec { image, ..Default::default() })
    }

    pub(crate) fn pod_config(&self) -> v1::PodSandboxConfig {
        let name = self.unique();
        let mut config = v1::PodSandboxConfig {
            metadata: Some(v1::PodSandboxMetadata {
                name: name.clone(),
                uid: name.clone(),
                namespace: "default".into(),
                attempt: 0,
            }),
            hostname: "pod".into(),
            log_directory: self.directory.display().to_string(),
            labels: Labels::from([("pod".into(), name.clone())]),
            linux: Some(v1::LinuxPodSandboxConfig {
                cgroup_parent: format!("/kubepods/pod{name}"),
                ..Default::default()
            }),
            ..Default::default()
        };
        pod_context(&mut config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Container);
        config
    }

    pub(crate) async fn pod_with(&self, change: impl FnOnce(&mut v1::PodSandboxConfig)) -> Pod {
        let mut config = self.pod_config();
        change(&mut config);
        Pod { id: self.runtime().run_sandbox(&config, "").await.unwrap(), config }
    }

    pub(crate) async fn pod(&self) -> Pod {
        self.pod_with(|_| {}).await
    }

    pub(crate) async fn create(
        &self,
        pod: &Pod,
        script: &str,
        change: impl FnOnce(&mut v1::ContainerConfig),
    ) -> Result<String, Error> {
        let name = self.unique();
        let mut config = v1::ContainerConfig {
            metadata: Some(v1::ContainerMetadata { name: name.clone(), attempt: 0 }),
            image: Some(v1::ImageSpec { image: IMAGE.into(), ..Default::default() }),
            command: shell(script),
            labels: pod.config.labels.clone(),
            log_path: format!("{name}.log"),
            ..Default::default()
        };
        context(&mut config).namespace_options = pod_context(&mut pod.config.clone()).namespace_options.clone();
        change(&mut config);
        self.runtime().create_container(&pod.id, &config, &pod.config).await
    }

    pub(crate) async fn start_with(
        &self,
        pod: &Pod,
        script: &str,
        change: impl FnOnce(&mut v1::ContainerConfig),
    ) -> String {
        let id = self.create(pod, script, change).await.unwrap();
        self.runtime().start_container(&id).await.unwrap();
        id
    }

    pub(crate) async fn start(&self, pod: &Pod, script: &str) -> String {
        self.start_with(pod, script, |_| {}).await
    }

    pub(crate) async fn status(&self, id: &str) -> v1::ContainerStatus {
        self.runtime().container_status(id).await.unwrap()
    }

    pub(crate) async fn exited(&self, id: &str) -> v1::ContainerStatus {
        eventually("the container's exit", || async {
            self.status(id).await.state() == ContainerState::ContainerExited
        })
        .await;
        self.status(id).await
    }

    /// The log's entries without their times.
    pub(crate) async fn log(&self, id: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.status(id).await.log_path).unwrap_or_default();
        let entries = text.lines().filter_map(|line| line.split_once(' '));
        entries
            .inspect(|(time, _)| _ = time.parse::<jiff::Timestamp>().unwrap())
            .map(|(_, entry)| entry.to_owned())
            .collect()
    }

    pub(crate) async fn logged(&self, id: &str, line: &str) {
        eventually(line, || async { self.log(id).await.contains(&format!("stdout F {line}")) }).await;
    }

    /// Runs a script to its end, and returns its output as one line.
    pub(crate) async fn output(
        &self,
        pod: &Pod,
        script: &str,
        change: impl FnOnce(&mut v1::ContainerConfig),
    ) -> String {
        let id = self.start_with(pod, &format!("{script}; echo end"), change).await;
        self.logged(&id, "end").await;
        let log = self.log(&id).await;
        let words: Vec<_> =
            log.iter().filter_map(|entry| entry.strip_prefix("stdout F ")).flat_map(str::split_whitespace).collect();
        words[..words.len() - 1].join(" ")
    }

    pub(crate) async fn exec(&self, id: &str, script: &str) -> String {
        let response = self.runtime().exec_sync(id, &shell(script), PATIENCE).await.unwrap();
        String::from_utf8_lossy(&response.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    pub(crate) async fn address(&self, pod: &Pod) -> String {
        self.runtime().sandbox_status(&pod.id).await.unwrap().network.unwrap().ip
    }

    /// A directory that any user may write to, and its mount at `target`.
    pub(crate) fn volume(&self, target: &str) -> (PathBuf, v1::Mount) {
        let path = self.directory.join(self.unique());
        std::fs::create_dir_all(&path).unwrap();
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
        (
            path.clone(),
            v1::Mount { container_path: target.into(), host_path: path.display().to_string(), ..Default::default() },
        )
    }
}
