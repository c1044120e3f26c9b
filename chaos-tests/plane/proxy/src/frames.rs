//! Splits a watch response into events, and encodes events of the proxy's own.
//!
//! A frame keeps its original bytes, so an event that no rule touches reaches the client unchanged. JSON streams are
//! concatenated objects, possibly indented; protobuf streams prefix each event with its length.

use bytes::{Bytes, BytesMut};
use fairlead_api::body::{self, Form};
use fairlead_api::object::Object;
use fairlead_api::protobuf::envelope::{self, WATCH_LENGTH_BYTES};
use fairlead_api::splice;
use fairlead_api::status::Status;
use prost::Message as _;

use crate::EventType;
use crate::digest::decode;

/// The largest event. Objects are limited to 3 MiB, but JSON escapes can multiply that.
const FRAME_BYTES_MAX: usize = 32 << 20;

/// Why a stream cannot be split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a watch event is larger than {FRAME_BYTES_MAX} bytes")]
    TooLarge,
    #[error("a watch event is not a JSON object")]
    NotAnObject,
}

/// An incremental splitter.
#[derive(Debug)]
pub(crate) struct Frames {
    form: Form,
    buffer: BytesMut,
    scan: JsonScan,
}

/// How far the search for the end of a JSON object has come.
#[derive(Debug, Default)]
struct JsonScan {
    position: usize,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl JsonScan {
    /// The length of the first object with the whitespace before it, once it is complete.
    fn advance(&mut self, bytes: &[u8]) -> Result<Option<usize>, FrameError> {
        while let Some(byte) = bytes.get(self.position) {
            self.position += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_string => self.escaped = true,
                b'"' if self.depth > 0 => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.depth += 1,
                b'}' if self.depth == 1 => return Ok(Some(std::mem::take(self).position)),
                b'}' if self.depth > 1 => self.depth -= 1,
                _ if self.depth == 0 && !byte.is_ascii_whitespace() => return Err(FrameError::NotAnObject),
                _ => {}
            }
        }
        Ok(None)
    }
}

