//! JSON patches: a list of operations, all of which work or none.
//!
//! Promises: upstream's limits ([`OPERATIONS_MAX`], [`COPIED_BYTES_MAX`]) and its leniencies: `replace` also sets a new key,
//! indices may count from the end, a missing key equals null. The server tells clients only that a patch did not fit; the
//! texts here are for logs and tests. No operation nests deeper than a body may, for what walks a document does so on the stack.
//! Source: RFC 6902, RFC 6901, `gopkg.in/evanphx/json-patch.v4` (`patch.go`), apiserver `pkg/endpoints/handlers/patch.go`.

use thiserror::Error;

use crate::json;
use crate::object::{Extent, Map, Value};
use crate::text::quote;

/// Operations that a patch has at most.
pub const OPERATIONS_MAX: usize = 10_000;

/// Bytes of JSON that the `copy` operations of a patch add at most.
pub const COPIED_BYTES_MAX: usize = 3 << 20;

/// Why a patch is none, or does not fit the document.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// It is no list of operations.
    #[error("json: cannot unmarshal {0} into Go value of type []handlers.jsonPatchOp")]
    Shape(&'static str),
    /// An operation is no object.
    #[error("json: cannot unmarshal {0} into Go value of type handlers.jsonPatchOp")]
    Operation(&'static str),
    /// A word of an operation is no text.
    #[error("json: cannot unmarshal {0} into Go struct field jsonPatchOp.{1} of type string")]
    Word(&'static str, &'static str),
    /// More than [`OPERATIONS_MAX`].
    #[error("The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {0}")]
    TooMany(usize),
    /// There is no such operation.
    #[error("Unexpected kind: {0}")]
    Unknown(String),
    /// What should hold the value is not there.
    #[error("{operation} operation does not apply: doc is missing path: {}: missing value", quote(.path))]
    Missing {
        /// The operation.
        operation: &'static str,
        /// Where it looked.
        path: String,
    },
    /// A list has no such element, or an object no such key.
    #[error("error in {operation} for path: '{path}'")]
    Reference {
        /// The operation.
        operation: &'static str,
        /// Where it looked.
        path: String,
    },
    /// The value is another one.
    #[error("testing value {0} failed: test failed")]
    Test(String),
    /// More than [`COPIED_BYTES_MAX`].
    #[error(
        "Unable to complete the copy, the accumulated size increase of copy is {0}, exceeding the limit {COPIED_BYTES_MAX}"
    )]
    Copied(usize),
    /// The document would have more than [`json::DEPTH_MAX`] levels.
    #[error("exceeded max depth")]
    Deep,
}

/// One operation.
#[derive(Clone, Debug, PartialEq)]
struct Operation {
    kind: String,
    path: String,
    from: String,
    value: Value,
}

/// A patch that has been read.
#[derive(Clone, Debug, PartialEq)]
pub struct Patch(Vec<Operation>);

impl Patch {
    /// Of a decoded body; also tells which fields of operations nobody knows, as in `[0].x`.
    ///
    /// # Errors
    /// When it is no list of operations, or too long a one.
    pub fn read(body: Value) -> Result<(Patch, Vec<String>), Error> {
        let operations = match body {
            Value::List(operations) => operations,
            Value::Null => Vec::new(),
            other => return Err(Error::Shape(word(&other))),
        };
        if operations.len() > OPERATIONS_MAX {
            return Err(Error::TooMany(operations.len()));
        }
        let mut unknown = Vec::new();
        let read = operations.into_iter().enumerate().map(|(at, each)| {
            let mut fields = match each {
                Value::Map(fields) => fields,
                Value::Null => Map::new(),
                other => return Err(Error::Operation(word(&other))),
            };
            let mut text = |name: &'static str| match fields.remove(name) {
                Some(Value::String(text)) => Ok(text),
                None | Some(Value::Null) => Ok(String::new()),
                Some(other) => Err(Error::Word(word(&other), name)),
            };
            let (kind, path, from) = (text("op")?, text("path")?, text("from")?);
            let value = fields.remove("value").unwrap_or_default();
            unknown.extend(fields.iter().map(|(name, _)| format!("[{at}].{name}")));
            Ok(Operation { kind, path, from, value })
        });
        let read = read.collect::<Result<_, _>>()?;
        Ok((Patch(read), unknown))
    }

    /// Changes a document.
    ///
    /// # Errors
    /// When an operation does not fit. The document is then worth nothing.
    pub fn apply(self, document: &mut Value) -> Result<(), Error> {
        let mut copied = 0;
        let mut count = |bytes: usize| {
            copied += bytes;
            if copied > COPIED_BYTES_MAX { Err(Error::Copied(copied)) } else { Ok(()) }
        };
        for Operation { kind, path, from, value } in self.0 {
            match kind.as_str() {
                "add" => fitting(&path, &value).and_then(|_| add(document, "add", &path, value))?,
                "remove" => drop(remove(document, "remove", &path)?),
                "replace" => fitting(&path, &value).and_then(|_| replace(document, &path, value))?,
                "move" => {
                    let value = remove(document, "move", &from)?;
                    if levels(&path) > levels(&from) {
                        // Measuring it is work like copying it.
                        count(fitting(&path, &value)?.values)?;
                    }
                    add(document, "move", &path, value)?;
                }
                "test" => {
                    let found = if path.is_empty() { Some(&*document) } else { get(document, "test", &path)? };
                    if found.unwrap_or(&Value::Null) != &value {
                        return Err(Error::Test(path));
                    }
                }
                "copy" => {
                    let value = get(document, "copy", &from)?.cloned().unwrap_or_default();
                    let text = json::to_vec(&value);
                    count(text.len())?;
                    fitting(&path, &value)?;
                    add(document, "copy", &path, value)?;
                }
                _ => return Err(Error::Unknown(kind)),
            }
        }
        Ok(())
    }
}

