//! A cluster as kubeadm lays it out: certificates, kubeconfigs, and the command lines of its control plane.
//!
//! kubeadm writes manifests of static pods; their commands are run as they stand, as processes of this machine. So whoever runs
//! `kube-apiserver` here is given exactly the flags that it gets in a cluster of kubeadm's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use fairlead_chaos_tests::cluster::process::Port;
use serde_json::Value;

/// Where kubeadm takes the kubeconfigs to be.
const ETC: &str = "/etc/kubernetes";
/// kubeadm wants an address that others can reach; nobody goes to this one.
const ADVERTISED: &str = "192.0.2.1";
/// By which a node may join.
pub(crate) const TOKEN: &str = "abcdef.0123456789abcdef";

/// See above.
pub(crate) struct Layout {
    programs: PathBuf,
    folder: PathBuf,
    port: Port,
}

impl Layout {
    /// Makes all its files in `folder`, for a store with these end-points.
    pub(crate) fn make(programs: &Path, folder: &Path, stores: &[String]) -> anyhow::Result<Layout> {
        let layout = Layout { programs: programs.to_owned(), folder: folder.to_owned(), port: Port::reserve()? };
        fs::create_dir_all(folder)?;
        fs::write(layout.file("kubeadm.yaml"), layout.settings(stores))?;
        layout.phase("certs all")?;
        layout.phase(&format!("kubeconfig all --kubeconfig-dir={}", folder.display()))?;
        layout.phase("control-plane all --dry-run")?;
        let there = format!("https://{ADVERTISED}");
        for name in ["controller-manager.conf", "scheduler.conf", "kubelet.conf"] {
            let text = fs::read_to_string(layout.file(name))?;
            fs::write(layout.file(name), text.replace(&there, "https://127.0.0.1"))?;
        }
        Ok(layout)
    }

    /// What `kubeadm init` is told. Metrics are not served: their ports are the same for everybody.
    fn settings(&self, stores: &[String]) -> String {
        let (folder, port) = (self.folder.display(), self.port.address().port());
        let quiet = "{name: secure-port, value: '0'}";
        format!(
            "apiVersion: kubeadm.k8s.io/v1beta4\n\
             kind: InitConfiguration\n\
             localAPIEndpoint: {{advertiseAddress: {ADVERTISED}, bindPort: {port}}}\n\
             nodeRegistration: {{name: n1, criSocket: 'unix:///run/containerd/containerd.sock'}}\n\
             bootstrapTokens: [{{token: {TOKEN}}}]\n\
             ---\n\
             apiVersion: kubeadm.k8s.io/v1beta4\n\
             kind: ClusterConfiguration\n\
             kubernetesVersion: v1.34.3\n\
             controlPlaneEndpoint: 127.0.0.1:{port}\n\
             certificatesDir: {folder}/pki\n\
             networking: {{serviceSubnet: 10.0.0.0/24, podSubnet: 10.244.0.0/16}}\n\
             etcd: {{external: {{endpoints: ['{}']}}}}\n\
             apiServer: {{certSANs: [127.0.0.1, localhost], extraArgs: [{{name: bind-address, value: 127.0.0.1}}]}}\n\
             controllerManager: {{extraArgs: [{quiet}, {{name: flex-volume-plugin-dir, value: {folder}/volumes}}]}}\n\
             scheduler: {{extraArgs: [{quiet}]}}\n",
            stores.join("', '")
        )
    }

    /// The folder of upstream's programs.
    pub(crate) fn programs(&self) -> &Path {
        &self.programs
    }

    /// A file of this cluster's.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The kubeconfig of somebody who may do everything.
    pub(crate) fn admin(&self) -> PathBuf {
        self.file("super-admin.conf")
    }

    /// Runs a phase of `kubeadm init`.
    pub(crate) fn phase(&self, words: &str) -> anyhow::Result<()> {
        let output = Command::new(self.programs.join("kubeadm"))
            .args(["init", "phase"])
            .args(words.split(' '))
            .arg("--config")
            .arg(self.file("kubeadm.yaml"))
            .env("KUBEADM_INIT_DRYRUN_DIR", self.file("manifests"))
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kubeadm init phase {words}: {said}");
        Ok(())
    }

    /// Where the apiserver of the manifest serves.
    pub(crate) fn url(&self) -> String {
        format!("https://{}", self.port.address())
    }

    /// Runs upstream's kubectl as the administrator; what it says.
    pub(crate) fn kubectl(&self, server: &str, words: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.args(["--server", server, "--kubeconfig"]).arg(self.admin()).args(words).env("HOME", &self.folder);
        let output = command.output()?;
        ensure!(output.status.success(), "kubectl {words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// What runs a part of the control plane, as its manifest says; with `ours`, that program and these words in place of upstream's.
    pub(crate) fn command(&self, part: &str, ours: Option<(&Path, &str)>) -> anyhow::Result<Command> {
        let manifest = fs::read_to_string(self.file(&format!("manifests/{part}.yaml")))?;
        let manifest: Value = serde_json::from_slice(&fairlead_api::yaml::to_json(manifest.as_bytes())?.json)?;
        let words = manifest["spec"]["containers"][0]["command"].as_array().context("a manifest without a command")?;
        let words = words.iter().filter_map(Value::as_str);
        let words = words.map(|word| word.replace(ETC, &self.folder.display().to_string())).skip(1);
        let mut command = match ours {
            Some((program, role)) => {
                let mut command = Command::new(program);
                command.arg(role);
                command
            }
            None => Command::new(self.programs.join(part)),
        };
        command.args(words);
        Ok(command)
    }
}
