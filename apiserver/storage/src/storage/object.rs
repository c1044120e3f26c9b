//! An object as storage hands it out, and the door through which storage learns about objects without knowing any kind.
//!
//! What lies in the store lacks the resourceVersion; what is handed out has it. It is put in once per revision, and whoever
//! sends the object shares those bytes.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;

use super::error::{BoxError, Undecodable};
use super::{Key, Meter, Revision};

/// What selectors and preconditions look at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `metadata.namespace`; `None` for cluster-scoped objects.
    pub namespace: Option<Box<str>>,
    /// `metadata.name`.
    pub name: Box<str>,
    /// `metadata.uid`.
    pub uid: Option<Box<str>>,
    /// `metadata.labels`, sorted by key.
    pub labels: Box<[(Box<str>, Box<str>)]>,
    /// Fields that the kind's field selectors know, beside name and namespace.
    pub fields: Box<[(Arc<str>, Box<str>)]>,
    /// Whether the store has it in another version than a write would give it.
    pub has_other_version: bool,
}

impl Attributes {
    pub(crate) fn node_name(&self) -> Option<&str> {
        let (_, node) = self.fields.iter().find(|(label, _)| &**label == "spec.nodeName")?;
        (!node.is_empty()).then_some(node)
    }
}

/// What storage has to know about the objects of one resource. Implementations are pure and cheap: they run for each change
/// on the path of the resource's one watch.
pub trait Codec: fmt::Debug + Send + Sync {
    /// What selectors look at, from an object as it is stored.
    ///
    /// # Errors
    /// That it cannot be decoded.
    fn attributes(&self, stored: &[u8]) -> Result<Attributes, BoxError>;

    /// The object with its resourceVersion, in the form that storage hands out; from a stored object, or from one that already
    /// has another resourceVersion. Two stored objects that mean the same give the same bytes for the same revision.
    ///
    /// # Errors
    /// That it cannot be decoded.
    fn splice(&self, object: &Bytes, revision: Revision) -> Result<Bytes, BoxError>;

    /// Both, of an object as it is stored, for those who can do it in one go.
    ///
    /// # Errors
    /// That it cannot be decoded.
    fn read(&self, stored: &Bytes, revision: Revision) -> Result<(Bytes, Attributes), BoxError> {
        Ok((self.splice(stored, revision)?, self.attributes(stored)?))
    }

    /// Whether `value`, which has no resourceVersion, is certain to differ from `current`, which is in the form that storage hands
    /// out. A cheap test before [`Codec::splice`] decides; it may always say no.
    fn surely_differs(&self, _value: &[u8], _current: &[u8]) -> bool {
        false
    }

    /// What seals them before they lie in the store; the other methods see them opened. `None` for plain text.
    fn seal(&self) -> Option<&dyn Seal> {
        None
    }

    /// Where the resource's metrics are recorded, if anywhere.
    fn meter(&self) -> Option<&Meter> {
        None
    }
}

/// Seals objects, each for its place in the store, and opens them again.
#[async_trait]
pub trait Seal: fmt::Debug + Send + Sync {
    /// An object as the codec knows it, and what it was sealed with.
    ///
    /// # Errors
    /// That no key opens it.
    fn open(&self, key: &Key, stored: &Bytes) -> Result<(Bytes, SealId), BoxError>;

    /// An object as it is to lie in the store.
    ///
    /// # Errors
    /// That there is no key to seal it with.
    fn close(&self, key: &Key, plain: Bytes) -> Result<Bytes, BoxError>;

    /// Returns when there is a key to seal with, or when that has taken too long.
    async fn ready(&self) {}

    /// Whether somebody else has to be asked for the key of an object.
    fn is_locked(&self, stored: &Bytes) -> bool {
        let _ = stored;
        false
    }

    /// Asks for the keys of these, which can be opened then, if they are had.
    async fn unlock(&self, stored: &[Bytes]) {
        let _ = stored;
    }

    /// Checks that the key management services respond now, and forgets their earlier failures.
    ///
    /// # Errors
    /// That one is unhealthy, so that a failure to open an object says nothing about the object.
    async fn check_providers(&self) -> Result<(), BoxError> {
        Ok(())
    }

    /// What objects are sealed with now.
    fn current(&self) -> SealId;

    /// Tells each time that other keys are in force.
    fn changes(&self) -> watch::Receiver<()>;
}

/// Tells one key from another; two that differ are the same with a chance that does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SealId(u64);

impl SealId {
    /// No key: plain text.
    pub const PLAIN: SealId = SealId(0);

    /// The key with this digest.
    #[must_use]
    pub const fn of(digest: u64) -> SealId {
        SealId(digest)
    }
}

