//! PUT of one object, or of a part of it.

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::object::Object;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_kinds::Part;
use http::Response;

use super::parameters::WriteOptions;
use super::{Ask, decode, respond};
use crate::registry::update::Conditions;
use crate::registry::{conversions, metadata};

pub(crate) async fn update(
    ask: &Ask,
    definition: &Definition,
    part: Part,
    body: Body,
) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, false)?;
    let bytes = ask.read(body).await?;
    let options = WriteOptions::read(&ask.parameters, "UpdateOptions", Vec::new())?;
    let form = super::negotiate::body_form(&ask.headers)?;
    let terms = ask.terms(part, &options)?;
    let place = ask.place(&showing.kind);
    let read = || {
        let mut object = decode::stored(&bytes, form, &showing, options.validation, &terms)?;
        metadata::place(&mut object, if showing.store.is_namespaced() { &place.namespace } else { "" })?;
        decode::check_name(&object, &place.name)?;
        metadata::distinct_owners(&mut object, false).into_iter().for_each(|warning| terms.warn(warning));
        Ok(object)
    };
    let owner = ask.owner(&showing.store, &showing.kind, part, &options);
    let model = &**showing.store.model();
    let updated = conversions::within_write(model, async {
        let object = conversions::run(model, read).await?;
        ask.share.settle(&object);
        let uid = (!object.uid().is_empty()).then(|| object.uid().to_owned());
        let source = |old: Option<&Arc<Object>>| {
            let mut object = object.clone();
            owner.record(old.map(|old| &**old), &mut object)?;
            Ok(object)
        };
        let conditions = Conditions { uid, creates: false };
        let (updated, is_created) = showing.store.update(&place, &terms, conditions, &source).await?;
        respond::output(&showing, &ask.parameters, if is_created { 201 } else { 200 }, updated).await
    });
    updated.await
}
