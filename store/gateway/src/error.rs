//! gRPC statuses as HTTP statuses and JSON bodies.
//!
//! etcd has had two forms of error bodies, and clients of both are in use (Patroni 3.0 reads only the older one), so a
//! body has the fields of both.

use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) u8);

impl Code {
    pub(crate) const UNKNOWN: Code = Code(2);
    pub(crate) const INVALID_ARGUMENT: Code = Code(3);
    pub(crate) const DEADLINE_EXCEEDED: Code = Code(4);
    pub(crate) const NOT_FOUND: Code = Code(5);
    pub(crate) const RESOURCE_EXHAUSTED: Code = Code(8);
    pub(crate) const UNIMPLEMENTED: Code = Code(12);
    pub(crate) const INTERNAL: Code = Code(13);
    pub(crate) const UNAUTHENTICATED: Code = Code(16);

    /// The HTTP status of this code. Source: `google/rpc/code.proto`.
    pub(crate) fn http(self) -> StatusCode {
        let status = match self.0 {
            1 => 499,
            3 | 9 | 11 => 400,
            4 => 504,
            5 => 404,
            6 | 10 => 409,
            7 => 403,
            8 => 429,
            12 => 501,
            14 => 503,
            16 => 401,
            _ => 500,
        };
        StatusCode::from_u16(status).expect("all have three digits")
    }
}

/// A gRPC status other than OK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Error {
        Error { code, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::new(Code::INVALID_ARGUMENT, message)
    }

    /// The body of a failed request.
    pub(crate) fn body(&self) -> Bytes {
        let (code, message) = (self.code.0, Value::from(self.message.as_str()));
        format!(r#"{{"error":{message},"code":{code},"message":{message}}}"#).into()
    }

    /// The last line of a failed stream.
    pub(crate) fn line(&self) -> Bytes {
        let (code, http, message) = (self.code.0, self.code.http().as_u16(), Value::from(self.message.as_str()));
        let fields = format!(r#""grpc_code":{code},"http_code":{http},"code":{code},"message":{message}"#);
        format!("{{\"error\":{{{fields}}}}}\n").into()
    }
}
