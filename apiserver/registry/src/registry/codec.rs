//! How a resource's objects lie in the store, and what is read off them without decoding.
//!
//! JSON in the storage version is served as it lies there, with its resourceVersion spliced in. What others have written,
//! protobuf or another version, is decoded, defaulted and encoded as ours would be; so are custom resources whose schema has
//! changed since. Custom resources that a webhook converts stay in the version in which they were written.
//! Does not: decrypt, but says who does.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value, forget_empty};
use fairlead_api::protobuf::envelope;
use fairlead_api::resource_version::ResourceVersion;
use fairlead_api::schema::TypeId;
use fairlead_api::splice::{Outline, Seams};
use fairlead_api::status::Status;
use fairlead_api::time::{Instant, Precision};

use super::model::Model;
use crate::storage::{self, Attributes, BoxError, Meter, Revision, Seal};

/// Levels of JSON that lists, tables, events and reviews put around an object.
const LEVELS_AROUND_MAX: usize = 8;

/// Reads and writes what is stored of one resource.
#[derive(Clone, Debug)]
pub(crate) struct Codec {
    model: Arc<dyn Model>,
    /// In the storage version.
    kind: GroupVersionKind,
    ty: Option<TypeId>,
    /// What an object begins with that was encoded here.
    head: Box<str>,
    /// Labels of the fields that selectors look at, to share.
    labels: Arc<[Arc<str>]>,
    /// What they are sealed with in the store.
    seal: Option<Arc<dyn Seal>>,
    meter: Option<Arc<Meter>>,
}

impl Codec {
    /// For objects of this kind; `ty` is that of built-in ones.
    pub(crate) fn new(model: Arc<dyn Model>, kind: GroupVersionKind, ty: Option<TypeId>) -> Codec {
        let version = kind.group_version();
        let head = match ty {
            Some(_) => format!("{{\"kind\":\"{}\",\"apiVersion\":\"{version}\",", kind.kind),
            None => format!("{{\"apiVersion\":\"{version}\",\"kind\":\"{}\",", kind.kind),
        };
        let labels = model.attributes().iter().map(|attribute| attribute.label.into()).collect();
        Codec { model, kind, ty, head: head.into(), labels, seal: None, meter: None }
    }

    /// The same for objects that are sealed.
    pub(crate) fn sealed(self, seal: Option<Arc<dyn Seal>>) -> Codec {
        Codec { seal, ..self }
    }

    /// The same with the resource's metrics.
    pub(crate) fn metered(self, meter: Option<Meter>) -> Codec {
        Codec { meter: meter.map(Arc::new), ..self }
    }

    /// An object as it is stored: without its resourceVersion. It is left as it would be read back.
    pub(crate) fn encode(&self, object: &mut Object) -> Bytes {
        self.normalize(object);
        json::encode(object, self.ty).into()
    }

    fn normalize(&self, object: &mut Object) {
        let metadata = object.metadata_mut();
        metadata.remove("resourceVersion");
        metadata.remove("selfLink");
        self.forget_empty(object);
    }

    /// The same of what a client has written.
    ///
    /// # Errors
    /// That it could not be read again, which would fail every list of the resource. Owners of fields, defaults and webhooks
    /// can make an object deeper than the body that it came in.
    pub(crate) fn encode_checked(&self, object: &mut Object) -> Result<Bytes, Status> {
        self.normalize(object);
        let depth_max = json::DEPTH_MAX - LEVELS_AROUND_MAX;
        let json = Bytes::from(match self.ty.map(|ty| json::encode_checked(object, ty)) {
            Some(Ok(json)) => json,
            Some(Err(error)) => return Err(Status::bad_request(format!("the object could not be read back: {error}"))),
            None => json::encode(object, None),
        });
        // Most objects have fewer brackets than that in all.
        // Summed in bytes, which the compiler can vectorize.
        let brackets = |chunk: &[u8]| chunk.iter().map(|byte| u8::from(matches!(byte, b'{' | b'['))).sum::<u8>();
        let may_be_deep = json.chunks(128).map(|chunk| usize::from(brackets(chunk))).sum::<usize>() > depth_max;
        let wrapped = || [&[b'['; LEVELS_AROUND_MAX][..], &json, &[b']'; LEVELS_AROUND_MAX]].concat();
        if may_be_deep && json::validate(&wrapped()).is_err() {
            return Err(Status::bad_request(format!(
                "the object, with its managedFields, is nested deeper than {depth_max} levels"
            )));
        }
        Ok(json)
    }

