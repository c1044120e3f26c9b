//! The JSON on the error and resize streams.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use super::{Outcome, Size};
use crate::link::Reader;

const INTERNAL: &str = "Internal error occurred: ";
const SIZE_MESSAGE_MAX: u64 = 256;

/// Takes the place of a `Status`'s first brace over SPDY, and is sent before the command starts.
///
/// client-go cannot tell a cut connection from the end of a stream there, and takes an empty error stream for success. It rejects an
/// unfinished `Status` and prints it, and it ignores this field in a finished one.
pub(super) const STATUS_START: &str =
    r#"{"ifNothingFollows":"the connection closed before the command's status arrived","#;

/// What the server writes to the error stream: a `Status`, or before v4 only the message of a failure.
pub(super) fn encode_outcome(outcome: &Outcome, as_status: bool) -> String {
    let (message, reason, cause) = match outcome {
        Ok(0) if as_status => return json!({"metadata": {}, "status": "Success"}).to_string(),
        Ok(0) => return String::new(),
        Ok(code) => (
            format!("command terminated with non-zero exit code: exit code {code}"),
            "NonZeroExitCode",
            json!({"reason": "ExitCode", "message": code.to_string()}),
        ),
        Err(error) => (format!("{INTERNAL}{error}"), "InternalError", json!({"message": error})),
    };
    if !as_status {
        return message;
    }
    let mut status = json!({"metadata": {}, "status": "Failure", "message": message, "reason": reason, "details": {"causes": [cause]}});
    if outcome.is_err() {
        status["code"] = 500.into();
    }
    status.to_string()
}

pub(super) fn decode_outcome(message: &[u8]) -> Outcome {
    if STATUS_START.as_bytes().starts_with(message) {
        return Err("the connection closed before the command's status arrived".to_owned());
    }
    let text = || String::from_utf8_lossy(message).into_owned();
    let status: Value = serde_json::from_slice(message).map_err(|_| text())?;
    if status["status"] == "Success" {
        return Ok(0);
    }
    let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
    let code =
        causes.find(|cause| cause["reason"] == "ExitCode").and_then(|cause| cause["message"].as_str()?.parse().ok());
    code.ok_or_else(|| match status["message"].as_str() {
        Some(message) => message.trim_prefix(INTERNAL).to_owned(),
        None => text(),
    })
}

pub(super) fn encode_size(size: Size) -> String {
    format!("{{\"Width\":{},\"Height\":{}}}\n", size.width, size.height)
}

/// The sizes on a resize stream, up to the first malformed one. They need no separator and may span frames.
pub(super) fn decode_sizes(reader: Reader) -> BoxStream<'static, Size> {
    let sizes = futures::stream::unfold(BufReader::new(reader), |mut reader| async move {
        let mut message = Vec::new();
        (&mut reader).take(SIZE_MESSAGE_MAX).read_until(b'}', &mut message).await.ok()?;
        // Go matches field names in any case.
        let size: Value = serde_json::from_slice(&message.to_ascii_lowercase()).ok()?;
        let field = |name: &str| u16::try_from(size[name].as_u64().unwrap_or(0)).ok();
        Some((Size { width: field("width")?, height: field("height")? }, reader))
    });
    sizes.boxed()
}
