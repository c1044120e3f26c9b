//! The documents of one moment, made of the resources that are served then.
//!
//! Promises: a document is made again only when one of its resources has changed. What is kept is small: a hash of each, and
//! those that somebody has read, compressed.
//! Does not: wait; making all of them takes tens of milliseconds, so that the caller does it where that disturbs nobody.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::openapi::{self, Other, Served};
use fairlead_api::schema::{Definition, Tables};
use fairlead_api::text::quote;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha512};

use super::{descriptions, merge};
use crate::discovery;
use crate::registry::Stores;
use crate::registry::model::Model;

/// Upper-case hexadecimal digits of the SHA-512.
fn hash(json: &[u8]) -> String {
    Sha512::digest(json).iter().map(|byte| format!("{byte:02X}")).collect()
}

/// A resource, and its nature when it was defined at run time.
#[derive(Clone, Debug)]
struct Part {
    definition: Arc<Definition>,
    model: Option<Arc<dyn Model>>,
}

impl Part {
    fn served(&self) -> Served<'_> {
        let resource = &self.definition.resource;
        Served { resource, custom: self.model.as_ref().map(|model| model.published(&resource.kind)) }
    }
}

fn served(parts: &[Part]) -> Vec<Served<'_>> {
    parts.iter().map(Part::served).collect()
}

/// What a document is about.
#[derive(Clone, Debug)]
enum Subject {
    Version(GroupVersion, Vec<Part>),
    Group(String),
    Other(Other),
    /// Everything, in the older form; with what others serve.
    All(Vec<Part>, Arc<Vec<discovery::Other>>),
}

impl Subject {
    fn json(&self) -> Vec<u8> {
        match self {
            Subject::Version(version, parts) => descriptions::add(openapi::version(version, &served(parts))),
            Subject::Group(group) => openapi::group(group),
            Subject::Other(other) => openapi::other(*other),
            Subject::All(parts, others) => {
                let theirs = others.iter().filter_map(|other| other.specification.as_deref());
                merge::merge(descriptions::add(openapi::all(&served(parts))), theirs)
            }
        }
    }

    /// Whether the document is the same one. Definitions are replaced and never edited.
    fn is(&self, other: &Subject) -> bool {
        let same = |(ours, theirs): (&Part, &Part)| Arc::ptr_eq(&ours.definition, &theirs.definition);
        match (self, other) {
            (Subject::Version(_, ours), Subject::Version(_, theirs)) => {
                ours.len() == theirs.len() && ours.iter().zip(theirs).all(same)
            }
            (Subject::Group(_), Subject::Group(_)) | (Subject::Other(_), Subject::Other(_)) => true,
            _ => false,
        }
    }
}

/// The form of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Json,
    /// That of gnostic.
    Protobuf,
}

/// What many may read.
#[derive(Debug)]
pub(super) struct Document {
    subject: Subject,
    /// The hash of its JSON.
    pub(super) hash: String,
    /// Compressed, as JSON and as protobuf, when somebody has read it.
    packed: [OnceLock<Bytes>; 2],
}

impl Document {
    fn new(subject: Subject) -> Document {
        let hash = hash(&subject.json());
        Document { subject, hash, packed: Default::default() }
    }

    /// Its text, compressed with gzip, if it has been made.
    pub(super) fn made(&self, form: Form) -> Option<Bytes> {
        self.packed[form as usize].get().cloned()
    }

    /// The same, made if it has not been.
    pub(super) fn make(&self, form: Form) -> Bytes {
        let make = || {
            let json = self.subject.json();
            pack(&match (form, &self.subject) {
                (Form::Json, _) => json,
                (Form::Protobuf, Subject::All(..)) => openapi::to_protobuf(&json),
                (Form::Protobuf, _) => openapi::to_protobuf_v3(&json),
            })
        };
        self.packed[form as usize].get_or_init(make).clone()
    }
}

fn pack(plain: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let packed = encoder.write_all(plain).and_then(|()| encoder.finish());
    packed.expect("a vector takes everything").into()
}

/// What [`Document::make`] has compressed.
pub(super) fn unpack(packed: &[u8]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut plain)?;
    Ok(plain)
}

