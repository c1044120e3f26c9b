//! A parsed value, and the measures that bound what aliases may copy.

/// A value with its aliases and merge keys expanded. The variants are JSON's types, so there will be no others.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// `null`, `~` or nothing.
    #[default]
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// Any other finite number.
    Float(f64),
    /// A string.
    String(String),
    /// A sequence.
    List(Vec<Value>),
    /// A mapping, sorted by key and without duplicates.
    Map(Vec<(String, Value)>),
}

impl Value {
    /// The string, if the value is one.
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    /// Levels of collections; 0 for a scalar.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Value::List(elements) => 1 + elements.iter().map(Value::depth).max().unwrap_or(0),
            Value::Map(entries) => 1 + entries.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// The approximate memory of a copy.
    pub(crate) fn bytes(&self) -> usize {
        let content: usize = match self {
            Value::String(text) => text.len(),
            Value::List(elements) => elements.iter().map(Value::bytes).sum(),
            Value::Map(entries) => entries.iter().map(|(key, value)| key.len() + value.bytes()).sum(),
            _ => 0,
        };
        size_of::<Value>() + content
    }
}
