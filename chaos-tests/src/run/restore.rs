//! Restores backups with the target's own `snapshot restore`: each into a cluster of one that is read back, or one in place
//! of the whole cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::Error;
use crate::cluster::process::{Cluster, Config, Member, State, Target};
use crate::fault::Ground;
use crate::history::MemberStep;
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::backup::{Saved, read_back, restored_id};

const READY_WITHIN: Duration = Duration::from_secs(60);
/// Characters of an error that go into the history.
const ERROR_CHARS_MAX: usize = 600;

/// Restores all backups, one after the other. A backup that does not restore or start is recorded as a member that ended.
pub(super) async fn restore_all(ground: &Ground, epoch: usize) -> Result<(), Error> {
    for (index, saved) in ground.take_backups().iter().enumerate() {
        let id = restored_id(index);
        let dir = ground.cluster.dir().join(format!("restored-{epoch}-{id}"));
        let config =
            Config { members: 1, dir: Some(dir), ready_within: READY_WITHIN, ..Config::new(ground.program.clone()) };
        let cluster = Cluster::prepare(config).await?;
        let member = &cluster.members()[0];
        ground.recorder.member(id, MemberStep::Started);
        let mut failure = start(ground, &cluster, member, saved).await.err();
        if failure.is_none() {
            ground.recorder.member(id, MemberStep::Ready);
            read_back(&ground.recorder, &Seat::at(id, member.client_url()), saved).await?;
            failure = member.exit_status().filter(|_| member.state() == State::Stopped).map(|it| it.to_string());
        }
        let expected = failure.is_none();
        let status = failure.map_or("shut down".to_owned(), |why| why.chars().take(ERROR_CHARS_MAX).collect());
        ground.recorder.member(id, MemberStep::Ended { expected, status });
        cluster.shutdown().await?;
    }
    Ok(())
}

async fn start(ground: &Ground, cluster: &Cluster, member: &Member, saved: &Saved) -> Result<(), String> {
    let token = format!("{}-{}", ground.program.name(), cluster.dir().display());
    let peers = format!("{}={}", member.name(), member.peer_url());
    restore_member(&ground.program, member, &saved.file, &peers, &token, 0).await?;
    member.start().await.map_err(|error| error.to_string())
}

/// Replaces the cluster, whose members have stopped, by one restored from the epoch's backup. Returns whether the run can go on.
pub(super) async fn replace_cluster(ground: &Ground, epoch: usize, bump: bool) -> bool {
    let Some(restore) = ground.operator.begin_restore(bump).await else { return false };
    let members: Vec<&Member> =
        restore.seats.iter().map(|seat| &ground.cluster.members()[seat.member as usize - 1]).collect();
    let peers: Vec<String> = members.iter().map(|member| format!("{}={}", member.name(), member.peer_url())).collect();
    let (peers, token) = (peers.join(","), format!("restored-{epoch}"));
    let started = async {
        for member in &members {
            std::fs::remove_dir_all(member.data_dir())
                .map_err(|error| format!("cannot remove the old data: {error}"))?;
            restore_member(&ground.program, member, restore.file(), &peers, &token, restore.bump).await?;
            member.set_cluster(&peers, "new");
        }
        ground.start_together(&ground.voters()).await.map_err(|error| error.to_string())
    };
    let started = started.await.map_err(|why| why.chars().take(ERROR_CHARS_MAX).collect());
    restore.finish(started).await
}

/// The program with the command `snapshot restore`: ours, or `etcdutl` or else `etcdctl` from etcd's own directory.
pub(super) fn restore_tool(target: &Target) -> Option<PathBuf> {
    match target {
        Target::Fairlead(program) => Some(program.clone()),
        Target::Etcd(program) => {
            ["etcdutl", "etcdctl"].map(|tool| program.with_file_name(tool)).into_iter().find(|it| it.is_file())
        }
    }
}

pub(super) async fn restore_member(
    target: &Target,
    member: &Member,
    backup: &Path,
    peers: &str,
    token: &str,
    bump: u64,
) -> Result<(), String> {
    let mut restore = Command::new(restore_tool(target).ok_or("there is no program to restore with")?);
    restore.args(["snapshot", "restore"]).arg(backup).arg("--data-dir").arg(member.data_dir());
    restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
    restore.args([format!("--initial-cluster={peers}"), format!("--initial-cluster-token={token}")]);
    if bump > 0 {
        restore.args([&format!("--bump-revision={bump}"), "--mark-compacted"]);
    }
    let output = fairlead_task::spawn_blocking(move || restore.output()).await.map_err(|error| error.to_string())?;
    let output = output.map_err(|error| format!("cannot run snapshot restore: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("snapshot restore failed: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
