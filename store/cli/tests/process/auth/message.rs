//! Requests that are written once and sent as protobuf or as the gateway's JSON.

use serde_json::{Map, Value, json};

/// A message in both encodings. Each method takes the field's number and its name.
#[derive(Clone, Default)]
pub(super) struct Message {
    pub(super) protobuf: Vec<u8>,
    pub(super) json: Map<String, Value>,
}

pub(super) fn message() -> Message {
    Message::default()
}

impl Message {
    pub(super) fn number(mut self, tag: u64, name: &str, value: u64) -> Message {
        self.varint(tag << 3);
        self.varint(value);
        self.named(name, json!(value))
    }

    pub(super) fn flag(self, tag: u64, name: &str) -> Message {
        self.number(tag, name, 1).named(name, json!(true))
    }

    pub(super) fn string(self, tag: u64, name: &str, value: &str) -> Message {
        self.delimited(tag, value.as_bytes()).named(name, json!(value))
    }

    pub(super) fn bytes(self, tag: u64, name: &str, value: &str) -> Message {
        self.delimited(tag, value.as_bytes()).named(name, json!(base64(value.as_bytes())))
    }

    pub(super) fn nested(self, tag: u64, name: &str, value: Message) -> Message {
        self.delimited(tag, &value.protobuf).named(name, Value::Object(value.json))
    }

    /// Makes the field `name` a list of its one value.
    pub(super) fn repeated(self, name: &str) -> Message {
        let list = json!([self.json[name]]);
        self.named(name, list)
    }

    fn named(mut self, name: &str, value: Value) -> Message {
        self.json.insert(name.to_owned(), value);
        self
    }

    fn delimited(mut self, tag: u64, value: &[u8]) -> Message {
        self.varint(tag << 3 | 2);
        self.varint(value.len() as u64);
        self.protobuf.extend(value);
        self
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.protobuf.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.protobuf.push(value as u8);
    }
}

pub(super) fn base64(bytes: &[u8]) -> String {
    fairlead_tls::pem::encode("X", bytes).lines().filter(|line| !line.starts_with('-')).collect()
}

/// The encoded values of the field `tag`: the contents of a length-delimited one, or the bytes of a varint.
pub(super) fn fields(mut encoded: &[u8], tag: u64) -> Vec<&[u8]> {
    fn varint<'a>(rest: &mut &'a [u8]) -> (u64, &'a [u8]) {
        let bytes = rest.split_off(..=rest.iter().position(|byte| *byte < 0x80).unwrap()).unwrap();
        (bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)), bytes)
    }
    let mut found = Vec::new();
    while !encoded.is_empty() {
        let ((key, _), (number, bytes)) = (varint(&mut encoded), varint(&mut encoded));
        let value = if key & 7 == 2 { encoded.split_off(..number as usize).unwrap() } else { bytes };
        found.extend((key >> 3 == tag).then_some(value));
    }
    found
}

pub(super) fn key(key: &str) -> Message {
    message().bytes(1, "key", key)
}

pub(super) fn range(start: &str, end: &str) -> Message {
    key(start).bytes(2, "range_end", end)
}

pub(super) fn name(name: &str) -> Message {
    message().string(1, "name", name)
}

pub(super) fn role(role: &str) -> Message {
    message().string(1, "role", role)
}

pub(super) fn password(user: &str, password: &str) -> Message {
    name(user).string(2, "password", password)
}

pub(super) fn grant_role(user: &str, role: &str) -> Message {
    message().string(1, "user", user).string(2, "role", role)
}

/// `kind` is 0 for read, 1 for write and 2 for both.
pub(super) fn grant_permission(role: &str, kind: u64, start: &str, end: &str) -> Message {
    let permission = message().number(1, "permType", kind).bytes(2, "key", start).bytes(3, "range_end", end);
    name(role).nested(2, "perm", permission)
}
