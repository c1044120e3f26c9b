//! What SPDY and WebSocket connections share: the queue of outgoing frames, the halves of a stream, and the rules for closing.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use fairlead_sync::Mutex;
use futures::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, PollSemaphore};

/// The most data in one frame that is sent, and in one piece that is queued for a reader.
pub(crate) const CHUNK: usize = 32 * 1024;
/// Data frames that may wait to be sent.
const SEND_QUEUE: usize = 8;
/// Pieces that may wait for the reader of one stream.
const RECEIVE_QUEUE: usize = 4;
/// A silent connection is pinged this often. That keeps load balancers from closing it, and finds a dead peer while reading is blocked.
pub(crate) const PING_PERIOD: Duration = Duration::from_secs(15);
/// How long the peer has to read what remains. Closing a socket that still receives data resets it, which discards unread output.
pub(crate) const LINGER: Duration = Duration::from_secs(300);
/// How long work may go on once the peer has left, so that input which it sent just before is still processed.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

/// Something to send.
pub(crate) enum Frame {
    Data(u32, Bytes),
    /// No more data follows on the stream.
    Finish(u32),
    Open(u32, Vec<(String, String)>),
    Accept(u32),
    Reset(u32, u32),
    Ping,
    Pong(u32),
    /// The last frame of a connection.
    Close,
}

/// A frame holds its permit until it is sent. Frames without one are bounded by the number of streams.
type Queued = (Frame, Option<OwnedSemaphorePermit>);

/// The receiving end of the queue of outgoing frames.
pub(crate) struct Outbox(mpsc::UnboundedReceiver<Queued>);

impl Outbox {
    pub(crate) async fn next(&mut self) -> Frame {
        match timeout(PING_PERIOD, self.next_queued()).await {
            Ok(frame) => frame,
            Err(_) => Frame::Ping,
        }
    }

    /// Like [`Outbox::next`], without pings of its own.
    pub(crate) async fn next_queued(&mut self) -> Frame {
        self.0.recv().await.map_or(Frame::Close, |(frame, _permit)| frame)
    }
}

/// A handle on one connection.
#[derive(Clone)]
pub(crate) struct Link {
    queue: mpsc::UnboundedSender<Queued>,
    window: Arc<Semaphore>,
    last_active: Arc<Mutex<Instant>>,
    closing: CancellationToken,
    /// Cancelled when the connection has ended.
    pub(crate) ended: CancellationToken,
}

impl Link {
    pub(crate) fn new() -> (Link, Outbox) {
        let (queue, outbox) = mpsc::unbounded_channel();
        let link = Link {
            queue,
            window: Arc::new(Semaphore::new(SEND_QUEUE)),
            last_active: Arc::new(Mutex::new(Instant::now())),
            closing: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        (link, Outbox(outbox))
    }

    /// Queues a frame; false if the connection has ended.
    pub(crate) fn send(&self, frame: Frame, permit: Option<OwnedSemaphorePermit>) -> bool {
        self.queue.send((frame, permit)).is_ok()
    }

    /// Closes the connection after what is queued.
    pub(crate) fn close(&self) {
        self.send(Frame::Close, None);
        self.closing.cancel();
    }

    /// Restarts the idle timeout.
    pub(crate) fn touch(&self) {
        *self.last_active.lock() = Instant::now();
    }

    async fn idle(&self, limit: Option<Duration>) {
        let Some(limit) = limit else { return std::future::pending().await };
        loop {
            let silent = self.last_active.lock().elapsed();
            if silent >= limit {
                return;
            }
            sleep(limit - silent).await;
        }
    }

    /// Runs both directions of a connection until it ends.
    pub(crate) async fn drive(
        &self,
        receiving: impl Future<Output = io::Result<()>>,
        sending: impl Future<Output = io::Result<()>>,
        idle_timeout: Option<Duration>,
    ) {
        let _ended = self.ended.clone().drop_guard();
        let sending = async {
            match sending.await {
                Ok(()) => std::future::pending().await,
                // What the peer sent before it left is still delivered.
                Err(error) => {
                    sleep(GRACE).await;
                    error
                }
            }
        };
        let lingering = async {
            self.closing.cancelled().await;
            sleep(LINGER).await;
        };
        let result = tokio::select! {
            result = receiving => result,
            error = sending => Err(error),
            () = self.idle(idle_timeout) => Err(io::Error::other("idle timeout")),
            () = lingering => Err(io::Error::other("the peer did not close its side")),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "streaming connection failed");
        }
    }

