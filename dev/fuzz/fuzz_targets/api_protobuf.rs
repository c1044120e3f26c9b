//! Protobuf bodies: any bytes are decoded or refused, and what is decoded comes back the same once it has been encoded.

#![no_main]

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::protobuf;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    protobuf::envelope::read_watch_frame(bytes);
    let general = body::decode(bytes, Form::Protobuf, None, Unknown::Report).ok();
    let kind = general.as_ref().map_or(GroupVersionKind::of("", "v1", "Pod"), |body| body.object.kind.clone());
    if let Some(known) = protobuf::decode_known(bytes, &kind, protobuf::ManagedFields::Decode) {
        assert_eq!(general.as_ref().map(|body| &body.object), Some(&known));
    }
    let Some(body) = general else { return };
    let Some(ty) = body.ty else { return };
    let mut once = Vec::new();
    protobuf::encode_into(&mut once, ty, &body.object.fields);
    let again = protobuf::decode(ty, &once).expect("what we wrote is a message of the type");
    let mut twice = Vec::new();
    protobuf::encode_into(&mut twice, ty, &again);
    assert_eq!(twice, once);
    // It is stored as JSON: what cannot be read from there would break every list of its resource.
    let stored = json::encode(&body.object, Some(ty));
    json::decode(ty, &stored, Unknown::Ignore).expect("what we wrote is JSON of the type");
});
