//! Discovery is not implemented. Ignoring it would have each member found a cluster of its own, so a first start that
//! relies on it is rejected. Source: etcd `server/etcdmain/config.go`, etcd-io/etcd#5554.

use fairlead_store::config::Invalid;

use super::settings::Settings;

/// The flags that turn discovery on. The other `discovery-*` flags only tune it; etcd's sample config file sets one.
const SELECTORS: [&str; 5] =
    ["discovery", "discovery-srv", "discovery-srv-name", "discovery-token", "discovery-endpoints"];

/// The error for a first start, if the settings leave finding the other members to discovery.
pub(super) fn first_start_error(settings: &Settings) -> Option<Invalid> {
    let selector = SELECTORS.into_iter().find(|name| !settings.text(name).is_empty())?;
    settings.text("initial-cluster").is_empty().then(|| {
        Invalid::new(
            format!("{} without --initial-cluster", settings.place(selector)),
            "discovery is not implemented yet, so this member would found a cluster of its own",
            "--initial-cluster with all members, name=peer-url,…",
        )
    })
}
