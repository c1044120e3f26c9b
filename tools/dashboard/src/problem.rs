//! Why a region cannot be shown or an action has failed.

use std::time::Duration;

use fairlead_client::rest;
use fairlead_etcd_client as etcd;
use maud::{Output, ToHtml};

use crate::ui::{self, Tone};

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The source does not respond. What was read before stays on the page, marked as stale.
    Unavailable,
    Forbidden,
    NotFound,
    Conflict,
    Invalid,
    NotConfigured,
}

#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) cause: Cause,
    pub(crate) message: String,
}

impl Cause {
    pub(crate) fn with(self, message: impl ToString) -> Problem {
        Problem { cause: self, message: message.to_string() }
    }
}

/// Puts a time limit on a request to `source`.
pub(crate) async fn within<T, E: Into<Problem>>(
    limit: Duration,
    source: &str,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    match tokio::time::timeout(limit, request).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(Cause::Unavailable.with(format!("no response from {source} within {limit:?}"))),
    }
}

impl ToHtml for Problem {
    fn append_html_to(&self, output: &mut Output) {
        let (tone, title) = match self.cause {
            Cause::Unavailable => (Tone::Warn, "Unavailable"),
            Cause::Forbidden => (Tone::Soft, "Not permitted"),
            Cause::NotFound => (Tone::Soft, "Not found"),
            Cause::Conflict => (Tone::Warn, "Conflict"),
            Cause::Invalid => (Tone::Bad, "Rejected"),
            Cause::NotConfigured => (Tone::Soft, "Not connected"),
        };
        output.push(ui::notice(tone, title, &self.message));
    }
}

impl From<rest::Error> for Problem {
    fn from(error: rest::Error) -> Problem {
        let cause = match error.status().map(|status| status.code) {
            Some(401 | 403) => Cause::Forbidden,
            Some(404) => Cause::NotFound,
            Some(409) => Cause::Conflict,
            None | Some(429 | 500..) => Cause::Unavailable,
            Some(_) => Cause::Invalid,
        };
        cause.with(fairlead_errors::chain(&error))
    }
}

impl From<fairlead_inspect::Error> for Problem {
    fn from(error: fairlead_inspect::Error) -> Problem {
        match error {
            fairlead_inspect::Error::Request(error) => error.into(),
            other => Cause::NotFound.with(fairlead_errors::chain(&other)),
        }
    }
}

impl From<etcd::Error> for Problem {
    fn from(error: etcd::Error) -> Problem {
        let cause = match &error {
            _ if error.message().ends_with("permission denied") => Cause::Forbidden,
            etcd::Error::Refused { .. } if !error.is_transient() => Cause::Invalid,
            _ => Cause::Unavailable,
        };
        cause.with(fairlead_errors::chain(&error))
    }
}

impl From<serde_json::Error> for Problem {
    fn from(error: serde_json::Error) -> Problem {
        Cause::Invalid.with(format!("cannot decode JSON: {error}"))
    }
}
