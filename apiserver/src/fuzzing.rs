//! What the fuzz target `request` calls: all that is read of a request but its body.
//!
//! Takes any bytes, and panics only where a promise is broken. Compiled for `cargo fuzz` and for tests.

use axum::body::Body;
use bytes::Bytes;
use fairlead_api::gvk::{GroupResource, GroupVersionKind};
use futures::{FutureExt as _, stream};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method};
use tokio::io;

use crate::endpoints::negotiate::{self, Offer};
use crate::endpoints::parameters::{Parameters, ReadOptions, WriteOptions};
use crate::registry::model::Builtin;
use crate::request::Info;
use crate::storage::{Collection, ContinueToken};
use crate::websocket::{self, Messages};

/// Reads the bytes as a URL, as a continue token, as headers, and as frames of a WebSocket.
pub fn request(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        url(text);
    }
    continue_token(bytes);
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        headers(&value);
    }
    let quiet = Body::from_stream(stream::pending::<io::Result<Bytes>>());
    let told = websocket::tell(io::join(bytes, Vec::new()), quiet, Messages::Text).now_or_never();
    assert!(told.is_some(), "a WebSocket ends with its client's bytes");
}

fn url(text: &str) {
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    for method in [Method::GET, Method::POST, Method::DELETE] {
        drop(Info::read(&method, path, query));
    }
    let (parameters, kind) = (Parameters::read(query), GroupVersionKind::of("", "v1", "Pod"));
    let pods = Builtin::new(&GroupResource::of("", "pods"), &kind);
    drop(ReadOptions::read(&parameters, true, &pods, &kind));
    drop(ReadOptions::read(&parameters, false, &pods, &kind).and_then(ReadOptions::listing));
    drop(WriteOptions::read(&parameters, "PatchOptions", Vec::new()));
}

/// The bytes are the token's JSON: few changes of its Base64 would leave any.
fn continue_token(json: &[u8]) {
    use base64::Engine as _;
    let scope = Collection::new("/registry", "pods").everything();
    let sent = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json);
    let Ok(token) = ContinueToken::decode(&sent, &scope) else { return };
    assert!(scope.contains(&token.start), "a list goes on within what was asked for");
    assert_eq!(ContinueToken::decode(&token.encode(&scope), &scope).ok(), Some(token));
}

fn headers(value: &HeaderValue) {
    let names = [ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, USER_AGENT];
    let headers: HeaderMap = names.into_iter().map(|name| (name, value.clone())).collect();
    drop(negotiate::negotiate(&headers, &Parameters::read(""), Offer { protobuf: true, table: true }, true));
    drop(negotiate::body_form(&headers));
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_beginning_of_a_good_input_keeps_the_promises() {
        let inputs: [&[u8]; 4] = [
            b"/api/v1/namespaces/a/pods?watch=1&labelSelector=a+in+(b)&fieldSelector=spec.nodeName%3Dn&limit=5",
            br#"{"v":"meta.k8s.io/v1","rv":12,"start":"ns/a\u0000"}"#,
            b"application/json;as=Table;v=v1;g=meta.k8s.io;q=0.9,*/*",
            b"\x89\x81\x01\x02\x03\x04a\x88\x80\x01\x02\x03\x04",
        ];
        for input in inputs {
            (0..=input.len()).for_each(|end| super::request(&input[..end]));
        }
    }
}
