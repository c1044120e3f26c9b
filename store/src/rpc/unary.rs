//! Two methods that are served beside their generated services: Txn needs another codec, and Alarm's authorization depends
//! on its request.

use std::convert::Infallible;
use std::task::{Context as TaskContext, Poll};

use axum::body::Body;
use bytes::Buf;
use fairlead_proto::served::etcdserverpb as pb;
use futures::future::BoxFuture;
use pb::alarm_request::AlarmAction;
use pb::kv_server::Kv;
use pb::maintenance_server::Maintenance;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::Service;

use super::status::TOO_MANY_OPS;
use super::{Context, KvService, MaintenanceService};
use crate::state::command::txn;

type HttpResponse = http::Response<tonic::body::Body>;
type Responding = BoxFuture<'static, Result<HttpResponse, Infallible>>;

/// A generated service, with the method at `path` served by `handler`.
#[derive(Clone)]
pub(super) struct Overridden<S> {
    service: S,
    ctx: Context,
    path: &'static str,
    handler: fn(Context, http::Request<Body>) -> Responding,
}

pub(super) fn with_txn<S>(service: S, ctx: &Context) -> Overridden<S> {
    let handler = |ctx, request| {
        serve(TxnCodec, request, move |request| Box::pin(async move { KvService::new(ctx).txn(request).await }))
    };
    Overridden { service, ctx: ctx.clone(), path: "/etcdserverpb.KV/Txn", handler }
}

pub(super) fn with_alarm<S>(service: S, ctx: &Context) -> Overridden<S> {
    let handler = |ctx, request| serve(ProstCodec::default(), request, move |request| Box::pin(alarm(ctx, request)));
    Overridden { service, ctx: ctx.clone(), path: "/etcdserverpb.Maintenance/Alarm", handler }
}

async fn alarm(ctx: Context, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
    if request.get_ref().action != AlarmAction::Get as i32 {
        ctx.confirm_auth_state().await?;
        ctx.for_caller(&request).access()?.administer()?;
    }
    MaintenanceService::new(ctx).alarm(request).await
}

impl<S: NamedService> NamedService for Overridden<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Overridden<S>
where
    S: Service<http::Request<Body>, Response = HttpResponse, Error = Infallible, Future = Responding>,
{
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Responding;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Responding {
        if request.uri().path() == self.path {
            (self.handler)(self.ctx.clone(), request)
        } else {
            self.service.call(request)
        }
    }
}

type Handled<T> = BoxFuture<'static, Result<Response<T>, Status>>;

fn serve<C: Codec + Send + 'static>(
    codec: C,
    request: http::Request<Body>,
    handler: impl FnOnce(Request<C::Decode>) -> Handled<C::Encode> + Send + 'static,
) -> Responding {
    // The layer has limited the size of the request.
    let mut grpc = Grpc::new(codec).max_decoding_message_size(usize::MAX);
    Box::pin(async move { Ok(grpc.unary(Once(Some(handler)), request).await) })
}

struct Once<F>(Option<F>);

impl<Q, R, F: FnOnce(Request<Q>) -> Handled<R>> UnaryService<Q> for Once<F> {
    type Response = R;
    type Future = Handled<R>;

    fn call(&mut self, request: Request<Q>) -> Handled<R> {
        self.0.take().expect("a unary call has one request")(request)
    }
}

struct TxnCodec;

impl Codec for TxnCodec {
    type Encode = pb::TxnResponse;
    type Decode = pb::TxnRequest;
    type Encoder = TxnCodec;
    type Decoder = TxnCodec;

    fn encoder(&mut self) -> TxnCodec {
        TxnCodec
    }

    fn decoder(&mut self) -> TxnCodec {
        TxnCodec
    }
}

impl Encoder for TxnCodec {
    type Item = pb::TxnResponse;
    type Error = Status;

    fn encode(&mut self, response: pb::TxnResponse, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        txn::encode(&response, out);
        Ok(())
    }
}

impl Decoder for TxnCodec {
    type Item = pb::TxnRequest;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<pb::TxnRequest>, Status> {
        txn::decode(bytes.copy_to_bytes(bytes.remaining())).map(Some).map_err(|error| match error {
            txn::Error::TooDeep => TOO_MANY_OPS.into(),
            malformed => Status::internal(malformed.to_string()),
        })
    }
}
