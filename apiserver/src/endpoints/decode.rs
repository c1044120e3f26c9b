//! Bodies of writes: bytes in, an object of the kind that the request is about out.
//!
//! Source: apiserver `pkg/endpoints/handlers/rest.go` (`transformDecodeError`, `limitedReadBody`, `addStrictDecodingWarnings`).

use axum::body::Body as Stream;
use bytes::Bytes;
use fairlead_api::body::{self, Body, Error, Form};
use fairlead_api::field::{self, Path};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_api::patch::Strictness;
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use http_body_util::{BodyExt, LengthLimitError, Limited};

use super::show::Showing;
use crate::registry::terms::Terms;

/// What a body may take: upstream's 3 MiB.
const BODY_BYTES_MAX: usize = 3 << 20;
/// How much of a body that is nothing known an error shows.
const SHOWN_BYTES_MAX: usize = 30;
/// How upstream calls what knows all kinds.
const SCHEME: &str = "pkg/api/legacyscheme/scheme.go:30";
/// A slower upload stops delaying the paced writes of others.
const PACED_UPLOAD_MAX: std::time::Duration = std::time::Duration::from_millis(50);

/// All of a body.
///
/// # Errors
/// When it is too long, or the client stops sending.
pub(crate) async fn read(body: Stream) -> Result<Bytes, Status> {
    let mut all = std::pin::pin!(Limited::new(body, BODY_BYTES_MAX).collect());
    let read = match tokio::time::timeout(PACED_UPLOAD_MAX, all.as_mut()).await {
        Ok(read) => read,
        Err(_) => {
            fairlead_apiserver_base::pacing::release();
            all.await
        }
    };
    match read {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Status::request_entity_too_large(&format!("limit is {BODY_BYTES_MAX}")))
        }
        Err(error) => Err(Status::bad_request(error.to_string())),
    }
}

/// An object of this kind; what is unknown or there twice is refused, warned of, or passed over.
///
/// # Errors
/// When the bytes are no such object.
pub(crate) fn object(
    bytes: &[u8],
    form: Form,
    kind: &GroupVersionKind,
    validation: Strictness,
    terms: &Terms,
) -> Result<Object, Status> {
    let body = body::decode(bytes, form, Some(kind), validation.unknown())
        .map_err(|error| undecodable(bytes, kind, &error))?;
    let found = &body.object.kind;
    if found.kind != kind.kind || found.group != kind.group {
        return Err(Status::bad_request(of_another_kind(found, kind)));
    }
    checked(body, kind, validation, terms)
}

/// The same for a kind that is stored, as it is stored; custom resources have to say what they are.
///
/// # Errors
/// When the bytes are no such object.
pub(crate) fn stored(
    bytes: &[u8],
    form: Form,
    Showing { store, kind, .. }: &Showing,
    validation: Strictness,
    terms: &Terms,
) -> Result<Object, Status> {
    if !store.is_custom() {
        return store.adopt(object(bytes, form, kind, validation, terms)?);
    }
    let mut body = body::decode(bytes, form, None, validation.unknown()).map_err(|error| match error {
        Error::NoVersion(_) => of_another_version(&GroupVersion::of("", ""), kind),
        error => undecodable(bytes, kind, &error),
    })?;
    if body.object.kind.group_version() == kind.group_version() {
        let unknown = store.model().conform(&mut body.object).map_err(|why| Status::undecodable(kind, &why))?;
        if validation != Strictness::Ignore {
            body.problems.extend(unknown);
        }
    }
    let object = checked(body, kind, validation, terms)?;
    if object.kind.kind != kind.kind {
        let why = format!("must be {}", kind.kind);
        let error = field::Error::invalid(&Path::new("kind"), &*object.kind.kind, why);
        return Err(Status::invalid(kind, object.name(), &[error]));
    }
    store.adopt(object)
}

