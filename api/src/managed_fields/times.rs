//! A write that changes nothing but the times of managers changes nothing.
//!
//! Source: apiserver `pkg/endpoints/handlers/fieldmanager/equality.go`.

use crate::object::{Map, Object, Value};

/// Puts the old times back if nothing else differs, so that the store sees no change. For the last moment before storing.
pub fn keep_times(old: &Object, new: &mut Object) {
    let (before, after) = (old.managed_fields(), new.managed_fields());
    if before.len() != after.len() || before == after {
        return;
    }
    let same_but_time = |(old, new): (&Value, &Value)| match (old, new) {
        (Value::Map(old), Value::Map(new)) => is_same_without(old, new, "time"),
        (old, new) => old == new,
    };
    let same_metadata = match (old.metadata(), new.metadata()) {
        (Some(old), Some(new)) => is_same_without(old, new, "managedFields"),
        _ => false,
    };
    if same_metadata
        && is_same_without(&old.fields, &new.fields, "metadata")
        && by_manager(before).into_iter().zip(by_manager(after)).all(same_but_time)
    {
        let before = Value::List(before.to_vec());
        new.metadata_mut().insert("managedFields", before);
    }
}

/// The entries in an order that does not depend on their times, as the stored order does.
fn by_manager(entries: &[Value]) -> Vec<&Value> {
    let mut sorted: Vec<&Value> = entries.iter().collect();
    sorted.sort_by_key(|&entry| {
        ["manager", "operation", "subresource", "apiVersion"].map(|name| entry.as_map().and_then(|map| map.text(name)))
    });
    sorted
}

fn is_same_without(old: &Map, new: &Map, name: &str) -> bool {
    let others = |(each, _): &(&str, &Value)| *each != name;
    old.iter().filter(others).eq(new.iter().filter(others))
}
