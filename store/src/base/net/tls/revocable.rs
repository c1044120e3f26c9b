//! Closes an accepted connection once the trusted CA file or the CRL rejects its client certificate.
//!
//! gRPC connections last for months, so a check at the handshake alone would leave a removed CA trusted indefinitely. A certificate is
//! verified again only after a file has changed; one that merely expires keeps its connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use super::expiry::Expiries;
use super::reload::Reloading;

/// How often a connection checks for changed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What a listener builds from its files.
pub(super) struct Settings {
    pub(super) config: Arc<ServerConfig>,
    /// The verifier inside `config`.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) expiries: Expiries,
}

/// A TLS stream. Reads and writes fail once the client's certificate is rejected.
pub(in crate::base::net) struct Revocable<I> {
    io: I,
    /// Dropping it ends the task that checks.
    rejection: Option<oneshot::Receiver<()>>,
    is_rejected: bool,
}

impl<I> Revocable<I> {
    pub(super) fn new(io: I) -> Revocable<I> {
        Revocable { io, rejection: None, is_rejected: false }
    }

    /// Starts checking `chain`, which the settings `accepted_by` have just verified.
    pub(super) fn watch(
        &mut self,
        files: Arc<Reloading<Settings>>,
        accepted_by: Arc<Settings>,
        chain: Vec<CertificateDer<'static>>,
    ) {
        let (mut reject, rejection) = oneshot::channel();
        self.rejection = Some(rejection);
        fairlead_task::spawn(async move {
            tokio::select! {
                () = reject.closed() => {}
                error = rejected(&files, accepted_by, &chain) => {
                    tracing::warn!(%error, "closing a connection whose certificate the changed TLS files reject");
                    // An error means that the connection has just closed.
                    let _closed = reject.send(());
                }
            }
        });
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Some(rejection) = &mut self.rejection
            && Pin::new(rejection).poll(context).is_ready()
        {
            (self.rejection, self.is_rejected) = (None, true);
        }
        if self.is_rejected {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client certificate has been rejected"));
        }
        Ok(())
    }
}

async fn rejected(
    files: &Arc<Reloading<Settings>>,
    mut accepted_by: Arc<Settings>,
    chain: &[CertificateDer<'static>],
) -> rustls::Error {
    let Some((leaf, intermediates)) = chain.split_first() else { return rustls::Error::NoCertificatesPresented };
    let opened = UnixTime::now();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // Shorter than the sleep, so the result is never older than the handshake's settings.
        let settings = files.recent(CHECK_INTERVAL / 2).await;
        if !Arc::ptr_eq(&settings, &accepted_by) {
            // The leaf may have expired since the handshake, or its CA may have been reissued since.
            let verify = |time| settings.verifier.verify_client_cert(leaf, intermediates, time);
            if let Err(error) = verify(opened).or_else(|_| verify(UnixTime::now())) {
                return error;
            }
            accepted_by = settings;
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Revocable<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Revocable<I> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn buffered_records_are_not_sent_after_a_rejection() {
        let (reject, rejection) = oneshot::channel();
        let mut stream = Revocable { rejection: Some(rejection), ..Revocable::new(tokio::io::sink()) };
        stream.flush().await.unwrap();
        reject.send(()).unwrap();
        assert_eq!(stream.flush().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(stream.shutdown().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
