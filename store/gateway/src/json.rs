//! Messages between protobuf and its JSON mapping, with etcd's options: proto field names, no default values, 64-bit
//! integers as strings, unknown fields and enum names ignored.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions};

use crate::error::{Code, Error};

/// Larger messages are converted on a blocking thread, so that they do not delay other requests.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// Characters kept from each end of a parser's message, which may quote a whole value.
const QUOTED_MAX: usize = 120;

pub(crate) fn to_protobuf(kind: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Error> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut parser = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize_with_options(kind.clone(), &mut parser, &options).map_err(|error| {
        Error::invalid(format!("invalid JSON for {}: {}", kind.name(), shortened(&error.to_string())))
    })?;
    Ok(message.encode_to_vec().into())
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
