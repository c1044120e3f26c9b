//! Structs as complaints show them: upstream prints its own Go values as JSON, whose names and order are Go's.
//!
//! Only for bad values that are structs; text, numbers and lists of them print as they are.
//! Source: apimachinery `pkg/util/validation/field/errors.go` (`ErrorBody`).

use fairlead_api::json;
use fairlead_api::object::Value;

/// A struct with these fields, in this order, all of them printed.
pub fn structure<'f>(fields: impl IntoIterator<Item = (&'f str, Value)>) -> Value {
    let mut text = Vec::from(*b"{");
    for (at, (name, value)) in fields.into_iter().enumerate() {
        if at > 0 {
            text.push(b',');
        }
        json::encode_value(&mut text, &Value::from(name));
        text.push(b':');
        json::encode_value(&mut text, &value);
    }
    text.push(b'}');
    Value::Raw(String::from_utf8(text).expect("JSON is UTF-8").into_boxed_str())
}

#[cfg(test)]
mod tests {
    use fairlead_api::field::{Error, Path};

    use super::*;

    #[test]
    fn fields_keep_their_order() {
        let port =
            structure([("Protocol", Value::from("TCP")), ("Port", Value::Int(80)), ("AppProtocol", Value::Null)]);
        let said = Error::duplicate(&Path::new("x"), port).to_string();
        assert_eq!(said, r#"x: Duplicate value: {"Protocol":"TCP","Port":80,"AppProtocol":null}"#);
    }
}
