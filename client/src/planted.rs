//! Bugs of the control plane that tests switch on, one at a time, to show that `fairlead chaos` finds them.
//!
//! They exist only in builds with the feature `planted`, which no release has: without it [`is`] is a constant `false`. The
//! store has its own list and its own variable.

macro_rules! bugs {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A planted bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Bug {
            $($(#[$doc])* $variant,)*
        }

        impl Bug {
            /// All of them.
            pub const ALL: &[Bug] = &[$(Bug::$variant),*];

            /// The value of [`ENVIRONMENT`] that switches it on.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Bug::$variant => $name,)*
                }
            }
        }
    };
}

bugs! {
    /// M-05: the apiserver's cache misses some deletions.
    CacheDropsDelete = "cache-drops-delete",
    /// M-08: a leader extends its term although the renewal failed.
    FailedRenewalIgnored = "failed-renewal-ignored",
    /// M-09: a write that got no response is sent again.
    UnknownWriteRetried = "unknown-write-retried",
    /// M-10: an informer's first list may come from a stale cache.
    FirstListStale = "first-list-stale",
    /// M-14: a controller does not wait for its own writes to reach its caches.
    OwnWritesIgnored = "own-writes-ignored",
    /// M-15: a controller deletes by name alone.
    DeleteWithoutUid = "delete-without-uid",
    /// M-16: the scheduler takes a binding with an unknown outcome as failed.
    BindNotRechecked = "bind-not-rechecked",
    /// M-20: a restarted node agent keeps the containers of pods that were deleted meanwhile.
    AgentKeepsOrphans = "agent-keeps-orphans",
    /// A controller waits only a second for its own writes.
    OwnWritesWaitExpires = "own-writes-wait-expires",
    /// A new leader's workers start before its caches are filled.
    ActsBeforeSync = "acts-before-sync",
    /// The apiserver does not check a leader's epoch.
    EpochIgnored = "epoch-ignored",
    /// A leader that stops releases its Lease without waiting for writes in flight.
    ReleaseBeforeDrain = "release-before-drain",
    /// An informer reports a new object under an old name as an update.
    NewUidAsUpdate = "new-uid-as-update",
    /// The garbage collector takes an owner that is not in its cache as gone.
    OwnerJudgedByCache = "owner-judged-by-cache",
    /// The scheduler forgets an assumed pod a second after binding it.
    AssumedPodExpires = "assumed-pod-expires",
    /// A restarted node agent kills containers before it has listed its pods.
    AgentKillsBeforeList = "agent-kills-before-list",
    /// A CronJob's Jobs get random names.
    JobNameByChance = "job-name-by-chance",
    /// After a crash the change journal reports no gap for the entries that it lost.
    JournalHidesCrash = "journal-hides-crash",
    /// The apiserver executes any number of the controllers' writes at once.
    WritesUnpaced = "writes-unpaced",
    /// A leader allows an early takeover, but sends writes that an apiserver without fencing accepts: two leaders act.
    FenceNotRequired = "fence-not-required",
    /// A Lease is taken early from a holder that does not allow it.
    TakeoverWithoutConsent = "takeover-without-consent",
    /// A candidate takes a marked Lease without giving its holder time to renew.
    TakeoverWithoutGrace = "takeover-without-grace",
    /// The apiserver does not mark the Lease of a leader that has disconnected.
    DisconnectUnmarked = "disconnect-unmarked",
    /// A candidate only polls its Lease.
    LeaseEventsIgnored = "lease-events-ignored",
    /// A leader does not renew early when its connection is cut or its Lease is marked.
    MarkUnanswered = "mark-unanswered",
    /// Clients stay on a connection that only fails, an apiserver without a store keeps them, and a stuck leader keeps its Lease.
    StayOnFailingConnection = "stay-on-failing-connection",
    /// A watch fails with 500 at a revision that it cannot deliver, and clients resume there for ever.
    WatchFailsOnReplacedRevision = "watch-fails-on-replaced-revision",
    /// A cache that cannot follow the store keeps its watches open, and sends bookmarks.
    CacheOutlivesStore = "cache-outlives-store",
}

/// The environment variable that names the bug of a process.
pub const ENVIRONMENT: &str = "FAIRLEAD_PLANTED_PLANE";

/// Whether this build has the bugs.
pub const AVAILABLE: bool = cfg!(feature = "planted");

static SELECTED: std::sync::OnceLock<Bug> = std::sync::OnceLock::new();

#[cfg(test)]
thread_local! {
    static OF_THREAD: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `work` with `bug` switched on for this thread alone.
#[cfg(test)]
pub(crate) fn with<T>(bug: Option<Bug>, work: impl FnOnce() -> T) -> T {
    let before = OF_THREAD.replace(bug);
    let result = work();
    OF_THREAD.set(before);
    result
}

/// Whether this bug is switched on.
#[inline]
pub fn is(bug: Bug) -> bool {
    #[cfg(test)]
    if OF_THREAD.get() == Some(bug) {
        return true;
    }
    AVAILABLE && SELECTED.get() == Some(&bug)
}

/// [`ENVIRONMENT`] names no bug.
#[derive(Debug, thiserror::Error)]
#[error("unknown planted bug {0:?}; known bugs are {names:?}", names = Bug::ALL.iter().map(|bug| bug.name()).collect::<Vec<_>>())]
pub struct Unknown(String);

impl std::str::FromStr for Bug {
    type Err = Unknown;

    fn from_str(name: &str) -> Result<Bug, Unknown> {
        Bug::ALL.iter().copied().find(|bug| bug.name() == name).ok_or_else(|| Unknown(name.to_owned()))
    }
}

/// Switches on the bug that the environment names, for the rest of the process. A build without the bugs does not read it.
///
/// # Errors
/// If there is no bug of that name.
pub fn from_environment() -> Result<Option<Bug>, Unknown> {
    let Some(name) = AVAILABLE.then(|| std::env::var_os(ENVIRONMENT)).flatten() else { return Ok(None) };
    let bug = name.to_string_lossy().parse()?;
    Ok(Some(*SELECTED.get_or_init(|| bug)))
}
