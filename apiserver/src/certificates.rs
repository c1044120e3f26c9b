//! `--cert-dir`: everything that an apiserver needs to be asked, made at its first start.
//!
//! ```text
//! ca.crt ca.key                the CA; one that is there is used (a file of kubeadm's, say)
//! fairlead-ca.crt, ….key       the CA in their place, if only one of those two is there
//! apiserver.crt apiserver.key  what we show, signed by it; made anew when it is due or our names have changed. Somebody else's
//!                              stay as they are: envtest puts some there, and trusts no others
//! sa.key sa.pub                what ServiceAccounts' tokens are signed with
//! admin.kubeconfig             a client of the group system:masters
//! ```
//! Promises: what flags name instead is not made; a file is whole or not there, and keys are for their owner only. No key
//! is ever overwritten, and no certificate or kubeconfig that was not generated here.
//! Does not: share itself. Apiservers of one cluster need one folder, or the same files by flags.

mod authority;

use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_files::Durability;
use fairlead_tls::{Certificate, IssuingKey, PrivateKey, pem};

use authority::{Authority, Use, has_signed, is_current, is_generated};

/// The certificate and key files of the CA.
const CA: (&str, &str) = ("ca.crt", "ca.key");
/// Used when one of [`CA`] is there without the other. Such a CA cannot sign, and no flag has asked to trust it.
const SUBSTITUTE_CA: (&str, &str) = ("fairlead-ca.crt", "fairlead-ca.key");

/// Where all this lies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    path: PathBuf,
}

/// Why something cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("{path}: {source}; try another --cert-dir")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The CA that is there cannot sign.
    #[error("{path}: {source}; try a CA's certificate with its key, or an empty --cert-dir")]
    Authority {
        /// Its certificate.
        path: PathBuf,
        /// Why.
        source: rcgen::Error,
    },
}

impl Folder {
    /// That folder, made if it is missing.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn open(path: &Path) -> Result<Folder, Error> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(path);
        made.map_err(|source| Error::File { path: path.to_owned(), source })?;
        Ok(Folder { path: path.to_owned() })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Whether anything has that name, even a dangling link.
    fn has(&self, name: &str) -> bool {
        self.file(name).symlink_metadata().is_ok()
    }

    fn unusable(&self, name: &str, why: impl ToString) -> Error {
        Error::File { path: self.file(name), source: io::Error::other(why.to_string()) }
    }

    fn cannot_sign(&self, source: rcgen::Error) -> Error {
        Error::Authority { path: self.file(self.ca_files().0), source }
    }