/// A body without what is wrong with it, which is told.
fn checked(body: Body, kind: &GroupVersionKind, validation: Strictness, terms: &Terms) -> Result<Object, Status> {
    if !body.problems.is_empty() && validation == Strictness::Strict {
        return Err(Status::strict(kind, &body.problems));
    }
    if body.object.kind.group_version() != kind.group_version() {
        return Err(of_another_version(&body.object.kind.group_version(), kind));
    }
    warn(terms, &body.problems);
    Ok(body.object)
}

fn of_another_version(found: &GroupVersion, kind: &GroupVersionKind) -> Status {
    let expected = kind.group_version();
    Status::bad_request(format!(
        "the API version in the data ({found}) does not match the expected API version ({expected})"
    ))
}

/// Tells the client what was wrong with a body that is taken all the same.
pub(crate) fn warn(terms: &Terms, problems: &[String]) {
    problems.iter().flat_map(|problem| warnings(problem)).for_each(|warning| terms.warn(warning));
}

/// YAML's complaints come in lines under a head.
fn warnings(problem: &str) -> Vec<&str> {
    const HEADS: [&str; 2] = ["yaml: unmarshal errors:\n", "error converting YAML to JSON: yaml: unmarshal errors:\n"];
    match HEADS.iter().find_map(|head| problem.strip_prefix(head)) {
        Some(lines) => lines.split('\n').map(str::trim).collect(),
        None => vec![problem],
    }
}

fn of_another_kind(found: &GroupVersionKind, kind: &GroupVersionKind) -> String {
    let package = |group: &str| match group.split('.').next() {
        None | Some("") => "core".to_owned(),
        Some(first) => first.to_owned(),
    };
    let version = quote(&found.version);
    let why = match Schema::builtin().kind(found) {
        Some(_) => format!(
            "converting ({}.{}) to ({}.{}): unknown conversion",
            found.version,
            found.kind,
            package(&kind.group),
            kind.kind
        ),
        None => {
            let place = quote(&found.group_version().to_string());
            format!("no kind {} is registered for version {place} in scheme {}", quote(&found.kind), quote(SCHEME))
        }
    };
    format!("{} in version {version} cannot be handled as a {}: {why}", found.kind, kind.kind)
}

fn undecodable(bytes: &[u8], kind: &GroupVersionKind, error: &Error) -> Status {
    if matches!(error, Error::Json(_) | Error::Protobuf(_) | Error::NoProtobuf(_)) {
        let said = json::interpret(bytes).ok().and_then(|said| GroupVersion::parse(&said.api_version).ok());
        let version = said.filter(|version| !version.version.is_empty()).unwrap_or_else(|| kind.group_version());
        return Status::undecodable(&version.kind(kind.kind.clone()), &error.to_string());
    }
    let shown = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    let shown = match bytes.first() {
        None => "<empty>".to_owned(),
        Some(b'{') => String::from_utf8_lossy(shown).into_owned(),
        Some(_) => shown.iter().map(|byte| format!("{byte:02x}")).collect(),
    };
    let more = if bytes.len() > SHOWN_BYTES_MAX { " ..." } else { "" };
    let kind = &kind.kind;
    Status::bad_request(format!(
        "the object provided is unrecognized (must be of type {kind}): {error} ({shown}{more})"
    ))
}

/// An object must be called as its URL calls it.
///
/// # Errors
/// When it is not.
pub(crate) fn check_name(object: &Object, name: &str) -> Result<(), Status> {
    match object.name() {
        own if own == name => Ok(()),
        "" => Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        ))),
        own => Err(Status::bad_request(format!(
            "the name of the object ({own}) does not match the name on the URL ({name})"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_upload_returns_its_permit() {
        let permits = std::sync::Arc::new(tokio::sync::Semaphore::new(1));
        let body = Stream::from_stream(futures::stream::pending::<std::io::Result<Bytes>>());
        let permit = permits.clone().try_acquire_owned().unwrap();
        let mut write = std::pin::pin!(fairlead_apiserver_base::pacing::hold(permit, read(body)));
        for free in [0, 1] {
            assert!(tokio::time::timeout(PACED_UPLOAD_MAX * 2 / 3, write.as_mut()).await.is_err());
            assert_eq!(permits.available_permits(), free);
        }
    }
}
