//! The fence as clients meet it: the error for their requests, and the route by which root sets and cancels it.
//!
//! Apply is what keeps writes out. The check before a proposal only keeps them out of the log.

pub(crate) mod prepare;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Json, Router};
use http::{Method, StatusCode, header};
use rand::RngExt as _;
use tonic::{Code, Status};

use super::Context;
use super::authorize::{Gate, Rule};
use super::status::{Known, STOPPED};
use crate::base::simulated;
use crate::raft::{Trace, Unserved};
use crate::state::apply::Proposal;
use crate::state::fence::{self, Fence, Report};

/// Unavailable is the code after which etcd's clients repeat a read, and open a watch or a keep-alive stream again.
pub(super) const FENCED: Known = Known { code: Code::Unavailable, text: fence::MESSAGE };

impl Context {
    /// Fails while the fence is set. Catches up first, because another member may just have cancelled it.
    pub(super) async fn require_unfenced(&self) -> Result<(), Status> {
        if self.members.fence().is_set() {
            // Without a quorum the fence is still the better explanation. Boxed, so that this does not enlarge every request.
            Box::pin(tokio::time::timeout(self.limits.election_timeout, self.consensus.read_barrier())).await.ok();
        }
        if self.members.fence().is_set() { Err(FENCED.into()) } else { Ok(()) }
    }

    /// The barrier of a client's linearizable read of keys.
    pub(crate) async fn linearize(&self) -> Result<(), Status> {
        self.require_unfenced().await?;
        self.consensus.read_barrier().await?;
        if self.members.fence().is_set() { Err(FENCED.into()) } else { Ok(()) }
    }

    /// The status of a request that was in flight when the fence was set, or that failed for another reason.
    pub(super) fn unserved(&self, error: Unserved) -> Status {
        if self.members.fence().is_set() { FENCED.into() } else { error.into() }
    }
}

pub(crate) fn routes(ctx: &Context) -> Router {
    Router::new().route(fence::PATH, any(serve)).with_state(ctx.clone())
}

async fn serve(State(ctx): State<Context>, request: Request) -> Response {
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
    let releases = parameters.find(|(name, _)| *name == fence::RELEASES_PARAMETER).map_or("", |it| it.1).to_owned();
    match respond(ctx, gate, wanted, releases).await {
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

async fn respond(ctx: Context, gate: Option<Gate>, wanted: Option<bool>, releases: String) -> Result<Report, Status> {
    gate.ok_or_else(|| Status::internal("the route has no authorization"))?.pass().await?;
    if let Some(is_set) = wanted {
        change(&ctx, is_set).await?;
    }
    simulated::blocking(move || ctx.extras().preparer.report(&ctx, &releases)).await.map_err(|_| STOPPED.into())
}

/// Returns once the fence is as wanted, as of a moment during the call.
async fn change(ctx: &Context, is_set: bool) -> Result<(), Status> {
    super::cluster::node(ctx)?;
    ctx.consensus.read_barrier().await?;
    let current = ctx.members.fence().get();
    if current.is_set() != is_set {
        let nonce = ctx.rng.lock().expect("no holder of the lock panics").random();
        let next = Fence { generation: current.generation + 1, nonce, ..Fence::default() };
        // After a conflict, another request has made the same change.
        ctx.submit(Proposal::Fence(next), &Trace::default()).await?;
    }
    Ok(())
}
