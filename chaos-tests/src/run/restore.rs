//! Restores backups with the target's own `snapshot restore`: each into a cluster of one that is read back, or one in place
//! of the whole cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::Error;
use crate::cluster::process::{Cluster, Config, Member, State, Target};
use crate::fault::{Ground, archive};
use crate::history::MemberStep;
use crate::history::archive::Point;
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::backup::{Saved, read_back, read_bumped, restored_id};

const READY_WITHIN: Duration = Duration::from_secs(60);
/// Characters of an error that go into the history.
const ERROR_CHARS_MAX: usize = 600;

/// What a cluster of one is restored from.
#[derive(Clone, Copy)]
pub(super) enum Source<'s> {
    Backup(&'s Saved),
    /// A point of the run's archive.
    Archive(&'s Point),
    /// The same, by way of `snapshot extract`.
    Extract(&'s Point),
}

/// Restores all backups, one after the other.
pub(super) async fn restore_all(ground: &Ground, epoch: usize) -> Result<(), Error> {
    for (index, saved) in ground.take_backups().iter().enumerate() {
        restore_alone(ground, epoch, restored_id(index), Source::Backup(saved)).await?;
    }
    Ok(())
}

/// Restores a cluster of one and reads it back. If it does not restore or start, it is recorded as a member that ended.
pub(super) async fn restore_alone(ground: &Ground, epoch: usize, id: u64, source: Source<'_>) -> Result<(), Error> {
    let dir = ground.cluster.dir().join(format!("restored-{epoch}-{id}"));
    let config =
        Config { members: 1, dir: Some(dir), ready_within: READY_WITHIN, ..Config::new(ground.program.clone()) };
    let cluster = Cluster::prepare(config).await?;
    let member = &cluster.members()[0];
    let restored = restore_source(ground, &cluster, source).await;
    ground.recorder.member(id, MemberStep::Started);
    let failure = async { start_and_read(ground, member, id, restored?).await }.await.err();
    let expected = failure.is_none();
    let status = failure.map_or("shut down".to_owned(), |why| why.chars().take(ERROR_CHARS_MAX).collect());
    ground.recorder.member(id, MemberStep::Ended { expected, status });
    let data_dir = member.data_dir().to_owned();
    cluster.shutdown().await?;
    // There are many of these, each with a preallocated log.
    if expected && matches!(source, Source::Archive(_)) {
        std::fs::remove_dir_all(&data_dir).map_err(Error::file(&data_dir))?;
    }
    Ok(())
}

/// Returns the backup file that was restored, if it was one.
async fn restore_source(ground: &Ground, cluster: &Cluster, source: Source<'_>) -> Result<Option<Saved>, String> {
    let (member, archive) = (&cluster.members()[0], archive::location(ground.cluster.dir()));
    let token = format!("{}-{}", ground.program.name(), cluster.dir().display());
    let peers = format!("{}={}", member.name(), member.peer_url());
    let saved = match source {
        Source::Backup(saved) => saved.clone(),
        Source::Archive(point) => {
            let mut restore = restore_command(&ground.program, member, &archive, &peers, &token)?;
            restore.arg(point.to_string());
            return output(restore, "snapshot restore").await.map(|_| None);
        }
        Source::Extract(point) => {
            let (mut extract, file) = (Command::new(ground.program.program()), cluster.dir().join("extract.db"));
            extract.args(["snapshot", "extract"]).arg(archive).arg(&file).arg(point.to_string());
            output(extract, "snapshot extract").await?;
            Saved::of(file)
        }
    };
    restore_member(&ground.program, member, &saved.file, &peers, &token, 0).await.map(|()| Some(saved))
}

async fn start_and_read(ground: &Ground, member: &Member, id: u64, saved: Option<Saved>) -> Result<(), String> {
    member.start().await.map_err(|error| error.to_string())?;
    ground.recorder.member(id, MemberStep::Ready);
    let seat = Seat::at(id, member.client_url());
    match saved {
        Some(saved) => read_back(&ground.recorder, &seat, &saved).await.map_err(|error| error.to_string())?,
        None => read_bumped(&ground.recorder, &seat).await.map_err(|error| format!("{error:#}"))?,
    }
    member.exit_status().filter(|_| member.state() == State::Stopped).map_or(Ok(()), |it| Err(it.to_string()))
}

/// Replaces the cluster, whose members have stopped, by one restored from the epoch's backup. Returns whether the run can go on.
pub(super) async fn replace_cluster(ground: &Ground, epoch: usize, bump: bool) -> bool {
    let Some(restore) = ground.operator.begin_restore(bump).await else { return false };
    let members: Vec<&Member> =
        restore.seats.iter().map(|seat| &ground.cluster.members()[seat.member as usize - 1]).collect();
    let started = restore_members(ground, &members, restore.file(), &format!("restored-{epoch}"), restore.bump).await;
    restore.finish(started.map_err(|why| why.chars().take(ERROR_CHARS_MAX).collect())).await
}

/// Replaces the data of members that have stopped by a backup, and starts them as a new cluster.
pub(super) async fn restore_members(
    ground: &Ground,
    members: &[&Member],
    backup: &Path,
    token: &str,
    bump: u64,
) -> Result<(), String> {
    let peers: Vec<String> = members.iter().map(|member| format!("{}={}", member.name(), member.peer_url())).collect();
    let peers = peers.join(",");
    for member in members {
        std::fs::remove_dir_all(member.data_dir()).map_err(|error| format!("cannot remove the old data: {error}"))?;
        restore_member(&ground.program, member, backup, &peers, token, bump).await?;
        member.set_cluster(&peers, "new");
    }
    ground.start_together(&ground.voters()).await.map_err(|error| error.to_string())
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

async fn restore_member(
    target: &Target,
    member: &Member,
    backup: &Path,
    peers: &str,
    token: &str,
    bump: u64,
) -> Result<(), String> {
    let mut restore = restore_command(target, member, backup, peers, token)?;
    if bump > 0 {
        restore.args([&format!("--bump-revision={bump}"), "--mark-compacted"]);
    }
    output(restore, "snapshot restore").await.map(drop)
}

fn restore_command(
    target: &Target,
    member: &Member,
    backup: &Path,
    peers: &str,
    token: &str,
) -> Result<Command, String> {
    let mut restore = Command::new(restore_tool(target).ok_or("there is no program to restore with")?);
    restore.args(["snapshot", "restore"]).arg(backup).arg("--data-dir").arg(member.data_dir());
    restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
    restore.args([format!("--initial-cluster={peers}"), format!("--initial-cluster-token={token}")]);
    Ok(restore)
}

/// The standard output of a command that has to succeed.
pub(crate) async fn output(mut command: Command, name: &str) -> Result<Vec<u8>, String> {
    let output = fairlead_task::spawn_blocking(move || command.output()).await.map_err(|error| error.to_string())?;
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(format!("{name} failed: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
