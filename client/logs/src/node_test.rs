//! Tests of following one node, against scripted responses on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use fairlead_client::rest::{Client, Config, Options};
use tokio_util::task::AbortOnDropHandle;

use crate::node::NodeReader;
use crate::{Frame, Item, Line, Query};

const SECOND: i64 = 1_000_000_000;

fn line(stream: &str, number: u64, seconds: i64) -> Frame {
    let text = format!("{stream}{seconds}");
    Frame::Line(Line { stream_id: stream.into(), number, time: seconds * SECOND, text, ..Line::default() })
}

/// Serves each response once, and then denies a request. Returns the queries, and the lines up to the first warning.
async fn follow(tail: Option<usize>, responses: Vec<Vec<Frame>>) -> (Vec<Query>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = Config::of_server(format!("http://{}", listener.local_addr().unwrap()));
    let respond = move |(status, body): (u16, String)| {
        let (mut stream, _) = listener.accept().unwrap();
        let head: Vec<_> =
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
        write!(stream, "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-type: application/json\r\n\r\n{body}")
            .unwrap();
        Query::from_request("shop", "*", head[0].split(['?', ' ']).nth(2).unwrap()).unwrap()
    };
    let encode =
        |frames: Vec<Frame>| (200, frames.iter().map(|it| serde_json::to_string(it).unwrap() + "\n").collect());
    let denial = r#"{"kind":"Status","apiVersion":"v1","status":"Failure","code":403,"message":"revoked"}"#.to_owned();
    let server =
        std::thread::spawn(move || responses.into_iter().map(encode).chain([(403, denial)]).map(respond).collect());

    let ((live, mut items), mut lines) = (tokio::sync::mpsc::channel(1), Vec::new());
    let query = Query { tail, follow: true, ..Query::new("shop") };
    let reader = NodeReader::new(&Client::new(config, Options::default()).unwrap(), &query, "n1", None, live);
    let _reader = AbortOnDropHandle::new(fairlead_task::spawn(reader.run()));
    loop {
        match tokio::time::timeout(Duration::from_secs(60), items.recv()).await.unwrap().unwrap() {
            Item::Line(line) => lines.push(line.text),
            Item::Warning { message, .. } => {
                assert_eq!(message, "cannot read its logs: revoked");
                return (server.join().unwrap(), lines.join(" "));
            }
        }
    }
}

#[tokio::test]
async fn an_expired_follow_is_renewed_without_a_gap_or_a_repetition_until_it_is_denied() {
    let responses = vec![
        vec![line("a", 7, 99), Frame::CaughtUp(100 * SECOND), line("a", 8, 101), Frame::Expired],
        vec![line("a", 8, 101), line("a", 9, 190), Frame::CaughtUp(200 * SECOND), Frame::Expired],
        vec![line("b", 0, 180), line("a", 9, 190), line("a", 10, 201), Frame::Expired],
    ];
    let (queries, lines) = follow(Some(1), responses).await;
    assert_eq!(lines, "a99 a101 a190 b180 a201");
    let starts: Vec<_> = queries.iter().map(|query| (query.tail, query.since.map(|time| time / SECOND))).collect();
    assert_eq!(starts, [(Some(1), None), (None, Some(100)), (None, Some(140)), (None, Some(140))]);
}

#[tokio::test]
async fn later_lines_with_reused_numbers_are_no_repetitions() {
    let responses = vec![
        vec![line("a", 0, 2), line("a", 1, 1), Frame::Expired],
        vec![line("a", 0, 2), line("a", 1, 9), Frame::Expired],
    ];
    assert_eq!(follow(None, responses).await.1, "a2 a1 a9");
}
