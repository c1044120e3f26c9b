//! Public keys, and verification of signatures in certificates, handshakes and tokens.
//!
//! SHA-1 and MD5 are never accepted. RSA keys have 2048 to 8192 bits. Source: RFC 4055, 5480, 5758, 7518 §3, 8410, 8446 §4.2.3.

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use x509_parser::der_parser::oid::Oid;
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer as _, SubjectPublicKeyInfo};
use x509_parser::signature_algorithm::RsaSsaPssParams;

use crate::Error;

/// A NIST curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    /// P-256, `prime256v1`.
    P256,
    /// P-384, `secp384r1`.
    P384,
    /// P-521, `secp521r1`.
    P521,
}

impl Curve {
    /// All supported curves.
    pub const ALL: [Curve; 3] = [Curve::P256, Curve::P384, Curve::P521];

    /// The curve's name in a JSON Web Key.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Curve::P256 => "P-256",
            Curve::P384 => "P-384",
            Curve::P521 => "P-521",
        }
    }

    fn coordinate_bytes(self) -> usize {
        match self {
            Curve::P256 => 32,
            Curve::P384 => 48,
            Curve::P521 => 66,
        }
    }

    /// The hash that TLS 1.3 and JWS pair with the curve.
    pub(crate) fn hash(self) -> Hash {
        match self {
            Curve::P256 => Hash::Sha256,
            Curve::P384 => Hash::Sha384,
            Curve::P521 => Hash::Sha512,
        }
    }

    /// Converts an ECDSA signature from DER to the two fixed-length numbers of JWS.
    pub(crate) fn signature_to_fixed(self, der: &[u8]) -> Option<Vec<u8>> {
        Some(match self {
            Curve::P256 => p256::ecdsa::Signature::from_der(der).ok()?.to_bytes().to_vec(),
            Curve::P384 => p384::ecdsa::Signature::from_der(der).ok()?.to_bytes().to_vec(),
            Curve::P521 => p521::ecdsa::Signature::from_der(der).ok()?.to_bytes().to_vec(),
        })
    }

    fn signature_to_der(self, fixed: &[u8]) -> Option<Vec<u8>> {
        Some(match self {
            Curve::P256 => p256::ecdsa::Signature::from_slice(fixed).ok()?.to_der().as_bytes().to_vec(),
            Curve::P384 => p384::ecdsa::Signature::from_slice(fixed).ok()?.to_der().as_bytes().to_vec(),
            Curve::P521 => p521::ecdsa::Signature::from_slice(fixed).ok()?.to_der().as_bytes().to_vec(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    fn algorithm(self) -> &'static ring::digest::Algorithm {
        match self {
            Hash::Sha256 => &ring::digest::SHA256,
            Hash::Sha384 => &ring::digest::SHA384,
            Hash::Sha512 => &ring::digest::SHA512,
        }
    }
}

/// A signature algorithm, apart from the key's size or curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Algorithm {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

/// The signature schemes of handshakes, in order of preference.
pub(crate) const SCHEMES: [(SignatureScheme, Algorithm); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Algorithm::Ed25519),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256)),
];

impl Algorithm {
    /// The algorithm of a certificate's signature; `None` if it is insecure or unknown.
    pub(crate) fn from_x509(identifier: &AlgorithmIdentifier<'_>) -> Option<Algorithm> {
        let oid = &identifier.algorithm;
        if *oid == oids::OID_PKCS1_RSASSAPSS {
            return pss_hash(identifier).map(Algorithm::RsaPss);
        }
        if *oid == oids::OID_SIG_ED25519 {
            return identifier.parameters.is_none().then_some(Algorithm::Ed25519);
        }
        lookup(
            oid,
            [
                (oids::OID_PKCS1_SHA256WITHRSA, Algorithm::RsaPkcs1(Hash::Sha256)),
                (oids::OID_PKCS1_SHA384WITHRSA, Algorithm::RsaPkcs1(Hash::Sha384)),
                (oids::OID_PKCS1_SHA512WITHRSA, Algorithm::RsaPkcs1(Hash::Sha512)),
                (oids::OID_SIG_ECDSA_WITH_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
                (oids::OID_SIG_ECDSA_WITH_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
                (oids::OID_SIG_ECDSA_WITH_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
            ],
        )
    }

    pub(crate) fn scheme(self) -> SignatureScheme {
        SCHEMES.iter().find(|(_, algorithm)| *algorithm == self).expect("every algorithm has a scheme").0
    }
}

fn lookup<T, const N: usize>(oid: &Oid<'_>, table: [(Oid<'static>, T); N]) -> Option<T> {
    table.into_iter().find(|(known, _)| known == oid).map(|(_, value)| value)
}

/// The hash of RSA-PSS parameters whose mask function uses the same hash and whose salt has the hash's length.
fn pss_hash(identifier: &AlgorithmIdentifier<'_>) -> Option<Hash> {
    let parameters = RsaSsaPssParams::try_from(identifier.parameters.as_ref()?).ok()?;
    let hash = lookup(
        parameters.hash_algorithm_oid(),
        [
            (oids::OID_NIST_HASH_SHA256, Hash::Sha256),
            (oids::OID_NIST_HASH_SHA384, Hash::Sha384),
            (oids::OID_NIST_HASH_SHA512, Hash::Sha512),
        ],
    )?;
    let mask = parameters.mask_gen_algorithm().ok()?;
    let is_standard = mask.mgf == x509_parser::der_parser::oid!(1.2.840.113549.1.1.8)
        && mask.hash == *parameters.hash_algorithm_oid()
        && usize::try_from(parameters.salt_length()) == Ok(hash.algorithm().output_len())
        && parameters.trailer_field() == 1;
    is_standard.then_some(hash)
}

/// An asymmetric signature algorithm of JSON Web Signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JwsAlgorithm {
    name: &'static str,
    pub(crate) algorithm: Algorithm,
}

