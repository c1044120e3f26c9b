//! Requests to one API server: who asks, how fast, how often, and for how long.
//!
//! Promises: at most so many requests a second as [`Options::rate`] and [`Options::burst`] say, over all clones; once the rate
//! lets it go, a request ends within [`Options::request_time_max`], tries included, unless a large response keeps arriving;
//! a write is sent only while the
//! [`Permit`], if there is one, allows it, and it is asked before each try. Repeats by the rules of `retry`.
//! Does not: know resources (see [`super::Api`]).

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fairlead_api::status::Reason;
use fairlead_cause::{self as cause, Cause};
use fairlead_http::client::is_unprocessed;
use fairlead_task::SpawnBoxed as _;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::Activity;
use super::config::{Config, SharedLogin};
use super::connect::{Connector, Network, Pipe};
use super::deadline::Deadline;
use super::error::{BoxError, Error};
use super::impersonation::impersonate;
use super::lanes::{Lanes, Place};
use super::login::Credentials;
use super::permit::{FENCE_HEADER, FENCE_HOLDER_HEADER, FENCED_MEDIA_TYPE, Permit};
use super::pinned_user::PinnedUser;
use super::refusal::refusal;
use super::response::{self, BodyError, ERROR_MIB_MAX, SUCCESS_MIB_MAX};
use super::retry;
use crate::chance::Chance;
use crate::planted::{self, Bug};
use crate::rate::Bucket;

/// What stands for the code of an answer that did not come.
const NO_CODE: &str = "<error>";

/// Is told of each answer.
pub trait Observer: Send + Sync {
    /// `code` is the HTTP status, or `<error>` when there was no answer; a watch's time ends when it begins.
    fn answered(&self, method: &Method, host: &str, code: &str, took: Duration);
}

/// How a client behaves.
#[derive(Clone)]
pub struct Options {
    /// The `User-Agent`; what stands before the first slash is the manager of the fields that it writes.
    pub user_agent: String,
    /// Requests a second, on average; 0 for no limit. Default 20, as upstream's controllers.
    pub rate: f32,
    /// Requests at once. Default 30.
    pub burst: u32,
    /// Bound on a request, all tries together; a watch must begin within it. Default 60 s, as the server's own.
    /// It starts again with every 64 KiB of a successful response. The time of [`Client::log_in`] does not count.
    pub request_time_max: Duration,
    /// Where chance comes from, for all that is built on the client.
    pub chance: Chance,
    /// Who is told of answers.
    pub observer: Option<Arc<dyn Observer>>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            user_agent: concat!("fairlead/", env!("CARGO_PKG_VERSION")).to_owned(),
            rate: 20.0,
            burst: 30,
            request_time_max: Duration::from_secs(60),
            chance: Chance::default(),
            observer: None,
        }
    }
}

/// A client of one API server; cheap to clone, all clones share connections and rate.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    agent: HeaderValue,
    permit: Option<Arc<dyn Permit>>,
    writes: Option<TaskTracker>,
    bucket: Option<Arc<Bucket>>,
}

struct Shared {
    server: Uri,
    lanes: Lanes,
    credentials: Arc<Credentials>,
    user: Option<Arc<PinnedUser>>,
    /// The serial number of the login that the connections were made with.
    login: AtomicU64,
    /// Those of impersonation.
    headers: HeaderMap,
    /// Rate and burst.
    limit: (f32, u32),
    request_time_max: Duration,
    chance: Chance,
    observer: Option<Arc<dyn Observer>>,
}

/// A request before it has a server.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) path: String,
    /// Encoded, without the question mark.
    pub(super) query: String,
    pub(super) accept: &'static str,
    /// Its media type and itself.
    pub(super) body: Option<(&'static str, Bytes)>,
    /// Whether it is sent again where `retry` says so; informers have their own way.
    pub(super) repeat: bool,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("server", &self.shared.server).finish_non_exhaustive()
    }
}

impl Client {
    /// Of the server that the configuration names. Connects when first used.
    ///
    /// # Errors
    /// When the URL, a header or the user agent cannot be used.
    pub fn new(config: Config, options: Options) -> Result<Client, Error> {
        let server = config.server.trim_end_matches('/').parse::<Uri>().map_err(|error| unusable(&config, error))?;
        if !matches!(server.scheme_str(), Some("http" | "https")) || server.authority().is_none() {
            return Err(unusable(&config, "it must begin with http:// or https://"));
        }
        let headers = impersonate(&config.impersonation).map_err(|error| unusable(&config, error))?;
        let SharedLogin { credentials, user } = SharedLogin::of(&config.login);
        let connector = Connector::Network(Arc::new(Network { config, credentials: Arc::clone(&credentials) }));
        Client::over(server, connector, credentials, user, headers, options)
    }

