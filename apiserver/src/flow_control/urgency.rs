//! Which requests are paced, and which belong to a leader election.

use fairlead_api::user::User;
use fairlead_client::planted::{self, Bug};

use crate::request::Info;

const COMPONENTS: [&str; 4] =
    ["system:kube-controller-manager", "system:kube-scheduler", "cloud-controller-manager", "fairlead-federation"];

/// The longest body that is searched for [`LOCK_MARK`].
const LOCK_BYTES_MAX: u64 = 64 << 10;
/// Occurs in the annotations of client-go's lock, of its ports to other languages, and of Patroni's, in every encoding.
const LOCK_MARK: &[u8] = b"renewTime";

/// How a request is treated under overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Not paced, and takes a spare seat if its level is full.
    Election,
    /// Limited only by its level's seats.
    Prompt,
    /// Needs a permit of its level's pacer.
    Paced,
    /// An Event: paced, and rejected while its client floods.
    Dispensable,
}

impl Urgency {
    pub(crate) fn of(info: &Info, user: &User) -> Urgency {
        let is_program = || {
            COMPONENTS.contains(&user.name.as_str())
                || user.name.starts_with("system:node:")
                || user.groups.iter().any(|group| group == "system:nodes" || group == "system:serviceaccounts")
        };
        if !info.is_resource || planted::is(Bug::WritesUnpaced) {
            return Urgency::Prompt;
        }
        match (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()) {
            ("coordination.k8s.io", "leases" | "leasecandidates", _) => match &*info.verb {
                "list" | "watch" | "deletecollection" => Urgency::Prompt,
                _ => Urgency::Election,
            },
            _ if !is_program() => Urgency::Prompt,
            // A leader reads its lock before it renews it.
            _ if can_hold_lock(info) && info.verb == "get" => Urgency::Election,
            _ if super::is_read(info) => Urgency::Prompt,
            ("", "nodes", "status") => Urgency::Prompt,
            // These store nothing, and other requests wait for them.
            ("authentication.k8s.io" | "authorization.k8s.io", ..) | ("", "serviceaccounts", "token") => {
                Urgency::Prompt
            }
            ("" | "events.k8s.io", "events", _) if !info.verb.starts_with("delete") => Urgency::Dispensable,
            _ => Urgency::Paced,
        }
    }

    /// Whether the request may write a lock, so that [`Urgency::of_body`] decides.
    pub(crate) fn depends_on_body(self, info: &Info, length: Option<u64>) -> bool {
        self == Urgency::Paced
            && can_hold_lock(info)
            && !info.verb.starts_with("delete")
            && length.is_some_and(|length| length <= LOCK_BYTES_MAX)
    }

    pub(crate) fn of_body(body: &[u8]) -> Urgency {
        if body.windows(LOCK_MARK.len()).any(|window| window == LOCK_MARK) { Urgency::Election } else { Urgency::Paced }
    }
}

fn can_hold_lock(info: &Info) -> bool {
    info.group.is_empty() && matches!(info.resource.as_str(), "configmaps" | "endpoints")
}