    fn read(&self, name: &str) -> Result<Option<String>, Error> {
        let path = self.file(name);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.has(name) => Ok(None),
            Err(source) => Err(Error::File { path, source }),
        }
    }

    /// Writes beside the file, then renames over it.
    fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), Error> {
        let (path, beside) = (self.file(name), self.file(&format!(".{name}.new")));
        fairlead_files::replace(&path, &beside, text.as_bytes(), mode, Durability::Synced)
            .map_err(|source| Error::File { path: path.clone(), source })
    }

    fn ca_files(&self) -> (&'static str, &'static str) {
        match (self.has(CA.0), self.has(CA.1)) {
            (true, true) => CA,
            (false, false) if !self.has(SUBSTITUTE_CA.0) => CA,
            _ => SUBSTITUTE_CA,
        }
    }

    fn authority(&self) -> Result<Authority, Error> {
        let (certificate_file, key_file) = self.ca_files();
        let (text, key) = match (self.read(certificate_file)?, self.read(key_file)?) {
            (Some(text), Some(key)) => (text, key),
            (Some(_), None) => return Err(self.unusable(certificate_file, format!("{key_file} is missing"))),
            (None, Some(_)) => return Err(self.unusable(key_file, format!("{certificate_file} is missing"))),
            (None, None) => {
                let (text, key) = Authority::make().map_err(|source| self.cannot_sign(source))?;
                self.write(key_file, &key, 0o600)?;
                self.write(certificate_file, &text, 0o644)?;
                tracing::info!(folder = %self.path.display(), "generated a certificate authority");
                (text, key)
            }
        };
        let certificate = Certificate::from_pem(text.as_bytes())
            .map_err(|_| self.cannot_sign(rcgen::Error::CouldNotParseCertificate))?;
        let key = IssuingKey::from_pem(key.as_bytes()).map_err(|error| self.unusable(key_file, error))?;
        if !key.belongs_to(&certificate) {
            return Err(self.unusable(key_file, format!("the private key does not match {certificate_file}")));
        }
        Authority::new(text, key).map_err(|source| self.cannot_sign(source))
    }

    /// The private key in a file, generated if the file is missing.
    fn key(&self, name: &str) -> Result<String, Error> {
        if let Some(key) = self.read(name)? {
            return Ok(key);
        }
        let key = fairlead_tls::generate_key().map_err(|error| self.unusable(name, error))?.serialize_pem();
        self.write(name, &key, 0o600)?;
        Ok(key)
    }

    /// The CA's certificate.
    ///
    /// # Errors
    /// [`Error`]
    pub fn client_ca(&self) -> Result<PathBuf, Error> {
        self.authority()?;
        let name = self.ca_files().0;
        if name != CA.0 && self.has(CA.0) {
            tracing::warn!(
                directory = %self.path.display(),
                "ca.crt has no ca.key beside it, so {name} is the client CA; to trust ca.crt, name it in --client-ca-file"
            );
        }
        Ok(self.file(name))
    }

    /// A certificate for these hosts and its key.
    ///
    /// # Errors
    /// [`Error`]
    pub fn serving(&self, names: &[String]) -> Result<(PathBuf, PathBuf), Error> {
        let files = (self.file("apiserver.crt"), self.file("apiserver.key"));
        if let Some(text) = self.read("apiserver.crt")? {
            let authority = self.read(self.ca_files().0)?.unwrap_or_default();
            let existing = Certificate::from_pem(text.as_bytes()).ok().filter(is_generated);
            match (existing, self.has("apiserver.key")) {
                (None, false) => return Err(self.unusable("apiserver.crt", "apiserver.key is missing")),
                (Some(existing), true) if has_signed(&authority, &existing) => {
                    if is_current(&existing, names) {
                        return Ok(files);
                    }
                }
                (_, true) => {
                    tracing::info!(file = %files.0.display(), "the serving certificate was not generated here, and is used as it is");
                    return Ok(files);
                }
                (Some(_), false) => {}
            }
        }
        let authority = self.authority()?;
        let key = IssuingKey::from_pem(self.key("apiserver.key")?.as_bytes());
        let key = key.map_err(|error| self.unusable("apiserver.key", error))?;
        let certificate = authority.sign(&Use::Server(names), &key).map_err(|source| self.cannot_sign(source))?;
        self.write("apiserver.crt", &certificate, 0o644)?;
        tracing::info!(folder = %self.path.display(), ?names, "generated a serving certificate");
        Ok(files)
    }

    /// The private and the public key of ServiceAccounts' tokens.
    ///
    /// # Errors
    /// [`Error`]
    pub fn service_accounts(&self) -> Result<(PathBuf, PathBuf), Error> {
        let files = (self.file("sa.key"), self.file("sa.pub"));
        if self.has("sa.pub") && !self.has("sa.key") {
            tracing::warn!(
                directory = %self.path.display(),
                "sa.pub has no sa.key beside it: generating a signing key whose tokens sa.pub does not verify"
            );
        }
        let key = self.key("sa.key")?;
        if !self.has("sa.pub") {
            let key = PrivateKey::from_pem(key.as_bytes()).map_err(|error| self.unusable("sa.key", error))?;
            self.write("sa.pub", &pem::encode("PUBLIC KEY", key.public_key_der()), 0o644)?;
        }
        Ok(files)
    }

    /// A client certificate for kubelets, which exists only in memory.
    pub(crate) fn kubelet_client(&self) -> Result<fairlead_tls::client::Identity, Error> {
        let key = fairlead_tls::generate_key().map_err(|source| self.cannot_sign(source))?;
        let user = Use::Client { name: "kube-apiserver-kubelet-client", group: "system:masters" };
        let certificate = self.authority()?.sign(&user, &key).map_err(|source| self.cannot_sign(source))?;
        Ok(fairlead_tls::client::Identity {
            certificate: certificate.into_bytes(),
            key: key.serialize_pem().into_bytes(),
        })
    }

    /// A kubeconfig for whoever may do everything.
    ///
    /// # Errors
    /// [`Error`]
    pub fn admin(&self, address: IpAddr, port: u16) -> Result<PathBuf, Error> {
        const NAME: &str = "admin.kubeconfig";
        let server = match address {
            IpAddr::V4(address) => format!("https://{address}:{port}"),
            IpAddr::V6(address) => format!("https://[{address}]:{port}"),
        };
        let authority = self.authority()?;
        let mut trusted = authority.pem().to_owned();
        // An external CA may have signed the serving certificate.
        if let (Ok(Some(external)), Ok(Some(serving))) = (self.read(CA.0), self.read("apiserver.crt"))
            && external != trusted
            && Certificate::from_pem(serving.as_bytes()).is_ok_and(|serving| has_signed(&external, &serving))
        {
            trusted += &external;
        }
        let ca = STANDARD.encode(trusted);
        if let Some(now) = self.read(NAME)? {
            let field = |name: &str| now.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
            let certificate = field("client-certificate-data:").and_then(|data| STANDARD.decode(data).ok());
            let certificate = certificate.and_then(|pem| Certificate::from_pem(&pem).ok()).filter(is_generated);
            let has_one_user = now.matches("client-key").count() == 1;
            let Some(certificate) = certificate.filter(|_| has_one_user) else {
                tracing::warn!(file = %self.file(NAME).display(), "the kubeconfig has credentials that were not generated here, and is not updated");
                return Ok(self.file(NAME));
            };
            let is_valid = is_current(&certificate, &[]);
            if is_valid && field("server:") == Some(&server) && field("certificate-authority-data:") == Some(&ca) {
                return Ok(self.file(NAME));
            }
        }
        let key = fairlead_tls::generate_key().map_err(|source| self.cannot_sign(source))?;
        let signed = authority.sign(&Use::Client { name: "kubernetes-admin", group: "system:masters" }, &key);
        let (certificate, key) = (signed.map_err(|source| self.cannot_sign(source))?, key.serialize_pem());
        let text = format!(
            "apiVersion: v1\nkind: Config\n\
             clusters:\n- name: fairlead\n  cluster:\n    server: {server}\n    certificate-authority-data: {ca}\n\
             users:\n- name: kubernetes-admin\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n\
             contexts:\n- name: kubernetes-admin@fairlead\n  context:\n    cluster: fairlead\n    user: kubernetes-admin\n\
             current-context: kubernetes-admin@fairlead\n",
            STANDARD.encode(certificate),
            STANDARD.encode(key),
        );
        self.write(NAME, &text, 0o600)?;
        Ok(self.file(NAME))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn what_is_made_once_is_kept_while_it_is_right() {
        let place = tempfile::tempdir().unwrap();
        let folder = Folder::open(&place.path().join("pki")).unwrap();
        let names = |all: &[&str]| all.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let read = |path: &Path| fs::read_to_string(path).unwrap();
        let (certificate, key) = folder.serving(&names(&["localhost", "127.0.0.1"])).unwrap();
        let first = (read(&certificate), read(&key), read(&folder.client_ca().unwrap()));
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        folder.serving(&names(&["127.0.0.1"])).unwrap();
        assert_eq!(read(&certificate), first.0, "it names this host too");
        folder.serving(&names(&["10.0.0.1"])).unwrap();
        assert_ne!(read(&certificate), first.0);
        assert_eq!(read(&folder.client_ca().unwrap()), first.2, "the CA is the same");

        let admin = folder.admin("127.0.0.1".parse().unwrap(), 6443).unwrap();
        let text = read(&admin);
        assert!(text.contains("server: https://127.0.0.1:6443\n"), "{text}");
        assert_eq!(read(&folder.admin("127.0.0.1".parse().unwrap(), 6443).unwrap()), text);
        assert_ne!(read(&folder.admin("::1".parse().unwrap(), 6443).unwrap()), text);

        let (private, public) = folder.service_accounts().unwrap();
        let keys = (read(&private), read(&public));
        assert!(keys.0.contains("PRIVATE KEY") && keys.1.contains("PUBLIC KEY"));
        assert_eq!(folder.service_accounts().map(|(private, _)| read(&private)).unwrap(), keys.0);
    }

    #[test]
    fn a_pair_of_somebody_else_stays() {
        let place = tempfile::tempdir().unwrap();
        let (theirs, folder) = (place.path().join("theirs"), place.path().join("envtest"));
        let pair = Folder::open(&theirs).unwrap().serving(&["localhost".to_owned()]).unwrap();
        fs::create_dir(&folder).unwrap();
        fs::copy(&pair.0, folder.join("apiserver.crt")).unwrap();
        fs::copy(&pair.1, folder.join("apiserver.key")).unwrap();
        let ours = Folder::open(&folder).unwrap();
        let is_kept = || {
            let (certificate, key) = ours.serving(&["10.0.0.1".to_owned()]).unwrap();
            let is_same = |one: &Path, other: &Path| fs::read(one).unwrap() == fs::read(other).unwrap();
            is_same(&certificate, &pair.0) && is_same(&key, &pair.1)
        };
        assert!(is_kept());
        ours.client_ca().unwrap();
        assert!(is_kept(), "a CA beside it has not signed it");
    }

    #[test]
    fn a_ca_that_is_none_is_named() {
        let place = tempfile::tempdir().unwrap();
        fs::write(place.path().join("ca.crt"), "x").unwrap();
        fs::write(place.path().join("ca.key"), "x").unwrap();
        let error = Folder::open(place.path()).unwrap().client_ca().unwrap_err().to_string();
        assert!(error.contains("ca.crt") && error.contains("try"), "{error}");
    }

    /// A directory with files of a user, given as pairs of a name and a file of the TLS crate's test data.
    fn directory_with(files: &[(&str, &str)]) -> (tempfile::TempDir, Folder) {
        let place = tempfile::tempdir().unwrap();
        for (name, source) in files {
            fs::copy(format!("../lib/tls/testdata/{source}"), place.path().join(name)).unwrap();
        }
        let folder = Folder::open(place.path()).unwrap();
        (place, folder)
    }

    /// Does what a start does, and checks that the kubeconfig and the server accept each other.
    fn start(folder: &Folder, host: &str, port: u16) -> Result<(), Error> {
        use fairlead_client::rest::{Config, Source};
        use fairlead_tls::{Purpose, Roots, certified_key};
        let (certificate, key) = folder.serving(&[host.to_owned()])?;
        let admin = Config::of_component(Some(&folder.admin([127, 0, 0, 1].into(), port)?), None).unwrap();
        let client_ca = fs::read(folder.client_ca()?).unwrap();
        folder.service_accounts()?;
        let serving = pem::certificates(&fs::read(certificate).unwrap());
        certified_key(serving.clone(), &PrivateKey::from_pem(&fs::read(key).unwrap()).unwrap()).unwrap();
        let (Some(Source::Inline(server_ca)), Some((Source::Inline(client), _))) = (admin.ca, admin.identity) else {
            panic!("the kubeconfig has inline data")
        };
        let now = fairlead_client::clock::now().seconds;
        Roots::from_pem(&server_ca).unwrap().verify(&serving, Purpose::Server, now).unwrap();
        Roots::from_pem(&client_ca).unwrap().verify(&pem::certificates(&client), Purpose::Client, now).unwrap();
        Ok(())
    }

    #[test]
    fn start_never_overwrites_a_users_certificate_or_key() {
        let (ca, ca_key) = (("ca.crt", "ca.crt"), ("ca.key", "ca.key"));
        let (serving, serving_key) = (("apiserver.crt", "rsa.crt"), ("apiserver.key", "rsa.key"));
        let cases: [(&[(&str, &str)], bool); 12] = [
            (&[ca], true),
            (&[ca_key], true),
            (&[ca, ca_key], true),
            (&[("ca.crt", "p256-ca.crt"), ("ca.key", "p256-ca.key")], true),
            (&[ca, serving, serving_key], true),
            (&[ca, ca_key, serving, serving_key], true),
            (&[serving_key], true),
            (&[("sa.key", "p521.key")], true),
            (&[("sa.pub", "rsa.crt")], true),
            (&[serving], false),
            (&[("apiserver.key", "encrypted.key")], false),
            (&[ca, ("ca.key", "rsa.key")], false),
        ];
        for (files, starts) in cases {
            let (place, folder) = directory_with(files);
            // The second start needs other names and another address.
            for (host, port) in [("one.test", 1), ("two.test", 2)] {
                let started = start(&folder, host, port);
                assert_eq!(started.is_ok(), starts, "{files:?}: {started:?}");
            }
            for (name, source) in files {
                let original = fs::read(format!("../lib/tls/testdata/{source}")).unwrap();
                assert_eq!(fs::read(place.path().join(name)).unwrap(), original, "{name} of {files:?}");
            }
        }
    }

    #[test]
    fn ca_without_its_key_is_not_trusted_for_clients() {
        let (place, folder) = directory_with(&[("ca.crt", "ca.crt")]);
        assert_eq!(folder.client_ca().unwrap(), place.path().join("fairlead-ca.crt"));
        fs::remove_file(place.path().join("ca.crt")).unwrap();
        assert_eq!(folder.client_ca().unwrap(), place.path().join("fairlead-ca.crt"), "the CA does not change again");
    }

    #[test]
    fn admin_keeps_a_kubeconfig_with_a_users_credentials() {
        let (_place, folder) = directory_with(&[]);
        let path = folder.admin([127, 0, 0, 1].into(), 1).unwrap();
        let theirs = STANDARD.encode(include_bytes!("../../lib/tls/testdata/rsa.crt"));
        let user =
            format!("- name: other\n  user:\n    client-certificate-data: {theirs}\n    client-key-data: a2V5\n");
        let merged = fs::read_to_string(&path).unwrap().replace("contexts:", &format!("{user}contexts:"));
        for text in [merged, format!("users:\n{user}")] {
            fs::write(&path, &text).unwrap();
            folder.admin([127, 0, 0, 1].into(), 2).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }
}
