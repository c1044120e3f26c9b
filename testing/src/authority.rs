//! A certificate authority that issues certificates for the components of one run.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};

use crate::{During as _, Error};

const DAY: Duration = Duration::from_secs(86_400);

/// A certificate and its key, in PEM.
pub(crate) struct Pair {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

#[derive(Debug)]
pub(crate) struct Authority {
    pub(crate) certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

fn parameters(name: &str, group: Option<&str>) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    if let Some(group) = group {
        parameters.distinguished_name.push(DnType::OrganizationName, group);
    }
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_before = (SystemTime::now() - DAY).into();
    parameters.not_after = (SystemTime::now() + DAY * 365).into();
    parameters
}

impl Authority {
    pub(crate) fn generate(name: &str) -> Result<Authority, Error> {
        let mut parameters = parameters(name, None);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().during("generate a key")?;
        let certificate = parameters.self_signed(&key).during("generate a CA")?.pem();
        Ok(Authority { certificate, issuer: Issuer::new(parameters, key) })
    }

    pub(crate) fn from_pem(pair: Pair) -> Result<Authority, Error> {
        let key = KeyPair::from_pem(&pair.key).during("read the CA's key")?;
        let issuer = Issuer::from_ca_cert_pem(&pair.certificate, key).during("read the CA's certificate")?;
        Ok(Authority { certificate: pair.certificate, issuer })
    }

    /// A client certificate.
    pub(crate) fn client(&self, user: &str, group: Option<&str>) -> Result<Pair, Error> {
        self.sign(parameters(user, group), ExtendedKeyUsagePurpose::ClientAuth)
    }

    /// A serving certificate for 127.0.0.1.
    pub(crate) fn server(&self, name: &str) -> Result<Pair, Error> {
        let mut parameters = parameters(name, None);
        parameters.subject_alt_names = vec![rcgen::SanType::IpAddress(Ipv4Addr::LOCALHOST.into())];
        self.sign(parameters, ExtendedKeyUsagePurpose::ServerAuth)
    }

    fn sign(&self, mut parameters: CertificateParams, purpose: ExtendedKeyUsagePurpose) -> Result<Pair, Error> {
        parameters.extended_key_usages = vec![purpose];
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().during("generate a key")?;
        let certificate = parameters.signed_by(&key, &self.issuer).during("sign a certificate")?.pem();
        Ok(Pair { certificate, key: key.serialize_pem() })
    }
}
