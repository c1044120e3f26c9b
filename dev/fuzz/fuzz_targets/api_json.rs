//! JSON bodies: any bytes are decoded or refused, and what is decoded comes back the same once it has been encoded.

#![no_main]

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::schema::Schema;
use fairlead_api::splice::{Header, Seams};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(text) = std::str::from_utf8(bytes)
        && json::validate(bytes).is_ok()
    {
        Header::read(text);
        Seams::find(text);
    }
    drop(json::decode_free(bytes, Unknown::Report));
    let pod = GroupVersionKind::of("", "v1", "Pod");
    drop((json::salvage(bytes, &pod), json::split_list(bytes)));
    let ty = Schema::builtin().kind(&pod).expect("pods are built in");
    // A space in front leaves the input to the general decoder, without the fast path for compact JSON.
    let spaced = [b" ", bytes].concat();
    assert_eq!(json::validate(bytes), json::validate(&spaced));
    let plain = json::decode(ty, &spaced, Unknown::Report).ok();
    assert_eq!(json::decode(ty, bytes, Unknown::Report).ok(), plain);
    // A part is shared from its third occurrence on.
    for _ in 0..3 {
        assert_eq!(json::decode_shared(ty, bytes).ok(), plain);
    }
    let Ok(body) = body::decode(bytes, Form::Json, Some(&pod), Unknown::Report) else { return };
    let rewritten = |json: &[u8]| {
        let read = body::decode(json, Form::Json, Some(&body.object.kind), Unknown::Report);
        json::encode(&read.expect("we wrote an object").object, body.ty)
    };
    let once = json::encode(&body.object, body.ty);
    // Without a schema `-0.0` is written as `-0` and read as the integer 0, as by Go: only the second writing stays.
    let once = if body.ty.is_some() { once } else { rewritten(&once) };
    assert_eq!(String::from_utf8_lossy(&rewritten(&once)), String::from_utf8_lossy(&once));
    if let Some(wire) = body::encode(&body.object, Form::Protobuf) {
        drop(body::decode(&wire, Form::Protobuf, None, Unknown::Ignore));
    }
});
