//! The page with this member's findings about the archive.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;

use crate::archive::{self, Health, Report};
use crate::rpc::Context;

pub(super) async fn serve(State((ctx, health)): State<(Context, Arc<Health>)>, uri: Uri) -> Json<Report> {
    Json(archive::report(&ctx, &health, uri.query() == Some("check")).await)
}
