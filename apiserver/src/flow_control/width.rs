//! How many seats a request takes: lists by what they hold in memory, all else one.
//!
//! Does not: charge writes for the watchers that they wake.
//! Source: apiserver `pkg/util/flowcontrol/request/list_work_estimator.go`.

use std::fmt;

use crate::request::{Info, is_set, parameter};

/// Bytes of an answer that one seat stands for.
const BYTES_PER_SEAT: u64 = 100_000;
/// What a list out of the cache holds at once, however long it is: it is written as it is made.
const CACHED_BYTES_MAX: u64 = 1_000_000;
/// Seats of the widest list.
const SEATS_MAX: u32 = 100;

/// How much is stored of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    /// Objects.
    pub objects: u64,
    /// Bytes of all of them.
    pub bytes: u64,
}

/// Knows how much is stored.
pub(crate) trait Sizes: fmt::Debug + Send + Sync {
    /// Of the resource that a request is about; `None` if nobody has asked for it yet.
    fn stored(&self, info: &Info) -> Option<Stored>;
}

/// The seats of a request.
pub(super) fn seats(info: &Info, sizes: &dyn Sizes) -> u32 {
    let version = || parameter(&info.query, "resourceVersion").unwrap_or_default();
    let lists = match info.verb.as_ref() {
        "list" => true,
        // A watch that begins with all there is.
        "watch" => is_set(&info.query, "sendInitialEvents") || matches!(version().as_str(), "" | "0"),
        _ => false,
    };
    let Some(stored) = lists.then(|| sizes.stored(info)).flatten().filter(|stored| stored.objects > 0) else {
        return 1;
    };
    let limit = parameter(&info.query, "limit").and_then(|limit| limit.parse().ok()).filter(|limit| *limit > 0);
    let objects = match info.name.is_empty() {
        true => limit.unwrap_or(u64::MAX).min(stored.objects),
        false => 1,
    };
    let bytes = objects.saturating_mul(stored.bytes / stored.objects);
    let is_from_store = info.verb == "list" && is_from_store(info);
    let held = if is_from_store { bytes } else { bytes.min(CACHED_BYTES_MAX) };
    u32::try_from(held.div_ceil(BYTES_PER_SEAT)).unwrap_or(SEATS_MAX).clamp(1, SEATS_MAX)
}

/// Whether a list is read at a revision of its own, which the cache does not hold.
fn is_from_store(info: &Info) -> bool {
    let has = |name| parameter(&info.query, name).is_some_and(|value| !value.is_empty());
    has("continue") || parameter(&info.query, "resourceVersionMatch").as_deref() == Some("Exact")
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[derive(Debug)]
    struct Pods;

    impl Sizes for Pods {
        fn stored(&self, info: &Info) -> Option<Stored> {
            (info.resource == "pods").then_some(Stored { objects: 10_000, bytes: 30_000_000 })
        }
    }

    #[test]
    fn lists_are_as_wide_as_what_they_hold() {
        for (url, expected) in [
            ("/api/v1/pods", 10),
            ("/api/v1/pods?limit=100", 3),
            ("/api/v1/pods?limit=5000&continue=x", 100),
            ("/api/v1/pods?resourceVersion=5&resourceVersionMatch=Exact&limit=500", 15),
            ("/api/v1/pods?fieldSelector=metadata.name%3Da", 1),
            ("/api/v1/pods?watch=1", 10),
            ("/api/v1/pods?watch=1&resourceVersion=7", 1),
            ("/api/v1/pods?watch=1&resourceVersion=7&sendInitialEvents=true", 10),
            ("/api/v1/nodes", 1),
            ("/api/v1/namespaces/a/pods/b", 1),
        ] {
            let (path, query) = url.split_once('?').unwrap_or((url, ""));
            assert_eq!(seats(&Info::read(&Method::GET, path, query).unwrap(), &Pods), expected, "{url}");
        }
    }
}
