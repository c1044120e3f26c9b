//! How much there is of a value, for whoever lets a client build one out of others: patches, and YAML's aliases.

use super::Value;

/// The measures of a value and all that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Lists and maps within each other; 0 for what is neither.
    pub(crate) depth: usize,
    /// Values, itself among them.
    pub(crate) values: usize,
    /// Bytes of texts and names.
    pub(crate) text_bytes: usize,
}

impl Extent {
    pub(crate) fn of(value: &Value) -> Extent {
        let empty = Extent { depth: 1, values: 1, text_bytes: 0 };
        match value {
            Value::List(elements) => elements.iter().map(|element| ("", element)).fold(empty, Extent::holding),
            Value::Map(map) => map.iter().fold(empty, Extent::holding),
            other => Extent { depth: 0, values: 1, text_bytes: other.as_str().map_or(0, str::len) },
        }
    }

    /// About what a copy takes in memory.
    pub(crate) fn bytes(self) -> usize {
        self.values * size_of::<Value>() + self.text_bytes
    }

    fn holding(self, (name, value): (&str, &Value)) -> Extent {
        let held = Extent::of(value);
        Extent {
            depth: self.depth.max(held.depth + 1),
            values: self.values + held.values,
            text_bytes: self.text_bytes + name.len() + held.text_bytes,
        }
    }
}
