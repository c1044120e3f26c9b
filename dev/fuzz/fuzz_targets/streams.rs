//! Exec and port-forward servers: whatever a client sends over SPDY or WebSocket, serving ends without a panic.

#![no_main]

use fairlead_streams::command::{self, Options};
use fairlead_streams::{Io, port_forward};
use futures::StreamExt as _;
use http::HeaderMap;
use libfuzzer_sys::fuzz_target;

fn websocket(protocol: &str) -> HeaderMap {
    let headers = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-key", "a"),
        ("sec-websocket-protocol", protocol),
    ];
    headers.into_iter().map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value"))).collect()
}

fuzz_target!(|bytes: &[u8]| {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    let client = || tokio::io::join(bytes, tokio::io::sink());
    runtime.block_on(async {
        for headers in [command::request_headers(), websocket("v5.channel.k8s.io"), websocket("base64.channel.k8s.io")]
        {
            let options = Options { stdout: true, tty: true, ..Options::default() };
            let server = command::Server::accept(&headers, options).expect("a supported protocol");
            server
                .serve(client(), None, |streams| async { Ok(streams.resize.expect("a terminal").count().await as i32) })
                .await;
        }
        for headers in
            [port_forward::request_headers(), websocket("SPDY/3.1+portforward.k8s.io"), websocket("v4.channel.k8s.io")]
        {
            let server = port_forward::Server::accept(&headers, &["80"]).expect("a supported protocol");
            server.serve(client(), None, "pod", |_| async { Ok(Box::new(tokio::io::empty()) as Box<dyn Io>) }).await;
        }
        drop(command::run(client(), command::Streams::default()).await);
    });
});
