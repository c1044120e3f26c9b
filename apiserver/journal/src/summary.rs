//! Finds the paths that a write changes. No value is copied, apart from the names of list items and the status of conditions.

use fairlead_api::object::{Map, Object, Value};
use fairlead_apiserver_base::recorder::Summary;

const PATHS_BYTES_MAX: usize = 1024;
const CONDITIONS_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 128;
/// The items of a longer list are not compared one by one.
const ITEMS_MAX: usize = 64;
const MORE: &str = "...\n";

pub(crate) fn summarize(old: Option<&Object>, new: &Object) -> Summary {
    let mut summary = Summary::default();
    summary.uid = new.uid().to_owned();
    let owner = new.owner_references().iter().find(|owner| owner.at(&["controller"]) == Some(&Value::Bool(true)));
    summary.owner = owner.and_then(|owner| owner.as_map()?.text("uid")).unwrap_or_default().to_owned();
    let Some(old) = old else { return summary };
    let mut walk = Walk { path: String::with_capacity(64), found: String::with_capacity(64) };
    walk.maps(&old.fields, &new.fields);
    summary.paths = walk.found;
    for (name, status) in conditions(new).filter(|now| conditions(old).all(|before| before != *now)) {
        push_key(&mut summary.conditions, name);
        summary.conditions.extend(["=", status, "\n"]);
    }
    summary
}

/// The conditions of any kind that follows the API conventions.
fn conditions(object: &Object) -> impl Iterator<Item = (&str, &str)> {
    let all = object.fields.map("status").map(|status| status.list("conditions")).unwrap_or_default();
    let all = all.iter().take(CONDITIONS_MAX).filter_map(Value::as_map);
    all.filter_map(|each| each.text("type").zip(each.text("status")))
        .filter(|(_, status)| matches!(*status, "True" | "False" | "Unknown"))
}

fn push_key(text: &mut String, key: &str) {
    let key = &key[..key.floor_char_boundary(KEY_BYTES_MAX)];
    if key.as_bytes().contains(&b'\n') { text.extend(key.split('\n')) } else { text.push_str(key) }
}

/// The names of the items, if each has its own.
fn item_names(items: &[Value]) -> Option<Vec<&str>> {
    let mut names = Vec::with_capacity(items.len());
    for item in items {
        let item = item.as_map()?;
        let name = item.text("name").or_else(|| item.text("type")).filter(|name| !names.contains(name))?;
        names.push(name);
    }
    Some(names)
}

struct Walk {
    path: String,
    found: String,
}

impl Walk {
    fn maps(&mut self, old: &Map, new: &Map) {
        // Both are sorted and mostly have the same keys, so few need a search.
        let (mut kept, mut in_step) = (0, old.iter().peekable());
        for (key, value) in new.iter() {
            let before = in_step.next_if(|next| next.0 == key).map(|next| next.1).or_else(|| old.get(key));
            kept += usize::from(before.is_some());
            self.field(key, before, Some(value));
        }
        if kept < old.len() {
            for (key, value) in old.iter().filter(|(key, _)| new.get(key).is_none()) {
                self.field(key, Some(value), None);
            }
        }
    }

    fn field(&mut self, key: &str, old: Option<&Value>, new: Option<&Value>) {
        let is_skipped = match self.path.as_str() {
            // Comparing it whole would compare the managed fields.
            "" if key == "metadata" => false,
            "metadata" if matches!(key, "managedFields" | "resourceVersion" | "generation") => true,
            _ => old == new,
        };
        if !is_skipped {
            let brackets = if key.as_bytes().contains(&b'.') {
                ("[", "]")
            } else {
                (if self.path.is_empty() { "" } else { "." }, "")
            };
            self.descend(brackets, key, old, new);
        }
    }

    fn descend(&mut self, (open, close): (&str, &str), key: &str, old: Option<&Value>, new: Option<&Value>) {
        let length = self.path.len();
        if self.found.len() + length > PATHS_BYTES_MAX {
            if !self.found.ends_with(MORE) {
                self.found += MORE;
            }
            return;
        }
        self.path += open;
        push_key(&mut self.path, key);
        self.path += close;
        match (old, new) {
            (Some(Value::Map(old)), Some(Value::Map(new))) => self.maps(old, new),
            (None, Some(Value::Map(only))) | (Some(Value::Map(only)), None)
                if matches!(key, "labels" | "annotations" | "data") =>
            {
                self.maps(&Map::new(), only);
            }
            (Some(Value::List(old)), Some(Value::List(new))) if old.len().max(new.len()) <= ITEMS_MAX => {
                self.lists(old, new)
            }
            _ => self.report(),
        }
        self.path.truncate(length);
    }

    fn lists(&mut self, old: &[Value], new: &[Value]) {
        let (found, brackets) = (self.found.len(), ("[", "]"));
        if let (Some(old_names), Some(new_names)) = (item_names(old), item_names(new)) {
            for name in new_names.iter().chain(old_names.iter().filter(|name| !new_names.contains(name))) {
                let index = |names: &[&str]| names.iter().position(|each| each == name);
                let (before, after) = (index(&old_names).map(|at| &old[at]), index(&new_names).map(|at| &new[at]));
                if before != after {
                    self.descend(brackets, name, before, after);
                }
            }
        } else if old.len() == new.len() {
            for (index, (before, after)) in old.iter().zip(new).enumerate().filter(|(_, (old, new))| old != new) {
                self.descend(brackets, &index.to_string(), Some(before), Some(after));
            }
        }
        if self.found.len() == found {
            self.report();
        }
    }

    fn report(&mut self) {
        if !self.found.ends_with(MORE) {
            self.found += &self.path;
            self.found.push('\n');
        }
    }
}
