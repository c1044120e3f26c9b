//! `fairlead server --restore`: replaces the store by a backup, or by a point of an archive. The old store is renamed, never deleted.
//!
//! `snapshot restore` is given all that is known of the revisions that clients may have seen, so that the store begins above them.

pub(crate) mod former_servers;
mod keys;
mod source;

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fairlead_assembly::{Component, StoreFlags};
use jiff::Timestamp;

use crate::config::resolved::Resolved;
use crate::error::{During as _, Error, Result};
use crate::host::{self, PEER_PORT, https};
use crate::options::{ServerOptions, variable};
use crate::state::{DataDir, STORE, ServerState, Stage};
use crate::token::Role;
use keys::{Held, Keys};
pub(crate) use source::Point;
use source::{Backup, Source};

/// The flags from which `snapshot restore` learns the revisions that were used, and records the new timeline's parent. `replaced` is the
/// present store, unless the restore is in its directory.
fn history_flags(backup: &Backup, replaced: Option<&Path>) -> Vec<OsString> {
    let mut flags = vec![format!("--server-revision={}", backup.newest_revision.max(backup.revision)).into()];
    flags.extend(backup.point.iter().map(|point| format!("--parent={point}").into()));
    flags.extend(replaced.into_iter().flat_map(|path| ["--old-data-dir".into(), path.into()]));
    flags
}

/// The newest keys that fit the backup, and where they are from.
async fn find_keys(
    data: &DataDir,
    options: &ServerOptions,
    held: Held,
    source: &Source<'_>,
    backup: &Backup,
) -> Result<(Keys, String)> {
    let later = source.later_records(&options.point, backup).await?;
    let record = if held.has_keys() { Vec::new() } else { source.record(&backup.file).await? };
    let mut keys = held.open(&record, &later)?;
    let prefix = options.extra(Component::Apiserver).value("etcd-prefix");
    let stored = source.values(&backup.file, &keys.wanted(prefix.as_deref().unwrap_or("/registry"))).await?;
    keys.fit(data, &stored, &later)?;
    let origin = keys.origin(&stored, &later, backup.timeline.as_deref());
    Ok((keys, origin))
}

/// The store's `--wal-dir`: the given one, or that of this server's last start.
fn wal_dir(data: &DataDir, options: &ServerOptions) -> Result<Option<PathBuf>> {
    let Resolved { data_dir, wal_dir, .. } = Resolved::load()?;
    let given =
        options.extra(Component::Store).value("wal-dir").or_else(|| variable("ETCD_WAL_DIR")).map(PathBuf::from);
    Ok(given.or(wal_dir.filter(|_| data_dir.as_deref() == Some(data.path()))))
}

/// Fails in a unit of `Type=notify`. A restore never reports readiness, so systemd would repeat it without end, and at every boot.
pub(crate) fn check_caller(notify_socket: Option<&OsStr>) -> Result<()> {
    if notify_socket.is_some_and(|socket| !socket.is_empty()) {
        return Err(Error::permanent(
            "--restore cannot run in a systemd service (NOTIFY_SOCKET is set), which would repeat it; run it from a shell",
        ));
    }
    Ok(())
}

