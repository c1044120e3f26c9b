//! The certificate that `--auto-tls` and `--peer-auto-tls` make: self-signed, kept under the data dir, renewed in time.
//!
//! It is used again at the next start, so that clients which have pinned it keep working, until a tenth of its life (30
//! days at most) is left; then a new one takes its place, also while the member runs. etcd lets it expire.
//! A certificate from elsewhere is used as it is, and a key that can be read is never replaced.
//! Source: etcd `client/pkg/transport/listener.go` `SelfCert`.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fairlead_files::{Durability, PRIVATE};
use fairlead_tls::{Certificate, IssuingKey};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};

use super::Error;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Longest time before its end at which a certificate is replaced.
const RENEWAL_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Clocks of clients may be behind ours by this much.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60 * 60);

/// A certificate on disk.
pub(super) struct SelfSigned {
    pub(super) cert_file: PathBuf,
    pub(super) key_file: PathBuf,
    /// When a new one is due; never for a certificate from elsewhere.
    pub(super) renew_at: Option<SystemTime>,
}

/// The certificate kept in `folder`, made anew when there is none or it is due.
///
/// # Errors
/// When it cannot be made or written.
pub(super) fn ensure(folder: &Path, hosts: &[String], years: u32) -> Result<SelfSigned, Error> {
    let (cert_file, key_file) = (folder.join("cert.pem"), folder.join("key.pem"));
    let failed = |why: &dyn std::fmt::Display| Error::SelfSigned { folder: folder.to_owned(), why: why.to_string() };
    let existing = match read(&cert_file)?.map(|pem| Certificate::from_pem(&pem)) {
        None => None,
        Some(Ok(certificate)) if is_generated(&certificate) => Some(certificate),
        Some(_) => return Ok(SelfSigned { cert_file, key_file, renew_at: None }),
    };
    let key = match read(&key_file)?.map(|pem| IssuingKey::from_pem(&pem)) {
        Some(Ok(key)) => key,
        Some(Err(error)) if !(existing.is_some() && error == fairlead_tls::Error::NoKey) => {
            return Err(Error::content(&key_file, error, "moving the file away, so that a new key is generated"));
        }
        // It is missing, or it is the damaged key of our certificate.
        _ => {
            let pem = fairlead_tls::generate_key().map_err(|error| failed(&error))?.serialize_pem();
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|error| failed(&error))?;
            replace(&key_file, pem.as_bytes()).map_err(|error| failed(&error))?;
            IssuingKey::from_pem(pem.as_bytes()).map_err(|error| failed(&error))?
        }
    };
    let renew_at = existing.filter(|certificate| key.belongs_to(certificate)).as_ref().map(renewal);
    if renew_at.is_some_and(|at| at > SystemTime::now()) {
        return Ok(SelfSigned { cert_file, key_file, renew_at });
    }
    let pem = make(hosts, YEAR * years, &key).map_err(|error| failed(&error))?;
    replace(&cert_file, pem.as_bytes()).map_err(|error| failed(&error))?;
    tracing::info!(folder = %folder.display(), ?hosts, "generated a self-signed certificate");
    let certificate = Certificate::from_pem(pem.as_bytes()).map_err(|error| failed(&error))?;
    Ok(SelfSigned { cert_file, key_file, renew_at: Some(renewal(&certificate)) })
}

/// A file's content; `None` if nothing has that name, not even a dangling link.
fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(_) if path.symlink_metadata().is_err() => Ok(None),
        Err(source) => Err(Error::Read { path: path.to_owned(), source }),
    }
}

/// Whether [`make`] issued the certificate.
fn is_generated(certificate: &Certificate) -> bool {
    certificate.has_generated_serial()
        && certificate.organizations() == ["etcd"]
        && certificate.check_signature(certificate).is_ok()
}

