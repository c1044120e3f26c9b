//! The envelope around an object in protobuf: `k8s\0`, then apimachinery's `runtime.Unknown`.

use thiserror::Error;

use super::codec::last_bytes;
use super::encode::message;
use super::wire::{self, Fields, Payload, put_bytes, put_head, put_message};
use crate::gvk::GroupVersionKind;
use crate::object::{Map, Object};
use crate::schema::{Schema, Shape, TypeId};

/// What a protobuf object begins with.
pub const MAGIC: &[u8; 4] = b"k8s\0";

/// Marks a [placeholder](Object::decode_error). No type has this field, so [`super::decode_known`] rejects the object, and other
/// decoders skip the field.
const PLACEHOLDER_FIELD: u32 = 1 << 28;

/// An opened envelope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// `apiVersion`; may be empty.
    pub api_version: String,
    /// `kind`; may be empty.
    pub kind: String,
    /// The object's own message.
    pub raw: &'a [u8],
    /// How the message is compressed; empty in all that is known.
    pub content_encoding: String,
    /// What the message is if it is no protobuf.
    pub content_type: String,
}

/// Why bytes are no envelope.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// Nothing there.
    #[error("empty data")]
    NoData,
    /// It does not begin with [`MAGIC`].
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    NoMagic,
    /// Nothing behind it.
    #[error("empty body")]
    NoBody,
    /// The envelope itself is broken.
    #[error(transparent)]
    Message(#[from] wire::Error),
}

/// Opens an envelope.
///
/// # Errors
/// When it is none.
pub fn open(bytes: &[u8]) -> Result<Envelope<'_>, Error> {
    let body = match bytes.strip_prefix(MAGIC) {
        None if bytes.is_empty() => return Err(Error::NoData),
        None => return Err(Error::NoMagic),
        Some([]) => return Err(Error::NoBody),
        Some(body) => body,
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (mut envelope, mut fields) = (Envelope::default(), Fields::of(body));
    while let Some((number, payload)) = fields.next()? {
        let Payload::Bytes(bytes) = payload else {
            if number <= 4 {
                return Err(wire::Error::Wire { wire: payload.wire(), field: "Unknown" }.into());
            }
            continue;
        };
        match number {
            1 => {
                let mut words = Fields::of(bytes);
                while let Some((number, payload)) = words.next()? {
                    match (number, payload) {
                        (1, Payload::Bytes(bytes)) => envelope.api_version = text(bytes),
                        (2, Payload::Bytes(bytes)) => envelope.kind = text(bytes),
                        _ => {}
                    }
                }
            }
            2 => envelope.raw = bytes,
            3 => envelope.content_encoding = text(bytes),
            4 => envelope.content_type = text(bytes),
            _ => {}
        }
    }
    Ok(envelope)
}

/// An object of a built-in kind in its envelope.
pub fn seal(object: &Object, ty: TypeId) -> Vec<u8> {
    let mut out = opening(&object.kind);
    put_message(&mut out, 2, |out| {
        message(out, Schema::builtin(), ty, Some(&object.fields));
        if object.decode_error().is_some() {
            put_bytes(out, PLACEHOLDER_FIELD, b"");
        }
    });
    close(&mut out);
    out
}

/// An envelope up to its message.
fn opening(kind: &GroupVersionKind) -> Vec<u8> {
    let mut out = Vec::with_capacity(1_024);
    out.extend_from_slice(MAGIC);
    let version = kind.group_version().to_string();
    put_message(&mut out, 1, |out| {
        put_bytes(out, 1, version.as_bytes());
        put_bytes(out, 2, kind.kind.as_bytes());
    });
    out
}

/// What is behind the message: neither encoding nor type.
fn close(out: &mut Vec<u8>) {
    put_bytes(out, 3, b"");
    put_bytes(out, 4, b"");
}

/// The object's own message in an envelope that [`seal`] has made; `None` for anything else.
pub fn contents(sealed: &[u8]) -> Option<&[u8]> {
    let mut fields = Fields::of(sealed.strip_prefix(MAGIC)?);
    loop {
        if let (2, Payload::Bytes(message)) = fields.next().ok()?? {
            return Some(message);
        }
    }
}

/// What stands around the messages of a list's items: put between them it makes a list in its envelope, and none of them has to be
/// copied for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glue {
    /// All of it.
    pub bytes: Vec<u8>,
    /// Where each item belongs in it, in order.
    pub places: Vec<usize>,
}