pub(crate) async fn restore(data: &DataDir, options: &ServerOptions, executable: &Path, from: &Path) -> Result<()> {
    let (wal_dir, common) = (wal_dir(data, options)?, &options.common);
    let held = Held::collect(data, options.restore_keys.as_deref(), common.token(Role::Server))?;
    let old = data.load::<ServerState>()?;
    let name = host::name(common.node_name.as_deref().or(old.as_ref().map(|old| &*old.name)))?;
    if let Some(old) = &old {
        data.check_fixed("--node-name", Some(&name), &old.name)?;
    }
    let address = host::address(common.node_ip.or(old.map(|old| old.address)), None)?;
    let (now, peer) = (Timestamp::now().as_millisecond(), https(address, PEER_PORT));
    let (store, staged) = (data.file(STORE), format!("{STORE}.new-{now}"));
    let disk = if is_on_own_disk(&store) { &store } else { data.path() };
    let source = Source::new(executable, from, options, disk)?;
    let backup = source.backup(&options.point).await?;
    let (keys, origin) = find_keys(data, options, held, &source, &backup).await?;
    // The child compares the index only with a member that it replaces itself, under that member's lock.
    let in_place = is_on_own_disk(&store) || wal_dir.is_some() || options.max_index.is_some();
    let mut flags = StoreFlags::default()
        .data_dir(&data.file(if in_place { STORE } else { &staged }))
        .set("name", &name)
        .set("initial-advertise-peer-urls", &peer)
        .initial_cluster(&format!("{name}={peer}"))
        .set("initial-cluster-token", &format!("restored-{now}"))
        .args();
    flags.extend(history_flags(&backup, (!in_place).then_some(store.as_path())));
    flags.extend(in_place.then(|| "--replace".into()));
    flags.extend(options.max_index.map(|index| format!("--max-index={index}").into()));
    flags.extend(wal_dir.into_iter().flat_map(|path| ["--wal-dir".into(), path.into()]));
    // Its output explains how to start a store by hand, which does not apply here.
    source.run("snapshot restore", &flags, &[&backup.file]).await?;
    keys.install(data)?;
    former_servers::schedule_removal(data)?;
    data.save(&ServerState { name, address, stage: Stage::Member })?;
    if !in_place {
        exchange(data, &staged, now)?;
    }
    let Backup { revision, time, timeline, point, .. } = backup;
    tracing::info!("took the keys from {origin}");

    tracing::info!(revision, time, timeline, point, "restored the backup; start the server without --restore");
    Ok(())
}

/// Whether `store`, its `member` or a part of that is a link or a mount point, so that a new directory would be on another disk.
fn is_on_own_disk(store: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    let is_apart = |path: &Path| path.is_dir() && (path.is_symlink() || device(path) != device(&path.join("..")));
    is_apart(store)
        || ["member", "member/log", "member/snap", "member/state"].iter().any(|it| is_apart(&store.join(it)))
}

fn exchange(data: &DataDir, staged: &str, now: i64) -> Result<()> {
    let store = data.file(STORE);
    if data.has(STORE)? {
        let aside = data.file(format!("{STORE}.old-{now}"));
        std::fs::rename(&store, &aside).during(format_args!("rename {}", store.display()))?;
        tracing::info!(directory = %aside.display(), "moved the previous store aside");
    }
    let install = || {
        std::fs::rename(data.file(staged), &store)?;
        std::fs::File::open(data.file(""))?.sync_all()
    };
    install().during(format_args!("rename {staged} to {}", store.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_child_gets_every_known_revision() {
        let flags = |described: &str, replaced: Option<&str>| {
            history_flags(&serde_json::from_str(described).unwrap(), replaced.map(Path::new)).join(" ".as_ref())
        };
        let extracted = r#"{"revision": 5, "bump": 70, "point": "timeline-a@9.1", "newestRevision": 800}"#;
        assert_eq!(flags(extracted, Some("/s")), "--server-revision=800 --parent=timeline-a@9.1 --old-data-dir /s");
        assert_eq!(flags(r#"{"revision": 5}"#, None), "--server-revision=5");
    }

    #[test]
    fn a_service_cannot_restore() {
        let sockets = [None, Some(""), Some("/run/systemd/notify")];
        assert_eq!(sockets.map(|socket| check_caller(socket.map(OsStr::new)).is_ok()), [true, true, false]);
    }

    #[test]
    fn a_linked_store_is_restored_in_place() {
        let root = tempfile::tempdir().unwrap();
        let [absent, plain, linked, outer] = ["a", "p", "l", "o"].map(|name| root.path().join(name));
        for (directory, link) in [(&plain, &linked), (&outer, &outer.join("member"))] {
            std::fs::create_dir(directory).unwrap();
            std::os::unix::fs::symlink(&plain, link).unwrap();
        }
        assert_eq!([absent, plain, linked, outer].map(|store| is_on_own_disk(&store)), [false, false, true, true]);
    }
}