/// Lists and maps around what is at a path.
fn levels(path: &str) -> usize {
    path.matches('/').count()
}

/// The extent of a value that is not too deep for this place.
fn fitting(path: &str, value: &Value) -> Result<Extent, Error> {
    Some(Extent::of(value)).filter(|extent| levels(path) + extent.depth <= json::DEPTH_MAX).ok_or(Error::Deep)
}

fn word(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Int(_) | Value::Float(_) => "number",
        Value::String(_) => "string",
        Value::List(_) => "array",
        Value::Map(_) | Value::Raw(_) => "object",
    }
}

/// One step of a path, its escapes undone.
fn step(text: &str) -> String {
    // In this order `~01` is `~1`, as it should be.
    text.replace("~1", "/").replace("~0", "~")
}

/// An index, which may count from the end; `length` is how many there are.
fn index(text: &str, length: usize) -> Option<usize> {
    let at: i64 = text.parse().ok()?;
    let length = i64::try_from(length).ok()?;
    let at = if at < 0 { at + length } else { at };
    usize::try_from(at).ok().filter(|_| at < length)
}

/// What holds the value at a path, and the last step. What stands before the first slash is passed over.
fn holder<'a>(document: &'a mut Value, operation: &'static str, path: &str) -> Result<(&'a mut Value, String), Error> {
    let missing = || Error::Missing { operation, path: path.to_owned() };
    let steps: Vec<&str> = path.split('/').skip(1).collect();
    let (last, before) = steps.split_last().ok_or_else(missing)?;
    let holder = before.iter().try_fold(document, |at, name| match at {
        Value::Map(map) => map.get_mut(&step(name)),
        Value::List(elements) => index(&step(name), elements.len()).map(|at| &mut elements[at]),
        _ => None,
    });
    match holder {
        Some(holder @ (Value::Map(_) | Value::List(_))) => Ok((holder, step(last))),
        _ => Err(missing()),
    }
}

/// The value; `None` for a key that is not there.
fn get<'a>(document: &'a mut Value, operation: &'static str, path: &str) -> Result<Option<&'a Value>, Error> {
    let reference = || Error::Reference { operation, path: path.to_owned() };
    match holder(document, operation, path)? {
        (Value::Map(map), name) => Ok(map.get(&name)),
        (Value::List(elements), name) => {
            let at = index(&name, elements.len()).ok_or_else(reference)?;
            Ok(Some(&elements[at]))
        }
        _ => Err(reference()),
    }
}

fn add(document: &mut Value, operation: &'static str, path: &str, value: Value) -> Result<(), Error> {
    let reference = || Error::Reference { operation, path: path.to_owned() };
    match holder(document, operation, path)? {
        (Value::Map(map), name) => drop(map.insert(name, value)),
        (Value::List(elements), name) if name == "-" => elements.push(value),
        (Value::List(elements), name) => {
            // One more place than there are elements: behind the last.
            let at = index(&name, elements.len() + 1).ok_or_else(reference)?;
            elements.insert(at, value);
        }
        _ => return Err(reference()),
    }
    Ok(())
}

fn remove(document: &mut Value, operation: &'static str, path: &str) -> Result<Value, Error> {
    let reference = || Error::Reference { operation, path: path.to_owned() };
    match holder(document, operation, path)? {
        (Value::Map(map), name) => map.remove(&name).ok_or_else(reference),
        (Value::List(elements), name) => {
            let at = index(&name, elements.len()).ok_or_else(reference)?;
            Ok(elements.remove(at))
        }
        _ => Err(reference()),
    }
}

