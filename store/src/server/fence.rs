//! The route by which root sets and cancels the fence, and reads a member's report on it.

pub(super) mod prepare;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Json, Router};
use http::{Method, StatusCode, header};

use self::prepare::Preparer;
use crate::base::config::etcd_settings::RELEASES_PARAMETER;
use crate::base::simulated;
use crate::rpc::Context;
use crate::rpc::authorize::{Gate, Rule};
use crate::rpc::status::STOPPED;
use crate::state::fence::{self, Report};
use tonic::{Code, Status};

pub(super) fn routes(ctx: &Context, preparer: &Arc<Preparer>) -> Router {
    Router::new().route(fence::PATH, any(serve)).with_state((ctx.clone(), Arc::clone(preparer)))
}

async fn serve(State((ctx, preparer)): State<(Context, Arc<Preparer>)>, request: Request) -> Response {
    let wanted = match *request.method() {
        Method::GET => None,
        Method::PUT => Some(true),
        Method::DELETE => Some(false),
        _ => return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, PUT, DELETE")]).into_response(),
    };
    // Whatever `--cors` allows, a web page must not be able to stop a store on its reader's machine.
    if request.headers().contains_key(header::ORIGIN) {
        return (StatusCode::FORBIDDEN, "fairlead: the fence is not served to browsers\n").into_response();
    }
    let gate = Gate::of(&ctx, if wanted.is_some() { Rule::Root } else { Rule::RootLocal }, &request);
    let mut parameters = request.uri().query().unwrap_or_default().split('&').filter_map(|it| it.split_once('='));
    let releases = parameters.find(|(name, _)| *name == RELEASES_PARAMETER).map_or("", |it| it.1).to_owned();
    match respond(ctx, preparer, gate, wanted, releases).await {
        Ok(report) => Json(report).into_response(),
        Err(status) => {
            let code = match status.code() {
                Code::InvalidArgument | Code::Unauthenticated | Code::PermissionDenied => StatusCode::FORBIDDEN,
                Code::FailedPrecondition => StatusCode::CONFLICT,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            (code, format!("{}\n", status.message())).into_response()
        }
    }
}

async fn respond(
    ctx: Context,
    preparer: Arc<Preparer>,
    gate: Option<Gate>,
    wanted: Option<bool>,
    releases: String,
) -> Result<Report, Status> {
    gate.ok_or_else(|| Status::internal("the route has no authorization"))?.pass().await?;
    if let Some(is_set) = wanted {
        crate::rpc::fence::change(&ctx, is_set).await?;
    }
    simulated::blocking(move || preparer.report(&ctx, &releases)).await.map_err(|_| STOPPED.into())
}
