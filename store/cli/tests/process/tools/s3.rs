//! `snapshot save` against a mock of S3.

use std::convert::Infallible;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::space::put_batch;
use super::{fairlead, finish, url};
use crate::node::Node;

/// A bucket that looks empty. Another writer creates the object `raced` just before its upload in parts is completed.
async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (request, body) = request.into_parts();
    body.collect().await.unwrap();
    let is_refused = request.uri.path().ends_with("/raced") && request.headers.contains_key("if-none-match");
    let (status, body) = match (request.method, request.uri.query().unwrap_or_default()) {
        (Method::POST, query) if query.starts_with("uploads") => (200, "<R><UploadId>1</UploadId></R>"),
        (Method::POST, _) if is_refused => (412, "<Error><Code>PreconditionFailed</Code></Error>"),
        (Method::POST, _) => (200, "<R><ETag>1</ETag></R>"),
        (Method::PUT | Method::DELETE, _) => (200, ""),
        (_, query) if query.contains("list-type") => (200, "<ListBucketResult></ListBucketResult>"),
        _ => (404, "<Error><Code>NoSuchKey</Code></Error>"),
    };
    Ok(Response::builder().status(status).header("etag", "1").body(body.into()).unwrap())
}

#[tokio::test]
async fn a_large_backup_does_not_replace_one_that_appears_during_its_upload() {
    let mut node = Node::new("http", "--unsafe-no-fsync");
    node.start().await;
    for batch in 0..12 {
        put_batch(&node, batch).await.unwrap();
    }
    let (listener, mut connections) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), JoinSet::new());
    let endpoint = url(listener.local_addr().unwrap().port());
    let serving = async {
        while let Ok((stream, _)) = listener.accept().await {
            let (server, service) = (hyper::server::conn::http1::Builder::new(), hyper::service::service_fn(respond));
            connections.spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    };
    let saving = async {
        for (name, status, expected) in [("alone", 0, "saved"), ("raced", 1, "exists")] {
            let line = format!("snapshot save s3://bucket/{name} --endpoints={}", url(node.client_port));
            let mut command = fairlead(&node, &line);
            command.envs([("AWS_ENDPOINT_URL", &*endpoint), ("AWS_ALLOW_HTTP", "true"), ("AWS_REGION", "test")]);
            let saved = finish(command.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")])).await;
            let is_printed = saved.stdout.contains(expected) || saved.stderr.contains(expected);
            assert!(saved.status == Some(status) && is_printed, "{name}: {saved:?}");
        }
    };
    tokio::select! {
        () = serving => panic!("the mock has stopped"),
        () = saving => {}
    }
}
