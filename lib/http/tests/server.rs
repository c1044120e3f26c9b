//! The detection of the HTTP version, draining and limits. Not unit tests, because those would compile hyper's connections again.

use std::future::ready;
use std::io;

use fairlead_http::http2::frame::{self, DATA, END_HEADERS, HEADER_BYTES, HEADERS, Header, PREFACE, RST_STREAM};
use fairlead_http::server::{Handler, Server};
use fairlead_http::{Body, client};
use http::{Request, Response, Version};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

/// Responds with the request's method.
fn handler() -> Handler<'static> {
    Handler::new(|request| ready(io::Result::Ok(Response::new(request.method().to_string()))))
}

#[tokio::test]
async fn the_version_is_detected_however_the_first_bytes_are_split() {
    for version in [Version::HTTP_11, Version::HTTP_2] {
        for read_max in [1, 5, 4096] {
            let ((near, mut left), (mut right, far)) = (duplex(4096), duplex(read_max));
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut left, &mut right).await });
            tokio::spawn(Server::default().serve(Box::new(far), handler()));
            // This method starts like the preface of HTTP/2.
            let request = Request::builder().method("PRINT").uri("http://localhost/").body(Body::empty()).unwrap();
            let response = if version == Version::HTTP_2 {
                let (mut sender, driver) = client::http2(Box::new(near)).await.unwrap();
                tokio::spawn(driver);
                sender.send_request(request).await.unwrap()
            } else {
                let (mut sender, driver) = client::http1(Box::new(near)).await.unwrap();
                tokio::spawn(driver);
                sender.send_request(request).await.unwrap()
            };
            assert_eq!(response.version(), version);
            assert_eq!(response.headers()["content-length"], "5");
        }
    }
}

#[tokio::test]
async fn an_incomplete_preface_ends_with_the_stream_or_at_shutdown() {
    for is_closed in [true, false] {
        let (mut near, far) = duplex(4096);
        near.write_all(b"PRI * HT").await.unwrap();
        let mut connection = Server::default().serve(Box::new(far), handler());
        assert!(futures::poll!(&mut connection).is_pending());
        if is_closed {
            drop(near)
        } else {
            connection.graceful_shutdown()
        }
        assert!(connection.await.is_err());
    }
}

#[tokio::test]
async fn an_http1_server_rejects_http2() {
    let (mut near, far) = duplex(4096);
    near.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let error = Server::default().serve_http1(Box::new(far), handler()).await.unwrap_err();
    assert!(error.downcast_ref::<hyper::Error>().unwrap().is_parse(), "{error}");
}

#[tokio::test]
async fn a_draining_http1_connection_serves_one_more_request_and_outwaits_its_client() {
    let (mut near, far) = duplex(4096);
    let mut draining = Server::default().serve(Box::new(far), handler()).drain();
    assert!(futures::poll!(&mut draining).is_pending());
    near.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    let mut response = String::new();
    tokio::select! {
        biased;
        ended = &mut draining => panic!("closed before the client: {ended:?}"),
        read = near.read_to_string(&mut response) => drop(read.unwrap()),
    }
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("connection: close"), "{response}");
    drop(near);
    draining.await.unwrap();
}

fn post() -> Request<Body> {
    Request::post("http://localhost/").body(Body::from("body")).expect("the request is valid")
}

#[tokio::test]
async fn a_request_that_meets_a_goaway_is_served_or_known_to_be_unprocessed() {
    let (near, far) = duplex(4096);
    let mut serving = Server::default().serve(Box::new(far), handler());
    let (mut sender, driver) = client::http2(Box::new(near)).await.unwrap();
    tokio::spawn(driver);
    tokio::select! {
        ended = &mut serving => panic!("closed: {ended:?}"),
        response = sender.send_request(post()) => assert!(response.unwrap().status().is_success()),
    }
    let draining = tokio::spawn(serving.drain());
    let error = loop {
        if let Err(error) = sender.send_request(post()).await {
            break error;
        }
    };
    assert!(client::is_unprocessed(&error), "{error:?}");
    draining.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_whose_connection_breaks_may_have_been_processed() {
    let ((near, far), arrived) = (duplex(4096), tokio::sync::Notify::new());
    let hanging = Handler::new(|_| {
        arrived.notify_one();
        std::future::pending::<io::Result<Response<String>>>()
    });
    let (mut sender, driver) = client::http2(Box::new(near)).await.unwrap();
    tokio::spawn(driver);
    let response = sender.send_request(post());
    let mut serving = Server::default().serve(Box::new(far), hanging);
    tokio::select! {
        ended = &mut serving => panic!("closed: {ended:?}"),
        () = arrived.notified() => {}
    }
    // After a GOAWAY that covers the request.
    tokio::time::timeout(std::time::Duration::from_millis(50), serving.drain()).await.unwrap_err();
    let error = response.await.unwrap_err();
    assert!(!client::is_unprocessed(&error), "{error:?}");
}

/// Skips frames up to the next RST_STREAM, and returns its stream.
async fn next_reset(near: &mut DuplexStream) -> io::Result<u32> {
    loop {
        let mut header = [0; HEADER_BYTES];
        near.read_exact(&mut header).await?;
        let header = Header::parse(&header).expect("it is complete");
        near.read_exact(&mut vec![0; header.length]).await?;
        if header.kind == RST_STREAM {
            return Ok(header.stream);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_limit_on_streams_remembers_8192_refused_requests() {
    const SETTINGS: u8 = 4;
    /// `POST http://h/` in HPACK.
    const POST: &[u8] = b"\x83\x86\x84\x01\x01h";
    let ((mut near, far), mut server) = (duplex(4096), Server::default());
    server.limit_streams(u32::MAX);
    tokio::spawn(server.serve(Box::new(far), Handler::new(|_| ready(io::Result::Ok(Response::new(String::new()))))));
    near.write_all(&[PREFACE, &frame::encode(SETTINGS, 0, 0, &[])].concat()).await.unwrap();
    for stream in (1..).step_by(2).take(8192 + 1) {
        near.write_all(&frame::encode(HEADERS, END_HEADERS, stream, POST)).await.unwrap();
        assert_eq!(next_reset(&mut near).await.unwrap(), stream);
    }
    // A late frame is ignored while its stream is remembered.
    near.write_all(&frame::encode(DATA, 0, 1, b"late")).await.unwrap();
    let reset = tokio::time::timeout(std::time::Duration::from_secs(1), next_reset(&mut near)).await;
    assert_eq!(reset.expect("the oldest stream is forgotten").unwrap(), 1);
}
