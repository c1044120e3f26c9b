//! The client side of a gRPC call on a service in this process: metadata, message framing and the final status.

use axum::Router;
use axum::body::Body;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::request::Parts;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Request, header};
use http_body_util::BodyExt as _;
use prost_reflect::MethodDescriptor;
use tower::ServiceExt as _;

use crate::error::{Code, Error};

/// The compression flag and the length in front of each message.
const PREFIX_BYTES: usize = 5;

/// Marks a call as the gateway's, so that the client certificate does not name its user.
const GATEWAY_MARK: &str = "grpcgateway-accept";

/// Starts a call with the extensions and the metadata of the HTTP request `head`.
pub(crate) async fn start(
    services: &Router,
    method: &MethodDescriptor,
    head: Parts,
    messages: Body,
) -> Result<Responses, Error> {
    let mut request = Request::new(messages);
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().expect("protobuf names are valid in a path");
    *request.headers_mut() = metadata(&head.headers)?;
    *request.extensions_mut() = head.extensions;
    let Ok(response) = services.clone().oneshot(request).await;
    let (head, body) = response.into_parts();
    Ok(Responses { body, buffer: BytesMut::new(), status: status(&head.headers), extensions: head.extensions })
}

fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Error> {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str() {
            "grpc-timeout" if !is_timeout(value.as_bytes()) => {
                return Err(Error::invalid(format!("invalid grpc-timeout: {}", value.as_bytes().escape_ascii())));
            }
            "authorization" | "grpc-timeout" | "host" | "traceparent" | "tracestate" => Some(name.as_str()),
            // `grpc-*` would change how our own messages are read.
            other => other.strip_prefix("grpc-metadata-").filter(|name| !name.starts_with("grpc-")),
        };
        if let Some(name) = name.and_then(|name| HeaderName::try_from(name).ok()) {
            metadata.append(name, value.clone());
        }
    }
    let accept = headers.get(header::ACCEPT).cloned().unwrap_or(HeaderValue::from_static("*/*"));
    metadata.insert(GATEWAY_MARK, accept);
    metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(header::TE, HeaderValue::from_static("trailers"));
    Ok(metadata)
}

fn is_timeout(text: &[u8]) -> bool {
    let [digits @ .., b'H' | b'M' | b'S' | b'm' | b'u' | b'n'] = text else { return false };
    (1..=8).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit)
}

/// `message` as it is sent in a request body.
pub(crate) fn frame(message: &[u8]) -> Result<Bytes, Error> {
    let too_large = |_| Error::new(Code::RESOURCE_EXHAUSTED, "the request is larger than a gRPC message can be");
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).map_err(too_large)?);
    frame.put_slice(message);
    Ok(frame.freeze())
}

/// The response messages of a call. Dropping it cancels the call.
pub(crate) struct Responses {
    body: Body,
    buffer: BytesMut,
    status: Option<Result<(), Error>>,
    extensions: Extensions,
}

/// A response in JSON. The service counts it as unsent for as long as the extensions exist.
struct Printed {
    json: Bytes,
    _extensions: Extensions,
}

impl AsRef<[u8]> for Printed {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

impl Responses {
    /// Ends the call, and keeps its response's extensions until `json` has been sent.
    pub(crate) fn end_with(self, json: Bytes) -> Bytes {
        Bytes::from_owner(Printed { json, _extensions: self.extensions })
    }

    /// The next message; `None` once the call has succeeded. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(message) = self.buffered() {
                return Ok(Some(message));
            }
            if let Some(status) = &self.status {
                return status.clone().map(|()| None);
            }
            let frame = self.body.frame().await;
            let frame = frame.ok_or_else(|| Error::new(Code::INTERNAL, "the call ended without a status"))?;
            match frame.map_err(|error| Error::new(Code::INTERNAL, error.to_string()))?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => self.status = frame.trailers_ref().and_then(status),
            }
        }
    }

    fn buffered(&mut self) -> Option<Bytes> {
        let length = self.buffer.get(1..PREFIX_BYTES)?.get_u32() as usize;
        if self.buffer.len() - PREFIX_BYTES < length {
            return None;
        }
        let message = self.buffer.split_to(PREFIX_BYTES + length).freeze().slice(PREFIX_BYTES..);
        if self.buffer.is_empty() {
            // An idle watch must not keep the memory of its largest message.
            self.buffer = BytesMut::new();
        }
        Some(message)
    }
}

fn status(headers: &HeaderMap) -> Option<Result<(), Error>> {
    let code = headers.get("grpc-status")?.to_str().ok().and_then(|code| code.parse().ok());
    if code == Some(0) {
        return Some(Ok(()));
    }
    let message = headers.get("grpc-message").map(|message| percent_decoded(message.as_bytes()));
    Some(Err(Error::new(code.map_or(Code::UNKNOWN, Code), message.unwrap_or_default())))
}

fn percent_decoded(text: &[u8]) -> String {
    // The form decoder gives these three a meaning that they do not have in a gRPC message.
    let text = String::from_utf8_lossy(text).replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(text.as_bytes()).map(|(text, _)| text).collect()
}
