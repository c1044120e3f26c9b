//! GET of one object.

use axum::body::Body;
use fairlead_api::resource_version::Asked;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use http::Response;

use super::{Ask, parameters, respond};
use crate::registry::Output;
use crate::storage::{At, Revision};

pub(crate) async fn get(ask: &Ask, definition: &Definition) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let at = match parameters::version(&ask.parameters)? {
        Asked::Unset => At::MostRecent,
        _ if showing.store.is_stalled() => At::MostRecent,
        Asked::Any => At::Any,
        Asked::At(version) => At::NotOlderThan(Revision::new(version.get())),
    };
    let object = showing.store.get(&ask.place(&showing.kind), at).await?;
    match at {
        At::MostRecent => respond::output(&showing, &ask.parameters, 200, Output::Stored(object)).await,
        _ => respond::cached(&showing, &ask.parameters, 200, object).await,
    }
}
