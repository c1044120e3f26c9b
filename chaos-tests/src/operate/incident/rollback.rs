//! F-63: a follower restarts on an old copy of its data directory, like a virtual machine that is reverted to a snapshot.

use anyhow::{Context as _, Result, ensure};

use super::{Script, Start, until_ok};
use crate::fault::figures;
use crate::history::Figures;
use crate::history::admin::{self, register};
use crate::history::incident::ROLLED_BACK;
use crate::operate::call::note;

const FORGOTTEN_PUTS: u64 = 20;

pub(super) async fn play(script: &Script<'_>) -> Result<Figures> {
    let (hosts, member) = (script.hosts, script.follower()?);
    hosts.take_down(member, false).await?;
    hosts.copy_data(member).await?;
    script.recover(&[member], "after a restart").await?;
    // The member responds to a put only when it has the entry.
    let mut session = script.session(member)?;
    for _ in 0..FORGOTTEN_PUTS {
        until_ok(&mut session, || script.put(0)).await;
    }
    // Without new entries, only heartbeats can show what the member has lost.
    let suspended = script.fault.is_multiple_of(2).then(|| script.operator.lull.suspend());
    hosts.take_down(member, false).await?;
    hosts.swap_data(member).await?;
    note(&script.operator.recorder, admin::change([(register(ROLLED_BACK, member + 1), Some(admin::SET))]));
    let start = script.try_start(member, "on an old copy of the data directory").await?;
    drop(suspended);
    if start != Start::Served {
        hosts.take_down(member, false).await?;
        hosts.swap_data(member).await?;
    }
    script.recover(&[member], "after the rollback").await?;
    Ok(figures([("member", member as u64 + 1), ("caught_up", (start == Start::Served).into())]))
}

/// Only the leader knows what the follower has forgotten, and it is down while the other two could elect one of them.
pub(super) async fn hidden(script: &Script<'_>) -> Result<Figures> {
    let (hosts, member) = (script.hosts, script.follower()?);
    ensure!(script.voters.len() == 3, "the incident needs three voters");
    let behind = script.peers(member).into_iter().find(|it| *it != script.leader).context("there is no third voter")?;
    hosts.take_down(member, false).await?;
    hosts.copy_data(member).await?;
    script.recover(&[member], "after a restart").await?;
    hosts.take_down(behind, false).await?;
    let mut session = script.session(member)?;
    for _ in 0..FORGOTTEN_PUTS {
        until_ok(&mut session, || script.put(0)).await;
    }
    hosts.take_down(script.leader, false).await?;
    hosts.take_down(member, false).await?;
    hosts.swap_data(member).await?;
    note(&script.operator.recorder, admin::change([(register(ROLLED_BACK, member + 1), Some(admin::SET))]));
    hosts.bring_up(member).await?;
    hosts.bring_up(behind).await?;
    tokio::time::sleep(script.time).await;
    script.recover(&[script.leader], "after a rollback that only a stopped member knew of").await?;
    Ok(figures([("member", member as u64 + 1)]))
}