/// For items of these lengths; `metadata` is that of the list. `None` when the kind is no list of the schema.
pub fn glue(kind: &GroupVersionKind, metadata: &Map, lengths: impl IntoIterator<Item = usize>) -> Option<Glue> {
    let schema = Schema::builtin();
    let ty = schema.ty(schema.kind(kind)?);
    let (field, items_number) = (ty.field("metadata")?, ty.field("items")?.number?);
    let Shape::Struct(list_meta) = schema.shape(field.shape) else { return None };
    let (mut body, mut places, mut length) = (Vec::new(), Vec::new(), 0);
    put_message(&mut body, field.number?, |out| message(out, schema, list_meta, Some(metadata)));
    for item in lengths {
        put_head(&mut body, items_number, item);
        places.push(body.len());
        length += item;
    }
    let mut bytes = opening(kind);
    put_head(&mut bytes, 2, body.len() + length);
    places.iter_mut().for_each(|place| *place += bytes.len());
    bytes.append(&mut body);
    close(&mut bytes);
    Some(Glue { bytes, places })
}

/// Bytes with which a frame of a watch says how long the rest is.
pub const WATCH_LENGTH_BYTES: usize = 4;

/// A frame of a protobuf watch, behind what is there: four bytes of length, then a WatchEvent whose object is in an envelope
/// of its own, as [`seal`] makes it. The event itself has none.
pub fn watch_frame(out: &mut Vec<u8>, event: &str, sealed: &[u8]) {
    let start = out.len();
    out.extend_from_slice(&[0; WATCH_LENGTH_BYTES]);
    put_bytes(out, 1, event.as_bytes());
    put_message(out, 2, |out| put_bytes(out, 1, sealed));
    // An object is far below four gigabytes: requests are bounded by megabytes.
    let length = u32::try_from(out.len() - start - WATCH_LENGTH_BYTES).unwrap_or(u32::MAX);
    out[start..start + WATCH_LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// Reads what [`watch_frame`] wrote: the event's type, and its object in an envelope.
pub fn read_watch_frame(frame: &[u8]) -> Option<(&str, &[u8])> {
    let event = frame.get(WATCH_LENGTH_BYTES..)?;
    let field = |message, number| last_bytes(message, number).ok().flatten();
    Some((std::str::from_utf8(field(event, 1)?).ok()?, field(field(event, 2)?, 1)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{self, Unknown};

    #[test]
    fn what_is_no_envelope_is_refused_in_upstreams_words() {
        let said = |bytes: &[u8]| open(bytes).unwrap_err().to_string();
        assert_eq!(said(b""), "empty data");
        assert_eq!(
            said(b"{}"),
            "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]"
        );
        assert_eq!(said(b"k8s\0"), "empty body");
        assert_eq!(said(b"k8s\0\x0a\x05"), "unexpected EOF");
    }

    fn decode(kind: &GroupVersionKind, text: &str) -> (Object, TypeId) {
        let ty = Schema::builtin().kind(kind).unwrap();
        let fields = json::decode(ty, text.as_bytes(), Unknown::Report).unwrap().fields;
        (Object { kind: kind.clone(), fields }, ty)
    }

    #[test]
    fn a_spliced_list_is_the_list_encoded_as_a_whole() {
        let (pod, pods) = (GroupVersionKind::of("", "v1", "Pod"), GroupVersionKind::of("", "v1", "PodList"));
        let items = [r#"{"metadata":{"name":"a"}}"#, r#"{"metadata":{"name":"b"},"status":{"phase":"Running"}}"#];
        let messages = items.map(|item| {
            let (object, ty) = decode(&pod, item);
            let sealed = seal(&object, ty);
            assert_eq!(contents(&sealed), Some(open(&sealed).unwrap().raw));
            contents(&sealed).unwrap().to_vec()
        });
        let whole = format!(r#"{{"metadata":{{"resourceVersion":"7"}},"items":[{}]}}"#, items.join(","));
        let (list, ty) = decode(&pods, &whole);
        let metadata = list.metadata().unwrap();
        let Glue { bytes, places } = glue(&pods, metadata, messages.iter().map(Vec::len)).unwrap();
        let (mut spliced, mut from) = (Vec::new(), 0);
        for (message, place) in messages.iter().zip(places) {
            spliced.extend_from_slice(&bytes[std::mem::replace(&mut from, place)..place]);
            spliced.extend_from_slice(message);
        }
        spliced.extend_from_slice(&bytes[from..]);
        assert_eq!(spliced, seal(&list, ty));
        assert_eq!(glue(&pod, metadata, []), None);
    }

    #[test]
    fn a_watch_frame_holds_a_bare_event_around_a_sealed_object() {
        let (object, ty) = decode(&GroupVersionKind::of("", "v1", "Pod"), r#"{"metadata":{"name":"a"}}"#);
        let sealed = seal(&object, ty);
        let mut frame = Vec::new();
        watch_frame(&mut frame, "ADDED", &sealed);
        let (length, body) = frame.split_first_chunk::<4>().unwrap();
        assert_eq!(u32::from_be_bytes(*length) as usize, body.len());
        let mut fields = Fields::of(body);
        assert_eq!(fields.next(), Ok(Some((1, Payload::Bytes(b"ADDED")))));
        let Ok(Some((2, Payload::Bytes(raw)))) = fields.next() else { panic!("no object") };
        assert_eq!(Fields::of(raw).next(), Ok(Some((1, Payload::Bytes(&sealed[..])))));
    }
}
