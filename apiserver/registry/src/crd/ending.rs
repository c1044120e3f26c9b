//! The end of a definition: its objects go first, and then the finalizer that holds it.

use std::collections::HashSet;
use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::{Reason, Status};
use fairlead_crd::life::{self, Condition};

use super::{DEFINITIONS, resource_of};
use crate::objects::{Change, Objects};
use crate::registry::Stores;

/// Deletes the objects of a definition, waits until they are gone, and lets go of it. Returns at once if somebody else has.
pub(super) async fn end(stores: &Stores, definition: &Object, is_served: bool) -> Result<(), Status> {
    if !tell(stores, definition, life::IN_PROGRESS).await? {
        return Ok(());
    }
    let last = match is_served {
        true => {
            clear(stores, &resource_of(definition)).await?;
            life::COMPLETED
        }
        false => life::NEVER,
    };
    tell(stores, definition, last).await?;
    let release = |object: &mut Object| {
        let others: Vec<String> =
            object.finalizers().filter(|finalizer| *finalizer != life::CLEANUP).map(str::to_owned).collect();
        object.set_finalizers(others);
    };
    change(stores, definition, "", release).await.map(drop)
}

async fn tell(stores: &Stores, definition: &Object, condition: Condition<'_>) -> Result<bool, Status> {
    let now = stores.world().now();
    change(stores, definition, "status", |object| life::set(object, condition, now)).await
}

/// Changes a definition as it is now; false if it is gone.
async fn change(
    stores: &Stores,
    definition: &Object,
    subresource: &str,
    how: impl Fn(&mut Object),
) -> Result<bool, Status> {
    loop {
        let found = stores.get_live(&DEFINITIONS, "", definition.name()).await?;
        let Some(found) = found.filter(|found| found.uid() == definition.uid()) else { return Ok(false) };
        let mut next = Object::clone(&found);
        how(&mut next);
        if next == *found {
            return Ok(true);
        }
        match stores.update(&DEFINITIONS, subresource, next).await {
            Ok(_) => return Ok(true),
            Err(status) if status.reason == Some(Reason::NotFound) => return Ok(false),
            // Somebody was faster, and has brought it on.
            Err(status) if status.reason == Some(Reason::Conflict) => {}
            Err(status) => return Err(status),
        }
    }
}

/// Deletes all objects, those too that come meanwhile, and returns when there is none.
async fn clear(stores: &Stores, resource: &GroupResource) -> Result<(), Status> {
    let (mut objects, mut left) = (stores.follow(resource), HashSet::new());
    let place = |object: &Object| (object.namespace().to_owned(), object.name().to_owned());
    loop {
        let new: Vec<Arc<Object>> = match objects.next().await {
            Change::All(all) => {
                left = all.iter().map(|object| place(object)).collect();
                all
            }
            Change::Set(object) => {
                left.insert(place(&object));
                vec![object]
            }
            Change::Gone(object) => {
                left.remove(&place(&object));
                Vec::new()
            }
        };
        for object in new.iter().filter(|object| object.deletion_timestamp().is_none()) {
            match stores.delete(resource, object.namespace(), object.name(), object.uid()).await {
                Err(status) if !matches!(status.reason, Some(Reason::NotFound | Reason::Conflict)) => {
                    return Err(status);
                }
                _ => {}
            }
        }
        if left.is_empty() {
            return Ok(());
        }
    }
}
