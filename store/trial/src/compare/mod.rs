//! One comparison of the state with every voter of etcd, while both keep changing.
//!
//! Keys are compared by HashKV at one revision and one compact revision. Leases, users and roles have no revisions, so each
//! member is read after it has applied what the state has, and whatever an entry touches until the last read is left out.
//! Members are asked one after another, because a hash can delay a member's writes.

mod locate;
mod tables;

use std::fmt;
use std::time::Duration;

use fairlead_etcd_client::pb;
use tokio::time::{Instant, sleep, timeout};

use crate::applier::Applier;
use crate::cluster::{Etcd, Member};
use crate::shared::Shared;
pub(crate) use tables::{Tables, Touched, describe_role};

/// How long a member may take to hash its keys.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a member may take to apply what the trial has.
const MEMBER_LAG_MAX: Duration = Duration::from_secs(10);
/// How long the trial may take to apply what the members have.
const OWN_LAG_MAX: Duration = Duration::from_secs(120);
const FUTURE_REVISION: &str = "etcdserver: mvcc: required revision is a future revision";

/// A comparison with every member.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    revision: i64,
    hash: u32,
    members: usize,
    /// Leases, users and roles.
    counts: [usize; 3],
    is_equal: bool,
    pub(crate) has_writes: bool,
    pub(crate) has_v2_keys: bool,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Round { revision, hash, members, counts: [leases, users, roles], .. } = self;
        let [members, leases, users, roles] =
            [(members, "member"), (leases, "lease"), (users, "user"), (roles, "role")]
                .map(|(count, noun)| format!("{count} {noun}{}", if *count == 1 { "" } else { "s" }));
        match self.is_equal {
            true => write!(f, "equal on {members} at revision {revision}: hash {hash}, {leases}, {users}, {roles}"),
            false => write!(f, "different at revision {revision}"),
        }
    }
}

/// The state after one entry.
struct Local {
    applied: u64,
    revision: i64,
    compact_revision: i64,
    hash: u32,
    has_keys: bool,
    has_writes: bool,
    has_v2_keys: bool,
    tables: Tables,
}

pub(crate) struct Comparer<'a> {
    pub(crate) etcd: &'a Etcd<'a>,
    pub(crate) shared: &'a Shared,
    pub(crate) applier: &'a Applier,
}

impl Comparer<'_> {
    pub(crate) async fn members(&self) -> Result<Vec<Member>, String> {
        self.etcd.voters(&self.etcd.list(self.shared.cluster).await?.0, self.shared.id).await
    }

    /// Adds each difference to `differences` as soon as it is certain, so that neither an error nor a stop loses it.
    pub(crate) async fn round(&self, number: usize, differences: &mut Vec<String>) -> Result<Round, String> {
        let round = self.compare(number, differences).await;
        self.applier.with(|machine| Ok(machine.touched.take())).await?;
        round
    }

    async fn compare(&self, number: usize, differences: &mut Vec<String>) -> Result<Round, String> {
        let members = self.members().await?;
        self.catch_up(members.iter().map(|member| &member.status)).await?;
        let local = self.local().await?;
        for member in &members {
            wait_for(member, local.applied).await?;
        }
        self.compare_keys(&members, &local, differences).await?;
        let mut counts = [0; 3];
        if differences.is_empty() {
            let seen = tables::read(&members, &local.tables, number).await?;
            let statuses = futures::future::try_join_all(members.iter().map(Member::current_status)).await?;
            self.catch_up(statuses.iter()).await?;
            let now = self.applier.with(|machine| Ok((machine.touched.take(), machine.state()?.revisions().0)));
            let (touched, revision) = now.await?;
            let touched = touched.ok_or("a snapshot has replaced the state")?;
            let labels: Vec<&str> = members.iter().map(|member| member.label.as_str()).collect();
            counts = tables::compare(&labels, &local.tables, &seen, &touched, differences);
            // No hash shows revisions that the state lacks at its end.
            let revisions = statuses.iter().map(|status| status.header.map_or(0, |header| header.revision));
            if let Some((member, theirs)) = members.iter().zip(revisions).find(|(_, theirs)| *theirs > revision) {
                differences.push(format!(
                    "member {} has revision {theirs}, but the same entries give Fairlead {revision}",
                    member.label
                ));
                differences.push(agreement_at(&members, theirs).await);
                differences.push(locate::describe(self.applier, member, theirs).await);
            }
        }
        let Local { revision, hash, has_writes, has_v2_keys, .. } = local;
        Ok(Round {
            revision,
            hash,
            members: members.len(),
            counts,
            is_equal: differences.is_empty(),
            has_writes,
            has_v2_keys,
        })
    }

    async fn catch_up(&self, statuses: impl Iterator<Item = &pb::StatusResponse>) -> Result<(), String> {
        let index = statuses.map(|status| status.raft_index.max(status.raft_applied_index)).max().unwrap_or(0);
        let applied = timeout(OWN_LAG_MAX, self.shared.applied(index)).await;
        applied.map_err(|_| format!("Fairlead has not applied entry {index} within {} s", OWN_LAG_MAX.as_secs()))
    }

    async fn local(&self) -> Result<Local, String> {
        self.applier
            .with(|machine| {
                machine.touched = Some(Touched::default());
                let state = machine.state()?;
                let (revision, compact_revision) = state.revisions();
                Ok(Local {
                    applied: state.applied().index,
                    revision,
                    compact_revision,
                    hash: state.hash(revision)?,
                    has_keys: !state.range(&locate::page(locate::ALL.into(), revision, 1))?.is_empty(),
                    has_writes: revision > machine.loaded_revision,
                    has_v2_keys: state.has_v2_keys(),
                    tables: state.tables()?,
                })
            })
            .await
    }

    async fn compare_keys(
        &self,
        members: &[Member],
        local: &Local,
        differences: &mut Vec<String>,
    ) -> Result<(), String> {
        let Local { revision, compact_revision, hash, .. } = *local;
        // Without a live key etcd also hashes versions that it is about to delete, so the versions are compared themselves.
        if !local.has_keys && compact_revision > 0 {
            for member in members {
                if let Some(difference) = locate::first_difference(self.applier, member, revision).await? {
                    differences.push(difference);
                    differences.push(agreement_at(members, revision).await);
                    break;
                }
            }
            return Ok(());
        }
        let mut hashes = Vec::new();
        for member in members {
            hashes.push(hash_of(member, local).await);
        }
        let is_different =
            |theirs: &Result<Option<u32>, String>| theirs.as_ref().is_ok_and(|theirs| *theirs != Some(hash));
        let Some(first) = hashes.iter().position(is_different) else {
            return hashes.into_iter().try_for_each(|theirs| theirs.map(drop));
        };
        let listed = members.iter().zip(&hashes).map(|(member, theirs)| match theirs {
            Ok(Some(theirs)) => format!("{} has {theirs}", member.label),
            Ok(None) => format!("{} lacks that revision", member.label),
            Err(_) => format!("{} could not be compared", member.label),
        });
        differences.push(format!(
            "at revision {revision} and compact revision {compact_revision}, Fairlead has the hash {hash}; {}; {}",
            listed.collect::<Vec<_>>().join(", "),
            agreement(&hashes.iter().map(|theirs| theirs.as_ref().ok()).collect::<Vec<_>>()),
        ));
        differences.push(locate::describe(self.applier, &members[first], revision).await);
        Ok(())
    }
}

