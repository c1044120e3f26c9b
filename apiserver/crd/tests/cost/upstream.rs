//! A kube-apiserver on its own etcd, on loopback, that validates CRDs with dry-run updates.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

const START_TIMEOUT: Duration = Duration::from_secs(180);
const KEY: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/costs.example.com";

/// A child process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The running servers.
pub(crate) struct Upstream {
    apiserver: Process,
    _etcd: Process,
    kubectl: PathBuf,
    etcd_url: String,
    port: u16,
    directory: tempfile::TempDir,
}

impl Upstream {
    /// Starts both servers; `programs` is the directory with kube-apiserver and kubectl.
    pub(crate) fn start(programs: &Path) -> Upstream {
        let directory = tempfile::tempdir().unwrap();
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [client, peer, port] = listeners.map(|listener| listener.local_addr().unwrap().port());
        let [client, peer] = [client, peer].map(|port| format!("http://127.0.0.1:{port}"));
        let spawn = |command: &mut Command, log: &str| {
            let log = std::fs::File::create(directory.path().join(log)).unwrap();
            let child = command.current_dir(&directory).stdout(Stdio::null()).stderr(log).spawn();
            Process(child.unwrap_or_else(|error| panic!("failed to start {command:?}: {error}")))
        };
        let mut etcd = Command::new(std::env::var_os("FAIRLEAD_ETCD_BIN").unwrap_or_else(|| "etcd".into()));
        etcd.args(["--data-dir=etcd", "--unsafe-no-fsync", &format!("--initial-cluster=default={peer}")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        std::fs::write(directory.path().join("tokens"), "secret,admin,1,system:masters\n").unwrap();
        let mut apiserver = Command::new(programs.join("kube-apiserver"));
        apiserver
            .args([format!("--etcd-servers={client}"), format!("--secure-port={port}")])
            .args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"])
            .args(["--cert-dir=.", "--token-auth-file=tokens", "--service-cluster-ip-range=10.0.0.0/24"])
            .args(["--service-account-key-file=apiserver.key", "--service-account-signing-key-file=apiserver.key"])
            .args(["--service-account-issuer=test", "--watch-cache=false"]);
        let (etcd, apiserver) = (spawn(&mut etcd, "etcd.log"), spawn(&mut apiserver, "apiserver.log"));
        let mut upstream =
            Upstream { apiserver, _etcd: etcd, kubectl: programs.join("kubectl"), etcd_url: client, port, directory };
        let started = Instant::now();
        while !upstream.kubectl(&["get", "--raw", "/readyz"]).status.success() {
            if upstream.apiserver.0.try_wait().unwrap().is_some() || started.elapsed() > START_TIMEOUT {
                let log = std::fs::read_to_string(upstream.directory.path().join("apiserver.log")).unwrap();
                panic!("kube-apiserver did not become ready:\n{log}");
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        upstream
    }

    fn kubectl(&self, args: &[&str]) -> Output {
        let mut command = Command::new(&self.kubectl);
        command.current_dir(&self.directory).env("KUBECONFIG", "none").env("HOME", self.directory.path());
        command.arg(format!("--server=https://127.0.0.1:{}", self.port));
        command.args(["--token=secret", "--certificate-authority=apiserver.crt"]).args(args).output().unwrap()
    }

    /// Writes the CRD straight to etcd. Its rules may then use the libraries of the server's own version, such as `sort` in
    /// 1.34; new rules are limited to those of the version before.
    pub(crate) fn store(&self, crd: &Value) {
        let (mut crd, file) = (crd.clone(), self.directory.path().join("stored.json"));
        crd["metadata"]["uid"] = "1".into();
        std::fs::write(&file, crd.to_string()).unwrap();
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.env("ETCDCTL_API", "3").args(["--endpoints", &self.etcd_url, "--command-timeout=60s", "put"]);
        etcdctl.arg(KEY).stdin(std::fs::File::open(file).unwrap());
        let output = etcdctl.output().expect("etcdctl is installed");
        assert!(output.status.success(), "{output:?}");
    }

    /// The validation errors, one on each line, of giving the stored CRD the versions of this one.
    pub(crate) fn validate(&self, crd: &Value) -> String {
        let patch = serde_json::json!({"spec": {"versions": crd["spec"]["versions"]}});
        std::fs::write(self.directory.path().join("patch.json"), patch.to_string()).unwrap();
        let args = ["patch", "crd", "costs.example.com", "--type=merge", "--dry-run=server", "--patch-file=patch.json"];
        let output = self.kubectl(&args);
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() || errors.contains("is invalid"), "{errors}");
        errors
    }
}