/// All documents of one moment.
#[derive(Debug)]
pub(super) struct Documents {
    /// Of which moment.
    pub(super) tables: Arc<Tables>,
    pub(super) others: Arc<Vec<discovery::Other>>,
    by_path: BTreeMap<String, Arc<Document>>,
    /// Where they are, with their hashes.
    pub(super) index: Bytes,
    pub(super) index_hash: String,
    all: OnceLock<Arc<Document>>,
    parts: Vec<Part>,
}

impl Documents {
    /// Takes over from `before` what is still true.
    pub(super) fn new(stores: &Stores, others: Arc<Vec<discovery::Other>>, before: Option<&Documents>) -> Documents {
        let tables = stores.resources().tables();
        let mut parts: Vec<Part> = tables.iter().filter_map(|definition| part(stores, definition)).collect();
        parts.sort_by(|a, b| a.definition.resource.name.cmp(&b.definition.resource.name));
        let make = |(path, subject): (String, Subject)| {
            let kept = before.and_then(|before| before.by_path.get(&path)).filter(|kept| kept.subject.is(&subject));
            (path, kept.cloned().unwrap_or_else(|| Arc::new(Document::new(subject))))
        };
        let by_path: BTreeMap<_, _> = subjects(&parts).into_iter().map(make).collect();
        let ours = by_path.iter().map(|(path, document)| (path.as_str(), url(path, &document.hash)));
        let theirs = others.iter().flat_map(|other| &other.documents);
        let places: BTreeMap<&str, String> =
            ours.chain(theirs.map(|(path, url)| (path.as_str(), url.clone()))).collect();
        let entry = |(path, url): (&&str, &String)| format!("{}:{{\"serverRelativeURL\":{}}}", quote(path), quote(url));
        let index = format!("{{\"paths\":{{{}}}}}", places.iter().map(entry).collect::<Vec<_>>().join(","));
        let index_hash = hash(index.as_bytes());
        Documents { tables, others, by_path, index: index.into(), index_hash, all: OnceLock::new(), parts }
    }

    /// As in `apis/apps/v1`.
    pub(super) fn get(&self, path: &str) -> Option<&Arc<Document>> {
        self.by_path.get(path)
    }

    /// The older document, if it has been made.
    pub(super) fn all_made(&self) -> Option<&Arc<Document>> {
        self.all.get()
    }

    /// The same, made if it has not been.
    pub(super) fn all(&self) -> &Arc<Document> {
        self.all.get_or_init(|| Arc::new(Document::new(Subject::All(self.parts.clone(), Arc::clone(&self.others)))))
    }
}

/// `None` for what is being taken away just now.
fn part(stores: &Stores, definition: &Arc<Definition>) -> Option<Part> {
    let definition = Arc::clone(definition);
    if definition.ty.is_some() {
        return Some(Part { definition, model: None });
    }
    let model = stores.custom(&definition.resource.group_resource())?;
    Some(Part { definition, model: Some(model) })
}

/// All that has a document, by its path.
fn subjects(parts: &[Part]) -> BTreeMap<String, Subject> {
    let others = [("api", Other::Api), ("apis", Other::Apis), ("version", Other::Version)];
    let mut all: BTreeMap<_, _> = others.map(|(path, other)| (path.to_owned(), Subject::Other(other))).into();
    for part in parts {
        let version = &part.definition.resource.group_version;
        let root = if version.group.is_empty() { "api" } else { "apis" };
        let subject = all.entry(format!("{root}/{version}"));
        if let Subject::Version(_, parts) = subject.or_insert_with(|| Subject::Version(version.clone(), Vec::new())) {
            parts.push(part.clone());
        }
        // As upstream, groups of custom resources have none of their own.
        if part.model.is_none() && !version.group.is_empty() {
            all.insert(format!("apis/{}", version.group), Subject::Group(version.group.to_string()));
        }
    }
    all
}

/// Where a document is; the hash lets clients keep it for ever.
pub(super) fn url(path: &str, hash: &str) -> String {
    format!("/openapi/v3/{path}?hash={hash}")
}
