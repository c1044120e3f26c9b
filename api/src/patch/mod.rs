//! Patches: an object and the body of a PATCH give the next object.
//!
//! ```text
//! patch(Kind::Json | Merge | Strategic, object, body) ─▶ object to update        configuration(body) ─▶ managed_fields::apply
//! ```
//!
//! Promises: statuses and texts are upstream's. Built-in types come out in canonical form, custom resources as free JSON,
//! neither with defaults.
//! Does not: record who changed what ([`crate::managed_fields`]), or check names, versions and permissions.
//! Source: apiserver `pkg/endpoints/handlers/patch.go`.

mod converter;
pub mod json;
pub mod merge;
pub mod strategic;

use crate::body::{self, Form};
use crate::field;
use crate::gvk::{GroupVersion, GroupVersionKind};
use crate::json::{self as codec, Unknown};
use crate::object::{Map, Object, Value};
use crate::schema::Schema;
use crate::status::Status;
use crate::text::{go, quote};
use crate::yaml;

/// A type of patches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A list of operations.
    Json,
    /// What is to be set, null for what is to go.
    Merge,
    /// The same, with lists that are merged; built-in types only.
    Strategic,
    /// All that the client has an opinion about: server-side apply.
    Apply,
}

impl Kind {
    /// Those of built-in types, in the order in which messages name them.
    pub const ALL: [Kind; 4] = [Kind::Json, Kind::Merge, Kind::Strategic, Kind::Apply];

    /// Those of custom resources.
    pub const CUSTOM: [Kind; 3] = [Kind::Json, Kind::Merge, Kind::Apply];

    /// Its media type.
    pub fn media_type(self) -> &'static str {
        match self {
            Kind::Json => "application/json-patch+json",
            Kind::Merge => "application/merge-patch+json",
            Kind::Strategic => "application/strategic-merge-patch+json",
            Kind::Apply => "application/apply-patch+yaml",
        }
    }

    /// The one that a request's Content-Type names, out of those that its resource takes.
    ///
    /// # Errors
    /// A status that lists them.
    pub fn of(content_type: &str, taken: &[Kind]) -> Result<Kind, Status> {
        let name = content_type.split_once(';').map_or(content_type, |(name, _)| name);
        let found = taken.iter().find(|kind| kind.media_type() == name);
        found.copied().ok_or_else(|| {
            let names: Vec<_> = taken.iter().map(|kind| kind.media_type()).collect();
            Status::unsupported_media_type(&names)
        })
    }
}

/// What becomes of unknown and duplicate fields: the request's `fieldValidation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strictness {
    /// Nothing is said.
    Ignore,
    /// The client is warned.
    #[default]
    Warn,
    /// The request is refused.
    Strict,
}

impl Strictness {
    /// Whether decoders have to tell.
    pub fn unknown(self) -> Unknown {
        if self == Strictness::Ignore { Unknown::Ignore } else { Unknown::Report }
    }
}

/// What a patch came to.
#[derive(Clone, Debug, PartialEq)]
pub struct Patched {
    /// The next object.
    pub object: Object,
    /// What the client is to be warned of.
    pub warnings: Vec<String>,
}

/// What a schema says of an object that is not known here: takes out what is unknown, and tells it; or why it is no such object.
pub type Conform<'c> = &'c dyn Fn(&mut Object) -> Result<Vec<String>, String>;

/// Patches an object, in the version of the request.
///
/// # Errors
/// The status that the client gets.
pub fn patch(kind: Kind, object: &Object, body: &[u8], strictness: Strictness) -> Result<Patched, Status> {
    patch_conformed(kind, object, body, strictness, &|_| Ok(Vec::new()))
}

/// The same for an object that may have a schema of its own.
///
/// # Errors
/// The status that the client gets.
pub fn patch_conformed(
    kind: Kind,
    object: &Object,
    body: &[u8],
    strictness: Strictness,
    conform: Conform<'_>,
) -> Result<Patched, Status> {
    let how = How { strictness, conform };
    match kind {
        Kind::Json => by_operations(object, body, how),
        Kind::Merge => by_merging(object, body, how),
        Kind::Strategic => strategically(object, body, how),
        Kind::Apply => Err(Status::unknown("application/apply-patch+yaml: unimplemented patch type")),
    }
}

