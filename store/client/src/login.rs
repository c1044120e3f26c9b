//! Logs in with a user name and password, and logs in again when the cluster rejects the token.
//!
//! Guarantees: one login is in flight at a time, and all calls that lost the same token share its result. After a rejected
//! password, calls fail without a request for [`REJECTION_KEPT`], because each attempt costs the server a bcrypt hash. Neither
//! the password nor the token appears in `Debug` output or in an error.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb::auth_client::AuthClient;
use http::HeaderValue;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tonic::Code;

use super::error::{Effect, Error};
use super::{Channel, Client, pb};

const REJECTION_KEPT: Duration = Duration::from_secs(1);

/// Responses that a new token can cure. The request had no effect. Early 3.4 releases use the last text.
pub(super) const STALE_TOKEN: [&str; 4] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
    "auth: revision in header is old",
];
pub(super) const PERMISSION_DENIED: &str = "etcdserver: permission denied";
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// A user name and its password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Credentials for [`Client::with_credentials`].
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Credentials { user: user.into(), password: password.into() }
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Debug)]
enum Outcome {
    Token(HeaderValue),
    /// Authentication was disabled, so requests carry no token.
    NotEnabled,
    Rejected {
        endpoint: String,
        message: String,
        at: Instant,
    },
}

/// One login: empty until it has completed, and replaced as a whole when it is no longer good.
type Attempt = Arc<OnceCell<Outcome>>;

#[derive(Debug)]
pub(super) struct Login {
    credentials: Credentials,
    /// Has every endpoint, so that a client narrowed to a learner can still log in.
    anonymous: Client,
    current: Mutex<Attempt>,
}

impl Login {
    fn current(&self) -> MutexGuard<'_, Attempt> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does nothing if another call has replaced `attempt` already.
    fn discard(&self, attempt: &Attempt) {
        let mut current = self.current();
        if Arc::ptr_eq(&current, attempt) {
            *current = Attempt::default();
        }
    }

    async fn completed(&self) -> Result<Attempt, Error> {
        loop {
            let attempt = Arc::clone(&self.current());
            // Boxed, so that the rare login does not enlarge the future of every call.
            match attempt.get_or_try_init(|| Box::pin(self.log_in())).await? {
                Outcome::Rejected { at, .. } if at.elapsed() >= REJECTION_KEPT => self.discard(&attempt),
                Outcome::Rejected { endpoint, message, .. } => {
                    let (endpoint, message) = (endpoint.clone(), message.clone());
                    return Err(Error::Refused { endpoint, code: Code::InvalidArgument, message });
                }
                Outcome::Token(_) | Outcome::NotEnabled => return Ok(attempt),
            }
        }
    }

    async fn log_in(&self) -> Result<Outcome, Error> {
        let mut response = self.anonymous.authenticate(&self.credentials).await;
        for _ in 1..self.anonymous.endpoint_count() {
            if response.as_ref().is_err_and(|error| error.message() == LEARNER) {
                response = self.anonymous.authenticate(&self.credentials).await;
            }
        }
        match response {
            Ok(token) => {
                let mut token = HeaderValue::try_from(token).map_err(|_| Error::Refused {
                    endpoint: "the cluster".to_owned(),
                    code: Code::Unauthenticated,
                    message: "its token is not a valid header value".to_owned(),
                })?;
                token.set_sensitive(true);
                Ok(Outcome::Token(token))
            }
            Err(error) if error.message() == NOT_ENABLED => Ok(Outcome::NotEnabled),
            Err(Error::Refused { endpoint, code: Code::InvalidArgument, message }) => {
                Ok(Outcome::Rejected { endpoint, message, at: Instant::now() })
            }
            Err(error) => Err(error),
        }
    }
}

/// The login that a request is sent under. Empty for a client without credentials.
#[derive(Debug, Default)]
pub(super) struct Session(Option<(Arc<Login>, Attempt)>);

impl Session {
    fn token(&self) -> Option<&HeaderValue> {
        match self.0.as_ref()?.1.get()? {
            Outcome::Token(token) => Some(token),
            Outcome::NotEnabled | Outcome::Rejected { .. } => None,
        }
    }

    /// A channel whose requests carry this session's token.
    pub(super) fn channel(&self, channel: &Channel) -> Channel {
        channel.with_token(self.token().cloned())
    }

    /// Makes the next request log in again. Returns false if the client has no credentials.
    pub(super) fn discard(&self) -> bool {
        self.0.as_ref().inspect(|(login, attempt)| login.discard(attempt)).is_some()
    }

    /// Discards the session if `message` says that it is stale, and returns whether it did.
    pub(super) fn discard_if_stale(&self, message: &str) -> bool {
        // Without a token, a server that has enabled authentication since takes the client certificate's name for the user.
        let lacks_token = self.token().is_none() && message.ends_with(PERMISSION_DENIED);
        // A watch's cancel reason has the gRPC code in front of the text.
        (lacks_token || STALE_TOKEN.iter().any(|text| message.ends_with(text))) && self.discard()
    }
}

impl Client {
    /// A client over the same connections that logs in when it is first used, and again whenever its token has expired or the
    /// users or roles have changed. It also works while authentication is disabled.
    #[must_use]
    pub fn with_credentials(&self, credentials: Credentials) -> Client {
        let anonymous = Client { login: None, ..self.clone() };
        let login = Some(Arc::new(Login { credentials, anonymous, current: Mutex::default() }));
        // A slot belongs to one user.
        Client { login, request_ids: self.request_ids.as_ref().map(|_| Arc::default()), ..self.clone() }
    }

    /// Checks a password and returns a new token. The client's own token does not change.
    ///
    /// # Errors
    /// [`Error::Refused`] for a wrong user or password and while authentication is disabled; otherwise as for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn authenticate(&self, credentials: &Credentials) -> Result<String, Error> {
        let request =
            pb::AuthenticateRequest { name: credentials.user.clone(), password: credentials.password.clone() };
        let send = |channel, request| async move { AuthClient::<Channel>::new(channel).authenticate(request).await };
        let deadline = Instant::now() + self.options.request_timeout;
        // A second token does no harm, so a login fails over like a read.
        Ok(self.send(Effect::Read, &request, &send, &Session::default(), deadline).await?.token)
    }

    /// Logs in if there is no token yet.
    pub(super) async fn session(&self) -> Result<Session, Error> {
        let Some(login) = &self.login else { return Ok(Session::default()) };
        Ok(Session(Some((Arc::clone(login), login.completed().await?))))
    }
}
