//! Why a request failed, in words that are safe to log.
//!
//! S3's error bodies repeat the key ID, the signature and the session token, and a request to STS has a token in its
//! URL. So only the status, the error code and the region are taken from a response, and only the host from a URL.
//! Codes: <https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::time::Duration;

use http::StatusCode;
use object_store::client::{HttpError, HttpErrorKind};

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Failure {
    pub(super) kind: ErrorKind,
    /// None if there was no response.
    pub(super) status: Option<StatusCode>,
    pub(super) retry: Retry,
    /// Whether it points to a wrong setting if the server has never been reached, as an unknown host name does.
    pub(super) is_unreachable: bool,
    message: String,
}

/// Whether the request is worth repeating.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    /// The failure has taken long already.
    IfPatient,
    Always,
}

/// The resolver's error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LookupFailed(pub(super) io::Error);

impl Failure {
    fn new(kind: ErrorKind, status: Option<StatusCode>, retry: Retry, message: String) -> Failure {
        Failure { kind, status, retry, is_unreachable: false, message }
    }

    pub(super) fn stalled(limit: Duration) -> Failure {
        let message = format!("timed out: the server made no progress for {limit:?}");
        Failure::new(ErrorKind::TimedOut, None, Retry::IfPatient, message)
    }

    pub(super) fn not_s3() -> Failure {
        let message = "the response is not valid S3: check AWS_ENDPOINT_URL".into();
        Failure::new(ErrorKind::Other, Some(StatusCode::OK), Retry::Never, message)
    }

    pub(super) fn cut_listing() -> Failure {
        let message = "the listing is incomplete, and has no new continuation token: the server needs ListObjectsV2";
        Failure { message: message.into(), ..Failure::not_s3() }
    }

    /// `object_store` has made the quick retries already. `note` tells why no file gave a key.
    pub(super) fn of_credentials(cause: &Failure, note: &str) -> Failure {
        let message = format!("AWS_ACCESS_KEY_ID is not set, and getting a role's credentials failed: {cause}{note}");
        let retry = if cause.retry == Retry::Never { Retry::Never } else { Retry::IfPatient };
        Failure { is_unreachable: true, ..Failure::new(ErrorKind::PermissionDenied, None, retry, message) }
    }

    pub(super) fn of_connection(host: &str, error: reqwest::Error) -> Failure {
        let error = error.without_url();
        let cause = causes(&error).last().map(ToString::to_string).unwrap_or_default();
        let (kind, retry, cause) = if error.is_timeout() {
            (ErrorKind::TimedOut, Retry::IfPatient, "timed out".into())
        } else if cause.contains("certificate") {
            (ErrorKind::Other, Retry::Never, format!("{cause}; a private CA belongs in AWS_CA_BUNDLE"))
        } else if cause.contains("corrupt message") && error.is_connect() {
            (ErrorKind::Other, Retry::Never, "the server does not use TLS: check AWS_ENDPOINT_URL".into())
        } else {
            (ErrorKind::Other, Retry::Always, cause)
        };
        let is_refusal = |error: &io::Error| error.kind() == ErrorKind::ConnectionRefused;
        let is_unreachable =
            causes(&error).any(|it| it.is::<LookupFailed>() || it.downcast_ref().is_some_and(is_refusal));
        let message = format!("the connection to {host} failed: {cause}");
        Failure { is_unreachable, ..Failure::new(kind, None, retry, message) }
    }

    pub(super) fn of_response(status: StatusCode, region: Option<&str>, body: &str) -> Failure {
        let code = element(body, "Code").filter(|code| is_word(code)).unwrap_or_default();
        let region = region.or_else(|| element(body, "Region")).filter(|region| is_word(region));
        let is_misdirected = status.is_redirection() || code == "AuthorizationHeaderMalformed";
        let reason = match region {
            Some(region) if is_misdirected => format!("the bucket is in region {region}: set AWS_REGION"),
            _ => explain(status, code).into(),
        };
        let kind = match (status.as_u16(), code) {
            (_, "NoSuchKey") => ErrorKind::NotFound,
            (401 | 403, _) => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        // Completing an upload can fail with the status 200.
        let is_transient = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 506..)
            || matches!(code, "RequestTimeout" | "ConditionalRequestConflict" | "OperationAborted")
            || matches!(code, "SlowDown" | "InternalError" | "ServiceUnavailable");
        let detail = if code.is_empty() { format!("HTTP {status}") } else { code.into() };
        let retry = if is_transient { Retry::Always } else { Retry::Never };
        Failure::new(kind, Some(status), retry, format!("{reason} ({detail})"))
    }

    /// Whether a different request would fail too.
    pub(super) fn is_outage(&self) -> bool {
        self.status.is_none() || self.retry != Retry::Never
    }
}

fn explain(status: StatusCode, code: &str) -> &'static str {
    match (status.as_u16(), code) {
        (_, "NoSuchKey") => "the object does not exist",
        (_, "NoSuchBucket") => "the bucket does not exist",
        (_, "InvalidAccessKeyId") => "wrong credentials: check AWS_ACCESS_KEY_ID",
        (_, "SignatureDoesNotMatch") => "wrong credentials: check AWS_SECRET_ACCESS_KEY",
        (_, "ExpiredToken" | "InvalidToken") => "wrong or expired credentials: check AWS_SESSION_TOKEN",
        (_, "RequestTimeTooSkewed") => "this machine's clock differs too much from the server's",
        (_, "InvalidObjectState") => "the object is in cold storage and must be restored there first",
        (300..=399, _)
        | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion") => {
            "wrong region or endpoint: check AWS_REGION and AWS_ENDPOINT_URL"
        }
        (401 | 403, "" | "AccessDenied") => "access is denied: check the credentials and their permissions",
        (_, "SlowDown") => "the server is throttling requests",
        (500.., _) => "the server failed",
        _ => "the server rejected the request",
    }
}

pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

fn is_word(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&error| error.source())
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        if let Some(failure) = causes(&error).find_map(|cause| cause.downcast_ref::<Failure>()) {
            return failure.clone();
        }
        match error {
            object_store::Error::NotImplemented { .. } => Failure::of_response(StatusCode::NOT_IMPLEMENTED, None, ""),
            object_store::Error::InvalidPath { .. } => {
                Failure { message: "an object there has an unsupported name".into(), ..Failure::not_s3() }
            }
            _ => match error.to_string() {
                // Completing an upload can fail after its status is sent.
                text if text.contains("<Code>") => Failure::of_response(StatusCode::OK, None, &text),
                text if text.contains("token file") => {
                    Failure { message: "the token file cannot be read".into(), ..Failure::not_s3() }
                }
                _ => Failure::not_s3(),
            },
        }
    }
}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> HttpError {
        // `object_store` retries only the requests for credentials.
        let kind = if failure.retry == Retry::Always { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
        HttpError::new(kind, failure)
    }
}

/// An error that arose on this machine.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::new(error.kind(), None, Retry::Never, error.to_string())
    }
}
