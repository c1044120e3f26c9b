//! `pods/log`: validates `PodLogOptions` and streams the kubelet's response.

use axum::body::{Body, to_bytes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::status::{Details, Reason, Status};
use fairlead_api::time::{Instant, Precision};
use fairlead_typed::core_v1::Pod;
use futures::TryStreamExt as _;
use http::header::SEC_WEBSOCKET_PROTOCOL;
use http::{Request, Response};

use super::dial::{self, Security, Target};
use super::{Nodes, container};
use crate::endpoints::parameters::Parameters;
use crate::handler::typed_response;
use crate::websocket::{self, Messages};

const OPTIONS: GroupVersionKind = GroupVersionKind::of("", "v1", "PodLogOptions");
const ERROR_BODY_MAX: usize = 50_000;
const BASE64_PROTOCOL: &str = "base64.binary.k8s.io";

/// The query for the kubelet.
fn query(pod: &str, parameters: &Parameters) -> Result<String, Status> {
    let (mut pairs, mut errors) = (Vec::new(), Vec::new());
    for name in ["follow", "previous", "timestamps"] {
        if parameters.truth(name) == Some(true) {
            pairs.push((name, "true".to_owned()));
        }
    }
    for (name, least, rule) in [
        ("tailLines", 0, "must be greater than or equal to 0"),
        ("limitBytes", 1, "must be greater than 0"),
        ("sinceSeconds", 1, "must be greater than 0"),
    ] {
        match parameters.int(name)? {
            Some(number) if number < least => errors.push(Error::invalid(&Path::new(name), number, rule)),
            Some(number) => pairs.push((name, number.to_string())),
            None => {}
        }
    }
    if let Some(text) = parameters.text("sinceTime").filter(|text| !text.is_empty()) {
        let time = Instant::parse(text, Precision::Seconds).map_err(|error| Status::bad_request(error.to_string()))?;
        pairs.push(("sinceTime", time.format(Precision::Seconds)));
        if parameters.text("sinceSeconds").is_some() {
            errors.push(Error::forbidden(
                &Path::new("[]"),
                "at most one of `sinceTime` or `sinceSeconds` may be specified",
            ));
        }
    }
    if errors.is_empty() { Ok(dial::query(&pairs)) } else { Err(Status::invalid(&OPTIONS, pod, &errors)) }
}

pub(super) async fn serve(
    nodes: &Nodes,
    pod: &Pod,
    parameters: &Parameters,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let query = query(pod.name(), parameters)?;
    let switching = websocket::accept(request.headers(), Messages::Binary)?;
    let mut target = Target::kubelet(nodes.kubelet_of(pod).await?);
    if parameters.truth("insecureSkipTLSVerifyBackend") == Some(true) {
        target.security = Security::UnverifiedKubelet;
    }
    let path = format!("/containerLogs/{}/{}/{}", pod.namespace(), pod.name(), container(pod, parameters));
    let outgoing = dial::request(&path, &query)?;
    let url = format!("https://{}{}", target.address, outgoing.uri());
    let response = nodes.dialer.send(&target, outgoing).await;
    let (head, body) = response.map_err(|error| Status::unknown(format!("Get {url:?}: {error}")))?.into_parts();
    if !head.status.is_success() {
        let text = to_bytes(body, ERROR_BODY_MAX).await.unwrap_or_default();
        return Err(failure(head.status.as_u16(), pod.name(), &String::from_utf8_lossy(&text)));
    }
    if let Some(switching) = switching {
        return Ok(over_websocket(switching, body));
    }
    Ok(typed_response("text/plain", body))
}

/// Adds the log to an accepted handshake. With the base64 protocol, each message is text and is encoded on its own.
fn over_websocket(mut switching: Response<()>, log: Body) -> Response<Body> {
    if switching.headers().get(SEC_WEBSOCKET_PROTOCOL).is_none_or(|protocol| protocol != BASE64_PROTOCOL) {
        return switching.map(|()| log);
    }
    switching.extensions_mut().insert(Messages::Text);
    switching.map(|()| Body::from_stream(log.into_data_stream().map_ok(|chunk| STANDARD.encode(chunk))))
}

/// The status for a kubelet's error response.
fn failure(code: u16, pod: &str, text: &str) -> Status {
    let (reason, message) = match code {
        400 => return Status::bad_request(text),
        401 => (Reason::Unauthorized, text),
        403 => (Reason::Forbidden, text),
        404 => (Reason::NotFound, "the server could not find the requested resource"),
        405 => (Reason::MethodNotAllowed, "the server does not allow this method on the requested resource"),
        _ => return Status::internal(text),
    };
    let details = Details { name: pod.to_owned(), kind: "pods/log".to_owned(), ..Details::default() };
    Status::failure(reason, format!("{message} ( pods/log {pod})"), Some(details))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn a_log_is_encoded_as_the_chosen_websocket_protocol_says() {
        let chunks: [&[u8]; 2] = [b"a\n", b"\xff"];
        let encoded: [&[u8]; 2] = [b"YQo=", b"/w=="];
        for (offered, kind, expected) in [
            ("base64.binary.k8s.io", Messages::Text, encoded),
            ("binary.k8s.io, base64.binary.k8s.io", Messages::Binary, chunks),
        ] {
            let request = Request::get("/")
                .header("connection", "Upgrade")
                .header("upgrade", "websocket")
                .header("sec-websocket-key", "a2V5")
                .header("sec-websocket-version", "13")
                .header(SEC_WEBSOCKET_PROTOCOL, offered);
            let switching = websocket::accept(request.headers_ref().unwrap(), Messages::Binary).unwrap().unwrap();
            let log = Body::from_stream(futures::stream::iter(chunks.map(Ok::<_, Infallible>)));
            let response = over_websocket(switching, log);
            assert_eq!(response.extensions().get(), Some(&kind), "{offered}");
            let messages: Vec<_> = response.into_body().into_data_stream().try_collect().await.unwrap();
            assert_eq!(messages, expected, "{offered}");
        }
    }
}
