//! Reads what is readable of an object that the decoder rejects, and splits a list so that one such item spares the others.
//!
//! Only for stored objects and responses. A request is always decoded strictly.

use super::decode::decode_lenient;
use super::reader::{Reader, Token};
use super::scan::validate;
use crate::gvk::GroupVersionKind;
use crate::object::{Object, Value};
use crate::schema::{Codec, Schema};
use crate::time::{Instant, Precision};

/// Levels of nesting that are kept; below every limit of the decoder.
const DEPTH_KEPT: usize = 100;

/// Decodes the valid values of an object; `None` if it is not a JSON object with a name.
///
/// A time beyond the years 0 to 9999 is clamped. If any other value is invalid, the result is a placeholder: see
/// [`Object::decode_error`].
pub fn salvage(bytes: &[u8], kind: &GroupVersionKind) -> Option<Object> {
    let text = shallow(bytes)?;
    let (mut fields, error) = decode_lenient(Schema::builtin().kind(kind), &text)?;
    fields.remove("apiVersion");
    fields.remove("kind");
    let mut object = Object { kind: kind.clone(), fields };
    match error {
        Some(error) => object.mark_undecodable(&error.to_string()),
        None if text.as_bytes() != bytes => object.mark_undecodable("the object is nested too deeply"),
        None => {}
    }
    (!object.name().is_empty()).then_some(object)
}

/// Splits a list into its JSON without any items, and the JSON of each item. `None` if it is not a list.
pub fn split_list(bytes: &[u8]) -> Option<(Vec<u8>, Vec<&[u8]>)> {
    let text = shallow(bytes)?;
    let (mut reader, mut is_first) = (Reader::new(&text), true);
    reader.enter();
    while reader.more(std::mem::take(&mut is_first)) {
        if reader.key() != "items" || reader.peek() != Token::Array {
            reader.skip_value();
            continue;
        }
        let (before, mut items) = (&bytes[..reader.position()], Vec::new());
        reader.enter();
        while reader.more(items.is_empty()) {
            let start = reader.position();
            reader.skip_value();
            items.push(&bytes[start..reader.offset()]);
        }
        return Some(([before, b"[]".as_slice(), &bytes[reader.offset()..]].concat(), items));
    }
    None
}

/// A valid JSON object of the same length, with spaces inside all arrays and objects beyond [`DEPTH_KEPT`].
fn shallow(bytes: &[u8]) -> Option<String> {
    let mut kept = bytes.to_vec();
    let (mut depth, mut is_in_string, mut is_escaped) = (0usize, false, false);
    for byte in &mut kept {
        let depth_before = depth;
        match *byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if depth.min(depth_before) > DEPTH_KEPT {
            *byte = b' ';
        }
    }
    validate(&kept).ok()?;
    String::from_utf8(kept).ok().filter(|text| Reader::new(text).peek() == Token::Object)
}

/// The nearest valid time, if `raw` is a time whose year is negative or has more than four digits.
pub(super) fn clamped_time(codec: Codec, raw: &str) -> Option<Value> {
    let precision = match codec {
        Codec::Time => Precision::Seconds,
        Codec::MicroTime => Precision::Micros,
        _ => return None,
    };
    let text = raw.strip_prefix('"')?;
    let year: i64 = text[..=text.get(1..)?.find('-')?].parse().ok()?;
    let nearest = if year < 0 { Instant::MIN } else { Instant::MAX };
    (!(0..=9999).contains(&year)).then(|| nearest.format(precision).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{decode_value, encode_checked};

    const POD: GroupVersionKind = GroupVersionKind::of("", "v1", "Pod");

    #[test]
    fn a_time_out_of_range_is_clamped_without_a_placeholder() {
        for (year, nearest) in [("33715", Instant::MAX), ("-0005", Instant::MIN)] {
            let pod = format!(r#"{{"metadata":{{"name":"a","deletionTimestamp":"{year}-01-01T00:00:00Z"}}}}"#);
            let pod = salvage(pod.as_bytes(), &POD).unwrap();
            assert_eq!((pod.deletion_timestamp().unwrap().seconds, pod.decode_error()), (nearest.seconds, None));
        }
    }

    #[test]
    fn a_placeholder_keeps_valid_values_and_permits_nothing() {
        let policy = GroupVersionKind::of("networking.k8s.io", "v1", "NetworkPolicy");
        for (kind, spec, kept) in [
            (POD, r#"{"priority":4294967296,"nodeName":"n"}"#, r#"{"nodeName":"n"}"#),
            (POD, r#"{"nodeSelector":7}"#, r#"{"schedulingGates":[{"name":"fairlead.io/undecodable"}]}"#),
            (policy, r#"{"ingress":[{"ports":[{"port":1e99}]}]}"#, r#"{"policyTypes":["Ingress","Egress"]}"#),
            (GroupVersionKind::of("example.com", "v1", "Foo"), "[1e999,1]", "[null,1]"),
        ] {
            let object = salvage(format!(r#"{{"spec":{spec},"metadata":{{"name":"a"}}}}"#).as_bytes(), &kind).unwrap();
            assert!(object.decode_error().is_some(), "{spec}");
            assert_eq!(object.fields.get("spec"), Some(&decode_value(kept.as_bytes()).unwrap()));
        }
    }

    #[test]
    fn a_list_is_split_whatever_the_depth_of_an_item() {
        let deep = format!(r#"{{"x":{}"\"]"{},"metadata":{{"name":"a"}}}}"#, "[".repeat(9000), "]".repeat(9000));
        let list = format!(r#"{{"a":1,"items": [{deep} , {{}}],"b":2}}"#);
        let (rest, items) = split_list(list.as_bytes()).unwrap();
        assert_eq!(rest, br#"{"a":1,"items": [],"b":2}"#);
        assert_eq!(items, [deep.as_bytes(), b"{}".as_slice()]);
        assert!(salvage(items[0], &POD).unwrap().decode_error().is_some());
        for text in ["", "]", "[]", "{}", r#"{"items":["#] {
            assert!(split_list(text.as_bytes()).is_none() && salvage(text.as_bytes(), &POD).is_none(), "{text}");
        }
    }

    #[test]
    fn encode_checked_rejects_what_would_need_salvage() {
        for (fields, is_valid) in [
            (r#"{"spec":{"priority":2147483647,"overhead":{"cpu":1}}}"#, true),
            (r#"{"spec":{"priority":2147483648}}"#, false),
            (r#"{"spec":{"overhead":{"cpu":"much"}}}"#, false),
            (r#"{"spec":{"containers":[{"name":7}]}}"#, false),
            (r#"{"status":{"startTime":"33715-01-01T00:00:00Z"}}"#, false),
        ] {
            let pod = Object { kind: POD, fields: decode_value(fields.as_bytes()).unwrap().as_map().unwrap().clone() };
            assert_eq!(encode_checked(&pod, Schema::builtin().kind(&POD).unwrap()).is_ok(), is_valid, "{fields}");
        }
    }
}
