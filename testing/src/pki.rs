//! The credentials of a cluster on one machine, and the flags that hand them to its components.
//!
//! Certificates are issued directly by the CA that the apiserver keeps in its `--cert-dir`, so no component waits for a CSR.

use std::ffi::OsString;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_apiserver::certificates::Folder;
use fairlead_assembly::{ApiserverFlags, ManagerFlags, NodeFlags, PairFiles};
use fairlead_pki::{Authority, Credentials, DAY, Pair, Subject};

use crate::{During as _, Error};

/// The range of all pods: shared address space (RFC 6598), with room for 16,384 nodes.
pub const CLUSTER_CIDR: &str = "100.64.0.0/10";
/// The range of all Services of a [`TestCluster`](crate::TestCluster).
pub const SERVICE_CIDR: &str = "10.0.0.0/16";
pub(crate) const MASTERS: Option<&str> = Some("system:masters");
pub(crate) const LIFETIME: Duration = DAY.saturating_mul(365);

/// A cluster's CA. Apiservers are named by their ports on 127.0.0.1.
#[derive(Debug)]
pub struct Pki {
    directory: PathBuf,
    pub(crate) authority: Authority,
    /// See [`Builder::like_server`](crate::Builder::like_server).
    pub(crate) is_like_server: bool,
}

/// Writes a file that only its owner can read, and returns its path.
pub(crate) fn write_private(directory: &Path, name: &str, content: &str) -> Result<PathBuf, Error> {
    let path = directory.join(name);
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?
            .write_all(content.as_bytes())
    };
    write().during(format_args!("write {}", path.display()))?;
    Ok(path)
}

/// Issues a certificate, and writes it as `NAME.crt` and `NAME.key`.
pub(crate) fn write_pair(
    authority: &Authority,
    subject: &Subject,
    directory: &Path,
    name: &str,
) -> Result<PairFiles, Error> {
    let pair = authority.issue(subject, LIFETIME).during("issue a certificate")?;
    write_private(directory, &format!("{name}.crt"), &pair.certificate)?;
    write_private(directory, &format!("{name}.key"), &pair.key)?;
    Ok(PairFiles::new(directory, name))
}

/// A server on 127.0.0.1.
pub(crate) fn local_server(name: &str) -> Subject {
    Subject::server(name, &["127.0.0.1"])
}

impl Pki {
    /// Opens the CA in `directory`, and generates it if it is missing.
    ///
    /// # Errors
    /// If the directory or the CA in it cannot be used.
    pub fn open(directory: &Path) -> Result<Pki, Error> {
        Folder::open(directory).and_then(|folder| folder.client_ca()).during("open the CA")?;
        let read = |name| {
            let path = directory.join(name);
            std::fs::read_to_string(&path).during(format_args!("read {}", path.display()))
        };
        let authority =
            Authority::from_pem(&Pair { certificate: read("ca.crt")?, key: read("ca.key")? }).during("open the CA")?;
        Ok(Pki { directory: directory.to_owned(), authority, is_like_server: false })
    }

    pub(crate) fn client(&self, user: &str, group: Option<&str>) -> Result<Pair, Error> {
        self.authority.issue(&Subject::client(user, group), LIFETIME).during("issue a client certificate")
    }

    /// The apiserver's flags for its certificates, and for restricting and reaching nodes.
    pub fn apiserver_flags(&self) -> Vec<OsString> {
        ApiserverFlags::default()
            .cert_dir(&self.directory)
            .authorization()
            .joining_nodes()
            .node_connections("ExternalIP,InternalIP", &self.directory.join("ca.crt"))
            .args()
    }

    /// Writes the apiserver's credentials for aggregated APIs, from a CA of their own, and adds their flags.
    pub(crate) fn add_front_proxy(&self, flags: &mut ApiserverFlags) -> Result<(), Error> {
        const USER: &str = "front-proxy-client";
        let authority = Authority::generate("front-proxy-ca", LIFETIME).during("generate the front proxy's CA")?;
        let identity = write_pair(&authority, &Subject::client(USER, None), &self.directory, USER)?;
        flags.front_proxy(
            USER,
            &identity,
            &write_private(&self.directory, "front-proxy-ca.crt", authority.certificate())?,
        );
        Ok(())
    }

    /// The controller manager's flags for signing tokens and certificates, and for allocating pod CIDRs.
    pub fn controllers_flags(&self) -> Vec<OsString> {
        self.signing_flags().joining_nodes().cluster_cidr(CLUSTER_CIDR).args()
    }

    pub(crate) fn signing_flags(&self) -> ManagerFlags {
        ManagerFlags::default()
            .service_accounts(&self.directory)
            .pair("cluster-signing-cert-file", "cluster-signing-key-file", &PairFiles::new(&self.directory, "ca"))
            .clone()
    }

    /// Writes credentials for the scheduler `name`, and returns its flags.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn scheduler_flags(&self, name: &str, apiserver: u16) -> Result<Vec<OsString>, Error> {
        let kubeconfig = self.kubeconfig(&self.client("system:kube-scheduler", None)?, apiserver);
        let kubeconfig = write_private(&self.directory, &format!("{name}.kubeconfig"), &kubeconfig)?;
        Ok(ManagerFlags::default().kubeconfig(&kubeconfig).without_port().args())
    }

    /// Writes credentials for the node `name` into its `directory`, and returns its agent's flags, except for the runtime.
    /// The node listens on a free port of 127.0.0.1.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn node_flags(&self, name: &str, directory: &Path, apiserver: u16) -> Result<Vec<OsString>, Error> {
        let identity = self.client(&format!("system:node:{name}"), Some("system:nodes"))?;
        self.agent_flags(name, directory, apiserver, &identity)
    }

    pub(crate) fn agent_flags(
        &self,
        name: &str,
        directory: &Path,
        apiserver: u16,
        identity: &Pair,
    ) -> Result<Vec<OsString>, Error> {
        let serving = write_pair(&self.authority, &local_server(name), directory, "serving")?;
        let mut flags = NodeFlags::default();
        if !self.is_like_server {
            flags.unthrottled();
        }
        Ok(flags
            .name(name)
            .kubeconfig(&write_private(directory, "kubeconfig", &self.kubeconfig(identity, apiserver))?)
            .tls(&serving, &self.directory.join("ca.crt"))
            .token_authentication()
            .beside_other_nodes(directory)
            // A workstation's disk is mostly full of other things.
            .set("eviction-hard", "memory.available<100Mi")
            .set("image-gc-high-threshold", "100")
            .args())
    }

    pub(crate) fn kubeconfig(&self, identity: &Pair, apiserver: u16) -> String {
        let credentials = Credentials::Certificate(identity.certificate.as_bytes(), identity.key.as_bytes());
        let (server, ca) = (format!("https://127.0.0.1:{apiserver}"), self.authority.certificate().as_bytes());
        fairlead_pki::kubeconfig("fairlead-dev", &server, ca, credentials)
    }
}