    /// Of a server in this process.
    ///
    /// # Errors
    /// When the user agent cannot be used.
    pub fn piped(pipe: Pipe, options: Options) -> Result<Client, Error> {
        let credentials = Arc::new(Credentials::new(super::config::Login::None));
        let server = Uri::from_static("http://in-process");
        Client::over(server, Connector::Pipe(pipe), credentials, None, HeaderMap::new(), options)
    }

    fn over(
        server: Uri,
        connector: Connector,
        credentials: Arc<Credentials>,
        user: Option<Arc<PinnedUser>>,
        headers: HeaderMap,
        options: Options,
    ) -> Result<Client, Error> {
        let shared = Shared {
            server,
            lanes: Lanes::new(connector),
            credentials,
            user,
            login: AtomicU64::new(0),
            headers,
            limit: (options.rate, options.burst),
            request_time_max: options.request_time_max,
            chance: options.chance,
            observer: options.observer,
        };
        let agent = agent(&options.user_agent)?;
        Ok(Client { shared: Arc::new(shared), agent, permit: None, writes: None, bucket: None }.with_own_rate())
    }

    /// The same client under another name.
    ///
    /// # Errors
    /// When it cannot stand in a header.
    pub fn named(&self, user_agent: &str) -> Result<Client, Error> {
        Ok(Client { agent: agent(user_agent)?, ..self.clone() })
    }

    /// The same client, writing only as long as it may.
    #[must_use]
    pub fn permitted(&self, permit: Arc<dyn Permit>) -> Client {
        Client { permit: Some(permit), ..self.clone() }
    }

    /// The same client, with each write that was sent running as a task of `writes` until its response or its timeout, even if the
    /// caller is dropped. A leader waits for these before it releases its Lease.
    #[must_use]
    pub fn tracking_writes(&self, writes: TaskTracker) -> Client {
        let writes = if planted::is(Bug::ReleaseBeforeDrain) { TaskTracker::new() } else { writes };
        Client { writes: Some(writes), ..self.clone() }
    }

    /// The same client and connections, with a rate limit that is counted apart from this one's.
    #[must_use]
    pub fn with_own_rate(&self) -> Client {
        let (rate, burst) = self.shared.limit;
        Client { bucket: Bucket::new(rate, burst).map(Arc::new), ..self.clone() }
    }

    /// Sends new requests over new connections, which present the current client certificate. Open watches go on.
    pub fn reconnect(&self) {
        self.shared.lanes.renew();
    }

    /// Keeps a connection on which requests only fail, as client-go does, until [`Client::reconnect`]. Applies to all clones.
    pub fn stay_on_failing_connections(&self) {
        self.shared.lanes.stays.store(true, Ordering::Relaxed);
    }

    /// Runs the credential plugin, or refreshes the OIDC token, if that is due. Every request does so first. If the future is
    /// dropped the login goes on, and the next call waits for it.
    ///
    /// # Errors
    /// If it fails. During a back-off of up to 30 s, the same error is returned at once.
    #[fairlead_task::compiled_once]
    pub async fn log_in(&self) -> Result<(), Error> {
        self.login().await.map(drop)
    }

    /// Whether requests are waiting for a login.
    pub fn is_logging_in(&self) -> bool {
        self.shared.credentials.is_logging_in()
    }

    async fn login(&self) -> Result<u64, Error> {
        let serial = self.shared.credentials.log_in().await?;
        if serial > self.shared.login.load(Ordering::Acquire) && self.shared.credentials.identity()?.is_some() {
            self.reconnect();
            self.shared.login.fetch_max(serial, Ordering::Release);
        }
        Ok(serial)
    }

    pub(super) fn activity(&self) -> Option<Arc<Activity>> {
        self.permit.as_ref()?.activity()
    }

    /// Where chance comes from.
    pub fn chance(&self) -> &Chance {
        &self.shared.chance
    }

