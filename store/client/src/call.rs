//! A call: which endpoints get it, and how long each may take.
//!
//! With [stall timeouts](Client::with_stall_timeouts) a slow attempt is not given up before the call's own deadline, unless another
//! member or connection has proved better. A slow read is sent to a second member beside the first.

use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::{Code, Response, Status};

use super::error::{Effect, Error};
use super::health::{Endpoint, Health};
use super::login::Session;
use super::transfer::Transfer;
use super::{Channel, Client, probe};

/// How long a write waits for a member that has failed a probe. It cannot be sent again, so a short pause should not fail it.
const WRITE_GRACE: Duration = Duration::from_secs(2);
/// How long a write with a request ID waits for the only endpoint to accept connections again, and how often it tries.
pub(super) const RESTART_WAIT_MAX: Duration = Duration::from_secs(3);
const RESTART_POLL: Duration = Duration::from_millis(50);
/// A write that has waited longer met an overloaded cluster, or one without a quorum, and is not sent again.
const RESEND_WITHIN: Duration = Duration::from_secs(5);

/// Tokens that one call may try. More than two, because each change of users or roles makes every JWT stale.
const SESSIONS_MAX: usize = 4;

/// One endpoint's turn in a call.
struct Attempt<'a> {
    endpoint: &'a Arc<Endpoint>,
    effect: Effect,
    transfer: Option<Transfer>,
    deadline: Instant,
    /// Until when another attempt may follow; `None` if none may.
    resend_until: Option<Instant>,
}

