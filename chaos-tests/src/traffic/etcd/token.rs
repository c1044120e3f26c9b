//! Attaches an auth token to every request of a channel.
//!
//! All traffic but the users of the auth workload runs as root: when a member rejects a request for its token, a login starts in
//! the background. The rejected request is not sent again. On an external store, the given user takes the place of root.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use fairlead_etcd_client::{Channel, Client, Credentials};
use fairlead_proto::etcd::etcdserverpb as pb;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use pb::auth_client::AuthClient;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

pub(crate) const ROOT: &str = "root";
pub(crate) const ROOT_PASSWORD: &str = "chaos";
pub(crate) const NOT_ENABLED: &str = "authentication is not enabled";

const LOGIN_WITHIN: Duration = Duration::from_secs(2);

/// Whether an error message means that the client has to log in again.
pub(crate) fn needs_login(message: &str) -> bool {
    ["user name is empty", "invalid auth token", "is old", NOT_ENABLED].iter().any(|text| message.contains(text))
}

#[derive(Debug, Default)]
struct State {
    token: Option<HeaderValue>,
    is_logging_in: bool,
}

/// The token for one member. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Token {
    state: Arc<Mutex<State>>,
    is_root: bool,
    /// The user that renews the token instead of root, and the client for its logins.
    user: Option<Arc<(Client, Credentials)>>,
}

impl Token {
    /// Root's token, which renews itself.
    pub(crate) fn root() -> Token {
        Token { state: Arc::default(), is_root: true, user: None }
    }

    /// A token that only [`Token::set`] changes; at first there is none.
    pub(crate) fn manual() -> Token {
        Token { state: Arc::default(), is_root: false, user: None }
    }

    /// A user's token, which renews itself.
    pub(crate) fn user(client: Client, credentials: Credentials) -> Token {
        Token { user: Some(Arc::new((client, credentials))), ..Token::manual() }
    }

    pub(crate) fn set(&self, token: Option<&str>) {
        self.lock().token = token.and_then(|token| HeaderValue::from_str(token).ok());
    }

    /// A channel whose requests carry this token.
    pub(crate) fn attach(&self, channel: Channel) -> Channel {
        Channel::service(WithToken { channel, token: self.clone() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a login, unless one is in flight or has already replaced `rejected`.
    fn renew(&self, channel: Channel, rejected: Option<&HeaderValue>) {
        let mut state = self.lock();
        if !(self.is_root || self.user.is_some()) || state.is_logging_in || state.token.as_ref() != rejected {
            return;
        }
        state.is_logging_in = true;
        let token = self.clone();
        // Its own task, because a login may take longer than the client that caused it waits.
        drop(fairlead_task::spawn(async move {
            match token.log_in(channel).await {
                Ok(new) => token.set(Some(&new)),
                Err(message) if message.contains(NOT_ENABLED) => token.set(None),
                // The next rejection starts another login.
                Err(_) => {}
            }
            token.lock().is_logging_in = false;
        }));
    }

    /// A new token, or the error's message.
    async fn log_in(&self, channel: Channel) -> Result<String, String> {
        if let Some((client, credentials)) = self.user.as_deref() {
            return client.authenticate(credentials).await.map_err(|error| error.message().to_owned());
        }
        let request = pb::AuthenticateRequest { name: ROOT.to_owned(), password: ROOT_PASSWORD.to_owned() };
        let response = tokio::time::timeout(LOGIN_WITHIN, AuthClient::new(channel).authenticate(request)).await;
        Ok(response.map_err(|late| late.to_string())?.map_err(|status| status.message().to_owned())?.into_inner().token)
    }
}

#[derive(Clone)]
struct WithToken {
    channel: Channel,
    token: Token,
}

impl Service<Request<Body>> for WithToken {
    type Response = Response<Body>;
    type Error = <Channel as Service<Request<Body>>>::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let sent = self.token.lock().token.clone();
        if let Some(token) = &sent {
            request.headers_mut().insert("token", token.clone());
        }
        let (responding, this) = (self.channel.call(request), self.clone());
        Box::pin(async move {
            let response = responding.await?;
            // A call that is rejected at once has its status in the headers.
            if Status::from_header_map(response.headers()).is_some_and(|status| needs_login(status.message())) {
                this.token.renew(this.channel, sent.as_ref());
            }
            Ok(response)
        })
    }
}
