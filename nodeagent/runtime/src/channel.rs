//! The agent's asynchronous ends of shim sockets, pipes and terminals.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use fairlead_cri::Error;
use rustix::io::Errno;
use serde::Serialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::protocol::{self, Request, Response};
use crate::support::{Context, Result, failed};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A response with the descriptor that came along.
pub(crate) type Reply = (Response, Option<OwnedFd>);

#[derive(Debug)]
pub(crate) struct Channel(AsyncFd<OwnedFd>);

impl Channel {
    pub(crate) fn new(descriptor: OwnedFd) -> Result<Self> {
        rustix::io::ioctl_fionbio(&descriptor, true).context("failed to set up a stream")?;
        #[allow(
            deprecated,
            reason = "the replacement is unsafe; the hazard is a descriptor that closes early, and an OwnedFd cannot"
        )]
        let registered = AsyncFd::new(descriptor);
        registered.map(Self).context("failed to set up a stream")
    }

    /// Sends a request to the shim in `directory`, and returns the connection with the first response.
    pub(crate) async fn request(
        directory: &Path,
        request: &Request,
        descriptors: &[BorrowedFd<'_>],
    ) -> Result<(Self, Reply)> {
        let channel = Self::new(protocol::connect(directory).context("failed to connect to the pod's shim")?)?;
        channel.send(request, descriptors).await?;
        let reply = tokio::time::timeout(RESPONSE_TIMEOUT, channel.expect()).await;
        let reply = reply
            .map_err(|_| Error::Timeout(format!("the pod's shim did not respond within {RESPONSE_TIMEOUT:?}")))??;
        Ok((channel, reply))
    }

    pub(crate) async fn readable(&self) {
        drop(self.0.readable().await);
    }

    pub(crate) fn descriptor(&self) -> &OwnedFd {
        self.0.get_ref()
    }

    pub(crate) async fn send(&self, message: &(impl Serialize + Sync), descriptors: &[BorrowedFd<'_>]) -> Result<()> {
        self.0
            .async_io(Interest::WRITABLE, |socket| protocol::send(socket, message, descriptors))
            .await
            .context("failed to write to the shim")
    }

    /// `None` if the other side has closed the connection.
    pub(crate) async fn receive(&self) -> Result<Option<Reply>> {
        match self.0.async_io(Interest::READABLE, |socket| protocol::receive(socket)).await {
            Ok((Response::Failed(message), _)) => failed(message),
            Ok((response, mut descriptors)) => Ok(Some((response, descriptors.pop()))),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error).context("failed to read from the shim"),
        }
    }

    pub(crate) async fn expect(&self) -> Result<Reply> {
        self.receive().await?.map_or_else(|| failed("the shim exited without a response"), Ok)
    }

    pub(crate) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = |descriptor: &OwnedFd| match rustix::io::read(descriptor, &mut *buffer) {
            // This is how a terminal ends.
            Err(Errno::IO) => Ok(0),
            result => Ok(result?),
        };
        self.0.async_io(Interest::READABLE, read).await
    }

    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut guard = self.0.writable().await?;
            // A full terminal that has hung up stays ready without ever taking anything.
            if guard.ready().is_write_closed() || guard.ready().is_read_closed() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            if let Ok(count) = guard.try_io(|descriptor| Ok(rustix::io::write(descriptor, bytes)?)) {
                bytes = &bytes[count?..];
            }
        }
        Ok(())
    }
}
