//! A certificate authority in memory.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fairlead_tls::{Certificate, IssuingKey, PrivateKey, pem};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyUsagePurpose, SubjectPublicKeyInfo};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::{DAY, During as _, Error, Subject};

/// Certificates are valid from this long ago, for machines whose clocks are behind.
const BACKDATING: Duration = DAY;
/// A longer lifetime is cut to this.
const LIFETIME_MAX: Duration = DAY.saturating_mul(36_500);

/// A certificate and its key, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// A CA with its key.
pub struct Authority {
    pem: String,
    pub(crate) parsed: Certificate,
    issuer: Issuer<'static, IssuingKey>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Authority").field(&self.parsed.common_name()).finish()
    }
}

/// The current time in seconds since 1970, the unit of a certificate's validity.
pub fn unix_time() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
}

/// A new private key, in PEM.
///
/// # Errors
/// If the system provides no random numbers.
pub fn generate_key() -> Result<String, Error> {
    Ok(fairlead_tls::generate_key().during("generate a key")?.serialize_pem())
}

/// The public half of a private key, both in PEM.
///
/// # Errors
/// If `key` is not a private key.
pub fn public_key(key: &str) -> Result<String, Error> {
    Ok(pem::encode("PUBLIC KEY", PrivateKey::from_pem(key.as_bytes()).during("read a key")?.public_key_der()))
}

fn parameters(subject: &Subject, lifetime: Duration) -> Result<CertificateParams, Error> {
    let (mut parameters, now) = (subject.parameters()?, SystemTime::now());
    parameters.not_before = (now - BACKDATING).into();
    parameters.not_after = (now + lifetime.min(LIFETIME_MAX)).into();
    Ok(parameters)
}

/// A CA's certificate for `key`.
pub(crate) fn self_signed(name: &str, key: &str, lifetime: Duration) -> Result<String, Error> {
    sign_authority(parameters(&Subject::client(name, None), lifetime)?, key)
}

fn of_authority(mut parameters: CertificateParams) -> CertificateParams {
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.extended_key_usages.clear();
    parameters.key_usages.extend([KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign]);
    parameters
}

fn sign_authority(parameters: CertificateParams, key: &str) -> Result<String, Error> {
    let key = IssuingKey::from_pem(key.as_bytes()).during("read the CA's key")?;
    Ok(of_authority(parameters).self_signed(&key).during("sign the CA's certificate")?.pem())
}

impl Pair {
    /// A new CA's certificate and key.
    ///
    /// # Errors
    /// If the name is empty, or the system provides no random numbers.
    pub fn authority(name: &str, lifetime: Duration) -> Result<Pair, Error> {
        let key = generate_key()?;
        Ok(Pair { certificate: self_signed(name, &key, lifetime)?, key })
    }

    /// Like [`Pair::authority`], and valid from `start` on, so that it survives the correction of a clock that is ahead.
    ///
    /// # Errors
    /// As for [`Pair::authority`].
    pub fn authority_since(name: &str, start: SystemTime, lifetime: Duration) -> Result<Pair, Error> {
        let (mut parameters, key) = (parameters(&Subject::client(name, None), lifetime)?, generate_key()?);
        parameters.not_before = parameters.not_before.min(start.into());
        Ok(Pair { certificate: sign_authority(parameters, &key)?, key })
    }
}

impl Authority {
    /// A new CA whose key exists only in this value.
    ///
    /// # Errors
    /// As for [`Pair::authority`].
    pub fn generate(name: &str, lifetime: Duration) -> Result<Authority, Error> {
        Authority::from_pem(&Pair::authority(name, lifetime)?)
    }

    /// An existing CA.
    ///
    /// # Errors
    /// If the certificate is not a CA's, or the key is not its key.
    pub fn from_pem(pair: &Pair) -> Result<Authority, Error> {
        let parsed = Certificate::from_pem(pair.certificate.as_bytes()).during("read the CA's certificate")?;
        let key = IssuingKey::from_pem(pair.key.as_bytes()).during("read the CA's key")?;
        if !key.belongs_to(&parsed) {
            return Err(Error("the CA's key does not belong to its certificate".to_owned()));
        }
        if !X509Certificate::from_der(parsed.der()).is_ok_and(|(_, it)| it.is_ca() || it.version().0 == 0) {
            return Err(Error("the CA's certificate lacks the basic constraint CA:TRUE".to_owned()));
        }
        let issuer = Issuer::from_ca_cert_der(&parsed.der().into(), key).during("read the CA's certificate")?;
        Ok(Authority { pem: pair.certificate.clone(), parsed, issuer })
    }

    /// The CA's certificate, in PEM.
    pub fn certificate(&self) -> &str {
        &self.pem
    }

    /// Whether this CA's key has signed the certificate.
    pub fn has_signed(&self, certificate: &Certificate) -> bool {
        certificate.check_signature(&self.parsed).is_ok()
    }

    /// A new key and its certificate.
    ///
    /// # Errors
    /// As for [`Authority::sign`].
    pub fn issue(&self, subject: &Subject, lifetime: Duration) -> Result<Pair, Error> {
        let key = generate_key()?;
        Ok(Pair { certificate: self.sign(subject, &key, lifetime)?, key })
    }

    /// A certificate for an existing private key. It expires with the CA at the latest.
    ///
    /// # Errors
    /// If the key or a host is invalid, or the CA has expired.
    pub fn sign(&self, subject: &Subject, key: &str, lifetime: Duration) -> Result<String, Error> {
        self.certify(subject, PrivateKey::from_pem(key.as_bytes()).during("read the key")?.public_key_der(), lifetime)
    }

    /// A certificate for the name and key of another generated CA. With it, clients that trust this CA accept the other's certificates.
    ///
    /// # Errors
    /// If signing fails.
    pub fn cross_sign(&self, other: &Authority) -> Result<String, Error> {
        let at = |seconds: i64| (UNIX_EPOCH + Duration::from_secs(seconds.unsigned_abs())).into();
        let mut parameters = of_authority(Subject::client(other.parsed.common_name(), None).parameters()?);
        parameters.not_before = at(other.parsed.not_before());
        parameters.not_after = at(other.parsed.not_after());
        parameters.use_authority_key_identifier_extension = true;
        let key = SubjectPublicKeyInfo::from_der(other.parsed.public_key_der()).during("read the public key")?;
        Ok(parameters.signed_by(&key, &self.issuer).during("cross-sign a CA")?.pem())
    }

    pub(crate) fn certify(&self, subject: &Subject, public_key: &[u8], lifetime: Duration) -> Result<String, Error> {
        let Ok(left @ 1..) = u64::try_from(self.parsed.not_after() - unix_time()) else {
            return Err(Error(format!("the CA {:?} has expired", self.parsed.common_name())));
        };
        let mut parameters = parameters(subject, lifetime)?;
        if lifetime.as_secs() >= left {
            parameters.not_after = (UNIX_EPOCH + Duration::from_secs(self.parsed.not_after().unsigned_abs())).into();
        }
        parameters.use_authority_key_identifier_extension = true;
        let key = SubjectPublicKeyInfo::from_der(public_key).during("read the public key")?;
        Ok(parameters.signed_by(&key, &self.issuer).during("sign a certificate")?.pem())
    }
}
