//! Explains the errors that a URL with the wrong port or the wrong scheme causes.

use tonic::Code;

/// How rustls describes a response that does not start with a TLS record.
const NOT_TLS: &str = "corrupt message of type InvalidContentType";

/// The reason to show for a rejected call. A peer port rejects every call of the client API without a message.
pub(crate) fn rejection(code: Code, message: &str) -> &str {
    if code == Code::Unimplemented && message.is_empty() {
        "it does not serve this call of etcd's client API; if this is a peer port, use the client port (2379 by default)"
    } else {
        message
    }
}

/// The reason to show for a failed connection.
pub(crate) fn connection_failure(cause: String) -> String {
    if cause.contains(NOT_TLS) {
        format!("this port does not use TLS, so write http:// instead of https:// ({cause})")
    } else {
        cause
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tonic::{ConnectError, Status};

    use crate::error::{Effect, Error};

    #[test]
    fn unimplemented_without_a_message_names_the_peer_port() {
        let shown = |message| Error::from_status(Effect::Read, "a", Status::unimplemented(message)).to_string();
        assert!(shown("").contains("if this is a peer port, use the client port"), "{}", shown(""));
        assert_eq!(shown("unknown method"), "a refused: unknown method");
    }

    #[test]
    fn plain_response_to_a_tls_handshake_names_the_scheme() {
        let cause = rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
        let mut status = Status::unavailable("");
        status.set_source(Arc::new(ConnectError(cause.into())));
        let error = Error::from_status(Effect::Read, "a", status);
        let shown = std::error::Error::source(&error).unwrap().to_string();
        assert!(shown.contains("write http:// instead of https://"), "{shown}");
    }
}
