//! The identity of an object across clusters and API versions.

use std::fmt;

use fairlead_api::object::Object;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Names an object of any kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ObjectId {
    /// Empty for the core group.
    pub group: String,
    /// Such as `Deployment`.
    pub kind: String,
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

/// 96 bits of the SHA-256, in hexadecimal.
pub fn short_hash(text: &str) -> String {
    let digest = Sha256::digest(text);
    format!("{:024x}", digest[..12].iter().fold(0u128, |bits, byte| bits << 8 | u128::from(*byte)))
}

impl ObjectId {
    /// From its parts.
    pub fn new(group: &str, kind: &str, namespace: &str, name: &str) -> ObjectId {
        ObjectId { group: group.into(), kind: kind.into(), namespace: namespace.into(), name: name.into() }
    }

    /// That of an object.
    pub fn of(object: &Object) -> ObjectId {
        ObjectId::new(&object.kind.group, &object.kind.kind, object.namespace(), object.name())
    }

    /// The name of the object's Placement and of its Works. It is also a valid label value.
    pub fn record_name(&self) -> String {
        let ObjectId { group, kind, namespace, name } = self;
        let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
        let readable: String = format!("{kind}-{name}").chars().take(38).map(plain).collect();
        format!("{readable}-{}", short_hash(&format!("{group}/{kind}/{namespace}/{name}")))
    }

    /// The namespace of the object's Placement.
    pub fn record_namespace(&self) -> &str {
        if self.namespace.is_empty() { crate::NAMESPACE } else { &self.namespace }
    }
}

/// As kubectl prints it: `deployment/web`.
impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)
    }
}