    /// Sends a request and gives the whole answer.
    #[fairlead_task::compiled_once]
    pub(super) async fn call(&self, call: &Call) -> Result<Bytes, Error> {
        self.pace().await;
        let deadline = &Deadline::after(self.shared.request_time_max);
        self.in_time(call, deadline, || async move {
            let (request, started) = (self.request(call).await?, Instant::now());
            let response = match &self.writes {
                Some(writes) if call.method != Method::GET => {
                    let (shared, permit) = (Arc::clone(&self.shared), self.permit.clone());
                    let send = async move {
                        let sent = tokio::time::timeout(shared.request_time_max, shared.lanes.send(request)).await;
                        let is_known = sent.as_ref().is_ok_and(|sent| match sent {
                            Ok(response) => !matches!(response.status().as_u16(), 502 | 504),
                            Err(error) => error.is_connect(),
                        });
                        if !is_known && let Some(permit) = permit {
                            permit.write_abandoned();
                        }
                        sent
                    };
                    let sent = writes.spawn_boxed(send).await.map_err(|error| unanswered(call, error))?;
                    sent.map_err(|error| unanswered(call, error))?
                }
                _ => self.shared.lanes.send(request).await,
            };
            let response = self.accepted(call, started, response).await?;
            response::read(response.into_body(), SUCCESS_MIB_MAX, Some(deadline)).await.map_err(|error| match error {
                BodyError::Broken { .. } => unanswered(call, error),
                BodyError::TooLarge(_) => {
                    Error::Unreadable { method: call.method.clone(), path: call.path.clone(), source: error.into() }
                }
            })
        })
        .await
    }

    /// Sends a request whose answer goes on and on. As in client-go, it does not count against the rate.
    pub(super) async fn open(&self, call: &Call) -> Result<(Response<Incoming>, Place), Error> {
        self.in_time(call, &Deadline::after(self.shared.request_time_max), || async move {
            let (request, started) = (self.request(call).await?, Instant::now());
            let (response, place) = self.shared.lanes.open(request).await;
            Ok((self.accepted(call, started, response).await?, place))
        })
        .await
    }

    /// Sends a request on a new HTTP/1.1 connection. A switch of protocols counts as success.
    pub(super) async fn send_http1(&self, call: &Call, headers: HeaderMap) -> Result<Response<Incoming>, Error> {
        let mut renewed = false;
        loop {
            let login = self.login().await?;
            let (mut request, started) = (self.request(call).await?, Instant::now());
            request.headers_mut().extend(headers.clone());
            let response = self.shared.lanes.send_http1(request).await;
            let is_rejected = response.as_ref().is_ok_and(|response| response.status() == StatusCode::UNAUTHORIZED);
            renewed = is_rejected && !renewed && self.shared.credentials.refused(login).await;
            match response {
                _ if renewed => {}
                Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => return Ok(response),
                response => return self.accepted(call, started, response).await,
            }
        }
    }

