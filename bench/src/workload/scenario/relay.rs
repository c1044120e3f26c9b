//! A TCP relay that delays every byte by the same time, in both directions, without limiting the rate.
//!
//! It uses threads because tokio's timers, and so the fault proxies of the chaos tests, are late by about a millisecond.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::{CancellationToken, DropGuard};

const CHUNK_BYTES_MAX: usize = 64 << 10;
/// In one direction of a connection. Beyond it the sender waits.
const CHUNKS_IN_FLIGHT_MAX: usize = 4_096;
/// Further connections are closed.
const CONNECTIONS_MAX: usize = 64;

/// A listener on loopback. A connection lasts until one of its ends closes it.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    accepting: DropGuard,
    task: JoinHandle<()>,
}

impl Relay {
    pub(super) async fn start(upstream: SocketAddr, delay: Duration) -> io::Result<Relay> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, stop) = (listener.local_addr()?, CancellationToken::new());
        let accepting = stop.clone().drop_guard();
        let task = fairlead_task::spawn(async move {
            let mut connections = JoinSet::new();
            while let Some(Ok((stream, _))) = stop.run_until_cancelled(listener.accept()).await {
                while connections.try_join_next().is_some() {}
                if connections.len() < CONNECTIONS_MAX {
                    connections.spawn_blocking(move || carry(&stream.into_std()?, upstream, delay));
                }
            }
            connections.shutdown().await;
        });
        Ok(Relay { address, accepting, task })
    }

    /// Stops listening and waits until all connections are closed.
    pub(super) async fn stop(self) {
        drop(self.accepting);
        self.task.await.expect("a relay does not panic");
    }
}

fn carry(inward: &TcpStream, upstream: SocketAddr, delay: Duration) -> io::Result<()> {
    let outward = &TcpStream::connect(upstream)?;
    inward.set_nonblocking(false)?;
    inward.set_nodelay(true)?;
    outward.set_nodelay(true)?;
    thread::scope(|scope| {
        for (mut source, mut sink) in [(inward, outward), (outward, inward)] {
            let (chunks, queue) = sync_channel(CHUNKS_IN_FLIGHT_MAX);
            scope.spawn(move || {
                let mut buffer = vec![0; CHUNK_BYTES_MAX];
                while let Ok(length @ 1..) = source.read(&mut buffer)
                    && chunks.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
                {}
            });
            scope.spawn(move || {
                let sent = queue.into_iter().try_for_each(|(due, chunk): (Instant, Vec<u8>)| {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    sink.write_all(&chunk)
                });
                // This also ends the other direction's reader.
                let closed = sink.shutdown(Shutdown::Both);
                tracing::trace!(?sent, ?closed, "a relayed connection ended");
            });
        }
    });
    Ok(())
}
