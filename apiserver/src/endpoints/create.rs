//! POST to a collection, and to what is only answered.

use axum::body::Body;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_kinds::Part;
use http::Response;

use super::negotiate::{Offer, body_form, negotiate};
use super::parameters::WriteOptions;
use super::{Ask, decode, respond};
use crate::admission::Operation;
use crate::answer::Answer;
use crate::registry::{conversions, metadata};

pub(crate) async fn create(ask: &Ask, definition: &Definition, body: Body) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let form = body_form(&ask.headers)?;
    let bytes = ask.read(body).await?;
    let options = WriteOptions::read(&ask.parameters, "CreateOptions", Vec::new())?;
    let terms = ask.terms(Part::Main, &options)?;
    let mut place = ask.place(&showing.kind);
    let namespace = if showing.store.is_namespaced() { place.namespace.clone() } else { String::new() };
    let read = || {
        let mut object = decode::stored(&bytes, form, &showing, options.validation, &terms)?;
        metadata::wipe(&mut object);
        metadata::place(&mut object, &namespace)?;
        metadata::distinct_owners(&mut object, false).into_iter().for_each(|warning| terms.warn(warning));
        ask.owner(&showing.store, &showing.kind, Part::Main, &options).record(None, &mut object)?;
        Ok(object)
    };
    let model = &**showing.store.model();
    let created = conversions::within_write(model, async {
        let object = conversions::run(model, read).await?;
        ask.share.settle(&object);
        place.name = object.name().to_owned();
        if place.namespace.is_empty() && definition.resource.name == "namespaces" {
            place.namespace.clone_from(&place.name);
        }
        let created = showing.store.create(&place, &terms, object).await?;
        // What was converted for the write is still known here.
        respond::output(&showing, &ask.parameters, 201, created).await
    });
    created.await
}

/// Has an object answered that is stored nowhere, a node's wish for a pod's token among them: plugins look at it as at any other.
pub(crate) async fn answered(
    ask: &Ask,
    definition: &Definition,
    answer: &dyn Answer,
    body: Body,
) -> Result<Response<Body>, Status> {
    let wish = negotiate(&ask.headers, &ask.parameters, Offer { protobuf: true, table: false }, false)?;
    let part = definition.resource.subresource(&ask.info.subresource);
    let kind = part.map_or(&definition.resource.kind, |part| &part.kind);
    let (form, bytes) = (body_form(&ask.headers)?, ask.read(body).await?);
    let options = WriteOptions::read(&ask.parameters, "CreateOptions", Vec::new())?;
    let terms = ask.terms(Part::Main, &options)?;
    let mut object = decode::object(&bytes, form, kind, options.validation, &terms)?;
    if definition.resource.namespaced {
        metadata::place(&mut object, &ask.info.namespace)?;
    }
    if !terms.gate.plugins.is_empty() {
        let place = ask.place(kind);
        object = terms.admit(&place, Operation::Create, object, None).await?;
        object = terms.judge(&place, Operation::Create, object, None).await?;
    }
    let answer = answer.answer(&ask.info, &ask.user, object).await?;
    Ok(respond::made(201, &answer, wish))
}
