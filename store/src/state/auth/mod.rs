//! Users, roles, permissions and tokens.
//!
//! ```text
//! request ─▶ Credentials ─▶ Auth::access ─▶ Access: may it read, write, administer?
//! write ─▶ log, stamped with user and auth revision ─▶ apply ─▶ Auth::access_of: the decision that counts
//! Change ─▶ log ─▶ apply ─▶ State, and its records in the meta family
//! ```
//! Guarantees: the state in memory is never older than the data that a reader sees, because apply changes it before it
//! commits; every member makes the same decision about a write; no password or usable token is in the log.
//! Does not: know gRPC (`rpc::authorize` does).

mod access;
mod change;
mod credentials;
mod error;
mod etcd_log;
mod jwt;
mod offline;
mod passwords;
mod ranges;
mod rules;
mod settings;
mod state;
mod tokens;

#[cfg(test)]
mod auth_test;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;

pub(crate) use access::{Access, Identity};
pub(crate) use change::{Change, Login, Operation};
pub(crate) use credentials::Credentials;
pub(crate) use error::Error;
pub(crate) use etcd_log::{EtcdLog, Undecidable};
pub(crate) use offline::with_root_password;

use crate::base::config::auth::Settings;
pub(crate) use state::State;
pub(crate) use tokens::Secret;

use crate::base::net::tls::Certificate;
use crate::storage::engine::{Batch, Snapshot};
use passwords::Hasher;
use settings::Provider;
use tokens::Tokens;

/// The result of applying a [`Change`].
pub(crate) type Answer = Result<(), Error>;

/// The auth state of one member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Auth(Arc<Shared>);

struct Shared {
    /// A copy of the state's flag, so that a request takes no lock while auth is off.
    enabled: AtomicBool,
    state: RwLock<Arc<State>>,
    provider: Provider,
    tokens: Mutex<Tokens>,
    hasher: Hasher,
    common_name_is_user: bool,
    rng: Mutex<StdRng>,
}

/// How a user whose password was verified gets a token.
pub(crate) enum Grant {
    /// The token is complete.
    Signed(String),
    /// The token is valid once the login has been applied.
    Pending(Secret, Login),
}

/// Parses `data` as a token of either kind. The only valid simple token is `abcdefghijklmnop.7`, however its index is written.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_token(data: &[u8]) {
    use sha2::Digest as _;
    let token_digest = sha2::Sha256::digest("abcdefghijklmnop").to_vec().into();
    let mut tokens = Tokens::new(crate::base::config::auth::TTL_DEFAULT);
    tokens.insert(&Login { token_digest, ..Login::default() }, 6);
    let index = std::str::from_utf8(data).ok().and_then(|text| text.strip_prefix("abcdefghijklmnop."));
    assert_eq!(tokens.user(data).is_some(), index.is_some_and(|index| index.parse() == Ok(7_u64)));
    jwt::fuzz(data);
}

impl Default for Auth {
    fn default() -> Auth {
        Auth::new(&Settings::default(), rand::make_rng()).expect("the default settings name no file")
    }
}

impl Auth {
    /// An empty state. Reads the key files that `settings` name.
    pub(crate) fn new(settings: &Settings, rng: StdRng) -> Result<Auth, String> {
        Ok(Auth(Arc::new(Shared {
            enabled: AtomicBool::new(false),
            state: RwLock::default(),
            provider: settings.provider().map_err(|reason| format!("--auth-token: {reason}"))?,
            tokens: Mutex::new(Tokens::new(settings.effective_ttl())),
            hasher: Hasher::new(settings.effective_cost()),
            common_name_is_user: settings.common_name_is_user,
            rng: Mutex::new(rng),
        })))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.enabled.load(Ordering::Acquire)
    }

