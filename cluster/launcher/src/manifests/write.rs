//! Server-side apply, also for a workload that [repeats a key](super::repeats).
//!
//! Such an object is applied without its repeats as a dry run, and the result is stored with them. So its spec changes in one
//! write, and applying it again starts no rollout.

use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::rest::{Api, Error, Patch};
use http::Method;

use super::parse::WORKLOADS;
use super::repeats::{self, Omit};

pub(super) const FIELD_MANAGER: &str = "fairlead-manifests";

fn without(object: &Object, what: Omit) -> Object {
    let mut object = object.clone();
    if WORKLOADS.contains(&object.kind.group_version().to_string().as_str()) {
        repeats::omit(&mut object.fields, what);
    }
    object
}

async fn send(api: &Api, method: Method, object: &Object, options: &str) -> Result<Object, Error> {
    let path = api.resource().path(object.namespace(), if method == Method::POST { "" } else { object.name() }, "");
    let media_type = if method == Method::PATCH { "application/apply-patch+yaml" } else { "application/json" };
    let (query, body) = (format!("fieldManager={FIELD_MANAGER}{options}"), json::encode(object, None));
    let response = api.client().write_raw(method.clone(), path.clone(), query, (media_type, body.into())).await?;
    let Ok(Value::Map(mut fields)) = json::decode_value(&response) else {
        return Err(Error::Unreadable { method, path, source: "it is not a JSON object".into() });
    };
    fields.retain(|name, _| name != "apiVersion" && name != "kind");
    Ok(Object { kind: object.kind.clone(), fields })
}

pub(super) async fn write(api: &Api, object: &Object, force: bool) -> Result<(), Error> {
    let distinct = without(object, Omit::Repeats);
    if distinct == *object {
        return api.apply(object, FIELD_MANAGER, force).await.map(drop);
    }
    // Their lists are immutable, so even a dry run cannot drop an item.
    if matches!(&*object.kind.kind, "Pod" | "Job") {
        return match api.get(object.name()).await {
            Ok(_) => {
                let mut stored = api.apply(&without(object, Omit::List), FIELD_MANAGER, force).await?;
                // The apiserver refuses an edit of those lists in its own words.
                repeats::replace(&mut stored.fields, &object.fields);
                stored.metadata_mut().remove("resourceVersion");
                send(api, Method::PUT, &stored, "&dryRun=All").await.map(drop)
            }
            Err(error) if error.is_not_found() => send(api, Method::POST, object, "").await.map(drop),
            Err(error) => Err(error),
        };
    }
    let mut result = send(api, Method::PATCH, &distinct, &format!("&dryRun=All&force={force}")).await?;
    repeats::restore(&mut result.fields, &object.fields);
    send(api, if result.resource_version().is_empty() { Method::POST } else { Method::PUT }, &result, "").await?;
    // That write has taken the fields from the applier, which must own one to remove it when it leaves the file.
    let mut owners = Map::default();
    owners.map_entry("metadata").insert("managedFields", Value::List(result.managed_fields().to_vec()));
    api.patch(object.name(), &Patch::Merge(owners)).await.map(drop)
}
