//! Reads the Status of an error response.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::protobuf::envelope;
use fairlead_api::status::{Reason, Status};
use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};

/// The Status in the body, or one made of the code and the body's text.
pub(super) fn refusal(code: StatusCode, headers: &HeaderMap, body: &[u8]) -> Status {
    let form = if body.starts_with(envelope::MAGIC) { Form::Protobuf } else { Form::Json };
    let decoded = body::decode(body, form, None, Unknown::Ignore).ok();
    let mut status = decoded.and_then(|body| Status::of_object(&body.object)).unwrap_or_else(|| {
        let reason = match code.as_u16() {
            401 => Reason::Unauthorized,
            403 => Reason::Forbidden,
            404 => Reason::NotFound,
            405 => Reason::MethodNotAllowed,
            406 => Reason::NotAcceptable,
            410 => Reason::Expired,
            415 => Reason::UnsupportedMediaType,
            429 => Reason::TooManyRequests,
            503 => Reason::ServiceUnavailable,
            504 => Reason::Timeout,
            _ => Reason::Unknown,
        };
        let text = String::from_utf8_lossy(body);
        let text = text.trim();
        let message = if text.is_empty() { code.to_string() } else { format!("{code}: {text}") };
        Status { code: code.as_u16(), ..Status::failure(reason, message, None) }
    });
    let after = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(seconds) = after {
        status.details.get_or_insert_default().retry_after_seconds = seconds;
    }
    status
}
