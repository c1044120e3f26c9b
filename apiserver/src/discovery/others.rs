//! What other servers serve behind this one, as they have told it.

use std::sync::Arc;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::Value;
use fairlead_sync::RwLock;

use super::order::Priority;

/// A version of a group that another server serves.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Other {
    pub(crate) group_version: GroupVersion,
    /// Where it stands among the others.
    pub(crate) priority: Priority,
    /// Its resources, as `apidiscovery.k8s.io` describes them.
    pub(crate) resources: Vec<Value>,
    /// Whether the other server has told that lately.
    pub(crate) is_current: bool,
    /// Its OpenAPI documents: path, and URL with a hash.
    pub(crate) documents: Vec<(String, String)>,
    /// Its paths and definitions in the older form.
    pub(crate) specification: Option<Arc<Value>>,
}

/// All of them. Clones share it: one writes, discovery reads.
#[derive(Clone, Debug, Default)]
pub struct Others(Arc<RwLock<Arc<Vec<Other>>>>, Option<Arc<Other>>);

impl Others {
    /// With a version that this server provides as long as no other server does.
    pub(crate) fn with_fallback(fallback: Other) -> Others {
        Others(Arc::new(RwLock::new(Arc::new(vec![fallback.clone()]))), Some(Arc::new(fallback)))
    }

    /// As it is now; the same `Arc` as long as nothing changes.
    pub(crate) fn now(&self) -> Arc<Vec<Other>> {
        Arc::clone(&self.0.read())
    }

    /// Replaces all.
    pub(crate) fn set(&self, mut others: Vec<Other>) {
        if let Some(fallback) = self.1.as_deref()
            && others.iter().all(|other| other.group_version != fallback.group_version)
        {
            others.push(fallback.clone());
        }
        if *self.now() != others {
            *self.0.write() = Arc::new(others);
        }
    }
}