/// How the patched object is read.
#[derive(Clone, Copy)]
struct How<'c> {
    strictness: Strictness,
    conform: Conform<'c>,
}

/// How upstream's YAML library begins what it says of a text.
const CONVERTING: &str = "error converting YAML to JSON";

/// The configuration that a client applies: any fields, as they stand. Warnings come beside it.
///
/// # Errors
/// When it is no YAML object, or has keys twice and that is an error.
pub fn configuration(body: &[u8], strictness: Strictness) -> Result<Patched, Status> {
    let bad = |why: String| Status::bad_request(format!("error decoding YAML: {why}"));
    let converted = yaml::to_json(body).map_err(|error| bad(format!("{CONVERTING}: {error}")))?;
    let decoded = codec::decode_free(&converted.json, Unknown::Ignore);
    let unread = |error| bad(format!("error unmarshaling JSON: while decoding JSON: {error}"));
    let mut fields = decoded.map_err(unread)?.fields;
    let duplicates = converted.duplicates.filter(|_| strictness != Strictness::Ignore);
    let warnings = match (duplicates, strictness) {
        (Some(duplicates), Strictness::Strict) => {
            return Err(Status::bad_request(format!("error strict decoding YAML: {CONVERTING}: {duplicates}")));
        }
        (duplicates, _) => duplicates.into_iter().collect(),
    };
    let mut word = |name: &str| match fields.remove(name) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    };
    let (version, kind) = (word("apiVersion"), word("kind"));
    let kind = GroupVersion::parse(&version).unwrap_or(GroupVersion::of("", "")).kind(kind);
    Ok(Patched { object: Object { kind, fields }, warnings })
}

/// The object as its JSON shows it, kind and version among the fields: that is what clients' paths are about.
fn shown(object: &Object) -> Map {
    let json = codec::encode(object, Schema::builtin().kind(&object.kind));
    codec::decode_free(&json, Unknown::Ignore).expect("what we have written is JSON").fields
}

fn undecodable(error: &codec::Error) -> Status {
    Status::bad_request(format!("error decoding patch: {error}"))
}

fn by_operations(object: &Object, body: &[u8], how: How<'_>) -> Result<Patched, Status> {
    let (body, mut problems) =
        codec::decode_any(body, how.strictness.unknown()).map_err(|error| undecodable(&error))?;
    let (patch, unknown) = json::Patch::read(body).map_err(|error| match error {
        json::Error::TooMany(_) => Status::request_entity_too_large(&error.to_string()),
        error => Status::bad_request(format!("error decoding patch: {error}")),
    })?;
    problems.extend(unknown.iter().map(|path| format!("unknown field {}", quote(path))));
    let problems = problems.iter().map(|problem| format!("json patch {problem}")).collect();
    let mut document = Value::Map(shown(object));
    patch.apply(&mut document).map_err(|_| Status::unprocessable())?;
    let json = codec::to_vec(&document);
    decoded(object, &json, || String::from_utf8_lossy(&json).into_owned(), problems, Map::new(), how)
}

fn by_merging(object: &Object, body: &[u8], how: How<'_>) -> Result<Patched, Status> {
    let decoded_body = codec::decode_free(body, how.strictness.unknown()).map_err(|error| match how.strictness {
        Strictness::Ignore => Status::bad_request("Invalid JSON Patch"),
        _ => undecodable(&error),
    })?;
    if body.trim_ascii() == b"null" {
        return Err(Status::bad_request("Invalid JSON Patch"));
    }
    let mut document = Value::Map(shown(object));
    merge::merge(&mut document, Value::Map(decoded_body.fields));
    let json = codec::to_vec(&document);
    decoded(object, &json, || String::from_utf8_lossy(&json).into_owned(), decoded_body.problems, Map::new(), how)
}

