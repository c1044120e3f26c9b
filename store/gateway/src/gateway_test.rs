//! The gateway in front of scripted services.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::*;

fn gateway(services: Router) -> Router {
    Gateway::new(services, 4096, TaskTracker::new(), CancellationToken::new()).into_router()
}

/// Responds with the request's own bytes, which is valid where both messages have the same field numbers.
fn echo() -> Router {
    Router::new().fallback(|request: Request| async {
        let ok = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from(0))]);
        Body::new(request.into_body().with_trailers(async { Some(Ok(ok)) }))
    })
}

fn post(path: &str, body: impl Into<Body>) -> Request {
    Request::post(path).body(body.into()).unwrap()
}

async fn text(router: Router, request: Request) -> (u16, String) {
    let response = router.oneshot(request).await.unwrap();
    (response.status().as_u16(), String::from_utf8(response.collect().await.unwrap().to_bytes().into()).unwrap())
}

fn nested_txn(depth: usize) -> String {
    format!("{}{{}}{}", r#"{"success":[{"request_txn":"#.repeat(depth), "}]}".repeat(depth))
}

#[tokio::test]
async fn bad_requests_get_a_clear_error_and_reach_no_service() {
    let unreachable = Router::new().fallback(async || -> () { panic!("the request was passed on") });
    let rows = [
        ("kv/put", r#"{"key":"#.to_owned(), 400, "unexpected EOF"),
        ("kv/put", "key=a".to_owned(), 400, "must start with '{', not 'k'"),
        ("kv/put", "[]".to_owned(), 400, "must start with '{', not '['"),
        ("kv/put", "{'key':1}".to_owned(), 400, "invalid JSON for PutRequest: key must be a string at line 1 column 2"),
        ("kv/put", r#"{"key":"not base64!"}"#.to_owned(), 400, "invalid base64"),
        ("kv/put", r#"{"lease":"9223372036854775808"}"#.to_owned(), 400, "too large"),
        ("kv/put", format!(r#"{{"prev_kv":"{}"}}"#, "é".repeat(5000)), 400, "expected a boolean"),
        ("kv/put", format!(r#"{{"value":"{}"}}"#, "A".repeat(16_384)), 429, "larger than max (16384 bytes)"),
        ("kv/txn", nested_txn(43), 400, "nested deeper than 127 levels"),
        ("election/observe", "{".to_owned(), 400, "unexpected EOF"),
        ("kv/nothing", "{}".to_owned(), 404, "Not Found"),
    ];
    for (path, body, status, message) in rows {
        let (found, body) = text(gateway(unreachable.clone()), post(&format!("/v3/{path}"), body)).await;
        let error: Value = serde_json::from_str(&body).unwrap();
        assert!(found == status && error["message"].as_str().unwrap().contains(message), "{found} {body}");
        assert!(body.len() < 1000, "{body}");
    }
}

#[test]
fn line_breaks_are_ignored_in_bytes_fields_only() {
    for (path, json) in [
        ("kv/put", r#"{"key":"YQ=|=|","value":"YWJj|_-8","lease":9223372036854775807}"#),
        ("kv/txn", r#"{"success":[{"requestTxn":{"compare":[{"rangeEnd":"Y|Q=="},{"range_end":"|Yg=="}]}}]}"#),
        ("auth/role/grant", r#"{"name":"a\nb","perm":{"key":"YQ==|"}}"#),
    ] {
        let kind = paths::method(&format!("/v3/{path}")).unwrap().input();
        let with = |text| json::to_protobuf(&kind, json.replace('|', text).as_bytes());
        for line_break in [r"\n", r"\r\n", r"\u000a"] {
            assert_eq!(with(line_break).unwrap(), with("").unwrap(), "{json}");
        }
        assert!(with(" ").is_err(), "{json}");
    }
}

#[test]
fn the_deepest_txn_that_is_accepted_can_be_converted() {
    let txn = paths::method("/v3/kv/txn").unwrap().input();
    let json = split::in_chunks(nested_txn(42).as_bytes(), 100, 4096).remove(0).unwrap();
    let wire = json::to_protobuf(&txn, &json).unwrap();
    assert_eq!(json::from_protobuf(&txn, wire).unwrap(), json);
}

#[tokio::test(start_paused = true)]
async fn a_request_body_that_stalls_is_given_up() {
    let body = futures::stream::iter([Ok::<_, Infallible>("{")]).chain(futures::stream::pending());
    assert_eq!(text(gateway(echo()), post("/v3/kv/put", Body::from_stream(body))).await.0, 504);
}

#[tokio::test]
async fn the_extensions_of_a_response_last_until_its_bytes_are_gone() {
    let unsent = Arc::new(());
    let services = echo().layer(axum::middleware::map_response({
        let unsent = Arc::downgrade(&unsent);
        move |mut response: Response| {
            response.extensions_mut().insert(unsent.upgrade());
            std::future::ready(response)
        }
    }));
    let response = gateway(services).oneshot(post("/v3/kv/put", "{}")).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let frame = response.into_body().frame().await;
    assert_eq!(Arc::strong_count(&unsent), 2);
    drop(frame);
    assert_eq!(Arc::strong_count(&unsent), 1);
}

#[tokio::test]
async fn metadata_and_extensions_are_passed_on_and_statuses_come_back() {
    let seen = Arc::new(Mutex::new(None));
    let record = Arc::clone(&seen);
    let services = Router::new().fallback(async move |request: Request| {
        *record.lock().unwrap() = Some(request.into_parts().0);
        [("grpc-status", "16"), ("grpc-message", "a+b=c&%22d%22%20100%25")]
    });
    let request = Request::post("/v3beta/lock/unlock")
        .header("Authorization", "secret")
        .header("Grpc-Metadata-HasLeader", "true")
        .header("Grpc-Metadata-Grpc-Encoding", "gzip")
        .header("Grpc-Metadata-Content-Type", "text/plain")
        .header("Grpc-Metadata-", "nameless")
        .header("Cookie", "a=b")
        .extension(7_u8);
    let (status, body) = text(gateway(services), request.body(Body::empty()).unwrap()).await;
    let message = "a+b=c&\"d\" 100%";
    assert_eq!(status, 401);
    assert_eq!(
        serde_json::from_str::<Value>(&body).unwrap(),
        json!({"error": message, "code": 16, "message": message})
    );

    let head = seen.lock().unwrap().take().unwrap();
    assert_eq!((head.uri.path(), head.extensions.get()), ("/v3lockpb.Lock/Unlock", Some(&7_u8)));
    let mut metadata: Vec<_> = head.headers.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    metadata.sort();
    let expected = r#"authorization="secret" content-type="application/grpc" grpcgateway-accept="*/*" hasleader="true" te="trailers""#;
    assert_eq!(metadata.join(" "), expected);
}

#[tokio::test]
async fn a_malformed_request_ends_a_stream_after_the_responses_before_it() {
    let (status, body) = text(gateway(echo()), post("/v3/lease/keepalive", "{}\r\n{} {")).await;
    let error = r#"{"error":{"grpc_code":3,"http_code":400,"code":3,"message":"unexpected EOF"}}"#;
    assert_eq!((status, body), (200, format!("{{\"result\":{{}}}}\n{{\"result\":{{}}}}\n{error}\n")));
    assert_eq!(text(gateway(echo()), post("/v3/watch", "{")).await, (400, format!("{error}\n")));
    assert_eq!(text(gateway(echo()), post("/v3/lease/keepalive", "")).await, (200, String::new()));
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_read_no_faster_than_its_client_reads_and_ends_with_it() {
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = Arc::downgrade(&produced);
    let endless = Router::new().fallback(async move || {
        let counter = counter.upgrade().unwrap();
        Body::new(StreamBody::new(futures::stream::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[0; 5])))
        })))
    });
    let mut body = gateway(endless).oneshot(post("/v3/maintenance/snapshot", "")).await.unwrap().into_body();
    for _ in 0..3 {
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "{\"result\":{}}\n");
    }
    tokio::time::sleep(std::time::Duration::from_secs(3600)).await;
    assert_eq!((produced.load(Ordering::Relaxed), Arc::strong_count(&produced)), (3, 2));
    drop(body);
    assert_eq!(Arc::strong_count(&produced), 1);
}

#[test]
fn brackets_and_quotes_in_strings_do_not_end_an_object() {
    let objects = [r#"{"a":"}\"{","b":[{}]}"#, r#"{"c":"\\"}"#];
    for chunk in 1..40 {
        let found = split::in_chunks(objects.join(" \n").as_bytes(), chunk, objects[0].len());
        assert_eq!(found, objects.map(|object| Ok(Bytes::from(object))));
    }
}

const TOKENS: &[&str] = &[
    "{",
    "{",
    "}",
    "}",
    "[",
    "]",
    ",",
    " ",
    "\"",
    "\\",
    "null",
    "-1",
    "1e3",
    "\u{e9}",
    r#"{"key":"YQ=="}"#,
    r#""key":"#,
    r#""limit":7"#,
    r#""sortOrder":"DESCEND""#,
    r#"{"success":[{"request_put":{"lease":"5"}}]}"#,
    r#""YQ""#,
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(16), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_input_is_parsed_the_same_in_any_chunks(
        path in 0_u8..6,
        chunk in 0_u8..9,
        tokens in prop::collection::vec(prop::sample::select(TOKENS), 0..12),
    ) {
        fuzz(&[&[path, chunk, b'{'][..], tokens.concat().as_bytes()].concat());
        fuzz(&[&[path, chunk][..], tokens.concat().as_bytes()].concat());
    }
}