/// Whether etcd's members have the same as each other. `None` stands for a member that could not be read.
fn agreement<T: PartialEq>(seen: &[Option<T>]) -> &'static str {
    let known: Vec<&T> = seen.iter().flatten().collect();
    match (known.windows(2).all(|pair| pair[0] == pair[1]), known.len() == seen.len()) {
        (true, true) => "etcd's members agree among themselves",
        (true, false) => "it is unknown whether all of etcd's members agree",
        (false, _) => "etcd's members disagree among themselves",
    }
}

/// [`agreement`] of the members' hashes at `revision`. Those from another compact revision than the first cannot be compared.
async fn agreement_at(members: &[Member], revision: i64) -> String {
    let (mut hashes, mut compacted) = (Vec::new(), None);
    for member in members {
        let hashed = member.client.clone().with_read_timeout(HASH_TIMEOUT).hash_kv(revision).await.ok();
        hashes.push(
            hashed.filter(|it| *compacted.get_or_insert(it.compact_revision) == it.compact_revision).map(|it| it.hash),
        );
    }
    format!("at revision {revision}, {}", agreement(&hashes))
}

async fn wait_for(member: &Member, index: u64) -> Result<(), String> {
    let deadline = Instant::now() + MEMBER_LAG_MAX;
    while member.current_status().await?.raft_applied_index < index {
        if Instant::now() >= deadline {
            return Err(format!("member {} has not applied entry {index}", member.label));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// The member's hash of what `local` has hashed; `None` if it lacks that revision.
async fn hash_of(member: &Member, local: &Local) -> Result<Option<u32>, String> {
    // At the compact revision itself, etcd 3.4 fails, and later releases return the hash from before the compaction.
    let is_compacted = local.revision == local.compact_revision;
    let client = member.client.clone().with_read_timeout(HASH_TIMEOUT);
    let response = match client.hash_kv(if is_compacted { 0 } else { local.revision }).await {
        Err(error) if error.message() == FUTURE_REVISION => return Ok(None),
        response => response.map_err(|error| member.failed("HashKV", &error))?,
    };
    member.check(response.header.as_ref())?;
    let has_moved = is_compacted && response.header.is_some_and(|header| header.revision != local.revision);
    if has_moved || response.compact_revision.max(0) != local.compact_revision.max(0) {
        let (label, theirs, ours) = (&member.label, response.compact_revision, local.compact_revision);
        return Err(format!(
            "member {label} has hashed other revisions: its compact revision is {theirs}, and Fairlead's {ours}"
        ));
    }
    Ok(Some(response.hash))
}

#[cfg(test)]
mod tests {
    use super::agreement;

    #[test]
    fn agreement_is_claimed_only_if_every_member_was_read() {
        assert!(agreement(&[Some(1), Some(1), Some(1)]).contains("members agree among"));
        assert!(agreement(&[Some(1), None, Some(1)]).contains("unknown"));
        assert!(agreement(&[Some(1), None, Some(2)]).contains("disagree"));
    }

    #[test]
    fn a_round_counts_one_in_the_singular() {
        let round = super::Round {
            revision: 5,
            hash: 7,
            members: 3,
            counts: [0, 1, 2],
            is_equal: true,
            has_writes: true,
            has_v2_keys: false,
        };
        assert_eq!(round.to_string(), "equal on 3 members at revision 5: hash 7, 0 leases, 1 user, 2 roles");
    }
}
