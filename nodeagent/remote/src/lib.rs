//! A runtime behind a CRI socket, such as containerd.
//!
//! The socket is connected at the first call and again after it breaks. Every call has a deadline.

mod events;
mod runtime;
mod streaming;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::v1::image_service_client::ImageServiceClient;
use fairlead_cri::v1::runtime_service_client::RuntimeServiceClient;
use fairlead_cri::{Error, Event};
use fairlead_http::client::Connector;
use fairlead_http::{Stream, grpc};
use tokio::net::UnixStream;
use tokio::sync::broadcast;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// The kubelet's default `runtimeRequestTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The largest response, as in the kubelet.
const MESSAGE_MAX: usize = 16 * 1024 * 1024;
/// Events that a slow subscriber may fall behind by before it loses some.
const EVENT_QUEUE: usize = 1024;

/// A client of a CRI runtime.
#[derive(Debug)]
pub struct Remote {
    channel: Channel,
    request_timeout: Duration,
    events: broadcast::Sender<Event>,
    _watching: AbortOnDropHandle<()>,
}

impl Remote {
    /// A client of the runtime at a Unix socket, given as a path or a `unix://` URL. Must be called within a Tokio runtime.
    pub fn connect(socket: impl AsRef<Path>) -> Remote {
        let socket = socket.as_ref();
        let socket: Arc<Path> =
            socket.to_str().and_then(|url| url.strip_prefix("unix://")).map_or(socket, Path::new).into();
        let connector = Connector::new(move |_| {
            let socket = Arc::clone(&socket);
            async move {
                let stream = UnixStream::connect(&socket).await;
                let named = |error| std::io::Error::other(format!("dial unix {}: {error}", socket.display()));
                stream.map(|stream| Box::new(stream) as Stream).map_err(named)
            }
        });
        let channel = grpc::connect_lazy_with(&Endpoint::from_static("http://localhost"), connector);
        let events = broadcast::Sender::new(EVENT_QUEUE);
        let watching = fairlead_task::spawn(events::watch(runtime_client(&channel), events.clone()));
        Remote { channel, request_timeout: REQUEST_TIMEOUT, events, _watching: AbortOnDropHandle::new(watching) }
    }

    /// Sets the deadline of calls. Grace periods and the timeouts of commands are added to it.
    #[must_use]
    pub fn with_request_timeout(self, request_timeout: Duration) -> Remote {
        Remote { request_timeout, ..self }
    }

    fn runtime(&self) -> RuntimeServiceClient<Channel> {
        runtime_client(&self.channel)
    }

    fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_MAX)
    }

    async fn call<T>(&self, call: impl Future<Output = Result<tonic::Response<T>, Status>>) -> Result<T, Error> {
        self.call_longer(Duration::ZERO, call).await
    }

    async fn call_longer<T>(
        &self,
        extra: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Error> {
        let response = tokio::time::timeout(self.request_timeout.saturating_add(extra), call).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded")));
        response.map(tonic::Response::into_inner).map_err(error)
    }
}

fn runtime_client(channel: &Channel) -> RuntimeServiceClient<Channel> {
    RuntimeServiceClient::new(channel.clone()).max_decoding_message_size(MESSAGE_MAX)
}

fn error(status: Status) -> Error {
    // A status with a source was made on this side, for a failed connection.
    let mut cause = std::error::Error::source(&status);
    while let Some(deeper) = cause.and_then(std::error::Error::source) {
        cause = Some(deeper);
    }
    if let Some(cause) = cause {
        return Error::Unavailable(format!("rpc error: code = Unavailable desc = connection error: {cause}"));
    }
    let (code, message) = (status.code(), status.message());
    let text = format!("rpc error: code = {code:?} desc = {message}");
    match code {
        Code::NotFound => Error::NotFound(text),
        Code::Unavailable => Error::Unavailable(text),
        Code::DeadlineExceeded => Error::Timeout(text),
        Code::Unimplemented => Error::Unsupported(text),
        Code::Unknown => Error::Failed(message.to_owned()),
        _ => Error::Failed(text),
    }
}

#[cfg(test)]
mod remote_test;
