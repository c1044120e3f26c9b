//! GET of a collection.

use axum::body::Body;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use http::Response;

use super::parameters::ReadOptions;
use super::{Ask, respond};
use crate::storage::At;

pub(crate) async fn list(ask: &Ask, definition: &Definition) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let options = ReadOptions::read(&ask.parameters, false, &**showing.store.model(), &showing.kind)?;
    let place = ask.place(&showing.kind);
    let listing = options.listing()?;
    if matches!(listing.at, At::Any | At::NotOlderThan(_)) && showing.store.is_stalled() {
        return Err(super::watch::not_ready());
    }
    super::tenancy::check_listing(ask, &showing.store, &place, &listing).await?;
    showing.store.keep_converted(&place).await;
    let list = showing.store.list(&place, listing).await?;
    respond::list(&showing, &ask.parameters, &list).await
}
