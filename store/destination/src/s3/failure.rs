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
    /// Tells `object_store` whether to retry.
    retry: HttpErrorKind,
    message: String,
}

const RETRY: HttpErrorKind = HttpErrorKind::Request;
const RETRY_IF_IDEMPOTENT: HttpErrorKind = HttpErrorKind::Interrupted;
const NO_RETRY: HttpErrorKind = HttpErrorKind::Unknown;

impl Failure {
    pub(super) fn stalled(limit: Duration) -> Failure {
        let message = format!("timed out: the server made no progress for {limit:?}");
        Failure { kind: ErrorKind::TimedOut, status: None, retry: NO_RETRY, message }
    }

    pub(super) fn not_s3() -> Failure {
        let message = "the response is not valid S3: check AWS_ENDPOINT_URL".into();
        Failure { kind: ErrorKind::Other, status: Some(StatusCode::OK), retry: NO_RETRY, message }
    }

    pub(super) fn of_connection(host: &str, error: reqwest::Error) -> Failure {
        let error = error.without_url();
        let cause = causes(&error).last().map(ToString::to_string).unwrap_or_default();
        let (kind, retry, cause) = if error.is_timeout() {
            (ErrorKind::TimedOut, NO_RETRY, "timed out".into())
        } else if cause.contains("certificate") {
            (ErrorKind::Other, NO_RETRY, format!("{cause}; a private CA belongs in AWS_CA_BUNDLE"))
        } else if cause.contains("corrupt message") && error.is_connect() {
            (ErrorKind::Other, NO_RETRY, "the server does not use TLS: check AWS_ENDPOINT_URL".into())
        } else {
            (ErrorKind::Other, if error.is_connect() { RETRY } else { RETRY_IF_IDEMPOTENT }, cause)
        };
        Failure { kind, status: None, retry, message: format!("the connection to {host} failed: {cause}") }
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
        let is_transient = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
            || matches!(code, "RequestTimeout" | "ConditionalRequestConflict");
        let detail = if code.is_empty() { format!("HTTP {status}") } else { code.into() };
        let retry = if is_transient { RETRY } else { NO_RETRY };
        Failure { kind, status: Some(status), retry, message: format!("{reason} ({detail})") }
    }

    /// Whether a different request would fail too.
    pub(super) fn is_outage(&self) -> bool {
        self.status.is_none() || self.retry != NO_RETRY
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
        (500.., _) => "the server failed",
        _ => "the server rejected the request",
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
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
        HttpError::new(failure.retry, failure)
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> io::Error {
        io::Error::new(failure.kind, failure.message)
    }
}
