//! What a member reports about the settings that etcd needs in its place. The program that has read the settings works them out.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The query parameter of a GET of the fence's route with the releases of etcd to report on, separated by commas.
pub const RELEASES_PARAMETER: &str = "etcd";

/// The most releases that one request gets a report on.
pub(crate) const RELEASES_MAX: usize = 8;

/// One member's settings, for one release of etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EtcdSettings {
    /// Such as `3.5.16`.
    pub release: String,
    /// Whether `lines` are a configuration file. Otherwise each is a flag.
    pub is_file: bool,
    /// The complete settings with which etcd runs as the member does.
    pub lines: Vec<String>,
    /// The member's settings that the release does not have.
    pub left_out: Vec<String>,
    /// How etcd would run differently with the member's own flags, variables and file.
    pub differences: Vec<String>,
}

type Describe = dyn Fn(&str, u64) -> Option<EtcdSettings> + Send + Sync;

/// Works out [`EtcdSettings`].
#[derive(Clone)]
pub struct SettingsSource(pub(crate) Arc<Describe>);

impl SettingsSource {
    /// `describe` gets a release, and the most bytes that etcd's database will have. It may block, and returns `None` for a
    /// release that it does not know.
    pub fn new(describe: impl Fn(&str, u64) -> Option<EtcdSettings> + Send + Sync + 'static) -> SettingsSource {
        SettingsSource(Arc::new(describe))
    }
}

impl std::fmt::Debug for SettingsSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SettingsSource")
    }
}
