//! Client certificates: the common name is the user, organisations are the groups.
//!
//! Source: apiserver `pkg/authentication/request/x509/x509.go`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::user::User;
use fairlead_sync::RwLock;
use fairlead_tls::{Certificate, Purpose, Roots};
use prometheus::Histogram;
use sha2::{Digest, Sha256};

use super::{Authenticated, Authenticator, CREDENTIAL_ID, Peer, Refused};
use crate::expiring::{Expiring, Key};
use crate::metrics::Access;
use crate::world::World;

/// How long a verified chain is believed: a connection shows the same one with each request.
const VERIFIED_FOR: Duration = Duration::from_secs(10);
const VERIFIED_MAX: usize = 8_192;

/// Certificates of authorities that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid client CA bundle: {0}")]
pub struct BadAuthorities(String);

/// Who signs clients' certificates. Clones share the CAs, also after a replacement.
#[derive(Clone, Debug)]
pub struct Authorities {
    bundle: Arc<RwLock<Arc<Bundle>>>,
    world: Arc<dyn World>,
}

/// One content of a CA file.
#[derive(Debug)]
struct Bundle {
    pem: String,
    /// The SHA-256 of the file.
    digest: [u8; 32],
    roots: Roots,
}

impl Bundle {
    fn read(pem: &[u8]) -> Result<Arc<Bundle>, BadAuthorities> {
        let roots = Roots::from_pem(pem).map_err(|error| BadAuthorities(error.to_string()))?;
        Ok(Arc::new(Bundle {
            pem: String::from_utf8_lossy(pem).into_owned(),
            digest: Sha256::digest(pem).into(),
            roots,
        }))
    }

    fn verify(&self, chain: &[Vec<u8>], now: i64) -> Result<Certificate, Refused> {
        let verified = self.roots.verify(chain, Purpose::Client, now);
        verified.map_err(|error| Refused::because(format!("verifying certificate failed: {error}")))
    }
}

impl Authorities {
    /// Out of PEM.
    ///
    /// # Errors
    /// When there is none in it, or one that is malformed.
    pub fn new(pem: &[u8], world: Arc<dyn World>) -> Result<Authorities, BadAuthorities> {
        Ok(Authorities { bundle: Arc::new(RwLock::new(Bundle::read(pem)?)), world })
    }

    /// Trusts only these CAs from the next request on. After an error the previous CAs stay.
    pub fn replace(&self, pem: &[u8]) -> Result<(), BadAuthorities> {
        let bundle = Bundle::read(pem)?;
        *self.bundle.write() = bundle;
        Ok(())
    }

    fn current(&self) -> Arc<Bundle> {
        Arc::clone(&self.bundle.read())
    }

    /// The CAs that are trusted now.
    pub fn pem(&self) -> String {
        self.current().pem.clone()
    }

    /// Whether a chain, a client's own certificate first, ends at one of them, and may be a client's at this time.
    ///
    /// # Errors
    /// [`Refused`] if not, and for no certificate at all.
    pub fn verify(&self, chain: &[Vec<u8>]) -> Result<(), Refused> {
        self.verified_leaf(chain).map(drop)
    }

    /// Like [`Authorities::verify`], and returns the client's own certificate.
    pub(super) fn verified_leaf(&self, chain: &[Vec<u8>]) -> Result<Certificate, Refused> {
        self.current().verify(chain, self.world.now().seconds)
    }
}

/// The user of a certificate that has been verified; `None` for one without a common name.
fn user(certificate: &Certificate) -> Result<Option<User>, Refused> {
    if certificate.common_name().is_empty() {
        return Ok(None);
    }
    let uid = match certificate.uids() {
        [] => String::new(),
        [uid] if uid.is_empty() => return Err(Refused::because("UID cannot be an empty string")),
        [uid] => uid.clone(),
        several => return Err(Refused::because(format!("expected 1 UID, but found multiple: {several:?}"))),
    };
    let print: String = Sha256::digest(certificate.der()).iter().map(|byte| format!("{byte:02x}")).collect();
    let extra = [(CREDENTIAL_ID.to_owned(), vec![format!("X509SHA256={print}")])].into();
    Ok(Some(User {
        name: certificate.common_name().to_owned(),
        uid,
        groups: certificate.organizations().to_vec(),
        extra,
    }))
}

/// Knows users by the certificates of their connections.
#[derive(Debug)]
pub struct Certificates {
    authorities: Authorities,
    known: Expiring<Option<User>>,
    /// For how many seconds those that are verified are still good.
    seconds_left: Histogram,
}

impl Certificates {
    /// Believes what these authorities have signed.
    pub fn new(authorities: Authorities) -> Certificates {
        let seconds_left = Access::default().certificate_seconds;
        Certificates { authorities, known: Expiring::new(VERIFIED_MAX), seconds_left }
    }

    /// Has it counted when the certificates end.
    pub fn counted(self, metrics: &Access) -> Certificates {
        Certificates { seconds_left: metrics.certificate_seconds.clone(), ..self }
    }
}

