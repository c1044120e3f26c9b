//! Private keys in PKCS#1, SEC1 and PKCS#8, and their pairing with a certificate chain.
//!
//! ring signs where it can read the key. RustCrypto signs with P-521 keys, and with ECDSA keys stored without their public half.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Signer as _;
use p521::pkcs8::DecodePrivateKey as _;
use ring::digest::{SHA256, digest};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{CertifiedKey, Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};

use crate::{Certificate, Error, JwsAlgorithm, PublicKey, pem};

/// A key that signs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PrivateKey {
    signing: Arc<dyn SigningKey>,
    public: PublicKey,
    public_der: Vec<u8>,
}

impl PrivateKey {
    /// The first private key of a PEM file. Other blocks are skipped, and the data decides the format, not the label.
    ///
    /// # Errors
    /// [`Error::NoKey`], [`Error::EncryptedKey`], [`Error::PrivateKey`].
    pub fn from_pem(text: &[u8]) -> Result<PrivateKey, Error> {
        let block = pem::file_blocks(text).into_iter().find(|block| block.label.ends_with("PRIVATE KEY"));
        let block = block.ok_or(Error::NoKey)?;
        let is_encrypted = block.has_headers || block.label.starts_with("ENCRYPTED");
        PrivateKey::from_der(&block.bytes).map_err(|error| if is_encrypted { Error::EncryptedKey } else { error })
    }

    /// Parses a key in any of the three formats.
    ///
    /// # Errors
    /// [`Error::PrivateKey`].
    pub fn from_der(der: &[u8]) -> Result<PrivateKey, Error> {
        let der = PrivateKeyDer::try_from(der).map_err(|_| Error::PrivateKey)?;
        let signing = any_supported_type(&der).ok().or_else(|| EcdsaKey::from_der(&der)).ok_or(Error::PrivateKey)?;
        let public_der = signing.public_key().ok_or(Error::PrivateKey)?.to_vec();
        Ok(PrivateKey { public: PublicKey::from_der(&public_der)?, public_der, signing })
    }

    /// The public half.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// The public half as a SubjectPublicKeyInfo.
    #[must_use]
    pub fn public_key_der(&self) -> &[u8] {
        &self.public_der
    }

    /// Signs a token with the algorithm of [`PublicKey::jws_algorithm`].
    ///
    /// # Errors
    /// [`Error::CannotSign`] for an Ed25519 key.
    pub fn sign_jws(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.sign_jws_as(self.public.jws_algorithm().ok_or(Error::CannotSign("tokens"))?, message)
    }

    /// Signs a token with the given algorithm.
    ///
    /// # Errors
    /// [`Error::CannotSign`] if the algorithm needs another type of key or another curve.
    pub fn sign_jws_as(&self, jws: JwsAlgorithm, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signer = self.signing.choose_scheme(&[jws.algorithm.scheme()]);
        let signature = signer.and_then(|signer| signer.sign(message).ok());
        let signature = match &self.public {
            PublicKey::Ecdsa { curve, .. } => signature.and_then(|der| curve.signature_to_fixed(&der)),
            PublicKey::Rsa { .. } | PublicKey::Ed25519(_) => signature,
        };
        signature.ok_or(Error::CannotSign("tokens"))
    }

    /// A JWT with these claims in JSON, whose key id is the SHA-256 digest of the public key, as Kubernetes expects.
    ///
    /// # Errors
    /// [`Error::CannotSign`] for an Ed25519 key.
    pub fn sign_jwt(&self, claims: &[u8]) -> Result<String, Error> {
        let algorithm = self.public.jws_algorithm().ok_or(Error::CannotSign("tokens"))?.name();
        let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, &self.public_der));
        let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"{algorithm}","kid":"{id}"}}"#));
        let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims));
        let signature = URL_SAFE_NO_PAD.encode(self.sign_jws(message.as_bytes())?);
        Ok(format!("{message}.{signature}"))
    }

    /// Signs with the key's default algorithm; ECDSA signatures are in DER.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.signing.choose_scheme(&[self.public.default_algorithm().scheme()])?.sign(message).ok()
    }

    #[cfg(test)]
    pub(crate) fn signing_key(&self) -> Arc<dyn SigningKey> {
        Arc::clone(&self.signing)
    }
}

/// Pairs a chain, leaf first, with the leaf's key, for a rustls certificate resolver such as `SingleCertAndKey`.
///
/// # Errors
/// If the chain is empty, the leaf is malformed, or the key is not the leaf's.
pub fn certified_key(chain: Vec<CertificateDer<'static>>, key: &PrivateKey) -> Result<CertifiedKey, Error> {
    let leaf = Certificate::from_der(chain.first().ok_or(Error::NoCertificate)?)?;
    if leaf.public_key()? != key.public {
        return Err(Error::KeyMismatch);
    }
    Ok(CertifiedKey::new(chain, Arc::clone(&key.signing)))
}

/// An ECDSA key that ring cannot read.
#[derive(Clone)]
struct EcdsaKey {
    scheme: SignatureScheme,
    public: SubjectPublicKeyInfoDer<'static>,
    sign: Arc<SignFn>,
}

type SignFn = dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync;

impl EcdsaKey {
    fn from_der(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
        // Each parser rejects a key that names another curve.
        macro_rules! on_curve {
            ($curve:ident, $scheme:ident, $id:ident) => {
                match der {
                    PrivateKeyDer::Sec1(der) => $curve::SecretKey::from_sec1_der(der.secret_sec1_der()).ok(),
                    PrivateKeyDer::Pkcs8(der) => $curve::SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok(),
                    _ => None,
                }
                .map(|secret| {
                    let key = $curve::ecdsa::SigningKey::from(secret);
                    let public = public_key_to_spki(&alg_id::$id, key.verifying_key().to_sec1_point(false));
                    let sign = move |message: &[u8]| {
                        let signature: $curve::ecdsa::Signature = key.try_sign(message).ok()?;
                        Some(signature.to_der().as_bytes().to_vec())
                    };
                    EcdsaKey { scheme: SignatureScheme::$scheme, public, sign: Arc::new(sign) }
                })
            };
        }
        let key = on_curve!(p256, ECDSA_NISTP256_SHA256, ECDSA_P256)
            .or_else(|| on_curve!(p384, ECDSA_NISTP384_SHA384, ECDSA_P384))
            .or_else(|| on_curve!(p521, ECDSA_NISTP521_SHA512, ECDSA_P521))?;
        Some(Arc::new(key))
    }
}

impl fmt::Debug for EcdsaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EcdsaKey").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

impl SigningKey for EcdsaKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for EcdsaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        (self.sign)(message).ok_or_else(|| rustls::Error::General("ECDSA signing failed".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
