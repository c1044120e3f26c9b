//! Connects to pods and Services, also from a process that has no route to them.
//!
//! A [`Dialer`] stands in for routes, so it applies to the whole process. The host of a webhook's `url` never goes through it.

use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::net::TcpStream;

/// A connection in progress.
pub type Dialing = BoxFuture<'static, io::Result<TcpStream>>;

/// Returns `None` for an address that the process reaches by itself.
pub type Dialer = Box<dyn Fn(SocketAddr) -> Option<Dialing> + Send + Sync>;

static DIALER: OnceLock<Dialer> = OnceLock::new();

/// Sets the dialer of this process.
///
/// # Errors
/// If it has one already.
pub fn set_dialer(dialer: Dialer) -> io::Result<()> {
    DIALER.set(dialer).map_err(|_| io::Error::other("the process already has a dialer for the cluster's network"))
}

/// The dialer's connection to a pod or a Service; `None` if an ordinary one is to be made.
pub fn dial(host: &str, port: u16) -> Option<Dialing> {
    DIALER.get()?(SocketAddr::new(host.parse().ok()?, port))
}
