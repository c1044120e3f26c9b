//! Faults of the store's members, of the links between them and to the apiservers, and compaction.

use std::cell::Cell;
use std::time::Duration;

use anyhow::bail;
use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role as Which;
use fairlead_etcd_client::pb::CompactionRequest;
use fairlead_plane_history::Role;
use fairlead_plane_os::Impairment;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{Active, EFFECT_WITHIN, process};
use crate::cluster::Cluster;
use crate::component::Component;
use crate::member;

const STATUS_WITHIN: Duration = Duration::from_millis(200);
/// How many revisions a compaction keeps.
const KEPT_REVISIONS: u64 = 5;

pub(super) fn is_simulated(spec: &Spec) -> bool {
    use Spec::{Compact, Deaf, Delay, Kill, Mute, Partition, Pause, PowerCut, Terminate};
    matches!(spec, Kill | PowerCut | Terminate | Pause | Partition | Deaf | Mute | Delay { .. } | Compact { .. })
}

pub(super) async fn inject(active: &Active<'_>, which: Which, spec: &Spec) -> anyhow::Result<String> {
    let members = &resolve(active.cluster, which).await?;
    let all: &Vec<&Component> = &active.cluster.with_role(Role::Store).collect();
    let others: &Vec<_> =
        &all.iter().copied().filter(|it| members.iter().all(|member| member.name != it.name)).collect();
    match *spec {
        Spec::Kill => process::kill(active, members, true).await,
        Spec::PowerCut => process::kill(active, members, false).await,
        Spec::Terminate => process::terminate(active, members).await,
        Spec::Pause => process::pause(active, members).await,
        Spec::Partition => impair(active, &[(members, others), (others, members)], Impairment::Hold).await,
        Spec::Deaf => impair(active, &[(others, members)], Impairment::Hold).await,
        Spec::Mute => impair(active, &[(members, others)], Impairment::Hold).await,
        Spec::Delay { ms, jitter_ms } => {
            let delay = Duration::from_millis(ms + rand::random_range(0..=jitter_ms));
            impair(active, &[(members, all), (all, members)], Impairment::Delay(delay)).await
        }
        Spec::Compact { every_ms } => compact(active, Duration::from_millis(every_ms)).await,
        _ => bail!("it is not simulated"),
    }
}

pub(super) async fn freeze_cache(active: &Active<'_>) -> anyhow::Result<String> {
    let (apiservers, members) = (active.components(), active.cluster.with_role(Role::Store).collect::<Vec<_>>());
    impair(active, &[(&apiservers, &members), (&members, &apiservers)], Impairment::Hold).await
}

/// Impairs the links from each process of a first group to each of its second.
async fn impair(
    active: &Active<'_>,
    groups: &[(&[&Component], &[&Component])],
    how: Impairment,
) -> anyhow::Result<String> {
    let mut links = Vec::new();
    for (senders, receivers) in groups {
        links.extend(senders.iter().flat_map(|from| receivers.iter().map(|to| (from.name.as_str(), to.name.as_str()))));
    }
    let impaired = active.cluster.system.impair(links, how);
    let packets = active.stay(|| impaired.packets()).await?;
    Ok(format!(
        "{packets} packets between {} and {} were affected",
        process::names(groups[0].0),
        process::names(groups[0].1)
    ))
}

async fn compact(active: &Active<'_>, every: Duration) -> anyhow::Result<String> {
    let (observer, done) = (&active.cluster.observer, Cell::new(0));
    let compact = async {
        loop {
            // Never beyond what the history has recorded.
            let revision = observer.state().revision.saturating_sub(KEPT_REVISIONS).cast_signed();
            let result = observer.client.compact(CompactionRequest { revision, physical: false }).await;
            done.set(done.get() + u64::from(result.is_ok()));
            sleep(every).await;
        }
    };
    tokio::select! {
        stayed = active.stay(|| done.get()) => Ok(format!("{} compactions succeeded", stayed?)),
        never = compact => never,
    }
}

/// The index of the member that claims to lead in the highest term.
async fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    let claim = async |index| {
        let member = cluster.observer.client.only(&member::client_url(index))?;
        let status = timeout(STATUS_WITHIN, member.status()).await.ok()?.ok()?;
        (status.header?.member_id == status.leader).then_some((status.raft_term, index))
    };
    let deadline = Instant::now() + EFFECT_WITHIN;
    while Instant::now() < deadline {
        if let Some((_, index)) = join_all((0..cluster.layout.members).map(claim)).await.into_iter().flatten().max() {
            return Ok(index);
        }
        sleep(STATUS_WITHIN).await;
    }
    bail!("the store has no leader")
}

async fn resolve(cluster: &Cluster, which: Which) -> anyhow::Result<Vec<&Component>> {
    let mut members: Vec<&Component> = cluster.with_role(Role::Store).collect();
    members.rotate_left(leader(cluster).await?);
    let (count, minority) = (members.len(), (members.len() - 1) / 2);
    let range = match which {
        Which::Leader => 0..1,
        Which::Follower(_) if count == 1 => bail!("the store has no follower"),
        Which::Follower(number) => {
            let index = 1 + usize::from(number) % (count - 1);
            index..index + 1
        }
        Which::Minority => 0..minority,
        Which::Majority => minority..count,
        Which::All => 0..count,
    };
    Ok(members.drain(range).collect())
}
