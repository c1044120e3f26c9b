//! Discovery: which groups, versions and resources there are, at `/`, `/api`, `/apis` and below, and `/version`.
//!
//! Promises: follows the live registry of resources, so that what is defined appears at the next question; documents are made
//! once a change. Aggregated ones carry an ETag, and who has them already gets 304.
//! Does not: know of paths that others serve, unless it is told.

mod documents;
pub(crate) mod order;
mod others;
mod served;
mod version;

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::body::{self, Form};
use fairlead_api::json;
use fairlead_api::media::{self, Accepted};
use fairlead_api::object::Object;
use fairlead_api::schema::{Registry, Tables};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_sync::Mutex;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderName, IF_NONE_MATCH, VARY};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use sha2::{Digest, Sha512};

use documents::Served;

use crate::endpoints::negotiate::{FORMS, Offer, header, negotiate};
use crate::endpoints::parameters::Parameters;
use crate::endpoints::respond;
use crate::handler::typed_response;
use crate::openapi;

pub(crate) use others::Other;
pub use others::Others;
pub use served::serve_versions;
pub use version::Version;

/// What discovery says of the server itself.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Where clients reach it, as in `10.0.0.1:6443`.
    pub address: String,
    /// Paths that others serve, for the list at `/`.
    pub paths: Vec<String>,
    /// Which version it is.
    pub version: Version,
    /// What other servers serve behind this one.
    pub others: Others,
}

/// A document that clients keep.
#[derive(Debug)]
struct Kept {
    object: Object,
    etag: HeaderValue,
}

/// All documents of one moment.
#[derive(Debug)]
struct Documents {
    /// Of which moment.
    tables: Arc<Tables>,
    others: Arc<Vec<Other>>,
    served: Served,
    /// Aggregated ones: legacy and not, `v2` and `v2beta1`.
    aggregated: [[Kept; 2]; 2],
}

/// The versions of `apidiscovery.k8s.io`: older clients know only the second one.
const VERSIONS: [&str; 2] = ["v2", "v2beta1"];

impl Kept {
    fn new(object: Object) -> Kept {
        let json = body::encode(&object, Form::Json).unwrap_or_default();
        let hash: String = Sha512::digest(&json).iter().map(|byte| format!("{byte:02X}")).collect();
        let etag = HeaderValue::from_str(&format!("\"{hash}\"")).expect("hexadecimal digits are a header's");
        Kept { object, etag }
    }
}

/// Answers questions about what there is.
#[derive(Debug)]
pub(crate) struct Discovery {
    config: Config,
    resources: Registry,
    made: Mutex<Option<Arc<Documents>>>,
}

impl Discovery {
    pub(crate) fn new(config: Config, resources: Registry) -> Discovery {
        Discovery { config, resources, made: Mutex::default() }
    }

    fn documents(&self) -> Arc<Documents> {
        let (tables, others) = (self.resources.tables(), self.config.others.now());
        let mut made = self.made.lock();
        let is_now = |made: &&Arc<Documents>| Arc::ptr_eq(&made.tables, &tables) && Arc::ptr_eq(&made.others, &others);
        if let Some(made) = made.as_ref().filter(is_now) {
            return Arc::clone(made);
        }
        let served = Served::of(&tables, &others);
        let aggregated =
            [true, false].map(|legacy| VERSIONS.map(|version| Kept::new(served.aggregated(legacy, version))));
        let now = Arc::new(Documents { tables, others, served, aggregated });
        *made = Some(Arc::clone(&now));
        now
    }

    /// Answers a GET; `None` for a path that is not discovery's.
    pub(crate) fn answer(
        &self,
        path: &str,
        headers: &HeaderMap,
        parameters: &Parameters,
    ) -> Option<Result<Response<Body>, Status>> {
        let documents = self.documents();
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let object = match parts.as_slice() {
            [""] => return Some(Ok(plain(self.root(&documents.served).as_bytes()))),
            ["version"] => return Some(Ok(plain(self.config.version.to_json().as_bytes()))),
            [root @ ("api" | "apis")] => {
                let is_legacy = *root == "api";
                if let Some((form, version)) = aggregated(headers) {
                    let kept = &documents.aggregated[usize::from(!is_legacy)][version];
                    return Some(Ok(kept_answer(kept, headers, form, VERSIONS[version])));
                }
                let served = &documents.served;
                Some(if is_legacy { served.legacy(&self.config.address) } else { served.groups() })
            }
            ["api", version] => documents.served.resources("", version),
            ["apis", group] => documents.served.group(group),
            ["apis", group, version] => documents.served.resources(group, version),
            _ => None,
        }?;
        let wish = negotiate(headers, parameters, Offer { protobuf: true, table: false }, false);
        Some(wish.map(|wish| respond::made(200, &object, wish)))
    }

    fn root(&self, served: &Served) -> String {
        let mut paths: Vec<String> = served.paths().into_iter().chain(self.config.paths.iter().cloned()).collect();
        paths.push("/version".to_owned());
        paths.extend(openapi::PATHS.map(str::to_owned));
        paths.sort();
        paths.dedup();
        let paths: Vec<String> = paths.iter().map(|path| quote(path)).collect();
        format!("{{\"paths\":[{}]}}", paths.join(","))
    }
}

/// JSON for people.
fn plain(json: &[u8]) -> Response<Body> {
    typed_response("application/json", json::indent(json))
}

/// The form and version in which a client wants all in one document, if it does before anything else.
fn aggregated(headers: &HeaderMap) -> Option<(Form, usize)> {
    let version = |accepted: &Accepted| {
        let view = accepted.view.as_ref()?;
        let is_ours = view.group == "apidiscovery.k8s.io" && view.kind == "APIGroupDiscoveryList";
        VERSIONS.iter().position(|version| is_ours && view.version == *version)
    };
    let allows = |accepted: &Accepted| accepted.view.is_none() || version(accepted).is_some();
    let accepted = media::negotiate(header(headers, ACCEPT), &FORMS, allows)?;
    Some((accepted.form, version(&accepted)?))
}

fn kept_answer(kept: &Kept, headers: &HeaderMap, form: Form, version: &str) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    let mut set = |name: HeaderName, value: HeaderValue| response.headers_mut().insert(name, value);
    set(ETAG, kept.etag.clone());
    set(VARY, HeaderValue::from_static("Accept"));
    set(CACHE_CONTROL, HeaderValue::from_static("public"));
    if headers.get(IF_NONE_MATCH) == Some(&kept.etag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return response;
    }
    let media_type = format!("{};g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList", form.media_type());
    set(CONTENT_TYPE, HeaderValue::from_str(&media_type).expect("a media type is a header's"));
    let mut bytes = body::encode(&kept.object, form).unwrap_or_default();
    if form == Form::Json {
        bytes.push(b'\n');
    }
    *response.body_mut() = Body::from(bytes);
    response
}

#[cfg(test)]
mod discovery_test;
