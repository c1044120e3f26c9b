//! The names of faults, and who may suffer from each.

use fairlead_chaos_tests::fault::{NAMES, Spec};
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::{BAD_OBJECT, Impact};
use fairlead_plane_proxy::{Action, Failure};

use crate::Fault;

/// The faults of the control plane, by their ids.
pub const FAULTS: &[(&str, &str)] = &[
    ("F-07", "an apiserver is starved of CPU"),
    ("F-100", "behind haproxy, a part dies, hangs, is cut off or only fails; or a bad object is stored and deleted"),
    ("F-80", "an apiserver's cache is frozen, and still serves"),
    ("F-81", "a client is moved to another apiserver"),
    ("F-82", "watch events are withheld, delayed or lost, or a watch is cut or falls silent"),
    ("F-83", "410, 429, 500, 503, \"too large resource version\", or a timeout after the write took effect"),
    ("F-84", "bookmarks, or the end of the initial events, are withheld"),
    ("F-85", "an undecodable object or an error in the middle of a watch"),
    ("F-86", "watchers that never read"),
    ("F-87", "a field of a stored object is flipped"),
    ("F-88", "every second update is a conflict"),
    ("F-89", "an admission webhook times out"),
    ("F-90", "a leader's Lease updates fail or hang, or it is paused, killed or cut off with writes in flight"),
    ("F-91", "a node is cut off from the apiservers, and its pods run on"),
    ("F-92", "a Node is deleted and added again under its name"),
    ("F-93", "all nodes are cut off at once"),
    ("F-94", "a container runtime hangs"),
    ("F-95", "pods are force-deleted while their node is unreachable"),
    ("F-96", "the process of a container is killed"),
    ("F-97", "a controller offers twice the writes that the control plane can complete"),
    ("F-98", "a conversion webhook fails, or a CRD gets another storage version"),
];

fn action_name(action: Action) -> &'static str {
    match action {
        Action::Fail(Failure::Gone) => "respond-410",
        Action::Fail(Failure::Conflict) => "respond-409",
        Action::Fail(Failure::TooLargeResourceVersion) => "respond-version-too-large",
        Action::Fail(Failure::TooManyRequests { .. }) => "respond-429",
        Action::Fail(Failure::Internal) => "respond-500",
        Action::Fail(Failure::Unavailable) => "respond-503",
        Action::Hang => "hang-requests",
        Action::Delay(_) => "delay-requests",
        Action::Hold => "hold-requests",
        Action::TimeoutAfterEffect => "timeout-after-effect",
        Action::ResetAfterEffect => "reset-after-effect",
        Action::HangAfterEffect => "hang-after-effect",
        Action::StaleCache { .. } => "stale-cache",
        Action::Partition => "partition",
        Action::DropEvents => "drop-events",
        Action::WithholdEvents => "withhold-events",
        Action::DelayEvents(_) => "delay-events",
        Action::DuplicateEvents => "duplicate-events",
        Action::ReorderEvents => "reorder-events",
        Action::CorruptEvents => "corrupt-events",
        Action::ErrorEvent(_) => "error-event",
        Action::DropBookmarks => "drop-bookmarks",
        Action::WithholdInitialEventsEnd => "withhold-initial-events-end",
        Action::HalfOpenWatch => "half-open-watch",
        Action::CloseWatch => "close-watch",
    }
}

impl Fault {
    /// Its name in the history.
    pub fn name(&self) -> String {
        let name = match self {
            Fault::Proxy(rule) if rule.is_unfenced() => "unfenced-apiserver",
            Fault::Proxy(rule) => action_name(rule.action),
            Fault::ProxyLosing(_) => "lose-events",
            Fault::StaleCache(_) => "stale-cache",
            Fault::Move(apiserver) => return format!("move-to-{apiserver}"),
            Fault::TouchReplicaSet => "touch-replicaset",
            Fault::Kill => "kill",
            Fault::KillContainer => "kill-container",
            Fault::Terminate => "terminate",
            Fault::Pause => "pause",
            Fault::Overload { .. } => "overload",
            Fault::Throttle => "throttle",
            Fault::ClockJump(_) => "clock-jump",
            Fault::FreezeCache => "freeze-cache",
            Fault::StalledWatchers(_) => "stalled-watchers",
            Fault::SilentWebhook => "silent-webhook",
            Fault::FailConversion => "fail-conversion",
            Fault::ChangeStorageVersion => "change-storage-version",
            Fault::Matrix(cell) => return cell.to_string(),
            Fault::BadObject => BAD_OBJECT,
            Fault::StoreDelay(_) => "store-delay",
            Fault::EventWatchers(_) => "event-watchers",
            Fault::FlipOwner => "flip-owner",
            Fault::DeleteNode => "delete-node",
            Fault::ForceDeletePods => "force-delete-pods",
            Fault::ChangeStaticPod => "change-static-pod",
            Fault::HangRuntime => "hang-runtime",
            Fault::Restore(_) => "restore",
            Fault::Store(_, spec) => {
                let known = NAMES.iter().find(|(id, _)| *id == spec.id());
                return format!("store: {}", known.map_or(spec.id(), |(_, name)| name));
            }
        };
        name.to_owned()
    }

    /// Who may suffer from it.
    pub(crate) fn impact(&self) -> Impact {
        match self {
            Fault::Store(Role::Follower(_), Spec::Pause | Spec::Kill) => Impact::Targets,
            Fault::Store(..) | Fault::Restore(_) | Fault::SilentWebhook => Impact::Cluster,
            Fault::StoreDelay(_) | Fault::EventWatchers(_) => Impact::Cluster,
            // Any client may have a connection to the part that fails.
            Fault::Matrix(_) | Fault::BadObject => Impact::Cluster,
            _ => Impact::Targets,
        }
    }
}
