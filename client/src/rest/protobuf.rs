//! Protobuf for the watches of informers.
//!
//! Only JSON can carry a field that the built-in schema lacks into a later write, and only JSON can be salvaged. So at the first
//! event that protobuf does not convey whole, the informer changes to JSON for good, and resumes before that event.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_api::protobuf::envelope::{self, WATCH_LENGTH_BYTES};
use fairlead_api::protobuf::{ManagedFields, decode_known};

use super::error::Error;

pub(super) const ACCEPT: &str = "application/vnd.kubernetes.protobuf,application/json";

/// The kinds that make up most watch events. Protobuf turns an empty list into an absent one, so it is not for kinds that
/// controllers hash or compare: `sources: []` in a StatefulSet's template would restart its pods.
const KINDS: [(&str, &str); 3] = [("", "Pod"), ("", "Node"), ("coordination.k8s.io", "Lease")];

static IS_ENABLED: LazyLock<bool> =
    LazyLock::new(|| std::env::var_os("FAIRLEAD_WATCH_JSON").is_none_or(|value| value.is_empty() || value == "0"));

/// One informer's use of protobuf.
#[derive(Debug)]
pub(super) struct Protobuf {
    kind: GroupVersionKind,
    managed_fields: ManagedFields,
    has_failed: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
#[error("the event is needed in JSON")]
pub(super) struct NeedsJson;

impl Error {
    /// Whether a watch has ended only to change to JSON. That happens once, so it needs no backoff.
    pub(crate) fn needs_json(&self) -> bool {
        matches!(self, Error::Unreadable { source, .. } if source.is::<NeedsJson>())
    }
}

impl Protobuf {
    /// `None` for a kind that is watched in JSON.
    pub(super) fn new(kind: GroupVersionKind, managed_fields: ManagedFields) -> Option<Protobuf> {
        let is_used = *IS_ENABLED && kind.version == "v1" && KINDS.contains(&(&kind.group, &kind.kind));
        is_used.then(|| Protobuf { kind, managed_fields, has_failed: AtomicBool::new(false) })
    }

    pub(super) fn is_wanted(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed)
    }

    /// The type and the object of the event in `frame`.
    pub(super) fn decode<'a>(&self, frame: &'a [u8]) -> Result<(&'a str, Object), NeedsJson> {
        let object = |(word, sealed)| match word {
            "ERROR" => Some((word, body::decode(sealed, Form::Protobuf, None, Unknown::Ignore).ok()?.object)),
            _ => Some((word, decode_known(sealed, &self.kind, self.managed_fields)?)),
        };
        envelope::read_watch_frame(frame).and_then(object).ok_or_else(|| {
            self.has_failed.store(true, Ordering::Relaxed);
            tracing::info!(kind = %self.kind, "an object has an unknown or invalid field; watching in JSON");
            NeedsJson
        })
    }
}

/// Takes the first frame off `buffer`, if it is complete.
pub(super) fn take_frame(buffer: &mut BytesMut) -> Option<BytesMut> {
    let (length, rest) = buffer.split_first_chunk()?;
    let length = rest.get(..u32::from_be_bytes(*length) as usize)?.len();
    Some(buffer.split_to(WATCH_LENGTH_BYTES + length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_templates_keep_their_empty_lists() {
        for kind in ["StatefulSet", "DaemonSet", "Deployment", "ReplicaSet"] {
            assert!(Protobuf::new(GroupVersionKind::of("apps", "v1", kind), ManagedFields::Skip).is_none());
        }
    }
}
