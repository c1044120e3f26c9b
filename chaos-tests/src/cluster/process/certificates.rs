//! The certificates of a cluster that admits nobody without one, at any port.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_etcd_client::{BoxError, Identity, Tls, TlsOptions};
use fairlead_pki::{Directory, MEMBER_NAME, Subject, files};

const LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A CA, a certificate for all members, and one for a client.
pub struct Certificates {
    directory: PathBuf,
    tls: Tls,
}

impl Certificates {
    pub(super) fn create(path: &Path) -> Result<Certificates, BoxError> {
        files::create_directory(path)?;
        let directory = Directory::open(path)?;
        directory.create_authority("fairlead-ca", LIFETIME)?;
        directory.issue("member", &Subject::peer(MEMBER_NAME, &["127.0.0.1"]), LIFETIME)?;
        directory.issue("client", &Subject::client("root", None).as_no_member(), LIFETIME)?;
        let read = |name: &str| std::fs::read(path.join(name));
        let identity = Some(Identity { certificate: read("client.crt")?, key: read("client.key")? });
        let tls = Tls::new(&TlsOptions { ca: read("ca.crt")?, identity, server_name: None })?;
        Ok(Certificates { directory: path.to_owned(), tls })
    }

    pub(super) fn member_flags(&self) -> Vec<String> {
        let files = [("cert-file", "member.crt"), ("key-file", "member.key"), ("trusted-ca-file", "ca.crt")];
        let files = files.map(|(flag, name)| format!("{flag}={}", self.directory.join(name).display()));
        let flags = files.into_iter().chain(["client-cert-auth".to_owned()]);
        flags.flat_map(|flag| [format!("--{flag}"), format!("--peer-{flag}")]).collect()
    }

    /// The files of the CA, of the client's certificate and of its key.
    pub fn client_files(&self) -> [PathBuf; 3] {
        ["ca.crt", "client.crt", "client.key"].map(|name| self.directory.join(name))
    }

    /// The client's settings.
    pub fn tls(&self) -> &Tls {
        &self.tls
    }
}
