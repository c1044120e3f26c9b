//! Messages between protobuf and its JSON mapping, with etcd's options: proto field names, no default values, 64-bit
//! integers as strings, unknown fields and enum names ignored, line breaks in base64 too.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::Value;

use crate::error::{Code, Error};

/// Larger messages are converted on a blocking thread, so that they do not delay other requests.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// Characters kept from each end of a parser's message, which may quote a whole value.
const QUOTED_MAX: usize = 120;

pub(crate) fn to_protobuf(kind: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Error> {
    // prost-reflect's base64 decoder is strict, so only a request that it rejects pays for a second pass.
    let message = deserialize(kind, json).or_else(|error| {
        if !error.to_string().starts_with("invalid base64") {
            return Err(error);
        }
        let mut value = serde_json::from_slice(json)?;
        remove_line_breaks(&Kind::Message(kind.clone()), &mut value);
        deserialize(kind, &serde_json::to_vec(&value)?)
    });
    let message = message.map_err(|error| {
        Error::invalid(format!("invalid JSON for {}: {}", kind.name(), shortened(&error.to_string())))
    })?;
    Ok(message.encode_to_vec().into())
}

fn deserialize(kind: &MessageDescriptor, json: &[u8]) -> serde_json::Result<DynamicMessage> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    DynamicMessage::deserialize_with_options(kind.clone(), &mut serde_json::Deserializer::from_slice(json), &options)
}

/// Removes CR and LF from every bytes field, as Go's decoder ignores them. The JSON parser has limited the depth.
fn remove_line_breaks(kind: &Kind, value: &mut Value) {
    match (kind, value) {
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| remove_line_breaks(kind, item)),
        (Kind::Bytes, Value::String(text)) => text.retain(|c| !matches!(c, '\r' | '\n')),
        (Kind::Message(message), Value::Object(fields)) => {
            for (name, value) in fields {
                if let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name)) {
                    remove_line_breaks(&field.kind(), value);
                }
            }
        }
        _ => {}
    }
}

pub(crate) fn from_protobuf(kind: &MessageDescriptor, wire: Bytes) -> Result<Bytes, Error> {
    let failed = |error: &dyn std::fmt::Display| {
        Error::new(Code::INTERNAL, format!("cannot convert {} to JSON: {error}", kind.name()))
    };
    let mut json = serde_json::Serializer::new(Vec::with_capacity(wire.len() / 2 * 3 + 128));
    let message = DynamicMessage::decode(kind.clone(), wire).map_err(|error| failed(&error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    message.serialize_with_options(&mut json, &options).map_err(|error| failed(&error))?;
    Ok(json.into_inner().into())
}

/// [`to_protobuf`], off the runtime's threads if `json` is large.
pub(crate) async fn parse(kind: MessageDescriptor, json: Bytes) -> Result<Bytes, Error> {
    convert(json.len(), move || to_protobuf(&kind, &json)).await
}

/// [`from_protobuf`], off the runtime's threads if `wire` is large.
pub(crate) async fn print(kind: MessageDescriptor, wire: Bytes) -> Result<Bytes, Error> {
    convert(wire.len(), move || from_protobuf(&kind, wire)).await
}

async fn convert(bytes: usize, work: impl FnOnce() -> Result<Bytes, Error> + Send + 'static) -> Result<Bytes, Error> {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    fairlead_task::spawn_blocking(work).await.map_err(|error| Error::new(Code::INTERNAL, error.to_string()))?
}

fn shortened(text: &str) -> String {
    if text.len() <= 2 * QUOTED_MAX {
        return text.to_owned();
    }
    let (start, end) = (text.floor_char_boundary(QUOTED_MAX), text.floor_char_boundary(text.len() - QUOTED_MAX));
    format!("{}...{}", &text[..start], &text[end..])
}
