//! The difference between two versions of an object, without the values of Secrets.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;

use crate::secrets;

/// After this time a diff is still correct, but no longer the shortest.
const DIFF_TIME_MAX: Duration = Duration::from_millis(200);

/// A unified diff of two versions of an object of any kind. `Null` stands for no object. A Secret's values and annotations
/// are hidden, also within another object.
pub fn diff(old: &Value, new: &Value, is_secret: bool) -> String {
    let mut known = HashMap::new();
    let mut hide = |place: &str, text: &str| match known.insert(place.to_owned(), text.to_owned()) {
        Some(old) if old != text => "(hidden, changed)".to_owned(),
        _ => "(hidden)".to_owned(),
    };
    let [old, new] = [old, new].map(|version| {
        let mut shown = version.clone();
        // The items of a list have no kind.
        if is_secret && shown.is_object() {
            shown["kind"] = "Secret".into();
        }
        secrets::mask(&mut shown, &mut hide);
        shown
    });
    revealing_diff(old, new)
}

/// Like [`diff`], but hides nothing.
pub fn revealing_diff(old: Value, new: Value) -> String {
    let (before, after) = (yaml(old), yaml(new));
    let lines = similar::TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(&before, &after);
    lines.unified_diff().context_radius(2).to_string()
}

fn yaml(mut version: Value) -> String {
    if let Some(metadata) = version.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|key, _| !matches!(&**key, "managedFields" | "resourceVersion" | "generation"));
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
    }
    let yaml = if version.is_null() { Vec::new() } else { fairlead_api::yaml::from_json(&version.to_string()) };
    String::from_utf8_lossy(&yaml).into_owned()
}
