//! Unary gRPC calls over boxed messages, so that tonic's code for them is compiled once per transport instead of once per method.
//!
//! The generated stubs call these functions; see `build/share_unary.rs`. Framing, limits and errors are tonic's own.

use std::any::Any;
use std::convert::Infallible;

use prost::Message;
use tonic::client::GrpcService;
use tonic::codec::{DecodeBuf, Decoder, EnabledCompressionEncodings, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body, BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

/// Waits until the transport is ready, and calls the method at `path`.
///
/// # Errors
/// The server's status, or one that describes a failure of the transport or the codec.
pub async fn call<T, Q, A>(
    grpc: &mut tonic::client::Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
) -> Result<Response<A>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    Ok(call_boxed(grpc, request.map(Outgoing::new), path, Codec(decode::<A>)).await?.map(Incoming::into_inner))
}

async fn call_boxed<T>(
    grpc: &mut tonic::client::Grpc<T>,
    request: Request<Outgoing>,
    path: PathAndQuery,
    codec: Codec,
) -> Result<Response<Incoming>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
{
    grpc.ready()
        .await
        .map_err(|error| Status::unknown(format!("Service was not ready: {}", Into::<StdError>::into(error))))?;
    grpc.unary(request, path, codec).await
}

/// A generated server's settings, under the names of its variables.
pub(crate) struct Settings {
    pub(crate) accept_compression_encodings: EnabledCompressionEncodings,
    pub(crate) send_compression_encodings: EnabledCompressionEncodings,
    pub(crate) max_decoding_message_size: Option<usize>,
    pub(crate) max_encoding_message_size: Option<usize>,
}

type Responding = BoxFuture<http::Response<tonic::body::Body>, Infallible>;

/// Responds to `request` with `method`.
pub(crate) fn serve<S, Q, A, B>(mut method: S, request: http::Request<B>, settings: Settings) -> Responding
where
    S: UnaryService<Q, Response = A, Future = BoxFuture<Response<A>, Status>> + Send + 'static,
    Q: Message + Default + 'static,
    A: Message + 'static,
    B: Body<Error: Into<StdError> + Send> + Send + 'static,
{
    let method = Method(Box::new(move |request| {
        let response = method.call(request.map(Incoming::into_inner::<Q>));
        Box::pin(async move { Ok(response.await?.map(Outgoing::new)) })
    }));
    serve_boxed(method, request, settings, Codec(decode::<Q>))
}

#[inline(never)]
fn serve_boxed<B>(method: Method, request: http::Request<B>, settings: Settings, codec: Codec) -> Responding
where
    B: Body<Error: Into<StdError> + Send> + Send + 'static,
{
    let mut grpc = tonic::server::Grpc::new(codec)
        .apply_compression_config(settings.accept_compression_encodings, settings.send_compression_encodings)
        .apply_max_message_size_config(settings.max_decoding_message_size, settings.max_encoding_message_size);
    Box::pin(async move { Ok(grpc.unary(method, request).await) })
}

type MethodFuture = BoxFuture<Response<Outgoing>, Status>;

struct Method(Box<dyn FnMut(Request<Incoming>) -> MethodFuture + Send>);

impl UnaryService<Incoming> for Method {
    type Response = Outgoing;
    type Future = MethodFuture;

    fn call(&mut self, request: Request<Incoming>) -> MethodFuture {
        (self.0)(request)
    }
}

/// A message to encode.
struct Outgoing(Box<dyn Fn(&mut EncodeBuf<'_>) + Send + Sync>);

impl Outgoing {
    fn new(message: impl Message + 'static) -> Outgoing {
        Outgoing(Box::new(move |buffer| message.encode(buffer).expect("the buffer grows as needed")))
    }
}

/// A decoded message.
struct Incoming(Box<dyn Any + Send + Sync>);

impl Incoming {
    fn into_inner<M: 'static>(self) -> M {
        *self.0.downcast().expect("the call's codec decodes this type")
    }
}

fn decode<M: Message + Default + 'static>(buffer: &mut DecodeBuf<'_>) -> Result<Incoming, prost::DecodeError> {
    Ok(Incoming(Box::new(M::decode(buffer)?)))
}

#[derive(Clone, Copy)]
struct Codec(fn(&mut DecodeBuf<'_>) -> Result<Incoming, prost::DecodeError>);

impl tonic::codec::Codec for Codec {
    type Encode = Outgoing;
    type Decode = Incoming;
    type Encoder = Codec;
    type Decoder = Codec;

    fn encoder(&mut self) -> Codec {
        *self
    }

    fn decoder(&mut self) -> Codec {
        *self
    }
}

impl Encoder for Codec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (message.0)(buffer);
        Ok(())
    }
}

impl Decoder for Codec {
    type Item = Incoming;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
        (self.0)(buffer).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
