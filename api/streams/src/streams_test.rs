//! Clients against servers over in-memory pipes, with paused time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::{Instant, sleep};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Message, protocol};

use crate::command::{self, Options, Outcome, Size, Streams};
use crate::spdy::{Role, STREAMS_MAX, Session};
use crate::{Io, port_forward, upgrade};

const PIPED: Options = Options { stdin: true, stdout: true, stderr: false, tty: false };

fn websocket_headers(protocol: &str) -> HeaderMap {
    let headers = [
        ("connection", "keep-alive, Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", protocol),
    ];
    headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

async fn websocket(io: DuplexStream) -> WebSocketStream<DuplexStream> {
    WebSocketStream::from_raw_socket(io, protocol::Role::Client, None).await
}

fn serve<F>(headers: &HeaderMap, options: Options, run: impl FnOnce(Streams) -> F + Send + 'static) -> DuplexStream
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let (client, io) = duplex(4096);
    fairlead_task::spawn(command::Server::accept(headers, options).unwrap().serve(
        io,
        Some(Duration::from_secs(3600)),
        run,
    ));
    client
}

async fn cat(streams: Streams) -> Outcome {
    tokio::io::copy(&mut streams.stdin.unwrap(), &mut streams.stdout.unwrap())
        .await
        .map_err(|error| error.to_string())?;
    Ok(3)
}

async fn messages(socket: WebSocketStream<DuplexStream>) -> Vec<Vec<u8>> {
    let all: Vec<_> = socket.collect().await;
    let data = all.into_iter().flatten().filter(|message| message.is_binary() || message.is_text());
    data.map(|message| message.into_data().to_vec()).collect()
}

#[tokio::test(start_paused = true)]
async fn spdy_carries_a_megabyte_both_ways_and_the_exit_code() {
    let input: Vec<u8> = (0..1_000_000_u32).map(|index| (index % 251) as u8).collect();
    let (stdout, mut output) = duplex(1000);
    let stdin = Box::new(io::Cursor::new(input.clone()));
    let streams = Streams { stdin: Some(stdin), stdout: Some(Box::new(stdout)), ..Streams::default() };
    let (io, mut received) = (serve(&command::request_headers(), PIPED, cat), Vec::new());
    let (outcome, _) = tokio::join!(command::run(io, streams), output.read_to_end(&mut received));
    assert_eq!(outcome, Ok(3));
    assert!(received == input);
}

#[tokio::test(start_paused = true)]
async fn over_spdy_the_error_stream_is_unfinished_json_until_the_command_has_ended() {
    for (outcome, expected) in [(Ok(0), "Success"), (Ok(7), "Failure"), (Err("no such file".to_owned()), "Failure")] {
        let io = serve(&command::request_headers(), Options { stdout: true, ..Options::default() }, |_| async {
            sleep(Duration::from_secs(1)).await;
            outcome
        });
        let (mut session, connection) = Session::new(io, Role::Client, None);
        fairlead_task::spawn(connection);
        let mut error = session.open(&[("streamtype", "error")]).await.unwrap();
        // The command cannot have started, since it lacks its other stream.
        let mut message = error.reader.next().await.unwrap().to_vec();
        assert!(serde_json::from_slice::<serde_json::Value>(&message).unwrap_err().is_eof());
        let _stdout = session.open(&[("streamtype", "stdout")]).await.unwrap();
        error.reader.read_to_end(&mut message).await.unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&message).unwrap()["status"], expected);
    }
}

