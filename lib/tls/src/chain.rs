//! Trusted certificates, and the search for a valid chain from a leaf to one of them.
//!
//! Every certificate of the chain, the root included, must be within its validity, have no unhandled critical extension and allow the
//! purpose. Every issuer must be a CA; only a root may be of version 1. A leaf that is itself trusted needs no issuer.
//! Source: RFC 5280 §6.1; Go `crypto/x509` `Certificate.Verify` where they differ.

use rustls::DistinguishedName;

use crate::{Certificate, Error, VerifyError, pem, policies};

/// Candidate issuers tried for one leaf, as in Go. It also bounds the depth of the search.
const CANDIDATES_MAX: usize = 100;
/// Comparisons of a name with a name constraint, for one leaf.
const COMPARISONS_MAX: usize = 250_000;

/// What a certificate is presented for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Authenticating a TLS client.
    Client,
    /// Authenticating a TLS server.
    Server,
}

/// A non-empty set of trusted certificates.
#[derive(Clone, Debug)]
pub struct Roots(Vec<Certificate>);

impl Roots {
    /// All certificates of a PEM file.
    ///
    /// # Errors
    /// If there is none, or one is malformed.
    pub fn from_pem(text: &[u8]) -> Result<Roots, Error> {
        Roots::new(pem::certificates(text).iter().map(|der| Certificate::from_der(der)).collect::<Result<_, _>>()?)
    }

    /// Those of the certificates that parse, for bundles such as the system's.
    ///
    /// # Errors
    /// If none does.
    pub fn from_parsable(certificates: &[impl AsRef<[u8]>]) -> Result<Roots, Error> {
        Roots::new(certificates.iter().filter_map(|der| Certificate::from_der(der.as_ref()).ok()).collect())
    }

    fn new(certificates: Vec<Certificate>) -> Result<Roots, Error> {
        if certificates.is_empty() { Err(Error::NoCertificate) } else { Ok(Roots(certificates)) }
    }

    /// The subjects, which a server sends so that a client can choose its certificate.
    #[must_use]
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.0.iter().map(|root| root.subject.clone().into()).collect()
    }

    /// Verifies the certificates that a peer presented, leaf first and the rest in any order, at `now` in Unix time. Returns the leaf.
    ///
    /// Checks neither the host name nor that the peer holds the leaf's key.
    ///
    /// # Errors
    /// If no chain is valid: the reason of the first candidate that was rejected.
    pub fn verify(
        &self,
        presented: &[impl AsRef<[u8]>],
        purpose: Purpose,
        now: i64,
    ) -> Result<Certificate, VerifyError> {
        let mut parsed = presented.iter().map(|der| Certificate::from_der(der.as_ref()));
        let leaf = parsed.next().ok_or(Error::NoCertificate)??;
        let intermediates = parsed.collect::<Result<Vec<_>, _>>()?;
        let mut search = Search {
            roots: &self.0,
            intermediates: &intermediates,
            purpose,
            now,
            candidates_left: CANDIDATES_MAX,
            comparisons_left: COMPARISONS_MAX,
        };
        search.check_alone(&leaf)?;
        if !self.0.iter().any(|root| root.der() == leaf.der()) {
            search.complete(&[&leaf])?;
        }
        Ok(leaf)
    }
}

/// A depth-first search, roots before intermediates.
struct Search<'a> {
    roots: &'a [Certificate],
    intermediates: &'a [Certificate],
    purpose: Purpose,
    now: i64,
    candidates_left: usize,
    comparisons_left: usize,
}

impl Search<'_> {
    /// Extends `chain`, leaf first, to a root.
    fn complete(&mut self, chain: &[&Certificate]) -> Result<(), VerifyError> {
        let child = chain[chain.len() - 1];
        let roots = self.roots.iter().map(|root| (root, true));
        let candidates = roots.chain(self.intermediates.iter().map(|intermediate| (intermediate, false)));
        let mut first_error = None;
        for (issuer, is_root) in candidates.filter(|(issuer, _)| issuer.subject == child.issuer) {
            self.candidates_left = self.candidates_left.checked_sub(1).ok_or(VerifyError::TooComplex)?;
            if chain.iter().any(|earlier| is_same_entity(earlier, issuer)) {
                continue;
            }
            let longer = [chain, &[issuer]].concat();
            let result = self.check_issuer(issuer, is_root, chain);
            match result.and_then(|()| if is_root { self.check_whole(&longer) } else { self.complete(&longer) }) {
                Ok(()) => return Ok(()),
                Err(VerifyError::TooComplex) => return Err(VerifyError::TooComplex),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(VerifyError::UnknownAuthority))
    }

    /// The checks that every certificate of a chain must pass.
    fn check_alone(&self, certificate: &Certificate) -> Result<(), VerifyError> {
        if certificate.has_unhandled_critical_extension {
            Err(VerifyError::CriticalExtension)
        } else if self.now < certificate.not_before() {
            Err(VerifyError::NotYetValid)
        } else if self.now > certificate.not_after() {
            Err(VerifyError::Expired)
        } else if certificate.forbidden_purposes.contains(&self.purpose) {
            Err(VerifyError::Usage)
        } else {
            Ok(())
        }
    }

    /// Checks that `issuer` signed the last certificate of `below`, and was allowed to.
    fn check_issuer(&self, issuer: &Certificate, is_root: bool, below: &[&Certificate]) -> Result<(), VerifyError> {
        let is_legacy_root = is_root && !issuer.is_v3;
        if !(issuer.is_ca || is_legacy_root) || issuer.forbids_signing {
            return Err(VerifyError::NotAuthority);
        }
        let intermediates_below = below.len() - 1;
        if issuer.path_length_max.is_some_and(|max| intermediates_below as u64 > u64::from(max)) {
            return Err(VerifyError::PathLength);
        }
        below[below.len() - 1].check_signature(issuer)?;
        self.check_alone(issuer)
    }

    /// The checks that span a chain. They run only on chains that a root has signed.
    fn check_whole(&mut self, chain: &[&Certificate]) -> Result<(), VerifyError> {
        for (depth, issuer) in chain.iter().enumerate() {
            for below in &chain[..depth] {
                let cost = issuer.constraints.cost(&below.names);
                self.comparisons_left = self.comparisons_left.checked_sub(cost).ok_or(VerifyError::TooComplex)?;
                issuer.constraints.check(&below.names)?;
            }
        }
        policies::are_satisfied(chain).ok_or(VerifyError::Policy)
    }
}

/// Whether two certificates, such as a CA and its cross-signed twin, would form a loop.
fn is_same_entity(one: &Certificate, other: &Certificate) -> bool {
    one.subject == other.subject && one.public_key_der() == other.public_key_der() && one.names == other.names
}
