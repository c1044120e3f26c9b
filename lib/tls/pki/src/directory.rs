//! A directory with a CA (`ca.crt`, `ca.key`) and the pairs that it has issued (`NAME.crt`, `NAME.key`).
//!
//! No key is ever overwritten. A certificate is replaced only by [`Directory::renew`], and only if Fairlead generated it.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fairlead_files::PRIVATE;
use fairlead_tls::Certificate;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::authority::self_signed;
use crate::files::{self, PUBLIC};
use crate::{Authority, During as _, Error, Pair, Subject, generate_key};

/// The common name of all members of a store, for `--peer-cert-allowed-cn`.
pub const MEMBER_NAME: &str = "fairlead-member";
const CA: &str = "ca";
/// A server or an agent holds the same lock on its data directory for as long as it runs.
const LOCK_WITHIN: Duration = Duration::from_secs(30);

/// A directory of certificates, locked against other writers.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: File,
}

/// A certificate in a [`Directory`].
#[derive(Debug)]
pub struct Entry {
    /// The file's name without `.crt`.
    pub name: String,
    /// Its common name.
    pub subject: String,
    /// Its DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// The end of its validity, in seconds since 1970.
    pub expires: i64,
}

fn entry(name: &str, certificate: &Certificate) -> Entry {
    let Subject { name: subject, hosts, .. } = Subject::of(certificate);
    Entry { name: name.to_owned(), subject, hosts, expires: certificate.not_after() }
}

fn encoded_subject(certificate: &Certificate) -> Option<Vec<u8>> {
    Some(X509Certificate::from_der(certificate.der()).ok()?.1.subject().as_raw().to_vec())
}

impl Directory {
    /// Opens an existing directory, and waits for other writers to finish.
    ///
    /// # Errors
    /// If it cannot be opened, or stays locked for 30 seconds.
    pub fn open(path: &Path) -> Result<Directory, Error> {
        Directory::open_within(path, LOCK_WITHIN)
    }