impl JwsAlgorithm {
    /// RSA PKCS#1 v1.5 with SHA-256.
    pub const RS256: JwsAlgorithm = JwsAlgorithm::ALL[0];

    /// Ed25519, which etcd accepts and Kubernetes does not.
    pub const EDDSA: JwsAlgorithm = JwsAlgorithm { name: "EdDSA", algorithm: Algorithm::Ed25519 };

    /// All that Kubernetes accepts.
    pub const ALL: [JwsAlgorithm; 9] = [
        JwsAlgorithm { name: "RS256", algorithm: Algorithm::RsaPkcs1(Hash::Sha256) },
        JwsAlgorithm { name: "RS384", algorithm: Algorithm::RsaPkcs1(Hash::Sha384) },
        JwsAlgorithm { name: "RS512", algorithm: Algorithm::RsaPkcs1(Hash::Sha512) },
        JwsAlgorithm { name: "ES256", algorithm: Algorithm::Ecdsa(Hash::Sha256) },
        JwsAlgorithm { name: "ES384", algorithm: Algorithm::Ecdsa(Hash::Sha384) },
        JwsAlgorithm { name: "ES512", algorithm: Algorithm::Ecdsa(Hash::Sha512) },
        JwsAlgorithm { name: "PS256", algorithm: Algorithm::RsaPss(Hash::Sha256) },
        JwsAlgorithm { name: "PS384", algorithm: Algorithm::RsaPss(Hash::Sha384) },
        JwsAlgorithm { name: "PS512", algorithm: Algorithm::RsaPss(Hash::Sha512) },
    ];

    /// The algorithm among [`JwsAlgorithm::ALL`] with this `alg` value.
    #[must_use]
    pub fn from_name(name: &str) -> Option<JwsAlgorithm> {
        JwsAlgorithm::ALL.into_iter().find(|algorithm| algorithm.name == name)
    }

    /// The `alg` value.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.name
    }
}

/// A key that verifies signatures. Numbers are big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PublicKey {
    /// RSA.
    #[non_exhaustive]
    Rsa {
        /// The modulus, without leading zeros.
        modulus: Vec<u8>,
        /// The public exponent, without leading zeros.
        exponent: Vec<u8>,
    },
    /// ECDSA.
    #[non_exhaustive]
    Ecdsa {
        /// The curve.
        curve: Curve,
        /// The point's x coordinate, at the curve's full length.
        x: Vec<u8>,
        /// The point's y coordinate, at the curve's full length.
        y: Vec<u8>,
    },
    /// Ed25519.
    Ed25519(Vec<u8>),
}

