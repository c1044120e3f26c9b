//! The page with this member's findings about the archive.

use axum::Json;
use axum::extract::State;
use http::Uri;

use crate::archive::{self, Report};
use crate::rpc::Context;

pub(super) async fn serve(State(ctx): State<Context>, uri: Uri) -> Json<Report> {
    Json(archive::report(&ctx, uri.query() == Some("check")).await)
}
