//! How much there is of a value, for whoever lets a client build one out of others, as patches do.

use super::Value;

/// The measures of a value and all that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Lists and maps within each other; 0 for what is neither.
    pub(crate) depth: usize,
    /// Values, itself among them.
    pub(crate) values: usize,
}

impl Extent {
    pub(crate) fn of(value: &Value) -> Extent {
        let empty = Extent { depth: 1, values: 1 };
        match value {
            Value::List(elements) => elements.iter().fold(empty, Extent::holding),
            Value::Map(map) => map.iter().map(|(_, value)| value).fold(empty, Extent::holding),
            _ => Extent { depth: 0, values: 1 },
        }
    }

    fn holding(self, value: &Value) -> Extent {
        let held = Extent::of(value);
        Extent { depth: self.depth.max(held.depth + 1), values: self.values + held.values }
    }
}
