//! A server's part in cluster logs.

use std::convert::Infallible;

use fairlead_client::rest::Client;
use fairlead_logs::{Archive, Settings};

use crate::state::DataDir;

/// In the data directory: a copy of each component's output, and the Events.
pub(crate) const COMPONENT_LOGS: &str = "logs";
/// The archive of a server without a node shares the store's disk.
const ARCHIVE_BYTES_MAX: u64 = 128 << 20;

/// Without a node, the server ships its components' logs itself.
pub(crate) async fn run(data: &DataDir, admin: &Client, name: &str, has_node: bool) -> Infallible {
    let directory = data.file(COMPONENT_LOGS);
    let mut settings = Settings::new(name, directory.join("retained"));
    (settings.bytes_max, settings.component_logs) = (ARCHIVE_BYTES_MAX, vec![directory.clone()]);
    let open = || Archive::open(settings).inspect_err(|error| tracing::error!(%error, "cannot retain logs")).ok();
    let own = (!has_node).then(open).flatten();
    let ship = async {
        if let Some(archive) = &own {
            tokio::join!(archive.clone().run(), fairlead_logs::ship(archive.clone(), admin.clone()));
        }
    };
    tokio::join!(fairlead_logs::control(admin.with_own_rate(), name.to_owned(), directory, own.clone()), ship);
    std::future::pending().await
}