    pub(crate) fn revision(&self) -> u64 {
        self.state().revision
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.0.state.read().expect("no holder panics"))
    }

    fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.0.tokens.lock().expect("no holder panics")
    }

    fn rng(&self) -> MutexGuard<'_, StdRng> {
        self.0.rng.lock().expect("no holder panics")
    }

    /// Whether the JSON gateway must reject a request with this client certificate, whose common name it would ignore.
    pub(crate) fn rejects_at_gateway(&self, certificate: Option<&Certificate>) -> bool {
        self.0.common_name_is_user && self.is_enabled() && certificate.is_some_and(|c| !c.common_name.is_empty())
    }

    /// What the bearer of `credentials` may do now. A token takes precedence over a certificate.
    pub(crate) fn access(&self, credentials: &Credentials) -> Result<Access, Error> {
        if !self.is_enabled() {
            return Ok(Access::UNRESTRICTED);
        }
        let (state, token_user) = {
            // Under the state's lock, where apply removes tokens, so that both are from the same point of the log.
            let state = self.0.state.read().expect("no holder panics");
            let token = credentials.token().filter(|_| matches!(self.0.provider, Provider::Simple));
            (Arc::clone(&state), token.and_then(|token| self.tokens().user(token)))
        };
        let current = |name| Identity { name, revision: state.revision };
        let identity = match (credentials.token(), &self.0.provider) {
            _ if !state.enabled => None,
            _ if let Some(user) = credentials.user() => {
                if !state.has_same_user(user) {
                    return Err(Error::PermissionDenied);
                }
                if credentials.has_logged_in() && !state.has_same_password(user) {
                    return Err(Error::InvalidToken);
                }
                Some(current(user.name.clone()))
            }
            (None, _) => credentials.common_name().filter(|_| self.0.common_name_is_user).map(current),
            (Some(_), Provider::Simple) => Some(current(token_user.ok_or(Error::InvalidToken)?)),
            (Some(token), Provider::Jwt(keys)) => {
                Some(keys.verify(token).filter(|it| state.honours(it)).ok_or(Error::InvalidToken)?)
            }
            (Some(_), Provider::None) => return Err(Error::InvalidToken),
        };
        Ok(Access::new(state, identity))
    }

    /// The user that a token names, or else the name in a certificate. Nothing is verified, so it gives no right.
    pub(crate) fn claimed_name(&self, credentials: &Credentials) -> Option<Bytes> {
        let user = match (credentials.token().filter(|_| self.is_enabled()), &self.0.provider) {
            (Some(token), Provider::Simple) => self.tokens().user(token),
            (Some(token), Provider::Jwt(_)) => jwt::claimed_user(token).map(Bytes::from),
            (None, _) | (_, Provider::None) => None,
        };
        user.or_else(|| credentials.common_name().filter(|name| !name.is_empty()))
    }

    /// For a call that lasts: credentials that name their user, so that they outlive a token, and not the user's rights or password.
    pub(crate) fn resolve(&self, credentials: &Credentials) -> Credentials {
        // A JWT that a change has outdated serves only for administration.
        let is_current = |access: &Access| access.first_unreadable(&Bytes::new()).is_ok() || !access.is_limited();
        self.access(credentials)
            .ok()
            .filter(is_current)
            .and_then(Access::into_identity)
            .map_or_else(|| credentials.clone(), |user| credentials.verified(user))
    }

    /// Follows a jump of the store's revision.
    pub(crate) fn jump(&self, to: i64, batch: &mut Batch) {
        Arc::make_mut(&mut self.0.state.write().expect("no holder panics")).jump(to.unsigned_abs(), batch);
    }

    /// What the user in a log entry may do at this point of the log.
    pub(crate) fn access_of(&self, identity: Option<Identity>) -> Access {
        if self.is_enabled() { Access::new(self.state(), identity) } else { Access::UNRESTRICTED }
    }

    /// Whether the token claims to come from entries that this member, with `applied` entries, has yet to apply.
    pub(crate) fn is_ahead(&self, credentials: &Credentials, applied: impl FnOnce() -> u64) -> bool {
        credentials.token().is_some_and(|token| match &self.0.provider {
            Provider::Simple => tokens::index(token).is_some_and(|index| index > applied()),
            Provider::Jwt(_) => jwt::claimed_revision(token).is_some_and(|claimed| {
                // Enabling auth does not raise the revision.
                let state = self.state();
                claimed > state.revision || (claimed == state.revision && !state.enabled)
            }),
            Provider::None => false,
        })
    }

    /// The bcrypt hash of a new password.
    pub(crate) async fn hash(&self, password: String) -> Result<String, Error> {
        let salt = self.rng().random();
        self.0.hasher.hash(password, salt).await
    }

    /// Verifies a password against this member's state.
    pub(crate) async fn authenticate(&self, name: &str, password: String) -> Result<Grant, Error> {
        let hash = self.state().password_hash(name.as_bytes())?;
        // etcd gives that password to a user that is added with only a hash, and to one whose password is left out.
        if password.is_empty() {
            return Err(Error::AuthFailed);
        }
        self.0.hasher.verify(password, hash.clone()).await?;
        let name = Bytes::copy_from_slice(name.as_bytes());
        let state = self.state();
        if state.password_hash(&name)? != hash {
            return Err(Error::OldRevision);
        }
        match &self.0.provider {
            Provider::None => Err(Error::AuthFailed),
            Provider::Simple => {
                let (secret, issued) = (Secret::generate(&mut self.rng()), tokens::wall_clock());
                let login = Login { name, token_digest: secret.digest(), revision: state.revision, issued };
                Ok(Grant::Pending(secret, login))
            }
            Provider::Jwt(keys) => {
                let (keys, identity) = (Arc::clone(keys), Identity { name, revision: state.revision });
                let signed = crate::base::simulated::blocking(move || keys.sign(&identity)).await;
                signed.map_err(|_| Error::Signing)?.map(Grant::Signed)
            }
        }
    }

    /// Applies the change in the entry at `index`. A rejected change leaves state and batch as they were.
    pub(crate) fn apply(&self, change: Change, index: u64, batch: &mut Batch) -> Answer {
        let identity = change.identity();
        let operation = change.operation.ok_or(Error::InvalidManagement)?;
        if let Operation::Login(login) = operation {
            if self.revision() != login.revision {
                return Err(Error::OldRevision);
            }
            self.tokens().insert(&login, index);
            return Ok(());
        }
        self.access_of(identity).administer()?;
        let mut published = self.0.state.write().expect("no holder panics");
        let state = Arc::make_mut(&mut published);
        rules::apply(state, &operation, batch)?;
        match &operation {
            Operation::Disable(_) => self.tokens().clear(),
            Operation::UserDelete(r) => self.tokens().remove_user(r.name.as_bytes()),
            Operation::UserChangePassword(r) => self.tokens().remove_user(r.name.as_bytes()),
            _ => {}
        }
        self.0.enabled.store(state.enabled, Ordering::Release);
        tracing::info!(target: "auth", revision = state.revision, change = ?operation, "applied an auth change");
        Ok(())
    }

    /// Replaces the state by the one in `snapshot`.
    pub(crate) fn reload(&self, snapshot: &dyn Snapshot) -> Result<(), String> {
        let loaded = State::load(snapshot)?;
        let mut published = self.0.state.write().expect("no holder panics");
        if loaded.revision != published.revision {
            // Any of the changes that were skipped may have invalidated a token.
            self.tokens().clear();
        }
        self.0.enabled.store(loaded.enabled, Ordering::Release);
        *published = Arc::new(loaded);
        Ok(())
    }
}
