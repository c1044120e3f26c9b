//! The flags of a controller manager, a cloud controller manager or a scheduler.

use std::path::Path;

use crate::builder::builder;

builder! {
    /// Builds the command line of a controller manager, a cloud controller manager or a scheduler.
    ManagerFlags
}

impl ManagerFlags {
    /// Connects to the apiserver with this kubeconfig.
    pub fn kubeconfig(&mut self, path: &Path) -> &mut Self {
        self.file("kubeconfig", path)
    }

    /// Serves health and metrics on 127.0.0.1 only.
    pub fn bind_loopback(&mut self) -> &mut Self {
        self.set("bind-address", "127.0.0.1")
    }

    /// Serves metrics to the holders of tokens, and of certificates of `client_ca`, that the apiserver authorizes.
    pub fn delegated_auth(&mut self, kubeconfig: &Path, client_ca: &Path) -> &mut Self {
        self.file("authentication-kubeconfig", kubeconfig)
            .file("authorization-kubeconfig", kubeconfig)
            .file("client-ca-file", client_ca)
    }

    /// Runs each controller under a ServiceAccount of its own. Only for a controller manager.
    pub fn separate_identities(&mut self) -> &mut Self {
        self.set("use-service-account-credentials", "true")
    }

    /// Serves neither health nor metrics, so that several replicas can share a machine.
    pub fn without_port(&mut self) -> &mut Self {
        self.set("secure-port", "0")
    }

    /// Runs without leader election and without a client rate limit.
    pub fn single_unthrottled(&mut self) -> &mut Self {
        self.set("leader-elect", "false").set("kube-api-qps", "-1")
    }

    /// Publishes `ca.crt` of the directory `pki` in each namespace. Only for a controller manager.
    pub fn root_ca(&mut self, pki: &Path) -> &mut Self {
        self.file("root-ca-file", &pki.join("ca.crt"))
    }

    /// Like [`Self::root_ca`], and signs the tokens in Secrets with `sa.key`.
    pub fn service_accounts(&mut self, pki: &Path) -> &mut Self {
        self.root_ca(pki).file("service-account-private-key-file", &pki.join("sa.key"))
    }

    /// Runs the controllers for bootstrap tokens, and allocates a pod CIDR to each node. Only for a controller manager.
    pub fn joining_nodes(&mut self) -> &mut Self {
        self.set("controllers", "*,bootstrapsigner,tokencleaner").set("allocate-node-cidrs", "true")
    }

    /// Runs only the controllers that a federation's hub needs: none that creates pods. Use it in place of [`Self::joining_nodes`].
    pub fn federation_hub(&mut self) -> &mut Self {
        let names = "namespace garbage-collector serviceaccount serviceaccount-token root-ca-certificate-publisher \
            clusterrole-aggregation validatingadmissionpolicy-status persistentvolume-protection persistentvolumeclaim-protection \
            volumeattributesclass-protection service-cidr resourcequota ttl-after-finished bootstrap-signer token-cleaner \
            certificatesigningrequest-signing certificatesigningrequest-cleaner storage-version-migrator";
        self.set("controllers", &Vec::from_iter(names.split(' ').map(|name| format!("{name}-controller"))).join(","))
    }

    /// The range of all pods' addresses. Not for a scheduler.
    pub fn cluster_cidr(&mut self, cidr: &str) -> &mut Self {
        self.set("cluster-cidr", cidr)
    }

    /// The range of all Services' addresses. Not for a scheduler.
    pub fn service_cidr(&mut self, cidr: &str) -> &mut Self {
        self.set("service-cluster-ip-range", cidr)
    }
}
