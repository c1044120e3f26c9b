//! Errors of reading certificates and keys, and of verifying a chain.

use std::sync::Arc;

use rustls::{CertificateError, OtherError};

/// A certificate or key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The input has no `CERTIFICATE` block.
    #[error("the PEM data contains no certificate")]
    NoCertificate,
    /// The input has no private key block.
    #[error("the PEM data contains no private key")]
    NoKey,
    /// A certificate does not parse.
    #[error("malformed certificate: {0}")]
    Certificate(String),
    /// The private key needs a passphrase.
    #[error("the private key is encrypted; remove its passphrase")]
    EncryptedKey,
    /// The private key is malformed or of an unsupported type.
    #[error(
        "the private key is malformed, or is not RSA of 2048 to 4096 bits, ECDSA on P-256, P-384 or P-521, or Ed25519"
    )]
    PrivateKey,
    /// The public key is malformed or of an unsupported type.
    #[error("the public key is malformed, or is not RSA, ECDSA on P-256, P-384 or P-521, or Ed25519")]
    PublicKey,
    /// The private key belongs to another certificate.
    #[error("the private key does not match the certificate's public key")]
    KeyMismatch,
    /// The key's type does not suit the operation.
    #[error("a key of this type cannot sign {0}")]
    CannotSign(&'static str),
}

/// Why a certificate chain is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The chain is empty, or one of its certificates does not parse.
    #[error(transparent)]
    Malformed(#[from] Error),
    /// A certificate's validity has ended.
    #[error("a certificate has expired")]
    Expired,
    /// A certificate's validity has not begun.
    #[error("a certificate is not valid yet")]
    NotYetValid,
    /// A certificate has a critical extension that is not understood.
    #[error("a certificate has an unhandled critical extension")]
    CriticalExtension,
    /// No chain leads to a trusted certificate.
    #[error("the certificate is signed by an unknown authority")]
    UnknownAuthority,
    /// The issuer's key did not make the signature, or that key is unsupported.
    #[error("a certificate's signature does not verify with its issuer's key")]
    BadSignature,
    /// The signature uses SHA-1, MD5 or an unknown algorithm.
    #[error("a certificate is signed with an insecure or unsupported algorithm")]
    SignatureAlgorithm,
    /// An issuer is not a CA, or its key usage excludes signing certificates.
    #[error("an issuer is not authorized to sign certificates")]
    NotAuthority,
    /// An issuer's path length constraint is exceeded.
    #[error("too many intermediates for an issuer's path length constraint")]
    PathLength,
    /// A certificate's extended key usage excludes the purpose.
    #[error("a certificate specifies an incompatible extended key usage")]
    Usage,
    /// A name is outside an issuer's name constraints.
    #[error("an issuer's name constraints do not allow {0:?}")]
    NameConstraint(String),
    /// The chain must have a certificate policy in common, and has none.
    #[error("the chain has no valid certificate policy")]
    Policy,
    /// The search for a chain reached its limit.
    #[error("the chain takes too many signature checks or name comparisons")]
    TooComplex,
}

/// rustls chooses the TLS alert by the variant.
impl From<VerifyError> for rustls::Error {
    fn from(error: VerifyError) -> rustls::Error {
        rustls::Error::InvalidCertificate(match error {
            VerifyError::Malformed(_) => CertificateError::BadEncoding,
            VerifyError::Expired => CertificateError::Expired,
            VerifyError::NotYetValid => CertificateError::NotValidYet,
            VerifyError::CriticalExtension => CertificateError::UnhandledCriticalExtension,
            VerifyError::UnknownAuthority => CertificateError::UnknownIssuer,
            VerifyError::BadSignature => CertificateError::BadSignature,
            VerifyError::Usage => CertificateError::InvalidPurpose,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}
