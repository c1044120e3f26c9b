//! Upstream's kubelet on this machine: by a token it gets a certificate, registers its node and runs pods in containerd.
//!
//! Everything of it is in namespaces of its own (`node.sh`) and ends with it. Pods share the host's network.

use std::process::Command;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Port, Supervised};

use super::layout::TOKEN;
use super::stage::Stage;

/// What it runs in.
const WRAPPER: [&str; 8] = [
    "--mount",
    "--pid",
    "--fork",
    "--mount-proc",
    "--kill-child",
    "--propagation",
    "private",
    "../e2e/upstream/node.sh",
];
/// What it takes beside upstream's programs.
const NEEDS: [&str; 5] = ["containerd", "ctr", "runc", "busybox", "unshare"];
const JOINED_WITHIN: Duration = Duration::from_secs(120);
/// Removes cgroups as soon as the last process in them is gone.
const CLEAN: &str = r#"for _ in $(seq 200); do
    ls -d /sys/fs/cgroup/*/"$0" >/dev/null 2>&1 || exit 0
    find /sys/fs/cgroup/*/"$0" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.05
done"#;

/// Why there can be no node here.
pub(crate) fn obstacle() -> Option<String> {
    let is_there =
        |program: &str| Command::new("which").arg(program).output().is_ok_and(|found| found.status.success());
    let root = rustix::process::geteuid().is_root();
    let missing = NEEDS.into_iter().filter(|program| !is_there(program)).collect::<Vec<_>>().join(", ");
    match (root, missing.is_empty()) {
        (false, _) => Some("a kubelet must be root".to_owned()),
        (true, false) => Some(format!("no {missing} (Debian: containerd, runc, busybox-static)")),
        (true, true) => None,
    }
}

/// A kubelet that has joined. Dropped, it is gone with its pods.
pub(crate) struct Node {
    pub(crate) process: Supervised,
    group: String,
    _port: Port,
}

impl Node {
    /// Starts it as `n1`, and returns when it has registered its node.
    pub(crate) async fn join(stage: &Stage) -> anyhow::Result<Node> {
        let port = Port::reserve()?;
        let number = port.address().port();
        let (layout, group) = (&stage.layout, format!("fairlead-{number}"));
        let (folder, authority) = (layout.file("node"), layout.file("pki/ca.crt"));
        std::fs::create_dir_all(&folder)?;
        let (pods, authority) = (folder.display(), authority.display());
        let settings = format!(
            "apiVersion: kubelet.config.k8s.io/v1beta1\n\
             kind: KubeletConfiguration\n\
             address: 127.0.0.1\n\
             port: {number}\n\
             healthzPort: 0\n\
             authentication: {{x509: {{clientCAFile: {authority}}}}}\n\
             cgroupDriver: cgroupfs\n\
             cgroupRoot: {group}\n\
             containerRuntimeEndpoint: unix:///run/containerd/containerd.sock\n\
             enforceNodeAllocatable: []\n\
             evictionHard: {{}}\n\
             failSwapOn: false\n\
             makeIPTablesUtilChains: false\n\
             podLogsDir: {pods}/logs\n\
             resolvConf: ''\n\
             rotateCertificates: true\n\
             volumePluginDir: {pods}/volumes\n"
        );
        std::fs::write(folder.join("kubelet.yaml"), settings)?;
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: join\n\
             clusters: [{{name: join, cluster: {{server: '{}', certificate-authority: {authority}}}}}]\n\
             users: [{{name: join, user: {{token: {TOKEN}}}}}]\n\
             contexts: [{{name: join, context: {{cluster: join, user: join}}}}]\n",
            layout.url()
        );
        std::fs::write(folder.join("bootstrap.conf"), kubeconfig)?;
        let process = stage.cluster.beside("kubelet", "Successfully registered node", JOINED_WITHIN);
        let mut command = Command::new("unshare");
        command.args(WRAPPER).arg(&folder).arg(layout.programs());
        let node = Node { process, group, _port: port };
        node.process.spawn(command, None)?;
        node.process.ready().await?;
        Ok(node)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Where that fails it has ended before.
        let _gone = self.process.kill_now();
        let _cleaned = Command::new("bash").args(["-c", CLEAN, &self.group]).status();
    }
}
