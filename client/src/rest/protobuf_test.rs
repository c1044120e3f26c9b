//! Reflectors against a server that prefers protobuf, and sends it a few bytes at a time.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Object;
use fairlead_api::protobuf::envelope;
use fairlead_http::server::{Handler, Server};
use futures::stream::{self, StreamExt as _};
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Api, Client, Event, Options, Resource, Selection};
use crate::cache::{Change, Informer, InformerOptions, Reflector};

const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
const INVALID: &str = r#"{"priority":"high"}"#;

/// The format of each watch, and the version after which it began.
type Requests = Arc<Mutex<Vec<(Form, usize)>>>;

fn pod(version: usize, spec: &str) -> String {
    let rest = r#""managedFields":[{"manager":"m"}],"annotations":{"k8s.io/initial-events-end":"true"}"#;
    let metadata = format!(r#"{{"name":"p","namespace":"n","uid":"u","resourceVersion":"{version}",{rest}}}"#);
    format!(r#"{{"kind":"Pod","apiVersion":"v1","metadata":{metadata},"spec":{spec}}}"#)
}

fn write_event(out: &mut Vec<u8>, form: Form, word: &str, text: &str) {
    if form == Form::Json {
        return out.extend(format!("{{\"type\":\"{word}\",\"object\":{text}}}\n").bytes());
    }
    let object = body::decode(text.as_bytes(), Form::Json, None, Unknown::Ignore)
        .map_or_else(|_| json::salvage(text.as_bytes(), &PODS.gvk()).unwrap(), |body| body.object);
    envelope::watch_frame(out, word, &body::encode(&object, form).unwrap());
}

/// Serves one pod, which begins with the first of `specs` at version 1 and then gets the others.
fn serve(specs: &'static [&'static str]) -> (Api, Requests) {
    let requests = Requests::default();
    let log = Arc::clone(&requests);
    let service = move |request: http::Request<_>| {
        let wants_protobuf = request.headers()[ACCEPT].to_str().unwrap().starts_with(Form::Protobuf.media_type());
        let form = if wants_protobuf { Form::Protobuf } else { Form::Json };
        let mut query = request.uri().query().unwrap().split('&');
        let after = query.find_map(|pair| pair.strip_prefix("resourceVersion=")?.parse().ok()).unwrap_or(0);
        log.lock().unwrap().push((form, after));
        let mut bytes = Vec::new();
        for (version, spec) in (1..).zip(specs).skip(after) {
            write_event(&mut bytes, form, if version == 1 { "ADDED" } else { "MODIFIED" }, &pod(version, spec));
            if version == 1 {
                write_event(&mut bytes, form, "BOOKMARK", &pod(1, "{}"));
            }
        }
        let frames: Vec<_> = bytes.chunks(3).map(|chunk| Frame::data(Bytes::copy_from_slice(chunk))).collect();
        let body = StreamBody::new(stream::iter(frames).chain(stream::pending()).map(Ok::<_, Infallible>));
        let response = http::Response::builder().header(CONTENT_TYPE, format!("{};stream=watch", form.media_type()));
        std::future::ready(Ok::<_, Infallible>(response.body(body).unwrap()))
    };
    let pipe = move || {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        fairlead_task::spawn(Server::default().serve_http2(Box::new(theirs), Handler::new(service.clone())));
        Ok(ours)
    };
    (Client::piped(Arc::new(pipe), Options::default()).unwrap().api(&PODS), requests)
}

#[tokio::test(start_paused = true)]
async fn an_object_that_protobuf_does_not_convey_is_read_in_json_without_a_gap_or_a_wait() {
    for (specs, expected) in [
        (&["{}", "{}", "{}", "{}"], &[(Form::Protobuf, 0)][..]),
        (&["{}", "{}", INVALID, "{}"], &[(Form::Protobuf, 0), (Form::Json, 2)]),
        (&[INVALID, "{}", "{}", "{}"], &[(Form::Protobuf, 0), (Form::Json, 0)]),
    ] {
        let ((api, requests), begun) = (serve(specs), Instant::now());
        let mut reflector = Reflector::new(api, Selection::default());
        for (version, spec) in (1..).zip(specs) {
            let pod = match reflector.next().await {
                Change::Replaced(mut pods) if version == 1 => pods.remove(0),
                Change::Event(Event::Modified(pod)) => pod,
                other => panic!("{other:?}"),
            };
            assert_eq!(pod.resource_version(), version.to_string());
            assert_eq!((pod.decode_error().is_some(), pod.managed_fields().len()), (*spec == INVALID, 1));
        }
        assert_eq!(*requests.lock().unwrap(), expected);
        assert!(begun.elapsed().as_millis() < 50);
    }
}

#[tokio::test(start_paused = true)]
async fn an_informer_with_its_own_trim_gets_the_managed_fields() {
    let keep: fn(&mut Object) = |_| {};
    for (trim, count) in [(keep, 1), (InformerOptions::default().trim, 0)] {
        let informer = Informer::new(serve(&["{}"]).0, InformerOptions { trim, ..InformerOptions::default() });
        tokio::select! {
            () = informer.run(CancellationToken::new()) => unreachable!(),
            _ = informer.synced() => assert_eq!(informer.lister().list()[0].managed_fields().len(), count),
        }
    }
}