impl Frames {
    pub(crate) fn new(form: Form) -> Frames {
        Frames { form, buffer: BytesMut::new(), scan: JsonScan::default() }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next complete frame. A JSON frame ends in one newline, for clients that read by lines.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        if self.form == Form::Protobuf {
            let Some(prefix) = self.buffer.first_chunk() else { return Ok(None) };
            let length = u32::from_be_bytes(*prefix) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(FrameError::TooLarge);
            }
            let end = WATCH_LENGTH_BYTES + length;
            return Ok((self.buffer.len() >= end).then(|| self.buffer.split_to(end).freeze()));
        }
        match self.scan.advance(&self.buffer)? {
            Some(end) => Ok(Some([self.buffer.split_to(end).trim_ascii_start(), b"\n"].concat().into())),
            None if self.buffer.len() > FRAME_BYTES_MAX => Err(FrameError::TooLarge),
            None => Ok(None),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchEvent {
    #[prost(string, tag = "1")]
    event_type: String,
    #[prost(message, optional, tag = "2")]
    object: Option<RawExtension>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RawExtension {
    #[prost(bytes = "vec", tag = "1")]
    raw: Vec<u8>,
}

const EVENT_TYPES: [(&str, EventType); 5] = [
    ("ADDED", EventType::Added),
    ("MODIFIED", EventType::Modified),
    ("DELETED", EventType::Deleted),
    ("BOOKMARK", EventType::Bookmark),
    ("ERROR", EventType::Error),
];

/// The type and object of a frame; `None` if either cannot be decoded.
pub(crate) fn decode_event(form: Form, frame: &[u8]) -> Option<(EventType, Object)> {
    let by_name = |name: &str| EVENT_TYPES.iter().find(|(known, _)| *known == name).map(|(_, event)| *event);
    if form == Form::Protobuf {
        let event = WatchEvent::decode(frame.get(WATCH_LENGTH_BYTES..)?).ok()?;
        return Some((by_name(&event.event_type)?, decode(&event.object?.raw).ok()?));
    }
    fairlead_api::json::validate(frame).ok()?;
    let text = std::str::from_utf8(frame).ok()?;
    let event = by_name(splice::member(text, "type")?.trim_matches('"'))?;
    Some((event, decode(splice::member(text, "object")?.as_bytes()).ok()?))
}

/// A frame around an object that is already encoded.
pub(crate) fn encode_event(form: Form, event: EventType, object: &[u8]) -> Bytes {
    let name = EVENT_TYPES.iter().find(|(_, known)| *known == event).map_or("ERROR", |(name, _)| name);
    if form == Form::Protobuf {
        let mut frame = Vec::new();
        envelope::watch_frame(&mut frame, name, object);
        return frame.into();
    }
    [br#"{"type":""#, name.as_bytes(), br#"","object":"#, object, b"}\n"].concat().into()
}

/// An `ERROR` frame.
pub(crate) fn error_event(form: Form, status: &Status) -> Bytes {
    encode_event(form, EventType::Error, &body::encode(&status.to_object(), form).unwrap_or_default())
}

/// A well-delimited frame whose object cannot be decoded.
pub(crate) fn corrupt_event(form: Form, event: EventType) -> Bytes {
    let object: &[u8] = if form == Form::Protobuf { b"k8s\0\x0a\x7f" } else { br#"{"kind":7,"metadata":"corrupt"}"# };
    encode_event(form, event, object)
}

/// Splits `bytes` in both forms, whole and in pieces, and decodes the frames.
///
/// # Panics
/// If the frames depend on how the input was divided.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    for form in [Form::Json, Form::Protobuf] {
        let split = |piece: usize| {
            let (mut frames, mut found) = (Frames::new(form), Vec::new());
            for piece in bytes.chunks(piece) {
                frames.push(piece);
                loop {
                    match frames.next() {
                        Ok(Some(frame)) => found.push(frame),
                        Ok(None) => break,
                        Err(error) => return (found, Some(error)),
                    }
                }
            }
            (found, None)
        };
        let whole = split(usize::MAX);
        assert_eq!(whole, split(3));
        for (_, object) in whole.0.iter().filter_map(|frame| decode_event(form, frame)) {
            drop(crate::digest(&object));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &[u8] = br#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"a","annotations":{"x":"}\"{\\"}}}"#;

    fn stream(form: Form) -> Vec<Bytes> {
        let pod = body::encode(&decode(POD).unwrap(), form).unwrap();
        let gone = error_event(form, &Status::expired("gone"));
        vec![encode_event(form, EventType::Added, &pod), corrupt_event(form, EventType::Modified), gone]
    }

    #[test]
    fn frames_are_found_when_bytes_arrive_one_by_one() {
        for form in [Form::Json, Form::Protobuf] {
            let (mut frames, mut found) = (Frames::new(form), Vec::new());
            for byte in stream(form).concat() {
                frames.push(&[byte]);
                found.extend(frames.next().unwrap());
            }
            assert_eq!(found, stream(form));
            assert_eq!(decode_event(form, &found[0]), Some((EventType::Added, decode(POD).unwrap())));
            assert_eq!(decode_event(form, &found[1]), None);
            let (event, status) = decode_event(form, &found[2]).unwrap();
            assert_eq!((event, Status::of_object(&status).unwrap().code), (EventType::Error, 410));
        }
    }

    #[test]
    fn oversized_and_foreign_streams_are_rejected() {
        let first = |form, bytes: &[u8]| {
            let mut frames = Frames::new(form);
            frames.push(bytes);
            frames.next()
        };
        assert_eq!(first(Form::Protobuf, &[0xff; 4]), Err(FrameError::TooLarge));
        assert_eq!(first(Form::Json, b"\n<html>"), Err(FrameError::NotAnObject));
    }

    #[test]
    fn a_changed_byte_never_makes_splitting_depend_on_chunks() {
        for form in [Form::Json, Form::Protobuf] {
            let stream = stream(form).concat();
            for (at, byte) in (0..stream.len()).zip(b"\"{}\\\0\xff".iter().cycle()) {
                let mut changed = stream.clone();
                changed[at] = *byte;
                fuzz(&changed);
            }
        }
    }
}