    /// Sends another client's request once, with this client's server and credentials, and returns the response whatever its
    /// status. The caller sets the rate and the time limit.
    ///
    /// # Errors
    /// If there are no credentials, or no response.
    #[fairlead_task::compiled_once]
    pub async fn forward(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Error> {
        let (parts, body) = request.into_parts();
        let (path, query) = (parts.uri.path().to_owned(), parts.uri.query().unwrap_or_default().to_owned());
        let call = Call { method: parts.method, path, query, accept: "*/*", body: None, repeat: false };
        let login = self.login().await?;
        let mut request = self.request(&call).await?.map(|_| body);
        request.headers_mut().extend(parts.headers);
        let response = self.shared.lanes.send(request).await.map_err(|error| unanswered(&call, error))?;
        if response.status() == StatusCode::UNAUTHORIZED && self.shared.credentials.refused(login).await {
            self.shared.lanes.renew();
        }
        Ok(response)
    }

    /// Tries until it goes well, may not be repeated, or the time is over.
    async fn in_time<T, Sent>(&self, call: &Call, deadline: &Deadline, attempt: impl Fn() -> Sent) -> Result<T, Error>
    where
        Sent: Future<Output = Result<T, Error>>,
    {
        let mut attempts = 0;
        let mut renewed = false;
        loop {
            let (began, login, started) = (Instant::now(), self.login().await?, Instant::now());
            deadline.postpone(started - began);
            let strict = self.permit.as_ref().filter(|permit| call.method != Method::GET && permit.requires_fence());
            let error = tokio::select! {
                biased;
                result = attempt() => match result {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                },
                () = deadline.passed() => {
                    self.observe(call, started, NO_CODE);
                    return Err(unanswered(call, "the request timed out"));
                }
            };
            if error.reason() == Some(Reason::Unauthorized) && !renewed && self.shared.credentials.refused(login).await
            {
                renewed = true;
                self.shared.lanes.renew();
                continue;
            }
            if let Some(permit) = strict.filter(|_| error.is_not_acceptable()) {
                match tokio::time::timeout_at(deadline.at(), permit.fence_refused()).await {
                    Ok(()) => continue,
                    Err(_) => return Err(error),
                }
            }
            let (read, end) = (call.method == Method::GET, deadline.at());
            match retry::wait(read, &error, attempts).filter(|wait| call.repeat && Instant::now() + *wait < end) {
                Some(wait) => tokio::time::sleep(wait).await,
                None => return Err(error),
            }
            attempts += 1;
            self.pace().await;
        }
    }

    async fn pace(&self) {
        if let Some(bucket) = &self.bucket {
            bucket.take().await;
        }
    }

    async fn request(&self, call: &Call) -> Result<Request<Full<Bytes>>, Error> {
        let server = &self.shared.server;
        let prefix = server.path().trim_end_matches('/');
        let mark = if call.query.is_empty() { "" } else { "?" };
        let uri = Uri::builder()
            .scheme(server.scheme_str().unwrap_or("http"))
            .authority(server.authority().map_or("", |authority| authority.as_str()))
            .path_and_query(format!("{prefix}{}{mark}{}", call.path, call.query));
        let uri = uri.build().map_err(|error| unanswered(call, error))?;
        let body = call.body.as_ref().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = uri;
        let headers = request.headers_mut();
        headers.extend(self.shared.headers.iter().map(|(name, value)| (name.clone(), value.clone())));
        headers.insert(USER_AGENT, self.agent.clone());
        headers.insert(ACCEPT, HeaderValue::from_static(call.accept));
        if let Some((media_type, _)) = &call.body {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        if let Some(authorization) = self.shared.credentials.authorization().await? {
            headers.insert(AUTHORIZATION, authorization);
        }
        if let Some(user) = &self.shared.user {
            Box::pin(user.check(server, headers.clone(), &self.shared.credentials, &self.shared.lanes)).await?;
        }
        if let Some(cause) = Cause::current().filter(|_| call.method != Method::GET)
            && let Ok(mut value) = HeaderValue::from_bytes(cause.header().as_bytes())
        {
            // It never repeats, so it must not displace other headers from HTTP/2's compression table.
            value.set_sensitive(true);
            headers.insert(cause::HEADER, value);
        }
        if let Some(permit) = self.permit.as_ref().filter(|_| call.method != Method::GET) {
            if permit.requires_fence() {
                headers.insert(ACCEPT, HeaderValue::from_static(FENCED_MEDIA_TYPE));
            }
            // The last thing before the request leaves.
            if let Some(fence) = permit.ask().map_err(Error::NotPermitted)? {
                headers.insert(FENCE_HEADER, fence);
                headers.extend(permit.holder().map(|holder| (FENCE_HOLDER_HEADER, holder)));
            }
        }
        Ok(request)
    }

    /// The answer if it is a good one, else what it says.
    async fn accepted(
        &self,
        call: &Call,
        started: Instant,
        response: Result<Response<Incoming>, legacy::Error>,
    ) -> Result<Response<Incoming>, Error> {
        let code = response.as_ref().ok().map(Response::status);
        self.observe(call, started, code.as_ref().map_or(NO_CODE, StatusCode::as_str));
        match (self.activity(), &response) {
            (Some(activity), Ok(_)) => activity.connecting.end(),
            (Some(activity), Err(error)) if error.is_connect() => activity.connecting.begin(),
            _ => {}
        }
        let is_repeatable = call.method == Method::GET || call.body.as_ref().is_some_and(|(_, body)| !body.is_empty());
        let is_unsent = |error: &legacy::Error| error.is_connect() || is_repeatable && is_unprocessed(error);
        let response = response.map_err(|error| match is_unsent(&error) {
            true => Error::Unreachable { server: self.shared.server.to_string(), source: error.into() },
            false => unanswered(call, error),
        })?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (code, headers) = (response.status(), response.headers().clone());
        let body = match response::read(response.into_body(), ERROR_MIB_MAX, None).await {
            Ok(body) => body,
            Err(error @ BodyError::TooLarge(_)) => error.to_string().into(),
            Err(BodyError::Broken { source, .. }) => return Err(unanswered(call, source)),
        };
        Err(Error::Refused(Box::new(refusal(code, &headers, &body))))
    }

    fn observe(&self, call: &Call, started: Instant, code: &str) {
        if let Some(observer) = &self.shared.observer {
            let host = self.shared.server.authority().map_or("", |authority| authority.as_str());
            observer.answered(&call.method, host, code, started.elapsed());
        }
    }
}

pub(super) fn unanswered(call: &Call, source: impl Into<BoxError>) -> Error {
    Error::Unanswered { method: call.method.clone(), path: call.path.clone(), source: source.into() }
}

fn unusable(config: &Config, source: impl Into<BoxError>) -> Error {
    Error::Unreachable { server: config.server.clone(), source: source.into() }
}

fn agent(text: &str) -> Result<HeaderValue, Error> {
    let agent = HeaderValue::from_bytes(text.as_bytes());
    agent.map_err(|error| Error::Credentials { what: format!("the user agent {text:?}"), source: error.into() })
}
