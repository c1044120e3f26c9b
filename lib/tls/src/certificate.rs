//! A parsed X.509 certificate of version 1 to 3.
//!
//! An extension that restricts the certificate is either read completely or makes the certificate malformed.
//! Source: RFC 5280 §4; Go `crypto/x509/parser.go` for which extensions count as handled.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::der_parser::oid;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use crate::constraints::NameConstraints;
use crate::policies::Policies;
use crate::signature::{Algorithm, trimmed};
use crate::{Error, PublicKey, Purpose, VerifyError, pem};

/// A certificate. Parsing it verifies nothing: see [`Roots::verify`](crate::Roots::verify).
#[derive(Clone, Default)]
pub struct Certificate {
    der: Vec<u8>,
    signed_part: Vec<u8>,
    algorithm: Option<Algorithm>,
    signature: Vec<u8>,
    serial: Vec<u8>,
    public_key: Vec<u8>,
    validity: (i64, i64),
    common_name: String,
    organizations: Vec<String>,
    uids: Vec<String>,
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    pub(crate) is_v3: bool,
    pub(crate) is_ca: bool,
    pub(crate) path_length_max: Option<u32>,
    /// Whether it has a key usage without `keyCertSign`.
    pub(crate) forbids_signing: bool,
    /// The purposes that its extended key usage excludes.
    pub(crate) forbidden_purposes: Vec<Purpose>,
    pub(crate) names: AlternativeNames,
    pub(crate) constraints: NameConstraints,
    pub(crate) policies: Policies,
    pub(crate) has_unhandled_critical_extension: bool,
}

/// Subject alternative names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AlternativeNames {
    pub(crate) dns: Vec<String>,
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) emails: Vec<String>,
    pub(crate) uris: Vec<String>,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").field("common_name", &self.common_name).finish_non_exhaustive()
    }
}

pub(crate) fn malformed(why: impl fmt::Display) -> Error {
    Error::Certificate(why.to_string())
}

impl Certificate {
    /// The first certificate of a PEM file.
    ///
    /// # Errors
    /// [`Error::NoCertificate`], [`Error::Certificate`].
    pub fn from_pem(text: &[u8]) -> Result<Certificate, Error> {
        Certificate::from_der(pem::certificates(text).first().ok_or(Error::NoCertificate)?)
    }

    /// Parses one certificate.
    ///
    /// # Errors
    /// [`Error::Certificate`].
    pub fn from_der(der: &[u8]) -> Result<Certificate, Error> {
        let (rest, parsed) = X509Certificate::from_der(der).map_err(malformed)?;
        if !rest.is_empty() {
            return Err(malformed("trailing data"));
        }
        if parsed.version.0 > X509Version::V3.0 {
            return Err(malformed("invalid version"));
        }
        if !has_exact_envelope(der) || parsed.signature_value.unused_bits != 0 {
            return Err(malformed("invalid signature algorithm or signature field"));
        }
        let attributes = |oid| -> Result<Vec<String>, Error> {
            let values = parsed.subject.iter_by_oid(&oid).map(|attribute| directory_string(attribute.attr_value()));
            values.collect::<Option<_>>().ok_or_else(|| malformed("a subject attribute is not a string"))
        };
        let mut certificate = Certificate {
            der: der.to_vec(),
            signed_part: parsed.tbs_certificate.as_ref().to_vec(),
            algorithm: Algorithm::from_x509(&parsed.signature_algorithm),
            signature: parsed.signature_value.data.to_vec(),
            serial: trimmed(parsed.raw_serial()).to_vec(),
            public_key: parsed.subject_pki.raw.to_vec(),
            validity: (parsed.validity.not_before.timestamp(), parsed.validity.not_after.timestamp()),
            common_name: attributes(oids::OID_X509_COMMON_NAME)?.pop().unwrap_or_default(),
            organizations: attributes(oids::OID_X509_ORGANIZATION_NAME)?,
            uids: attributes(oid!(1.3.6.1.4.1.57683.2))?,
            subject: parsed.subject.as_raw().to_vec(),
            issuer: parsed.issuer.as_raw().to_vec(),
            is_v3: parsed.version == X509Version::V3,
            ..Certificate::default()
        };
        // Earlier versions have no extensions; those that some tools add anyway are ignored.
        let extensions = if certificate.is_v3 { parsed.extensions() } else { &[] };
        let mut seen = HashSet::new();
        for extension in extensions {
            if !seen.insert(&extension.oid) {
                return Err(malformed(format!("duplicate extension {}", extension.oid)));
            }
            let is_handled = certificate.read_extension(extension)?;
            certificate.has_unhandled_critical_extension |= extension.critical && !is_handled;
        }
        Ok(certificate)
    }

