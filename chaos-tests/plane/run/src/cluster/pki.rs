//! The CA of one run, and the certificates and kubeconfigs that it issues.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_assembly::PairFiles;
use fairlead_pki::{Authority, Credentials, DAY, Subject, files};
use fairlead_tls::client::Identity;

use crate::Error;
use crate::error::During as _;

const LIFETIME: Duration = DAY.saturating_mul(3650);

/// A CA, and a directory with `ca.crt`, `serving.crt`, `serving.key`, `sa.key` and `sa.pub`.
pub struct Pki {
    pub(super) directory: PathBuf,
    authority: Authority,
    /// The CA's certificate.
    pub ca: Vec<u8>,
    /// For every server on 127.0.0.1.
    pub serving: Identity,
    /// Has all rights.
    pub admin: Identity,
}

fn issue(authority: &Authority, subject: &Subject) -> Result<Identity, Error> {
    let pair = authority.issue(subject, LIFETIME).during("issue a certificate")?;
    Ok(Identity { certificate: pair.certificate.into_bytes(), key: pair.key.into_bytes() })
}

impl Pki {
    /// Creates the directory and its files.
    pub fn generate(directory: &Path) -> Result<Pki, Error> {
        let authority = Authority::generate("fairlead-chaos", LIFETIME).during("generate a CA")?;
        let ca = authority.certificate().as_bytes().to_vec();
        let serving = issue(&authority, &Subject::server("localhost", &["127.0.0.1"]))?;
        let admin = issue(&authority, &Subject::client("admin", Some("system:masters")))?;

        files::create_directory(directory).during("prepare the CA's directory")?;
        let pki = Pki { directory: directory.to_owned(), authority, ca, serving, admin };
        let accounts = fairlead_pki::generate_key().during("prepare the ServiceAccount key")?;
        pki.write("ca.crt", &pki.ca)?;
        pki.write("serving.crt", &pki.serving.certificate)?;
        pki.write("serving.key", &pki.serving.key)?;
        pki.write("sa.key", accounts.as_bytes())?;
        pki.write("sa.pub", fairlead_pki::public_key(&accounts).during("prepare the ServiceAccount key")?.as_bytes())?;
        Ok(pki)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(super) fn serving_files(&self) -> PairFiles {
        PairFiles::new(&self.directory, "serving")
    }

    pub(crate) fn write(&self, name: &str, content: &[u8]) -> Result<PathBuf, Error> {
        let path = self.file(name);
        fs::write(&path, content).during(format_args!("write {}", path.display()))?;
        Ok(path)
    }

    /// Issues a certificate for a server on 127.0.0.1, with its name as the common name.
    pub(super) fn server(&self, name: &str) -> Result<Identity, Error> {
        issue(&self.authority, &Subject::server(name, &["127.0.0.1"]))
    }

    /// Issues a client certificate.
    pub fn client(&self, user: &str, group: Option<&str>) -> Result<Identity, Error> {
        issue(&self.authority, &Subject::client(user, group))
    }

    /// Writes `NAME.kubeconfig`.
    pub fn kubeconfig(&self, name: &str, identity: &Identity, server: SocketAddr) -> Result<PathBuf, Error> {
        let credentials = Credentials::Certificate(&identity.certificate, &identity.key);
        let kubeconfig = fairlead_pki::kubeconfig("chaos", &format!("https://{server}"), &self.ca, credentials);
        self.write(&format!("{name}.kubeconfig"), kubeconfig.as_bytes())
    }
}