fn strategically(object: &Object, body: &[u8], how: How<'_>) -> Result<Patched, Status> {
    let refused = |error: strategic::Error| match error.is_of_form() {
        Some(true) => Status::bad_request(error.to_string()),
        Some(false) => Status::unprocessable(),
        None => Status::unknown(error.to_string()),
    };
    let patch =
        codec::decode_free(body, how.strictness.unknown()).map_err(|error| Status::bad_request(error.to_string()))?;
    let ty = Schema::builtin().kind(&object.kind).ok_or_else(|| refused(strategic::Error::Unsupported))?;
    let mut fields: Map = object.fields.clone();
    let mut untouched = take_untouched(&mut fields, &patch.fields);
    if let (Some(Value::Map(metadata)), Some(patch)) = (fields.get_mut("metadata"), patch.fields.map("metadata")) {
        let metadata = take_untouched(metadata, patch);
        if !metadata.is_empty() {
            untouched.insert("metadata", metadata);
        }
    }
    let shown =
        || go(&Value::Map(codec::decode_free(body, Unknown::Ignore).map(|body| body.fields).unwrap_or_default()));
    strategic::merge(ty, &mut fields, patch.fields).map_err(refused)?;
    // Upstream converts the result into the request's type, whatever kind it names. Ansible names a Deployment to `/scale`.
    for name in ["apiVersion", "kind"] {
        if fields.text(name).is_some() {
            fields.remove(name);
        }
    }
    let fields = Value::Map(fields);
    decoded(object, &codec::to_vec(&fields), shown, patch.problems, untouched, how).map_err(|status| {
        let complaint = fields.as_map().and_then(|fields| converter::complaint(ty, fields));
        complaint.map_or(status, |why| invalid(shown(), why))
    })
}

/// Takes out the fields that a strategic patch cannot change. They are in canonical form, and need not be decoded again.
fn take_untouched(fields: &mut Map, patch: &Map) -> Map {
    if patch.iter().any(|(name, _)| name.starts_with('$')) {
        return Map::new();
    }
    let (touched, untouched) = std::mem::take(fields).into_iter().partition(|(name, _)| patch.get(name).is_some());
    *fields = Map::from_sorted(touched);
    Map::from_sorted(untouched)
}

fn restore_untouched(fields: &mut Map, untouched: Map) {
    for (name, value) in untouched {
        match (fields.get_mut(&name), value) {
            (Some(Value::Map(touched)), Value::Map(rest)) => restore_untouched(touched, rest),
            (_, value) => drop(fields.insert(name, value)),
        }
    }
}

/// The patched object cannot be; `shown` is what is quoted.
fn invalid(shown: String, why: String) -> Status {
    let error = field::Error::invalid(&field::Path::new("patch"), shown, why);
    Status::invalid(&GroupVersionKind::of("", "", ""), "", &[error])
}

/// The patched JSON as an object of the same kind; `shown` is what an error quotes.
fn decoded(
    was: &Object,
    json: &[u8],
    shown: impl Fn() -> String,
    mut problems: Vec<String>,
    untouched: Map,
    How { strictness, conform }: How<'_>,
) -> Result<Patched, Status> {
    let invalid = |why: String| invalid(shown(), why);
    let mut body = body::decode(json, Form::Json, Some(&was.kind), strictness.unknown())
        .map_err(|error| invalid(error.to_string()))?;
    if body.object.kind != was.kind {
        return Err(invalid(format!("unable to decode {} into {}", body.object.kind, was.kind)));
    }
    restore_untouched(&mut body.object.fields, untouched);
    let unknown = conform(&mut body.object).map_err(invalid)?;
    problems.extend(body.problems);
    problems.extend(unknown.into_iter().filter(|_| strictness != Strictness::Ignore));
    if strictness == Strictness::Strict && !problems.is_empty() {
        return Err(invalid(format!("strict decoding error: {}", problems.join(", "))));
    }
    Ok(Patched { object: body.object, warnings: problems })
}

#[cfg(test)]
mod tests;