/// Stored bytes where nothing is sealed.
pub(super) fn plain(stored: &Bytes) -> Result<(Bytes, SealId), BoxError> {
    match stored.starts_with(super::encryption::PREFIX) {
        false => Ok((stored.clone(), SealId::PLAIN)),
        // Upstream's words.
        true => Err("identity transformer tried to read encrypted data".into()),
    }
}

/// Which objects a list or a watch is about, within its scope.
pub trait Predicate: fmt::Debug + Send + Sync {
    /// Whether it selects this one.
    fn matches(&self, attributes: &Attributes) -> bool;

    /// The `spec.nodeName` that every selected object has, if it requires one.
    fn node_name(&self) -> Option<&str> {
        None
    }

    /// Whether it selects all.
    fn is_everything(&self) -> bool {
        false
    }
}

/// Selects all objects.
#[derive(Clone, Copy, Debug, Default)]
pub struct Everything;

impl Predicate for Everything {
    fn matches(&self, _: &Attributes) -> bool {
        true
    }

    fn is_everything(&self) -> bool {
        true
    }
}

/// An object at a revision.
#[derive(Debug, PartialEq, Eq)]
pub struct Object {
    /// Where it lies.
    pub key: Key,
    /// Its resourceVersion: when it was last changed, or when it was deleted.
    pub revision: Revision,
    /// The whole object, resourceVersion included.
    pub encoded: Bytes,
    /// What selectors look at.
    pub attributes: Attributes,
    /// What it is sealed with in the store.
    pub seal: SealId,
    /// What its readers have made of it.
    pub memo: Memo,
}

/// A place at an object where its readers keep what they have made of it, so that they make it once.
#[derive(Default)]
pub struct Memo(OnceLock<Box<dyn Any + Send + Sync>>);

impl Memo {
    /// What is kept; there is one type of it.
    ///
    /// # Panics
    /// When it was asked for as another type before.
    pub fn of<T: Any + Default + Send + Sync>(&self) -> &T {
        self.0.get_or_init(|| Box::<T>::default()).downcast_ref().expect("readers agree on one type")
    }
}

impl fmt::Debug for Memo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memo")
    }
}

/// It follows from the object, so equal objects are equal with it or without.
impl PartialEq for Memo {
    fn eq(&self, _: &Memo) -> bool {
        true
    }
}

impl Eq for Memo {}

impl Object {
    /// Reads what the store has.
    ///
    /// # Errors
    /// [`Undecodable`] with the codec's words, or the seal's.
    pub fn read(codec: &dyn Codec, record: &Record) -> Result<Object, Undecodable> {
        let Record { key, revision, value } = record;
        let opened = codec.seal().map_or_else(|| plain(value), |seal| seal.open(key, value));
        match opened {
            Ok((value, seal)) => Object::opened(codec, Record { key: key.clone(), revision: *revision, value }, seal)
                .inspect_err(|_| codec.meter().into_iter().for_each(Meter::decode_failed)),
            Err(source) => Err(Undecodable { key: key.clone(), revision: *revision, source }),
        }
    }

    /// What was written just now, from the bytes that the codec has made.
    ///
    /// # Errors
    /// [`Undecodable`] with the codec's words.
    pub fn written(codec: &dyn Codec, record: Record) -> Result<Object, Undecodable> {
        Object::opened(codec, record, codec.seal().map_or(SealId::PLAIN, Seal::current))
    }

    fn opened(codec: &dyn Codec, record: Record, seal: SealId) -> Result<Object, Undecodable> {
        let Record { key, revision, value } = record;
        match codec.read(&value, revision) {
            Ok((encoded, attributes)) => Ok(Object { key, revision, encoded, attributes, seal, memo: Memo::default() }),
            Err(source) => Err(Undecodable { key, revision, source }),
        }
    }

    /// The same object with a later resourceVersion: that of its deletion, or of the change with which it left a selection.
    ///
    /// # Errors
    /// [`Undecodable`] with the codec's words.
    pub fn at(&self, codec: &dyn Codec, revision: Revision) -> Result<Object, Undecodable> {
        let key = self.key.clone();
        match codec.splice(&self.encoded, revision) {
            Ok(encoded) => {
                let (attributes, seal, memo) = (self.attributes.clone(), self.seal, Memo::default());
                Ok(Object { key, revision, encoded, attributes, seal, memo })
            }
            Err(source) => Err(Undecodable { key, revision, source }),
        }
    }

    /// About how much memory it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let labels = self.attributes.labels.iter().map(|(key, value)| key.len() + value.len());
        let fields = self.attributes.fields.iter().map(|(_, value)| value.len());
        self.key.as_str().len()
            + self.encoded.len()
            + labels.sum::<usize>()
            + fields.sum::<usize>()
            + size_of::<Object>()
    }
}

/// A key and its value as they lie in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Key,
    /// When it was last changed.
    pub revision: Revision,
    /// The stored object, without resourceVersion, and sealed if its resource is.
    pub value: Bytes,
}