impl Client {
    /// A unary call, or the opening of a server's stream.
    pub(crate) async fn call<R, T, F, Sent>(&self, effect: Effect, request: R, send: F) -> Result<T, Error>
    where
        R: Clone,
        F: Fn(Channel, R) -> Sent,
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + self.options.request_timeout;
        if let Some(survey) = self.endpoints.check.as_ref().and_then(|check| check.first_survey()) {
            survey.await;
        }
        let mut sessions = 0;
        loop {
            sessions += 1;
            // The request has not been sent yet, so even a write is known to have had no effect.
            let late = |_| Error::no_answer_in_time(Effect::Read, "the login");
            let session = timeout_at(deadline, self.session()).await.map_err(late)??;
            match self.send(effect, &request, &send, &session, deadline).await {
                Err(Error::Refused { message, .. })
                    if session.discard_if_stale(&message) && sessions < SESSIONS_MAX => {}
                result => return result,
            }
        }
    }

    /// Sends a request under one session, to as many endpoints as its effect allows.
    pub(super) async fn send<R, T, F, Sent>(
        &self,
        effect: Effect,
        request: &R,
        send: &F,
        session: &Session,
        deadline: Instant,
    ) -> Result<T, Error>
    where
        R: Clone,
        F: Fn(Channel, R) -> Sent,
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        // A lone end-point is asked twice: its old connection may have broken unnoticed.
        let attempts_max = self.endpoints.len().max(2);
        let timeout = self.options.request_timeout;
        let retry_until =
            if effect == Effect::Repeatable { deadline - (timeout - RESEND_WITHIN.min(timeout / 2)) } else { deadline };
        let restart_by = retry_until.min(Instant::now() + RESTART_WAIT_MAX);
        let (mut tried, mut running, mut unknown) = (Vec::new(), FuturesUnordered::new(), None);
        loop {
            let endpoint = self.endpoints.next_after(&tried);
            tried.push(endpoint);
            let (is_last, transfer) = (tried.len() >= attempts_max, self.transfer(endpoint));
            let resend_until = (effect != Effect::Write && !is_last).then_some(retry_until);
            let attempt = Attempt { endpoint, effect, transfer: transfer.clone(), deadline, resend_until };
            running.push(async move { (endpoint, self.attempt(attempt, request, send, session).await) });
            let outcome = async {
                loop {
                    let (endpoint, result) = running.next().await.expect("an attempt is running");
                    if running.is_empty() || !matches!(&result, Err(error) if error.can_fail_over(effect)) {
                        return (endpoint, result);
                    }
                }
            };
            let may_hedge = effect == Effect::Read && self.endpoints.len() > 1 && !is_last;
            let (responder, result) = tokio::select! {
                biased;
                outcome = outcome => outcome,
                () = self.overdue(endpoint, transfer.as_ref(), &tried, deadline), if may_hedge => continue,
            };
            let error = match result {
                Ok(response) => {
                    tried.iter().take_while(|it| !Arc::ptr_eq(it, responder)).for_each(|overtaken| overtaken.failed());
                    return Ok(response);
                }
                Err(error) => error,
            };
            let is_unreachable = matches!(error, Error::Unreachable { .. });
            if is_unreachable
                && effect == Effect::Repeatable
                && self.endpoints.len() == 1
                && Instant::now() < restart_by
            {
                tried.pop();
                sleep(RESTART_POLL).await;
                continue;
            }
            let until = if is_unreachable { deadline } else { retry_until };
            if !error.can_fail_over(effect) || is_last || Instant::now() >= until {
                return Err(error.after(unknown));
            }
            if error.is_outcome_unknown() {
                unknown = Some(error);
            }
        }
    }

    async fn attempt<R, T, F, Sent>(
        &self,
        attempt: Attempt<'_>,
        request: &R,
        send: &F,
        session: &Session,
    ) -> Result<T, Error>
    where
        R: Clone,
        F: Fn(Channel, R) -> Sent,
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let Attempt { endpoint, effect, deadline, .. } = attempt;
        if let Some(check) = &self.endpoints.check
            && check.needs_confirmation(endpoint)
        {
            let given_up = async {
                timeout_at(self.attempt_limit(Effect::Read, deadline), self.abandoned(endpoint)).await.ok();
            };
            check.confirm(endpoint, Box::pin(given_up)).await?;
        }
        let channel = session.channel(&endpoint.channel).observed(attempt.transfer.clone());
        let grace = if attempt.resend_until.is_none() { WRITE_GRACE } else { Duration::ZERO };
        let generation = endpoint.generation();
        let sent = tokio::select! {
            biased;
            sent = send(channel, request.clone()) => Some(sent),
            () = self.timed_out(&attempt, generation) => None,
            () = self.endpoints.abandoned(endpoint, grace) => None,
        };
        let error = match sent {
            Some(Ok(response)) => {
                endpoint.answered();
                return Ok(response.into_inner());
            }
            Some(Err(status)) => Error::from_status(effect, &endpoint.name, status),
            None => Error::no_answer_in_time(effect, &endpoint.name),
        };
        match &error {
            Error::Refused { code, .. } if *code != Code::Unavailable => endpoint.answered(),
            _ => endpoint.failed(),
        }
        Err(error)
    }

    fn attempt_limit(&self, effect: Effect, deadline: Instant) -> Instant {
        match (effect, self.patience) {
            (Effect::Read, None) => deadline.min(Instant::now() + self.options.read_attempt_timeout),
            _ => deadline,
        }
    }

    /// Returns when an attempt has run out of time, or can be repeated on a connection that has replaced that of its `generation`.
    async fn timed_out(&self, attempt: &Attempt<'_>, generation: u64) {
        let Attempt { endpoint, effect, deadline, resend_until, .. } = *attempt;
        let limit = self.attempt_limit(effect, deadline).max(Instant::now() + self.patience.unwrap_or_default());
        while Instant::now() + probe::QUIET < limit {
            sleep(probe::QUIET).await;
            if endpoint.generation() != generation && resend_until.is_some_and(|until| Instant::now() < until) {
                return;
            }
            if endpoint.last_response().elapsed() >= probe::TIMEOUT && !endpoint.bulk.is_recent() {
                endpoint.suspect_connection();
            }
        }
        match &attempt.transfer {
            Some(transfer) => transfer.stalled(limit, self.options.read_attempt_timeout, deadline).await,
            None => sleep_until(limit).await,
        }
    }

    /// Returns when a read is slow at `endpoint`, and a serving member has not been `tried`.
    async fn overdue(
        &self,
        endpoint: &Endpoint,
        transfer: Option<&Transfer>,
        tried: &[&Arc<Endpoint>],
        deadline: Instant,
    ) {
        let Some((transfer, patience)) = transfer.zip(self.patience) else { return pending().await };
        let (started, stall) = (Instant::now(), self.options.read_attempt_timeout);
        let mut limit = started + stall;
        loop {
            transfer.stalled(limit, stall, deadline).await;
            let is_slow = started.elapsed() >= patience || endpoint.health() != Health::Serving;
            if is_slow && Instant::now() < deadline && self.endpoints.has_serving_besides(tried) {
                return;
            }
            limit = Instant::now() + probe::QUIET;
        }
    }
}