/// A big-endian number without leading zeros.
pub(crate) fn trimmed(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

impl PublicKey {
    /// An RSA key.
    #[must_use]
    pub fn rsa(modulus: &[u8], exponent: &[u8]) -> PublicKey {
        PublicKey::Rsa { modulus: trimmed(modulus).to_vec(), exponent: trimmed(exponent).to_vec() }
    }

    /// An ECDSA key.
    ///
    /// # Errors
    /// [`Error::PublicKey`] if a coordinate does not have the curve's length.
    pub fn ecdsa(curve: Curve, x: &[u8], y: &[u8]) -> Result<PublicKey, Error> {
        let fits = x.len() == curve.coordinate_bytes() && y.len() == x.len();
        fits.then(|| PublicKey::Ecdsa { curve, x: x.to_vec(), y: y.to_vec() }).ok_or(Error::PublicKey)
    }

    /// Parses a SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// [`Error::PublicKey`].
    pub fn from_der(der: &[u8]) -> Result<PublicKey, Error> {
        let Ok(([], info)) = SubjectPublicKeyInfo::from_der(der) else { return Err(Error::PublicKey) };
        let (algorithm, bits) = (&info.algorithm.algorithm, &*info.subject_public_key.data);
        if *algorithm == oids::OID_SIG_ED25519 && bits.len() == 32 {
            return Ok(PublicKey::Ed25519(bits.to_vec()));
        }
        if *algorithm == oids::OID_KEY_TYPE_EC_PUBLIC_KEY {
            let curves = [
                (oids::OID_EC_P256, Curve::P256),
                (oids::OID_NIST_EC_P384, Curve::P384),
                (oids::OID_NIST_EC_P521, Curve::P521),
            ];
            let named = info.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
            // 4 marks an uncompressed point, the only form that Go reads.
            let (Some(curve), [4, point @ ..]) = (named.and_then(|oid| lookup(&oid, curves)), bits) else {
                return Err(Error::PublicKey);
            };
            let (x, y) = point.split_at(point.len() / 2);
            return PublicKey::ecdsa(curve, x, y);
        }
        match info.parsed() {
            Ok(x509_parser::public_key::PublicKey::RSA(key)) => Ok(PublicKey::rsa(key.modulus, key.exponent)),
            _ => Err(Error::PublicKey),
        }
    }

    /// The algorithm with which Kubernetes signs tokens for this key; `None` for Ed25519.
    #[must_use]
    pub fn jws_algorithm(&self) -> Option<JwsAlgorithm> {
        JwsAlgorithm::ALL.into_iter().find(|jws| jws.algorithm == self.default_algorithm())
    }

    pub(crate) fn default_algorithm(&self) -> Algorithm {
        match self {
            PublicKey::Rsa { .. } => Algorithm::RsaPkcs1(Hash::Sha256),
            PublicKey::Ecdsa { curve, .. } => Algorithm::Ecdsa(curve.hash()),
            PublicKey::Ed25519(_) => Algorithm::Ed25519,
        }
    }

    /// Whether this key made a token's signature. An ECDSA key verifies only the algorithm of its curve.
    #[must_use]
    pub fn verifies_jws(&self, jws: JwsAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        match self {
            PublicKey::Ecdsa { curve, .. } => {
                jws.algorithm == self.default_algorithm()
                    && curve.signature_to_der(signature).is_some_and(|der| self.verifies(jws.algorithm, message, &der))
            }
            _ => self.verifies(jws.algorithm, message, signature),
        }
    }

    /// Whether this key made the signature of an X.509 structure, such as a certificate request.
    #[must_use]
    pub fn verifies_x509(&self, algorithm: &AlgorithmIdentifier<'_>, message: &[u8], signature: &[u8]) -> bool {
        Algorithm::from_x509(algorithm).is_some_and(|algorithm| self.verifies(algorithm, message, signature))
    }

    /// Whether this key made the signature; ECDSA signatures are in DER.
    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (self, algorithm) {
            (PublicKey::Rsa { modulus, exponent }, _) => {
                let parameters = match algorithm {
                    Algorithm::RsaPkcs1(Hash::Sha256) => &algorithms::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RsaPkcs1(Hash::Sha384) => &algorithms::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RsaPkcs1(Hash::Sha512) => &algorithms::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::RsaPss(Hash::Sha256) => &algorithms::RSA_PSS_2048_8192_SHA256,
                    Algorithm::RsaPss(Hash::Sha384) => &algorithms::RSA_PSS_2048_8192_SHA384,
                    Algorithm::RsaPss(Hash::Sha512) => &algorithms::RSA_PSS_2048_8192_SHA512,
                    Algorithm::Ecdsa(_) | Algorithm::Ed25519 => return false,
                };
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signature).is_ok()
            }
            (PublicKey::Ecdsa { curve, x, y }, Algorithm::Ecdsa(hash)) => {
                verifies_ecdsa(*curve, &[&[4], x.as_slice(), y].concat(), hash, message, signature)
            }
            (PublicKey::Ed25519(key), Algorithm::Ed25519) => {
                UnparsedPublicKey::new(&algorithms::ED25519, key).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

fn verifies_ecdsa(curve: Curve, point: &[u8], hash: Hash, message: &[u8], signature: &[u8]) -> bool {
    let with_ring = |algorithm: &'static dyn VerificationAlgorithm| {
        UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
    };
    macro_rules! with_rust_crypto {
        ($curve:ident) => {
            match ($curve::ecdsa::VerifyingKey::from_sec1_bytes(point), $curve::ecdsa::Signature::from_der(signature)) {
                (Ok(key), Ok(signature)) => {
                    key.verify_prehash(ring::digest::digest(hash.algorithm(), message).as_ref(), &signature).is_ok()
                }
                _ => false,
            }
        };
    }
    match (curve, hash) {
        (Curve::P256, Hash::Sha256) => with_ring(&algorithms::ECDSA_P256_SHA256_ASN1),
        (Curve::P256, Hash::Sha384) => with_ring(&algorithms::ECDSA_P256_SHA384_ASN1),
        (Curve::P384, Hash::Sha256) => with_ring(&algorithms::ECDSA_P384_SHA256_ASN1),
        (Curve::P384, Hash::Sha384) => with_ring(&algorithms::ECDSA_P384_SHA384_ASN1),
        (Curve::P256, Hash::Sha512) => with_rust_crypto!(p256),
        (Curve::P384, Hash::Sha512) => with_rust_crypto!(p384),
        (Curve::P521, _) => with_rust_crypto!(p521),
    }
}