/// Runs a command that writes `bytes` and exits with 7 after `seconds`, and reads its output after 100 s. Returns when, in seconds,
/// the client has sent something.
async fn client_frames(bytes: usize, seconds: u64) -> Vec<u64> {
    let server =
        serve(&command::request_headers(), Options { stdout: true, ..Options::default() }, move |streams| async move {
            streams.stdout.unwrap().write_all(&vec![0; bytes]).await.unwrap();
            sleep(Duration::from_secs(seconds)).await;
            Ok(7)
        });
    let ((io, relay), (stdout, mut output), start) = (duplex(4096), duplex(1000), Instant::now());
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (tokio::io::split(relay), tokio::io::split(server));
    fairlead_task::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let upward = async {
        let (mut times, mut buffer) = (Vec::new(), [0; 4096]);
        while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
            times.push(start.elapsed().as_secs());
            to_server.write_all(&buffer[..length]).await.unwrap();
        }
        times.dedup();
        times
    };
    let read_late = async {
        sleep(Duration::from_secs(100)).await;
        output.read_to_end(&mut Vec::new()).await.unwrap()
    };
    let streams = Streams { stdout: Some(Box::new(stdout)), ..Streams::default() };
    let (outcome, received, times) = tokio::join!(command::run(io, streams), read_late, upward);
    assert_eq!((outcome, received), (Ok(7), bytes));
    times
}

