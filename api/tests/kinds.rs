//! Every built-in kind, encoded by upstream's own code (`table/generate/fixtures.go`), goes through ours and comes out as
//! upstream's would: four variants each (empty, full, pointers to zeros, a random half), JSON, protobuf and YAML, each into
//! each. No kind is left out and none is excused.

use std::io::Read as _;

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Object;
use fairlead_api::protobuf::{self, ManagedFields, envelope};
use fairlead_api::schema::{Schema, TypeId};
use fairlead_api::yaml;

/// What upstream makes of one object.
struct Fixture {
    kind: GroupVersionKind,
    variant: String,
    ty: TypeId,
    json: Vec<u8>,
    /// Empty where upstream has no protobuf.
    proto: Vec<u8>,
    yaml: Vec<u8>,
    json_from_json: Vec<u8>,
    proto_from_json: Vec<u8>,
    json_from_proto: Vec<u8>,
    proto_from_proto: Vec<u8>,
    json_from_yaml: Vec<u8>,
}

impl Fixture {
    fn object(&self, fields: fairlead_api::object::Map) -> Object {
        // A WatchEvent says neither version nor kind.
        let says = Schema::builtin().ty(self.ty).field("apiVersion").is_some();
        let kind = if says { self.kind.clone() } else { GroupVersionKind::of("", "", "") };
        Object { kind, fields }
    }

    fn decode_json(&self, bytes: &[u8]) -> Object {
        let decoded = json::decode(self.ty, bytes, Unknown::Report).unwrap_or_else(|error| panic!("{self}: {error}"));
        assert_eq!(decoded.problems, [""; 0], "{self}");
        let mut fields = decoded.fields;
        fields.remove("apiVersion");
        fields.remove("kind");
        self.object(fields)
    }

    fn decode_proto(&self) -> Object {
        let envelope = envelope::open(&self.proto).unwrap_or_else(|error| panic!("{self}: {error}"));
        let fields = protobuf::decode(self.ty, envelope.raw).unwrap_or_else(|error| panic!("{self}: {error}"));
        let object = self.object(fields);
        let said = (envelope.api_version, envelope.kind.as_str(), envelope.content_type.as_str());
        assert_eq!(said, (object.kind.group_version().to_string(), object.kind.kind.as_ref(), ""), "{self}");
        object
    }

    fn same(&self, what: &str, ours: &[u8], upstreams: &[u8]) {
        if ours != upstreams {
            let at = ours.iter().zip(upstreams).take_while(|(a, b)| a == b).count();
            let around = |bytes: &[u8]| {
                String::from_utf8_lossy(&bytes[at.saturating_sub(60)..bytes.len().min(at + 60)]).into_owned()
            };
            panic!("{self}: {what} differs at {at}\n  ours: {:?}\n  upstream's: {:?}", around(ours), around(upstreams));
        }
    }
}

impl std::fmt::Display for Fixture {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{} ({})", self.kind, self.variant)
    }
}

fn fixtures() -> Vec<Fixture> {
    let mut plain = Vec::new();
    let packed = &include_bytes!("fixtures/kinds.gz")[..];
    flate2::read::GzDecoder::new(packed).read_to_end(&mut plain).expect("the fixtures are compressed");
    let (mut rest, mut fixtures) = (plain.as_slice(), Vec::new());
    while !rest.is_empty() {
        let end = rest.iter().position(|byte| *byte == b'\n').expect("a record has a head");
        let head = std::str::from_utf8(&rest[..end]).expect("a head is text");
        rest = &rest[end + 1..];
        let words: Vec<&str> = head.split(' ').collect();
        let mut part = |at: usize| {
            let (part, after) = rest.split_at(words[at].parse().expect("a length is a number"));
            rest = after;
            part.to_vec()
        };
        let [json, proto, yaml, json_again, proto_from_json, json_from_proto, proto_again, json_from_yaml] =
            [3, 4, 5, 6, 7, 8, 9, 10].map(&mut part);
        let or = |changed: Vec<u8>, same: &[u8]| if changed.is_empty() { same.to_vec() } else { changed };
        let kind = GroupVersion::parse(words[0]).expect("a version").kind(words[1].to_owned());
        fixtures.push(Fixture {
            ty: Schema::builtin().kind(&kind).unwrap_or_else(|| panic!("no type of {kind}")),
            variant: words[2].to_owned(),
            json_from_json: or(json_again, &json),
            proto_from_json: or(proto_from_json, &proto),
            json_from_proto: or(json_from_proto, &json),
            proto_from_proto: or(proto_again, &proto),
            json_from_yaml: or(json_from_yaml, &json),
            kind,
            json,
            proto,
            yaml,
        });
    }
    fixtures
}

#[test]
fn all_kinds_of_the_schema_have_fixtures() {
    let fixtures = fixtures();
    assert_eq!(fixtures.len(), Schema::builtin().kinds().count() * 4);
    for (kind, _) in Schema::builtin().kinds() {
        assert!(fixtures.iter().any(|fixture| fixture.kind.kind == kind.kind), "{kind}");
    }
}

#[test]
fn json_comes_back_as_upstream_writes_it() {
    for fixture in fixtures() {
        let object = fixture.decode_json(&fixture.json);
        fixture.same("JSON out of JSON", &json::encode(&object, Some(fixture.ty)), &fixture.json_from_json);
    }
}

fn with_protobuf() -> impl Iterator<Item = Fixture> {
    fixtures().into_iter().filter(|fixture| {
        let has = Schema::builtin().ty(fixture.ty).protobuf;
        assert_eq!(has, !fixture.proto.is_empty(), "{fixture}");
        has
    })
}

