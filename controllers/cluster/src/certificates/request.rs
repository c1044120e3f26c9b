//! Reads a PKCS#10 request. Only the key, the standard subject attributes and four types of alternative name are taken from it.
//!
//! Certificates are built from these parsed values, so they contain nothing that the signer's policy has not seen.

use fairlead_tls::{PublicKey, pem};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Name;

use super::der;

/// Attribute types, as the last number of an OID under 2.5.4.
const COMMON_NAME: u8 = 3;
const SERIAL_NUMBER: u8 = 5;
const ORGANIZATION: u8 = 10;

/// Country, province, locality, street, postal code, organization, unit, common name and serial number, in the order written.
const ATTRIBUTES: [u8; 9] = [6, 8, 7, 9, 17, ORGANIZATION, 11, COMMON_NAME, SERIAL_NUMBER];

/// A type of subject alternative name, with its tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameType {
    Email = 0x81,
    Dns = 0x82,
    Uri = 0x86,
    Ip = 0x87,
}

#[derive(Debug)]
pub(super) struct Request {
    subject: Vec<(u8, String)>,
    pub(super) alternative_names: Vec<(NameType, Vec<u8>)>,
    /// A SubjectPublicKeyInfo.
    pub(super) public_key: Vec<u8>,
}

impl Request {
    /// Parses PEM, and verifies that the requester has the private key.
    pub(super) fn parse(text: &[u8]) -> Result<Request, String> {
        let block = pem::blocks(text).into_iter().next().filter(|block| block.label == "CERTIFICATE REQUEST");
        let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;
        let (_, parsed) = X509CertificationRequest::from_der(&block.bytes).map_err(|error| error.to_string())?;
        let info = &parsed.certification_request_info;
        let key = PublicKey::from_der(info.subject_pki.raw).map_err(|error| error.to_string())?;
        if !key.verifies_x509(&parsed.signature_algorithm, info.raw, &parsed.signature_value.data) {
            return Err("the signature of the request is invalid or uses an unsupported algorithm".to_owned());
        }
        Request::from_parsed(&parsed)
    }

    /// Reads DER without its signature, which no mutated input would pass.
    #[cfg(fuzzing)]
    pub(super) fn unverified(der: &[u8]) -> Option<Request> {
        Request::from_parsed(&X509CertificationRequest::from_der(der).ok()?.1).ok()
    }

    fn from_parsed(parsed: &X509CertificationRequest<'_>) -> Result<Request, String> {
        let info = &parsed.certification_request_info;
        let mut alternative_names = Vec::new();
        for extension in parsed.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                for name in &names.general_names {
                    alternative_names.extend(alternative_name(name)?);
                }
            }
        }
        Ok(Request { subject: subject(&info.subject)?, alternative_names, public_key: info.subject_pki.raw.to_vec() })
    }

    fn values(&self, attribute: u8) -> impl Iterator<Item = &str> {
        self.subject.iter().filter(move |(each, _)| *each == attribute).map(|(_, value)| value.as_str())
    }

    pub(super) fn common_name(&self) -> &str {
        self.values(COMMON_NAME).next().unwrap_or("")
    }

    pub(super) fn organizations(&self) -> Vec<&str> {
        self.values(ORGANIZATION).collect()
    }

    pub(super) fn has_name(&self, wanted: NameType) -> bool {
        self.alternative_names.iter().any(|(each, _)| *each == wanted)
    }

    pub(super) fn has_subject(&self) -> bool {
        !self.subject.is_empty()
    }

    pub(super) fn subject_der(&self) -> Vec<u8> {
        let set = |attribute: u8| {
            let pair = |value| der::sequence(&[der::value(der::OID, &[0x55, 4, attribute]), der::string(value)]);
            let mut pairs: Vec<_> = self.values(attribute).map(pair).collect();
            pairs.sort();
            (!pairs.is_empty()).then(|| der::value(der::SET, &pairs.concat()))
        };
        der::sequence(&ATTRIBUTES.into_iter().filter_map(set).collect::<Vec<_>>())
    }
}

fn subject(name: &X509Name<'_>) -> Result<Vec<(u8, String)>, String> {
    let mut subject: Vec<(u8, String)> = Vec::new();
    for pair in name.iter_attributes() {
        let &[0x55, 4, attribute] = pair.attr_type().as_bytes() else { continue };
        if !ATTRIBUTES.contains(&attribute) {
            continue;
        }
        let value =
            pair.as_str().map_err(|_| format!("subject attribute {} has an unsupported encoding", pair.attr_type()))?;
        // Of these the last counts, as in Go.
        if [COMMON_NAME, SERIAL_NUMBER].contains(&attribute) {
            subject.retain(|(each, _)| *each != attribute);
        }
        subject.push((attribute, value.to_owned()));
    }
    Ok(subject)
}

fn alternative_name(name: &GeneralName<'_>) -> Result<Option<(NameType, Vec<u8>)>, String> {
    let (name_type, bytes) = match name {
        GeneralName::RFC822Name(text) => (NameType::Email, text.as_bytes()),
        GeneralName::DNSName(text) => (NameType::Dns, text.as_bytes()),
        GeneralName::URI(text) => (NameType::Uri, text.as_bytes()),
        GeneralName::IPAddress(bytes) => (NameType::Ip, *bytes),
        _ => return Ok(None),
    };
    let is_valid = if name_type == NameType::Ip { matches!(bytes.len(), 4 | 16) } else { bytes.is_ascii() };
    if is_valid { Ok(Some((name_type, bytes.to_vec()))) } else { Err("a subjectAltName is malformed".to_owned()) }
}
