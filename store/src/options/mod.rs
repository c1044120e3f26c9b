//! Settings beyond [`Config`](crate::base::config::Config), by feature.

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod http;

use crate::state::{auth, fence, member};

/// Settings for [`Store::build_with`](crate::Store::build_with). The defaults are etcd's.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The continuous archive.
    pub archive: archive::Settings,
    /// Tokens and password hashes.
    pub auth: auth::Settings,
    /// Scheduled backups.
    pub backup: backup::Settings,
    /// Membership changes and the checks between members.
    pub cluster: member::Settings,
    /// Tells the way back which settings etcd needs in place of this member's.
    pub etcd_settings: Option<fence::SettingsSource>,
    /// The gateway, CORS, profiles and traces.
    pub http: http::Settings,
}

// Released programs may rely on these traits.
const _: () = {
    const fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<Options>();
};
