//! The flags of an apiserver.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::PairFiles;
use crate::builder::builder;

builder! {
    /// Builds the command line of an apiserver.
    ApiserverFlags
}

impl ApiserverFlags {
    /// Listens on `address`, at the default port.
    pub fn bind(&mut self, address: IpAddr) -> &mut Self {
        self.set("bind-address", &address.to_string())
    }

    /// Listens at `address`.
    pub fn listen(&mut self, address: SocketAddr) -> &mut Self {
        self.bind(address.ip()).set("secure-port", &address.port().to_string())
    }

    /// Publishes `address` as an endpoint of the `kubernetes` Service.
    pub fn advertise(&mut self, address: IpAddr) -> &mut Self {
        self.set("advertise-address", &address.to_string())
    }

    /// Gives the `kubernetes` Service no endpoint. Needed on loopback, where an endpoint cannot be.
    pub fn without_endpoint(&mut self) -> &mut Self {
        self.set("endpoint-reconciler-type", "none")
    }

    /// Generates in `directory` the certificates that no other flag names.
    pub fn cert_dir(&mut self, directory: &Path) -> &mut Self {
        self.file("cert-dir", directory)
    }

    /// Stores the change journal in `directory`. Upstream's apiserver rejects this flag.
    pub fn journal_dir(&mut self, directory: &Path) -> &mut Self {
        self.file("journal-dir", directory)
    }

    /// Serves with a given certificate, and authenticates client certificates of `client_ca`.
    pub fn tls(&mut self, serving: &PairFiles, client_ca: &Path) -> &mut Self {
        self.pair("tls-cert-file", "tls-private-key-file", serving).file("client-ca-file", client_ca)
    }

    /// Connects to the store's members at `urls`.
    pub fn store(&mut self, urls: &[String]) -> &mut Self {
        self.set("etcd-servers", &urls.join(","))
    }

    /// Authenticates to the store with `identity`, and verifies its members with `ca`.
    pub fn store_tls(&mut self, identity: &PairFiles, ca: &Path) -> &mut Self {
        self.file("etcd-cafile", ca).pair("etcd-certfile", "etcd-keyfile", identity)
    }

    /// Signs ServiceAccount tokens with `sa.key` in the directory `pki`, and verifies them with `sa.pub`.
    pub fn service_accounts(&mut self, issuer: &str, pki: &Path) -> &mut Self {
        self.set("service-account-issuer", issuer)
            .file("service-account-key-file", &pki.join("sa.pub"))
            .file("service-account-signing-key-file", &pki.join("sa.key"))
    }

    /// Allocates the addresses of Services from `cidr`.
    pub fn service_cidr(&mut self, cidr: &str) -> &mut Self {
        self.set("service-cluster-ip-range", cidr)
    }

    /// Authorizes requests with the Node authorizer and RBAC.
    pub fn authorization(&mut self) -> &mut Self {
        self.set("authorization-mode", "Node,RBAC")
    }

    /// Accepts bootstrap tokens, and restricts each node's writes to its own objects.
    pub fn joining_nodes(&mut self) -> &mut Self {
        self.set("enable-admission-plugins", "NodeRestriction").set("enable-bootstrap-token-auth", "true")
    }

    /// Authenticates to aggregated APIs with `identity`, a certificate of `ca` for `user`.
    pub fn front_proxy(&mut self, user: &str, identity: &PairFiles, ca: &Path) -> &mut Self {
        self.file("requestheader-client-ca-file", ca).set("requestheader-allowed-names", user).pair(
            "proxy-client-cert-file",
            "proxy-client-key-file",
            identity,
        )
    }

    /// Connects to a node at the first of `address_types` that it has, and verifies it with `ca`.
    pub fn node_connections(&mut self, address_types: &str, ca: &Path) -> &mut Self {
        self.set("kubelet-preferred-address-types", address_types).file("kubelet-certificate-authority", ca)
    }
}