    /// Takes out of an object what [`Codec::encode`] would not write, so that it compares equal to what is read back.
    pub(crate) fn forget_empty(&self, object: &mut Object) {
        if let Some(ty) = self.ty {
            forget_empty(ty, &mut object.fields);
        }
    }

    /// The type of built-in objects.
    pub(crate) fn ty(&self) -> Option<TypeId> {
        self.ty
    }

    /// What an object begins with that was encoded here: kind and version, with the comma behind them.
    pub(crate) fn head(&self) -> &str {
        &self.head
    }

    /// An object of JSON that was encoded here; in the storage version, unless a webhook has still to convert it.
    ///
    /// # Errors
    /// That it is none.
    pub(crate) fn decode(&self, json: &[u8]) -> Result<Object, body::Error> {
        let decoded = match self.ty {
            Some(ty) => json::decode_shared(ty, json)?,
            None => json::decode_free(json, Unknown::Ignore)?,
        };
        let mut fields = decoded.fields;
        let version = fields.remove("apiVersion");
        fields.remove("kind");
        let version = version.as_ref().and_then(Value::as_str).filter(|_| self.model.converter().is_some());
        let version = version.and_then(|version| GroupVersion::parse(version).ok());
        let kind = version.map_or_else(|| self.kind.clone(), |version| version.kind(self.kind.kind.clone()));
        Ok(Object { kind, fields })
    }

    /// The valid values of a built-in object that [`Codec::decode`] rejects, with defaults for the others.
    pub(crate) fn salvage(&self, json: &[u8]) -> Option<Object> {
        let mut object = self.ty.and_then(|_| json::salvage(json, &self.kind))?;
        self.model.strategy().default(&mut object);
        Some(object)
    }

    /// A stored object in the version to which a webhook has converted it.
    pub(super) fn converted(&self, stored: &storage::Object, converted: &Object) -> Arc<storage::Object> {
        let encoded = Bytes::copy_from_slice(&json::encode(converted, None));
        let json = String::from_utf8_lossy(&encoded);
        let attributes = self.attributes_of(&json, Outline::read(&json, self.model.attributes()));
        let (key, memo) = (stored.key.clone(), storage::Memo::default());
        Arc::new(storage::Object { key, encoded, attributes, memo, ..*stored })
    }

    /// The JSON of a stored object, and whether it was stored in another version.
    fn json<'s>(&self, stored: &'s [u8]) -> Result<(Cow<'s, str>, bool), BoxError> {
        if stored.starts_with(self.head.as_bytes()) {
            let revised = match self.ty {
                Some(_) => json::validate(stored).map(|()| None)?,
                None => {
                    let mut object = self.decode(stored)?;
                    self.model.revise(&mut object).then_some(object)
                }
            };
            let json = match revised {
                Some(revised) => Cow::Owned(String::from_utf8(json::encode(&revised, None))?),
                None => Cow::Borrowed(std::str::from_utf8(stored)?),
            };
            return Ok((json, false));
        }
        let form = if stored.starts_with(envelope::MAGIC) { Form::Protobuf } else { Form::Json };
        let mut object = body::decode(stored, form, Some(&self.kind), Unknown::Ignore)?.object;
        self.model.revise(&mut object);
        let has_other_version = object.kind != self.kind;
        // With a webhook, it is converted when somebody wants it.
        if self.model.converter().is_none() {
            object = self.model.convert(object, &self.kind.group_version())?;
            self.model.strategy().default(&mut object);
        }
        Ok((Cow::Owned(String::from_utf8(json::encode(&object, self.ty))?), has_other_version))
    }

    fn attributes_of(&self, json: &str, outline: Outline<'_>) -> Attributes {
        let header = outline.header;
        let mut labels: Vec<(Box<str>, Box<str>)> =
            header.labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        labels.sort();
        let fields = self.labels.iter().zip(outline.attributes);
        let fields = fields.map(|(label, value)| (Arc::clone(label), value.into()));
        Attributes {
            namespace: (!header.namespace.is_empty()).then(|| header.namespace.into()),
            name: header.name.into(),
            uid: (!header.uid.is_empty()).then(|| header.uid.into()),
            labels: labels.into(),
            fields: fields.chain(self.model.selectable(json)).collect(),
            has_other_version: false,
        }
    }
}