    /// Records an extension, and returns whether it is fully understood.
    fn read_extension(&mut self, extension: &X509Extension<'_>) -> Result<bool, Error> {
        const RESTRICTING: [oid::Oid<'static>; 9] = [
            oids::OID_X509_EXT_BASIC_CONSTRAINTS,
            oids::OID_X509_EXT_KEY_USAGE,
            oids::OID_X509_EXT_EXTENDED_KEY_USAGE,
            oids::OID_X509_EXT_SUBJECT_ALT_NAME,
            oids::OID_X509_EXT_NAME_CONSTRAINTS,
            oids::OID_X509_EXT_CERTIFICATE_POLICIES,
            oids::OID_X509_EXT_POLICY_MAPPINGS,
            oids::OID_X509_EXT_POLICY_CONSTRAINTS,
            oids::OID_X509_EXT_INHIBIT_ANY_POLICY,
        ];
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(basic) => {
                (self.is_ca, self.path_length_max) = (basic.ca, basic.path_len_constraint);
            }
            ParsedExtension::KeyUsage(usage) => self.forbids_signing = usage.flags != 0 && !usage.key_cert_sign(),
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let listed = [(Purpose::Client, usage.client_auth), (Purpose::Server, usage.server_auth)];
                let is_empty = extension.value == [0x30, 0];
                let forbidden = listed.into_iter().filter(|(_, is_listed)| !(*is_listed || usage.any || is_empty));
                self.forbidden_purposes = forbidden.map(|(purpose, _)| purpose).collect();
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = AlternativeNames::read(&names.general_names)?;
                return Ok(self.names != AlternativeNames::default());
            }
            ParsedExtension::NameConstraints(constraints) => {
                self.constraints = NameConstraints::read(constraints, extension.value)?;
                return Ok(!self.constraints.has_unknown_form);
            }
            ParsedExtension::CRLDistributionPoints(_) => {}
            ParsedExtension::ParseError { error } if RESTRICTING.contains(&extension.oid) => {
                return Err(malformed(format!("invalid extension {}: {error}", extension.oid)));
            }
            other => return Ok(self.policies.read_extension(other)),
        }
        Ok(true)
    }

    /// Checks only that the key of `issuer` made this certificate's signature.
    ///
    /// # Errors
    /// [`VerifyError::SignatureAlgorithm`], [`VerifyError::BadSignature`].
    pub fn check_signature(&self, issuer: &Certificate) -> Result<(), VerifyError> {
        let algorithm = self.algorithm.ok_or(VerifyError::SignatureAlgorithm)?;
        let is_signed =
            issuer.public_key().is_ok_and(|key| key.verifies(algorithm, &self.signed_part, &self.signature));
        is_signed.ok_or(VerifyError::BadSignature)
    }

    /// The whole certificate.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// The serial number, big-endian, without leading zeros.
    #[must_use]
    pub fn serial(&self) -> &[u8] {
        &self.serial
    }

    /// The subject's key.
    ///
    /// # Errors
    /// [`Error::PublicKey`].
    pub fn public_key(&self) -> Result<PublicKey, Error> {
        PublicKey::from_der(&self.public_key)
    }

    /// The subject's key as a SubjectPublicKeyInfo.
    #[must_use]
    pub fn public_key_der(&self) -> &[u8] {
        &self.public_key
    }

    /// The first second of validity, in Unix time.
    #[must_use]
    pub fn not_before(&self) -> i64 {
        self.validity.0
    }

    /// The last second of validity, in Unix time.
    #[must_use]
    pub fn not_after(&self) -> i64 {
        self.validity.1
    }

    /// The subject's common name: the last of several, as in Go; empty if it has none.
    #[must_use]
    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    /// The subject's organizations.
    #[must_use]
    pub fn organizations(&self) -> &[String] {
        &self.organizations
    }

    /// The subject's Kubernetes user UIDs (attribute 1.3.6.1.4.1.57683.2).
    #[must_use]
    pub fn uids(&self) -> &[String] {
        &self.uids
    }

    /// The DNS names among the subject alternative names.
    #[must_use]
    pub fn dns_names(&self) -> &[String] {
        &self.names.dns
    }

    /// The IP addresses among the subject alternative names.
    #[must_use]
    pub fn ip_addresses(&self) -> &[IpAddr] {
        &self.names.ips
    }

    /// The URIs among the subject alternative names.
    #[must_use]
    pub fn uris(&self) -> &[String] {
        &self.names.uris
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }
}

impl AlternativeNames {
    fn read(all: &[GeneralName<'_>]) -> Result<AlternativeNames, Error> {
        let mut names = AlternativeNames::default();
        let invalid = || malformed("invalid subject alternative name");
        let ascii = |name: &str| name.is_ascii().then(|| name.to_owned()).ok_or_else(invalid);
        for name in all {
            match name {
                GeneralName::DNSName(name) => names.dns.push(ascii(name)?),
                GeneralName::RFC822Name(name) => names.emails.push(ascii(name)?),
                GeneralName::URI(name) => names.uris.push(ascii(name)?),
                GeneralName::IPAddress(bytes) => names.ips.push(ip_address(bytes).ok_or_else(invalid)?),
                // The tags of email addresses, DNS names and URIs.
                GeneralName::Invalid(Tag(1 | 2 | 6), _) => return Err(invalid()),
                _ => {}
            }
        }
        Ok(names)
    }
}

/// The encoded elements of a sequence.
pub(crate) fn elements(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let Ok(([], Any { data: mut rest, .. })) = Any::from_der(sequence) else { return None };
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        elements.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(elements)
}

/// Whether the unsigned part of a certificate holds nothing but a copy of the signed algorithm, and the signature.
fn has_exact_envelope(der: &[u8]) -> bool {
    const SEQUENCE: u8 = 0x30;
    const BIT_STRING: u8 = 3;
    let Some(&[signed, algorithm, [BIT_STRING, ..]]) = elements(der).as_deref() else { return false };
    // The algorithm is the first sequence, after the version and the serial number.
    let declared = elements(signed).and_then(|fields| fields.into_iter().find(|field| field.starts_with(&[SEQUENCE])));
    der.starts_with(&[SEQUENCE]) && declared == Some(algorithm)
}

pub(crate) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Decodes the string types of names. T61String is read as Latin-1, as Go and OpenSSL do.
fn directory_string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString if !value.data.is_ascii() => None,
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString | Tag::T61String => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, []) = value.data.trim_suffix(&[0, 0]).as_chunks() else { return None };
            units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into())).collect()
        }
        _ => None,
    }
}
