//! The flags of a node agent.

use std::net::IpAddr;
use std::path::Path;

use crate::PairFiles;
use crate::builder::builder;

builder! {
    /// Builds the command line of a node agent.
    NodeFlags
}

impl NodeFlags {
    /// Registers the Node under `name`.
    pub fn name(&mut self, name: &str) -> &mut Self {
        self.set("hostname-override", name)
    }

    /// Reports `address` in the Node's status.
    pub fn node_ip(&mut self, address: IpAddr) -> &mut Self {
        self.set("node-ip", &address.to_string())
    }

    /// Connects to the apiserver with this kubeconfig.
    pub fn kubeconfig(&mut self, path: &Path) -> &mut Self {
        self.file("kubeconfig", path)
    }

    /// Reads a KubeletConfiguration.
    pub fn config(&mut self, path: &Path) -> &mut Self {
        self.file("config", path)
    }

    /// Stores the state of pods in `directory`.
    pub fn root_dir(&mut self, directory: &Path) -> &mut Self {
        self.file("root-dir", directory)
    }

    /// Stores the certificates that the agent requests or generates in `directory`.
    pub fn cert_dir(&mut self, directory: &Path) -> &mut Self {
        self.file("cert-dir", directory)
    }

    /// Authenticates client certificates of `ca`.
    pub fn client_ca(&mut self, ca: &Path) -> &mut Self {
        self.file("client-ca-file", ca)
    }

    /// Serves with a given certificate, and authenticates client certificates of `client_ca`.
    pub fn tls(&mut self, serving: &PairFiles, client_ca: &Path) -> &mut Self {
        self.pair("tls-cert-file", "tls-private-key-file", serving).client_ca(client_ca)
    }

    /// Starts even if the machine has swap.
    pub fn allow_swap(&mut self) -> &mut Self {
        self.set("fail-swap-on", "false")
    }

    /// Authenticates bearer tokens, such as those of ServiceAccounts, through the apiserver.
    pub fn token_authentication(&mut self) -> &mut Self {
        self.set("authentication-token-webhook", "true")
    }

    /// Runs without a client rate limit.
    pub fn unthrottled(&mut self) -> &mut Self {
        self.set("kube-api-qps", "0")
    }

    /// [`Self::beside_other_nodes`] and [`Self::unthrottled`].
    pub fn sharing_machine(&mut self, directory: &Path) -> &mut Self {
        self.beside_other_nodes(directory).unthrottled()
    }

    /// One of several nodes on a workstation: files in `directory`, and a free port of 127.0.0.1.
    pub fn beside_other_nodes(&mut self, directory: &Path) -> &mut Self {
        self.root_dir(&directory.join("agent"))
            .file("pod-logs-dir", &directory.join("logs"))
            .set("address", "127.0.0.1")
            .set("port", "0")
            .set("healthz-port", "0")
            .allow_swap()
    }

    /// Simulates containers instead of running them.
    pub fn fake_runtime(&mut self) -> &mut Self {
        self.set("runtime", "fake")
    }

    /// Creates local persistent volumes in `directory`.
    pub fn local_volumes(&mut self, directory: &Path) -> &mut Self {
        self.file("local-volume-dir", directory)
    }

    /// Imports the images of an archive at startup. May be repeated.
    pub fn image_archive(&mut self, path: &Path) -> &mut Self {
        self.file("image-archive", path)
    }
}