fn replace(document: &mut Value, path: &str, value: Value) -> Result<(), Error> {
    let reference = || Error::Reference { operation: "replace", path: path.to_owned() };
    if path.is_empty() {
        if !matches!(value, Value::Map(_) | Value::List(_)) {
            return Err(reference());
        }
        *document = value;
        return Ok(());
    }
    match holder(document, "replace", path)? {
        (Value::Map(map), name) => drop(map.insert(name, value)),
        (Value::List(elements), name) => {
            let at = index(&name, elements.len()).ok_or_else(reference)?;
            elements[at] = value;
        }
        _ => return Err(reference()),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Value {
        json::decode_value(text.as_bytes()).unwrap()
    }

    fn patched(document: &str, patch: &str) -> Result<String, Error> {
        let mut document = value(document);
        Patch::read(value(patch))?.0.apply(&mut document)?;
        let mut out = Vec::new();
        json::encode_value(&mut out, &document);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn operations_change_what_they_name() {
        for (document, patch, result) in [
            (r#"{"a":[1,2]}"#, r#"[{"op":"add","path":"/a/1","value":9}]"#, r#"{"a":[1,9,2]}"#),
            (r#"{"a":[1,2]}"#, r#"[{"op":"add","path":"/a/-","value":9}]"#, r#"{"a":[1,2,9]}"#),
            (r#"{"a":[1,2]}"#, r#"[{"op":"add","path":"/a/2","value":9}]"#, r#"{"a":[1,2,9]}"#),
            (r#"{"a":[1,2]}"#, r#"[{"op":"add","path":"/a/-1","value":9}]"#, r#"{"a":[1,2,9]}"#),
            (r#"{"a":[1,2]}"#, r#"[{"op":"remove","path":"/a/-1"}]"#, r#"{"a":[1]}"#),
            (r#"{"a":1}"#, r#"[{"op":"replace","path":"/b","value":2}]"#, r#"{"a":1,"b":2}"#),
            (r#"{"a":1}"#, r#"[{"op":"replace","path":"","value":{"b":2}}]"#, r#"{"b":2}"#),
            (r#"{"a":1,"b":{}}"#, r#"[{"op":"move","from":"/a","path":"/b/c"}]"#, r#"{"b":{"c":1}}"#),
            (r#"{"a":{"x":1}}"#, r#"[{"op":"copy","from":"/a","path":"/b"}]"#, r#"{"a":{"x":1},"b":{"x":1}}"#),
            (r#"{"a/b":1,"m~n":2}"#, r#"[{"op":"remove","path":"/a~1b"}]"#, r#"{"m~n":2}"#),
            (r#"{"~1":1}"#, r#"[{"op":"test","path":"/~01","value":1}]"#, r#"{"~1":1}"#),
            (r#"{"a":1}"#, r#"[{"op":"test","path":"/b","value":null}]"#, r#"{"a":1}"#),
            (r#"{"a":1}"#, r#"[{"op":"test","path":"","value":{"a":1}}]"#, r#"{"a":1}"#),
            (r#"{"a":1}"#, "null", r#"{"a":1}"#),
        ] {
            assert_eq!(patched(document, patch).as_deref(), Ok(result), "{patch}");
        }
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        for (patch, said) in [
            (r#"[{"op":"test","path":"/a","value":2}]"#, "testing value /a failed: test failed"),
            (r#"[{"op":"remove","path":"/z"}]"#, "error in remove for path: '/z'"),
            (r#"[{"op":"add","path":"/l/3","value":1}]"#, "error in add for path: '/l/3'"),
            (r#"[{"op":"remove","path":"/l/-2"}]"#, "error in remove for path: '/l/-2'"),
            (r#"[{"op":"replace","path":"/l/1","value":1}]"#, "error in replace for path: '/l/1'"),
            (
                r#"[{"op":"add","path":"/a/b/c","value":1}]"#,
                r#"add operation does not apply: doc is missing path: "/a/b/c": missing value"#,
            ),
            (
                r#"[{"op":"add","path":"","value":1}]"#,
                r#"add operation does not apply: doc is missing path: "": missing value"#,
            ),
            (r#"[{"op":"frob"}]"#, "Unexpected kind: frob"),
            (r#"{}"#, "json: cannot unmarshal object into Go value of type []handlers.jsonPatchOp"),
            (r#"[{"op":1}]"#, "json: cannot unmarshal number into Go struct field jsonPatchOp.op of type string"),
        ] {
            assert_eq!(patched(r#"{"a":1,"l":[0]}"#, patch).unwrap_err().to_string(), said, "{patch}");
        }
    }

    #[test]
    fn copies_grow_only_so_far() {
        let mut operations = vec![r#"{"op":"add","path":"/a","value":[1234567,1234567]}"#.to_owned()];
        operations.extend((0..30).map(|_| r#"{"op":"copy","from":"/a","path":"/a/-"}"#.to_owned()));
        let patch = format!("[{}]", operations.join(","));
        assert!(matches!(patched("{}", &patch), Err(Error::Copied(size)) if size > COPIED_BYTES_MAX));
    }

    #[test]
    fn too_many_operations_are_too_many() {
        let patch = Value::List(vec![Value::Map(Map::new()); OPERATIONS_MAX + 1]);
        assert_eq!(Patch::read(patch), Err(Error::TooMany(OPERATIONS_MAX + 1)));
    }
}