#[test]
fn protobuf_comes_back_as_upstream_writes_it() {
    for fixture in with_protobuf() {
        let sealed = envelope::seal(&fixture.decode_proto(), fixture.ty);
        fixture.same("protobuf out of protobuf", &sealed, &fixture.proto_from_proto);
    }
}

#[test]
fn json_becomes_upstreams_protobuf() {
    for fixture in with_protobuf() {
        let sealed = envelope::seal(&fixture.decode_json(&fixture.json), fixture.ty);
        fixture.same("protobuf out of JSON", &sealed, &fixture.proto_from_json);
    }
}

#[test]
fn protobuf_becomes_upstreams_json() {
    for fixture in with_protobuf() {
        let encoded = json::encode(&fixture.decode_proto(), Some(fixture.ty));
        fixture.same("JSON out of protobuf", &encoded, &fixture.json_from_proto);
    }
}

#[test]
fn json_becomes_upstreams_yaml() {
    for fixture in fixtures() {
        let text = String::from_utf8(fixture.json.clone()).expect("JSON is text");
        fixture.same("YAML out of JSON", &yaml::from_json(&text), &fixture.yaml);
    }
}

#[test]
fn yaml_is_read_as_upstream_reads_it() {
    for fixture in fixtures() {
        let converted = yaml::to_json(&fixture.yaml).unwrap_or_else(|error| panic!("{fixture}: {error}"));
        assert_eq!(converted.duplicates, None, "{fixture}");
        let object = fixture.decode_json(&converted.json);
        fixture.same("JSON out of YAML", &json::encode(&object, Some(fixture.ty)), &fixture.json_from_yaml);
    }
}

/// Draws numbers below its argument.
fn seeded() -> impl FnMut(usize) -> usize {
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    move |bound| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        (seed >> 16) as usize % bound
    }
}

#[test]
fn the_clients_protobuf_decoder_takes_all_of_upstreams_objects_and_agrees_on_damaged_ones() {
    let mut below = seeded();
    for fixture in with_protobuf().filter(|fixture| fixture.kind.kind != "WatchEvent") {
        let known = |sealed: &[u8], managed_fields| protobuf::decode_known(sealed, &fixture.kind, managed_fields);
        let mut expected = fixture.decode_proto();
        // The third time, its parts are shared.
        for _ in 0..3 {
            assert!(known(&fixture.proto, ManagedFields::Decode).as_ref() == Some(&expected), "{fixture}");
        }
        if !expected.managed_fields().is_empty() {
            expected.metadata_mut().remove("managedFields");
        }
        assert!(known(&fixture.proto, ManagedFields::Skip) == Some(expected), "{fixture}");
        for _ in 0..if fixture.proto.len() < 4_096 { 40 } else { 3 } {
            let mut damaged = fixture.proto.clone();
            damaged[below(fixture.proto.len())] ^= 1 << below(8);
            let Some(object) = known(&damaged, ManagedFields::Decode) else { continue };
            let general = body::decode(&damaged, Form::Protobuf, None, Unknown::Ignore);
            assert!(general.is_ok_and(|general| general.object == object), "{fixture}: {damaged:?}");
        }
    }
}

#[test]
fn the_clients_protobuf_decoder_rejects_an_unknown_field_at_any_depth() {
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let type_meta = field(1, &[field(1, b"v1"), field(2, b"Pod")].concat());
    // The pod, its spec and a container; the field 2,047 is a zero.
    for depth in 1..=3 {
        for (innermost, is_known) in [(&[][..], true), (&[0xf8, 0x7f, 0], false)] {
            let message = (0..depth).fold(innermost.to_vec(), |inner, _| field(2, &inner));
            let sealed = [&envelope::MAGIC[..], &type_meta, &message].concat();
            let kind = body::decode(&sealed, Form::Protobuf, None, Unknown::Ignore).expect("a pod").object.kind;
            assert_eq!(protobuf::decode_known(&sealed, &kind, ManagedFields::Skip).is_some(), is_known, "{depth}");
        }
    }
}

/// A space in front leaves the input to the general decoder.
#[test]
fn the_fast_json_path_agrees_with_the_general_one_also_on_damaged_input() {
    const PIECES: [&str; 16] =
        ["", "\"", ",", ":", "{", "}", "[", "]", "null", "0", "-", "\\", "\\n", " ", "é", "\"name\":null,"];
    let mut below = seeded();
    let (fixtures, mut fast) = (fixtures(), 0);
    for fixture in &fixtures {
        fast += usize::from(body::decode_shared(&fixture.json, &fixture.kind).is_some());
        for round in 0..if fixture.json.len() < 4_096 { 40 } else { 3 } {
            let mut json = fixture.json.clone();
            if round > 0 {
                let at = below(json.len());
                let end = json.len().min(at + below(4));
                json.splice(at..end, PIECES[below(PIECES.len())].bytes());
            }
            let decode = |json: &[u8]| body::decode(json, Form::Json, Some(&fixture.kind), Unknown::Report).ok();
            let (general, text) = (decode(&[b" ", &json[..]].concat()), String::from_utf8_lossy(&json));
            assert!(decode(&json) == general, "{fixture}: {text}");
            if let Some(shared) = body::decode_shared(&json, &fixture.kind) {
                assert!(general.is_some_and(|it| it.object == shared && it.problems.is_empty()), "{fixture}: {text}");
            }
        }
    }
    assert!(fast * 10 > fixtures.len() * 9, "the fast path took only {fast} of {}", fixtures.len());
}