#[async_trait]
impl Authenticator for Certificates {
    async fn authenticate(&self, _: &http::request::Parts, peer: &Peer) -> Result<Option<Authenticated>, Refused> {
        if peer.certificates.is_empty() {
            return Ok(None);
        }
        // The CAs are part of the key, so that no result outlives their replacement.
        let bundle = self.authorities.current();
        let key = Key::of(peer.certificates.iter().map(Vec::as_slice).chain([bundle.digest.as_slice()]));
        let user = match self.known.get(&key) {
            Some(user) => user,
            None => {
                let now = self.authorities.world.now().seconds;
                let leaf = bundle.verify(&peer.certificates, now)?;
                let user = user(&leaf)?;
                self.seconds_left.observe((leaf.not_after() - now) as f64);
                self.known.put(key, user.clone(), VERIFIED_FOR);
                user
            }
        };
        Ok(user.map(|user| Authenticated { user, audiences: Vec::new() }))
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, missing_docs, reason = "test support")]
pub mod testing {
    //! An authority, and certificates that it signs.

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
    };

    use super::*;
    use crate::world::testing::Still;

    pub struct Authority {
        issuer: Issuer<'static, KeyPair>,
        pub pem: String,
    }

    impl Authority {
        #[expect(clippy::new_without_default, reason = "generates a key")]
        pub fn new() -> Authority {
            let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, "authority");
            let pem = params.self_signed(&key).unwrap().pem();
            Authority { issuer: Issuer::new(params, key), pem }
        }

        pub fn trusted(&self) -> Authorities {
            Authorities::new(self.pem.as_bytes(), Arc::new(Still::default())).unwrap()
        }

        /// A connection with a certificate for a client that lives until the end of a year.
        pub fn client(&self, name: &str, group: &str, until: i32, usage: ExtendedKeyUsagePurpose) -> Peer {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.distinguished_name.push(DnType::OrganizationName, group);
            params.extended_key_usages = vec![usage];
            (params.not_before, params.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(until, 12, 31));
            let certificate = params.signed_by(&KeyPair::generate().unwrap(), &self.issuer).unwrap();
            Peer { address: String::new(), certificates: Arc::from([certificate.der().to_vec()]) }
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    use super::testing::Authority;
    use super::*;

    async fn asked(certificates: &Certificates, peer: &Peer) -> Result<Option<User>, Refused> {
        let (head, ()) = http::Request::get("/").body(()).unwrap().into_parts();
        Ok(certificates.authenticate(&head, peer).await?.map(|known| known.user))
    }

    #[tokio::test]
    async fn a_certificate_says_name_group_and_its_print() {
        let authority = Authority::new();
        let (certificates, peer) =
            (Certificates::new(authority.trusted()), authority.client("joe", "devs", 2040, ClientAuth));
        for _ in 0..2 {
            let user = asked(&certificates, &peer).await.unwrap().unwrap();
            assert_eq!((user.name.as_str(), user.groups.as_slice()), ("joe", &["devs".to_owned()][..]));
            assert!(
                user.extra[CREDENTIAL_ID][0].starts_with("X509SHA256=") && user.extra[CREDENTIAL_ID][0].len() == 75
            );
        }
        assert_eq!(asked(&certificates, &Peer::default()).await, Ok(None));
        assert_eq!(asked(&certificates, &authority.client("", "devs", 2040, ClientAuth)).await, Ok(None));
    }

    #[tokio::test]
    async fn forged_expired_and_malformed_ones_are_refused() {
        let authority = Authority::new();
        let certificates = Certificates::new(authority.trusted());
        let mut damaged = authority.client("joe", "devs", 2040, ClientAuth).certificates[0].clone();
        *damaged.last_mut().unwrap() ^= 1;
        let of = |certificate: Vec<u8>| Peer { address: String::new(), certificates: Arc::from([certificate]) };
        for (case, peer) in [
            (
                "of another authority that calls itself the same",
                Authority::new().client("joe", "devs", 2040, ClientAuth),
            ),
            ("expired", authority.client("joe", "devs", 2020, ClientAuth)),
            ("a server's", authority.client("joe", "devs", 2040, ServerAuth)),
            ("with a damaged signature", of(damaged)),
            ("no certificate", of(b"x".to_vec())),
            ("empty", of(Vec::new())),
        ] {
            assert!(asked(&certificates, &peer).await.is_err(), "{case}");
        }
        assert!(Authorities::new(b"", Arc::new(crate::world::Real)).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_cas_apply_at_once_also_to_cached_certificates() {
        let (old, new) = (Authority::new(), Authority::new());
        let authorities = old.trusted();
        let certificates = Certificates::new(authorities.clone());
        let peers = [&old, &new].map(|authority| authority.client("joe", "devs", 2040, ClientAuth));
        let accepted =
            async || (asked(&certificates, &peers[0]).await.is_ok(), asked(&certificates, &peers[1]).await.is_ok());
        assert_eq!(accepted().await, (true, false));
        assert!(authorities.replace(b"torn").is_err());
        assert_eq!(accepted().await, (true, false));
        authorities.replace(new.pem.as_bytes()).unwrap();
        assert_eq!((accepted().await, authorities.pem()), ((false, true), new.pem));
    }
}
