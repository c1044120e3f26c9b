//! Readiness notification for systemd units of `Type=notify`. Source: sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// How long a full socket is waited for.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether this process belongs to a unit of `Type=notify`.
pub(crate) fn is_supervising() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// Sends `READY=1` to the socket in `NOTIFY_SOCKET`, if that is set. A failure is logged.
pub async fn notify_ready() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    let sent = fairlead_task::spawn_blocking(move || send(&socket, b"READY=1")).await;
    match sent.unwrap_or_else(|error| Err(error.into())) {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(%error, "failed to notify systemd of readiness at NOTIFY_SOCKET"),
    }
}

/// `socket` is a path, or `@` and a name in the abstract namespace.
fn send(socket: &OsStr, state: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(state, &address).map(drop)
}