    pub(crate) fn open_within(path: &Path, limit: Duration) -> Result<Directory, Error> {
        let (lock, begun) = (File::open(path).during(format_args!("open {}", path.display()))?, Instant::now());
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(Directory { path: path.to_owned(), _lock: lock }),
                Err(TryLockError::WouldBlock) if begun.elapsed() < limit => {
                    std::thread::sleep(Duration::from_millis(10))
                }
                Err(TryLockError::WouldBlock) => {
                    let advice = "if it is the data directory of a server or an agent, set --dir to pki in it";
                    return Err(Error(format!("another process has locked {}; {advice}", path.display())));
                }
                Err(TryLockError::Error(error)) => return Err(error).during(format_args!("lock {}", path.display())),
            }
        }
    }

    fn file(&self, name: &str, extension: &str) -> Result<PathBuf, Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
        if !(1..=200).contains(&name.len()) || name.starts_with('.') || !name.bytes().all(is_allowed) {
            return Err(Error(format!("{name:?} cannot name a certificate: use up to 200 letters, digits and -_.:@")));
        }
        Ok(self.path.join(format!("{name}.{extension}")))
    }

    fn certificate(&self, name: &str) -> Result<Certificate, Error> {
        let path = self.file(name, "crt")?;
        let text = std::fs::read(&path).during(format_args!("read {}", path.display()))?;
        Certificate::from_pem(&text).during(format_args!("read {}", path.display()))
    }

    fn ca_pair(&self) -> Result<Pair, Error> {
        let read = |extension| {
            let path = self.file(CA, extension)?;
            let advice = "set --dir to the CA's directory, or create a CA with `certs init`";
            files::read(&path)?.ok_or_else(|| Error(format!("{} does not exist; {advice}", path.display())))
        };
        Ok(Pair { certificate: read("crt")?, key: read("key")? })
    }

    fn authority(&self) -> Result<Authority, Error> {
        Authority::from_pem(&self.ca_pair()?).during(format_args!("use the CA in {}", self.path.display()))
    }

    /// A key without a certificate, which an interrupted run leaves, is used instead of a new one.
    fn create(&self, name: &str, sign: impl FnOnce(&str) -> Result<String, Error>) -> Result<Entry, Error> {
        let (certificate_path, key_path) = (self.file(name, "crt")?, self.file(name, "key")?);
        if certificate_path.symlink_metadata().is_ok() {
            let path = certificate_path.display();
            return Err(Error(format!("{path} exists; renew it with `certs renew {name}`, or move it away")));
        }
        let existing = files::read(&key_path)?;
        let key = existing.clone().map_or_else(generate_key, Ok)?;
        let certificate = sign(&key).during(format_args!("create {}", certificate_path.display()))?;
        if existing.is_none() {
            files::create(&key_path, &key, PRIVATE)?;
        }
        files::create(&certificate_path, &certificate, PUBLIC)?;
        Ok(entry(name, &self.certificate(name)?))
    }

    /// Creates the CA.
    ///
    /// # Errors
    /// If there is one, or a file cannot be written.
    pub fn create_authority(&self, common_name: &str, lifetime: Duration) -> Result<Entry, Error> {
        self.create(CA, |key| self_signed(common_name, key, lifetime))
    }

    /// Creates `NAME.crt` and `NAME.key`.
    ///
    /// # Errors
    /// If the certificate exists, the name or the subject is invalid, or the CA cannot be used.
    pub fn issue(&self, name: &str, subject: &Subject, lifetime: Duration) -> Result<Entry, Error> {
        if subject.name == MEMBER_NAME && !subject.is_server {
            return Err(Error(format!("the user name {MEMBER_NAME} is reserved: it opens the members' peer port")));
        }
        let authority = self.authority()?;
        self.create(name, |key| authority.sign(subject, key, lifetime))
    }

    /// Replaces a certificate by one for the same key and subject, and for `hosts` unless that is empty. The name `ca` renews the CA.
    /// Only the CA's key has to be present.
    ///
    /// # Errors
    /// If Fairlead did not generate the certificate with this CA, or the CA cannot be used.
    pub fn renew(&self, name: &str, hosts: &[String], lifetime: Duration) -> Result<Entry, Error> {
        let (path, authority, old) = (self.file(name, "crt")?, self.authority()?, self.certificate(name)?);
        let reject = |why: &str| Err(Error(format!("cannot renew {}: {why}", path.display())));
        let mut subject = Subject::of(&old);
        if !authority.has_signed(&old) {
            return reject("another CA has issued it");
        } else if name != CA && old.public_key_der() == authority.parsed.public_key_der() {
            return reject("it is a copy of the CA's certificate");
        } else if !hosts.is_empty() && !subject.is_server {
            return reject("only a member's certificate has hosts");
        } else if !hosts.is_empty() {
            subject = subject.with_hosts(hosts);
        }
        let renewed = match name {
            CA => self_signed(&subject.name, &self.ca_pair()?.key, lifetime),
            _ => authority.certify(&subject, old.public_key_der(), lifetime),
        };
        let renewed = renewed.during(format_args!("renew {}", path.display()))?;
        let new = Certificate::from_pem(renewed.as_bytes()).during("read the new certificate")?;
        let is_alone = fairlead_tls::pem::blocks(files::read(&path)?.unwrap_or_default().as_bytes()).len() == 1;
        if !old.has_generated_serial() || encoded_subject(&old) != encoded_subject(&new) {
            return reject("another program has generated it; renew it with that program");
        } else if !is_alone {
            return reject("the file also holds a key or other certificates, which would be lost");
        }
        files::replace(&path, &renewed, PUBLIC)?;
        Ok(entry(name, &new))
    }

    /// The certificates, sorted by name. A file that cannot be read gives an error in its place.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn list(&self) -> Result<Vec<Result<Entry, Error>>, Error> {
        let files = std::fs::read_dir(&self.path).during(format_args!("read {}", self.path.display()))?;
        let name = |file: std::fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".crt")?.to_owned());
        let mut names: Vec<_> = files.flatten().filter_map(name).collect();
        names.sort();
        Ok(names.iter().map(|name| Ok(entry(name, &self.certificate(name)?))).collect())
    }
}