    /// Runs a server's work beside its connection, and then closes the connection in order.
    pub(crate) async fn serve(&self, connection: impl Future<Output = ()>, work: impl Future<Output = ()>) {
        let abandoned = async {
            self.ended.cancelled().await;
            sleep(GRACE).await;
        };
        let work = async {
            tokio::select! {
                () = work => {}
                () = abandoned => {}
            }
            self.close();
        };
        tokio::join!(connection, work);
    }

    /// The halves of a stream, and the sender that feeds the reader. `guard` is dropped with the last half.
    pub(crate) fn stream(&self, id: u32, guard: Arc<dyn Send + Sync>) -> (mpsc::Sender<Bytes>, Duplex) {
        let (sender, pieces) = mpsc::channel(RECEIVE_QUEUE);
        let reader = Reader { pieces, current: Bytes::new(), _guard: Arc::clone(&guard) };
        let (window, reset) = (PollSemaphore::new(Arc::clone(&self.window)), self.ended.child_token());
        let writer = Writer { id, link: self.clone(), window, reset, is_finished: false, _guard: guard };
        (sender, Duplex { reader, writer })
    }
}

/// Runs `work` while `background` makes progress beside it.
pub(crate) async fn alongside<T>(work: impl Future<Output = T>, background: impl Future) -> T {
    let mut work = pin!(work);
    tokio::select! {
        output = &mut work => return output,
        _ = background => {}
    }
    work.await
}

/// One stream.
pub(crate) struct Duplex {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

/// The incoming half. It ends when the peer finishes or resets the stream, or the connection ends. Dropping it discards further data.
pub(crate) struct Reader {
    pieces: mpsc::Receiver<Bytes>,
    current: Bytes,
    _guard: Arc<dyn Send + Sync>,
}

impl Reader {
    /// Waits for the first piece, which is empty when it stands for the peer's acceptance. False if the stream ends first.
    pub(crate) async fn accepted(&mut self) -> bool {
        self.pieces.recv().await.map(|piece| self.current = piece).is_some()
    }
}

impl Stream for Reader {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while self.current.is_empty() {
            match ready!(self.pieces.poll_recv(context)) {
                Some(piece) => self.current = piece,
                None => return Poll::Ready(None),
            }
        }
        Poll::Ready(Some(std::mem::take(&mut self.current)))
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(mut piece) = ready!(self.as_mut().poll_next(context)) {
            buffer.put_slice(&piece.split_to(piece.len().min(buffer.remaining())));
            self.current = piece;
        }
        Poll::Ready(Ok(()))
    }
}

/// The outgoing half. Shutting it down or dropping it finishes the stream in this direction.
pub(crate) struct Writer {
    id: u32,
    link: Link,
    window: PollSemaphore,
    /// Cancelled when the peer resets the stream or the connection ends.
    pub(crate) reset: CancellationToken,
    is_finished: bool,
    _guard: Arc<dyn Send + Sync>,
}

impl Writer {
    fn finish(&mut self) {
        if !std::mem::replace(&mut self.is_finished, true) && !self.reset.is_cancelled() {
            self.link.send(Frame::Finish(self.id), None);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.finish();
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        // When the connection ends its queue is dropped, which releases the permits and so wakes this.
        let permit = ready!(self.window.poll_acquire(context));
        let data = &data[..data.len().min(CHUNK)];
        let is_open = !self.is_finished && !self.reset.is_cancelled();
        if !is_open || !self.link.send(Frame::Data(self.id, Bytes::copy_from_slice(data)), permit) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.link.touch();
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}
