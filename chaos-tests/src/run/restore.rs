//! Restores each backup of a run into a cluster of one, with the target's own `snapshot restore`, and reads it back.

use std::process::Command;
use std::time::Duration;

use super::Error;
use crate::cluster::process::{Cluster, Config, Member, State};
use crate::fault::Ground;
use crate::history::MemberStep;
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::backup::{Saved, read_back, restored_id};

const READY_WITHIN: Duration = Duration::from_secs(60);
/// Characters of an error that go into the history.
const ERROR_CHARS_MAX: usize = 600;

/// Restores all backups, one after the other. A backup that does not restore or start is recorded as a member that ended.
pub(super) async fn restore_all(ground: &Ground) -> Result<(), Error> {
    for (index, saved) in ground.take_backups().iter().enumerate() {
        let id = restored_id(index);
        let dir = ground.cluster.dir().join(format!("restored-{id}"));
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
    let mut restore = Command::new(ground.program.program());
    restore.args(["snapshot", "restore"]).arg(&saved.file).arg("--data-dir").arg(member.data_dir());
    restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
    restore.arg(format!("--initial-cluster={}={}", member.name(), member.peer_url()));
    restore.arg(format!("--initial-cluster-token={}-{}", ground.program.name(), cluster.dir().display()));
    let output = tokio::task::spawn_blocking(move || restore.output()).await.map_err(|error| error.to_string())?;
    let output = output.map_err(|error| format!("cannot run snapshot restore: {error}"))?;
    if !output.status.success() {
        return Err(format!("snapshot restore failed: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    member.start().await.map_err(|error| error.to_string())
}