fn make(hosts: &[String], validity: Duration, key: &impl rcgen::SigningKey) -> Result<String, rcgen::Error> {
    let mut names = hosts.to_vec();
    for local in ["localhost", "127.0.0.1"] {
        if !names.iter().any(|name| name == local) {
            names.push(local.to_owned());
        }
    }
    let mut params = CertificateParams::new(names)?;
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_SKEW_MAX).into();
    params.not_after = (now + validity).into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params.self_signed(key)?.pem())
}

/// When a certificate is due.
fn renewal(certificate: &Certificate) -> SystemTime {
    let instant = |seconds: i64| UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    let (start, end) = (instant(certificate.not_before()), instant(certificate.not_after()));
    end - (end.duration_since(start).unwrap_or_default() / 10).min(RENEWAL_MAX)
}

/// Writes beside the file, then renames over it.
fn replace(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    fairlead_files::replace(path, &path.with_extension("tmp"), bytes, PRIVATE, Durability::Synced)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::super::files;
    use super::*;

    #[test]
    fn a_certificate_is_kept_and_its_key_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("fixtures/peer");
        let hosts = ["10.1.2.3".to_owned()];
        let first = ensure(&folder, &hosts, 1).unwrap();
        let text = fs::read(&first.cert_file).unwrap();
        assert_eq!(fs::metadata(&first.key_file).unwrap().permissions().mode() & 0o777, 0o600);
        let again = ensure(&folder, &hosts, 1).unwrap();
        assert_eq!((fs::read(&again.cert_file).unwrap(), again.renew_at), (text, first.renew_at));
        let names = super::super::Certificate::from_der(&files::chain(&first.cert_file).unwrap()[0]).unwrap();
        assert_eq!(names.dns_names, ["localhost"]);
        assert_eq!(names.ip_addresses.len(), 2);
    }

    #[test]
    fn one_that_is_due_or_broken_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let key = fairlead_tls::generate_key().unwrap();
        let (certificate, key) = (make(&[], Duration::from_secs(60), &key).unwrap(), key.serialize_pem());
        fs::write(folder.path().join("cert.pem"), &certificate).unwrap();
        fs::write(folder.path().join("key.pem"), &key).unwrap();
        let renewed = ensure(folder.path(), &[], 1).unwrap();
        assert_ne!(fs::read_to_string(&renewed.cert_file).unwrap(), certificate);
        assert_eq!(fs::read_to_string(&renewed.key_file).unwrap(), key);
        fs::write(&renewed.key_file, "torn").unwrap();
        let again = ensure(folder.path(), &[], 1).unwrap();
        assert!(files::pair(&again.cert_file, &again.key_file).is_ok());
    }

    #[test]
    fn ensure_never_overwrites_a_users_certificate_or_key() {
        let fixture = |name: &str| fs::read(format!("../lib/tls/testdata/{name}")).unwrap();
        let (mut params, key) = (CertificateParams::default(), fairlead_tls::generate_key().unwrap());
        params.distinguished_name.push(DnType::OrganizationName, "etcd");
        (params.serial_number, params.not_after) = (Some(7.into()), rcgen::date_time_ymd(2001, 1, 1));
        let expired = params.self_signed(&key).unwrap().pem().into_bytes();
        for (case, files, is_usable) in [
            ("an expired pair", vec![("cert.pem", expired), ("key.pem", key.serialize_pem().into_bytes())], true),
            ("a certificate alone", vec![("cert.pem", fixture("rsa.crt"))], false),
            ("a key alone", vec![("key.pem", fixture("rsa.key"))], true),
            ("an encrypted key", vec![("key.pem", fixture("encrypted.key"))], false),
            ("not PEM", vec![("cert.pem", vec![0x30, 0x82]), ("key.pem", vec![0x30, 0x81])], false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            files.iter().for_each(|(name, bytes)| fs::write(folder.path().join(name), bytes).unwrap());
            let pair = ensure(folder.path(), &[], 1).and_then(|pair| files::pair(&pair.cert_file, &pair.key_file));
            assert_eq!(pair.is_ok(), is_usable, "{case}");
            for (name, bytes) in files {
                assert_eq!(fs::read(folder.path().join(name)).unwrap(), bytes, "{case}: {name}");
            }
        }
    }
}