/// Rejects a change to an object that cannot be decoded, because the write would drop its invalid values.
pub(super) fn check_decoded(stored: &Object) -> Result<(), Status> {
    let Some(error) = stored.decode_error() else { return Ok(()) };
    let (kind, name) = (&stored.kind.kind, stored.name());
    Err(Status::internal(&format!("the stored {kind} {name} cannot be decoded, and can only be deleted: {error}")))
}

/// With its resourceVersion, unless it has none: what was not really written has no revision.
fn spliced(json: &str, seams: Option<&Seams>, revision: Revision) -> Result<Bytes, BoxError> {
    let seams = seams.ok_or("the object has no metadata")?;
    let Some(version) = ResourceVersion::new(revision.get()) else { return Ok(json.to_owned().into()) };
    let mut out = Vec::new();
    seams.write(&mut out, json, version, true);
    Ok(out.into())
}

/// An object with another resourceVersion, and nothing else changed.
pub(super) fn at_revision(object: &storage::Object, revision: Revision) -> Result<Arc<storage::Object>, Status> {
    let json = String::from_utf8_lossy(&object.encoded);
    let encoded = spliced(&json, Seams::find(&json).as_ref(), revision);
    let encoded = encoded.map_err(|error| Status::internal(&error.to_string()))?;
    let (key, attributes, memo) = (object.key.clone(), object.attributes.clone(), storage::Memo::default());
    Ok(Arc::new(storage::Object { key, revision, encoded, attributes, seal: object.seal, memo }))
}

impl storage::Codec for Codec {
    fn attributes(&self, stored: &[u8]) -> Result<Attributes, BoxError> {
        let (json, has_other_version) = self.json(stored)?;
        Ok(Attributes { has_other_version, ..self.attributes_of(&json, Outline::read(&json, self.model.attributes())) })
    }

    fn splice(&self, object: &Bytes, revision: Revision) -> Result<Bytes, BoxError> {
        let (json, _) = self.json(object)?;
        spliced(&json, Seams::find(&json).as_ref(), revision)
    }

    fn read(&self, stored: &Bytes, revision: Revision) -> Result<(Bytes, Attributes), BoxError> {
        let (json, has_other_version) = self.json(stored)?;
        let attributes = |outline| Attributes { has_other_version, ..self.attributes_of(&json, outline) };
        let outline = Outline::read(&json, self.model.attributes());
        // Releases up to 0.2.0 stored a deletionTimestamp beyond the year 9999 for a huge grace period.
        let deleted = &outline.header.deletion_timestamp;
        if !deleted.is_empty()
            && Instant::parse(deleted, Precision::Seconds).is_err()
            && let Some(mut repaired) = self.salvage(json.as_bytes()).filter(|object| object.decode_error().is_none())
        {
            return Ok((self.splice(&self.encode(&mut repaired), revision)?, attributes(outline)));
        }
        Ok((spliced(&json, outline.seams.as_ref(), revision)?, attributes(outline)))
    }

    fn surely_differs(&self, value: &[u8], current: &[u8]) -> bool {
        // Splicing our own encoding of a built-in object only inserts bytes at one place.
        let common = value.iter().zip(current).take_while(|(one, other)| one == other).count();
        self.ty.is_some() && value.starts_with(self.head.as_bytes()) && !current.ends_with(&value[common..])
    }

    fn seal(&self) -> Option<&dyn Seal> {
        self.seal.as_deref()
    }

    fn meter(&self) -> Option<&Meter> {
        self.meter.as_deref()
    }
}
