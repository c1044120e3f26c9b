//! Keeps a member whose data directory was lost from founding an empty cluster, if its backups or its archive show the loss.

use std::io;
use std::time::Duration;

use crate::base::config::{ClusterState, Config};
use crate::base::shell::quoted;
use crate::offline::backup::directory::highest_revision;
use crate::state::data_dir;
use crate::state::member::cluster_id;
use crate::{archive, raft};

/// Between two tries to read the backups' directory or the archive.
const RETRY: Duration = Duration::from_secs(2);

/// Whether this start would found a cluster that has backups or an archive.
pub(crate) fn needs_check(config: &Config) -> bool {
    (config.backup.directory.is_some() || config.archive.destination.is_some())
        && config.initial_cluster_state == ClusterState::New
        && !data_dir::has_member(&config.data_dir)
}

/// Fails with the way to restore if the cluster of these flags has had keys. Waits for as long as that cannot be told.
pub(crate) async fn check(config: &Config, dial: &raft::Dial) -> Result<(), String> {
    let members: Vec<u64> = data_dir::founder_ids(config).unwrap_or_default();
    let cluster = cluster_id(&members);
    loop {
        let found = earlier_data(config, members.clone(), cluster).await;
        // A founder may start long after the others. Should it have run before, they reject it.
        if matches!(found, Ok(None)) || raft::has_peer(config, dial, cluster).await {
            return Ok(());
        }
        match found {
            Ok(found) => return found.map_or(Ok(()), |(revision, source)| Err(refusal(config, revision, &source))),
            Err(error) => {
                tracing::error!(target: "store", %error, "the data directory is empty, and the backups or the archive cannot be read to see whether data was lost; waiting for them")
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The highest revision that this cluster has saved after its first key, and the source to restore it from.
async fn earlier_data(config: &Config, members: Vec<u64>, cluster: u64) -> io::Result<Option<(i64, String)>> {
    let directory = config.backup.directory.clone();
    let settings = config.archive.clone();
    archive::detached(move || {
        let backup = directory.map(|path| highest_revision(&path, &members)).transpose()?.flatten();
        let mut found = backup.map(|(revision, path)| (revision, quoted(&path.to_string_lossy())));
        if let Some(destination) = &settings.destination {
            let end = archive::newest_of_cluster(destination, cluster, settings.name.as_deref())?;
            let source = |name: &str| format!("{} --timeline {name}", quoted(&destination.to_string()));
            found = found.max(end.map(|end| (end.revision, source(&end.timeline))));
        }
        Ok(found.filter(|(revision, _)| *revision > 1))
    })
    .await
}

fn refusal(config: &Config, revision: i64, source: &str) -> String {
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    format!(
        "{} has no member, but a cluster with these flags has saved revision {revision}; nothing was changed. If other members \
         have the data, start them, and replace this one as in docs/runbooks/lost-disk.md. Otherwise restore each member as in \
         docs/runbooks/restore-store.md, this one with \
         `fairlead snapshot restore {source} {} --name {} --initial-advertise-peer-urls {} --initial-cluster {}`. To start an \
         empty store, set a new --initial-cluster-token",
        config.data_dir.display(),
        crate::base::shell::directory_flags(&config.data_dir, config.wal_dir.as_deref()),
        quoted(&config.name),
        quoted(&urls.join(",")),
        quoted(&config.initial_cluster.to_string()),
    )
}