#[tokio::test(start_paused = true)]
async fn a_client_sends_nothing_unasked_while_output_or_the_status_is_on_its_way() {
    assert_eq!(client_frames(1_000_000, 1).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_a_silent_command_alive() {
    assert_eq!(client_frames(0, 40).await, [0, 15, 30]);
}

#[tokio::test(start_paused = true)]
async fn the_server_keeps_its_side_of_stdin_open_until_the_command_ends() {
    let io = serve(&command::request_headers(), Options { stdin: true, ..Options::default() }, |_streams| async {
        sleep(Duration::from_secs(5)).await;
        Ok(0)
    });
    let (mut session, connection) = Session::new(io, Role::Client, None);
    fairlead_task::spawn(connection);
    let _error = session.open(&[("streamtype", "error")]).await.unwrap();
    let (mut stdin, start) = (session.open(&[("streamtype", "stdin")]).await.unwrap(), Instant::now());
    assert_eq!(stdin.reader.next().await, None);
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn terminal_sizes_and_errors_cross_spdy() {
    let options = Options { stdout: true, stderr: true, tty: true, ..Options::default() };
    let io = serve(&command::request_headers(), options, |streams| async move {
        Err(format!("{:?} {}", streams.resize.unwrap().next().await, streams.stderr.is_some()))
    });
    let resize = Some(futures::stream::iter([Size { width: 80, height: 24 }]).boxed());
    let streams = Streams { stdout: Some(Box::new(tokio::io::sink())), resize, ..Streams::default() };
    assert_eq!(command::run(io, streams).await, Err("Some(Size { width: 80, height: 24 }) false".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn old_spdy_protocols_report_failures_as_text() {
    let options = Options { stdout: true, ..Options::default() };
    let io = serve(&upgrade::spdy_headers("v2.channel.k8s.io"), options, |_| async { Ok(7) });
    let streams = Streams { stdout: Some(Box::new(tokio::io::sink())), ..Streams::default() };
    assert_eq!(
        command::run(io, streams).await,
        Err("command terminated with non-zero exit code: exit code 7".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn websocket_v5_closes_stdin_and_ends_with_a_status() {
    let mut socket = websocket(serve(&websocket_headers("v9.channel.k8s.io, v5.channel.k8s.io"), PIPED, cat)).await;
    for message in [&b"\0hello"[..], b"", b"\x09unknown channel", b"\xff\0"] {
        socket.send(Message::binary(message)).await.unwrap();
    }
    let all = messages(socket).await;
    assert_eq!(all[..2], [&b"\x01"[..], b"\x01hello"]);
    let status: serde_json::Value = serde_json::from_slice(all[2].strip_prefix(b"\x03").unwrap()).unwrap();
    assert_eq!(
        (&status["reason"], &status["details"]["causes"][0]["message"]),
        (&"NonZeroExitCode".into(), &"3".into())
    );
}

#[tokio::test(start_paused = true)]
async fn base64_channels_carry_sizes_split_across_messages() {
    let options = Options { stdout: true, tty: true, ..Options::default() };
    let io = serve(&websocket_headers("base64.channel.k8s.io"), options, |streams| async move {
        let size = streams.resize.unwrap().next().await.unwrap();
        streams.stdout.unwrap().write_all(format!("{}x{}", size.width, size.height).as_bytes()).await.unwrap();
        Ok(0)
    });
    let mut socket = websocket(io).await;
    // `{"Width":8` and `,"height":2}`.
    socket.send(Message::text("4eyJXaWR0aCI6OA==")).await.unwrap();
    socket.send(Message::text("4LCJoZWlnaHQiOjJ9")).await.unwrap();
    assert_eq!(messages(socket).await, [&b"1"[..], b"1OHgy"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_blocks_the_process_until_the_idle_timeout() {
    let (written, (done, ended)) = (Arc::new(AtomicUsize::new(0)), tokio::sync::oneshot::channel());
    let counter = Arc::clone(&written);
    let _stalled = serve(&websocket_headers("v4.channel.k8s.io"), PIPED, |streams| async move {
        let mut stdout = streams.stdout.unwrap();
        while stdout.write_all(&[0; 10_000]).await.is_ok() {
            counter.fetch_add(10_000, Ordering::Relaxed);
        }
        done.send(()).unwrap();
        Ok(0)
    });
    let start = Instant::now();
    ended.await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 3600);
    assert!((10_000..400_000).contains(&written.load(Ordering::Relaxed)));
}

#[tokio::test(start_paused = true)]
async fn input_sent_just_before_the_client_leaves_is_delivered_and_the_process_is_then_cancelled() {
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let io = serve(&websocket_headers("v4.channel.k8s.io"), PIPED, |streams| async move {
        sleep(Duration::from_secs(1)).await;
        let mut input = String::new();
        streams.stdin.unwrap().read_to_string(&mut input).await.unwrap();
        sender.send(input).unwrap();
        std::future::pending().await
    });
    websocket(io).await.send(Message::binary(&b"\0last words"[..])).await.unwrap();
    assert_eq!(receiver.recv().await.as_deref(), Some("last words"));
    assert_eq!(receiver.recv().await, None);
}

#[test]
fn bad_requests_are_rejected_before_the_upgrade() {
    let status = |headers: &HeaderMap, options| command::Server::accept(headers, options).unwrap_err().status;
    assert_eq!(status(&HeaderMap::new(), PIPED), StatusCode::BAD_REQUEST);
    assert_eq!(status(&command::request_headers(), Options::default()), StatusCode::BAD_REQUEST);
    assert_eq!(status(&port_forward::request_headers(), PIPED), StatusCode::FORBIDDEN);
    let headers = websocket_headers("v4.channel.k8s.io");
    for ports in [&[][..], &["0"], &["80,"], &["65536"], &["80"; 33]] {
        assert!(port_forward::Server::accept(&headers, ports).is_err(), "{ports:?}");
    }
    let response = command::Server::accept(&headers, PIPED).unwrap().response::<()>();
    assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

/// Port 7 echoes until its input ends; the others refuse.
fn serve_ports(headers: &HeaderMap, ports: &[&str]) -> DuplexStream {
    let (client, io) = duplex(4096);
    let server = port_forward::Server::accept(headers, ports).unwrap();
    fairlead_task::spawn(server.serve(io, None, "web", |port| async move {
        if port != 7 {
            return Err(io::Error::other("connection refused"));
        }
        let (near, far) = duplex(64);
        fairlead_task::spawn(async move {
            let (mut input, mut output) = tokio::io::split(far);
            tokio::io::copy(&mut input, &mut output).await
        });
        Ok(Box::new(near) as Box<dyn Io>)
    }));
    client
}

#[tokio::test(start_paused = true)]
async fn forwarded_connections_half_close_and_report_errors() {
    let mut echo = port_forward::connect(serve_ports(&port_forward::request_headers(), &[]), 7).await.unwrap();
    echo.write_all(b"ping").await.unwrap();
    echo.shutdown().await.unwrap();
    let mut text = String::new();
    echo.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "ping");

    let mut closed = port_forward::connect(serve_ports(&port_forward::request_headers(), &[]), 8).await.unwrap();
    let error = closed.read_to_string(&mut text).await.unwrap_err();
    assert_eq!(error.to_string(), "error forwarding port 8 to pod web: connection refused");
}

#[tokio::test(start_paused = true)]
async fn spdy_is_served_inside_websocket() {
    let (mut sink, mut source) =
        websocket(serve_ports(&websocket_headers("SPDY/3.1+portforward.k8s.io"), &[])).await.split();
    let (near, far) = duplex(7);
    let (mut input, mut output) = tokio::io::split(far);
    fairlead_task::spawn(async move {
        while let Ok(byte) = input.read_u8().await {
            drop(sink.send(Message::binary(vec![byte])).await);
        }
    });
    fairlead_task::spawn(async move {
        while let Some(Ok(message)) = source.next().await {
            drop(output.write_all(&message.into_data()).await);
        }
    });
    let mut echo = port_forward::connect(near, 7).await.unwrap();
    echo.write_u32(42).await.unwrap();
    assert_eq!(echo.read_u32().await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn websocket_channels_start_with_their_port() {
    let mut socket = websocket(serve_ports(&websocket_headers("v4.channel.k8s.io"), &["7,8"])).await;
    socket.send(Message::binary(&b"\0hi"[..])).await.unwrap();
    socket.send(Message::binary(&b"\xff\0"[..])).await.unwrap();
    let mut all = messages(socket).await;
    all.sort();
    let refused = b"\x03error forwarding port 8 to pod web: connection refused";
    assert_eq!(all, [&b"\0\x07\0"[..], b"\0hi", b"\x01\x07\0", b"\x02\x08\0", b"\x03\x08\0", refused]);
}

#[tokio::test(start_paused = true)]
async fn streams_beyond_the_limit_are_refused_until_unpaired_ones_expire() {
    let (mut session, connection) =
        Session::new(serve_ports(&port_forward::request_headers(), &[]), Role::Client, None);
    fairlead_task::spawn(connection);
    let mut held = Vec::new();
    for request in 0..STREAMS_MAX {
        let request = request.to_string();
        held.push(session.open(&[("streamtype", "error"), ("port", "7"), ("requestid", &request)]).await.unwrap());
    }
    assert!(session.open(&[]).await.is_err());
    sleep(Duration::from_secs(61)).await;
    assert!(session.open(&[]).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn pings_are_answered_and_malformed_frames_close_the_connection() {
    const PING: &[u8] = b"\x80\x03\0\x06\0\0\0\x04\0\0\0\x09";
    let malformed: [&[u8]; 4] = [
        b"\x80\x02\0\x06\0\0\0\x04\0\0\0\x01",
        b"\x80\x03\0\x01\0\xff\xff\xff",
        b"\x80\x03\0\x03\0\0\0\x01\0",
        b"\x80\x03\0\x01\0\0\0\x0e\0\0\0\x01\0\0\0\0\0\0junk",
    ];
    for frame in malformed {
        let mut io = serve_ports(&port_forward::request_headers(), &[]);
        io.write_all(PING).await.unwrap();
        let mut pong = [0; 12];
        io.read_exact(&mut pong).await.unwrap();
        assert_eq!(pong, PING);
        io.write_all(frame).await.unwrap();
        assert_eq!(io.read(&mut pong).await.unwrap(), 0, "{frame:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_header_block_closes_the_connection() {
    let (mut session, connection) =
        Session::new(serve_ports(&port_forward::request_headers(), &[]), Role::Client, None);
    let connection = fairlead_task::spawn(connection);
    assert!(session.open(&[("padding", &"x".repeat(100_000))]).await.is_err());
    connection.await.unwrap();
}
