//! Tests of HTTP probes against servers that are slow, sloppy or old.

use std::process::Stdio;
use std::time::Duration;

use fairlead_typed::IntOrString;
use fairlead_typed::core_v1::{Container, HTTPGetAction};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::handler;

async fn probe(scheme: &str, port: u16) -> Result<u16, String> {
    let action = HTTPGetAction::default().with_scheme(scheme).with_port(IntOrString::Int(port.into()));
    handler::http(&action, &Container::default(), "127.0.0.1", handler::PROBE_AGENT).await
}

/// The result of a probe that gets this after the status line. Unless the server closes, it then hangs.
async fn probe_response(rest: &str, closes: bool) -> Result<u16, String> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        drop(stream.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await);
        (!closes).then_some(stream)
    };
    tokio::join!(server, probe("HTTP", listener.local_addr().unwrap().port())).1
}

#[tokio::test]
async fn a_probe_waits_for_the_first_ten_kibibytes_of_the_body() {
    let head = "Content-Length: 99999\r\n\r\n";
    assert!(tokio::time::timeout(Duration::from_millis(300), probe_response(head, false)).await.is_err());
    assert!(probe_response(head, true).await.is_err());
    assert_eq!(probe_response(&format!("{head}{}", "x".repeat(10 << 10)), false).await, Ok(200));
    assert_eq!(probe_response("\r\nuntil the end", true).await, Ok(200));
}

#[tokio::test]
async fn a_probe_accepts_the_headers_that_go_accepts() {
    for headers in ["X-A : b\r\n", "X A: b\r\n", "X-A: b\r\n c\r\n", &"X-A: b\r\n".repeat(120)] {
        assert_eq!(probe_response(&format!("{headers}Content-Length: 0\r\n\r\n"), false).await, Ok(200), "{headers}");
    }
}

#[tokio::test]
async fn a_probe_accepts_a_short_rsa_key() {
    let directory = tempfile::tempdir().unwrap();
    let openssl = |line: &str| {
        let mut command = Command::new("openssl");
        command.args(line.split(' ')).current_dir(&directory).stdout(Stdio::piped()).kill_on_drop(true);
        command
    };
    if openssl("req -x509 -newkey rsa:1024 -nodes -subj /CN=a -keyout key -out crt").output().await.is_err() {
        return fairlead_dev::skip!("openssl is not installed");
    }
    for version in ["-tls1_2", "-tls1_3"] {
        let line = format!("s_server -www -accept 127.0.0.1:0 -key key -cert crt -cipher ALL:@SECLEVEL=0 {version}");
        let mut server = openssl(&line).spawn().unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        let port = loop {
            if let Some(port) = lines.next_line().await.unwrap().unwrap().strip_prefix("ACCEPT 127.0.0.1:") {
                break port.parse().unwrap();
            }
        };
        assert_eq!(probe("HTTPS", port).await, Ok(200), "{version}");
    }
}
