//! Corruption checks: members compare the hash of their key space at one revision.
//!
//! Two hashes are compared only if they cover the same revision and the same compact revision. A member that lags, is down,
//! or runs a binary without the call is left out, so none of these can raise an alarm. At start a member that differs exits;
//! later the leader raises CORRUPT for the members outside the majority, or for id 0 where there is no majority.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_proto::served::etcdserverpb as pb;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::base::flow::{self, Client};
use crate::raft::Handle;
use crate::raft::Trace;
use crate::rpc::Context;
use crate::state::apply::Proposal;
use crate::state::command::Command;
use crate::state::mvcc;

/// On the peer port.
pub(crate) const PATH: &str = "/members/hashkv";

/// The longest wait for a peer that is alive and hashes.
const HASH_DEADLINE: Duration = Duration::from_secs(300);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HashRequest {
    /// 0 is the current one.
    #[serde(default)]
    pub(crate) revision: i64,
}

/// A member's key space at a requested revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The member's current revision.
    revision: i64,
    compact_revision: i64,
    /// `None` where the requested revision is compacted or not reached.
    hash: Option<u32>,
}

/// This member's digest at `revision`, for a peer.
pub(crate) async fn respond(ctx: &Context, revision: i64) -> Result<Digest, String> {
    if revision > ctx.mvcc.revision() {
        // If it does not catch up in time, the digest has no hash.
        tokio::time::timeout(ctx.limits.election_timeout, ctx.consensus.read_barrier()).await.ok();
    }
    digest(ctx, revision).await
}

async fn digest(ctx: &Context, revision: i64) -> Result<Digest, String> {
    let read = ctx.read(Some(flow::ADMIN), move |view| {
        let hash = match view.hash_kv(revision) {
            Ok(hashed) => Some(hashed.hash),
            Err(mvcc::Error::Compacted | mvcc::Error::FutureRevision) => None,
            Err(error) => return Err(error.to_string()),
        };
        Ok(Digest { revision: view.revision(), compact_revision: view.compact_revision(), hash })
    });
    read.await.map_err(|status| status.message().to_owned())?
}

/// The digests of the members at one revision.
struct Survey {
    me: u64,
    revision: i64,
    /// All members, also those without a digest.
    members: usize,
    digests: BTreeMap<u64, Digest>,
}

impl Survey {
    async fn take(ctx: &Context, node: &Handle, revision: i64) -> Result<Survey, String> {
        let (me, seats) = (node.status().member, ctx.members.roster().seats);
        let request = serde_json::to_vec(&HashRequest { revision }).expect("a number has a JSON form");
        let of_peer = async |peer: u64| {
            let body = node.post_to_peer(peer, PATH, request.clone(), HASH_DEADLINE).await;
            let digest = body.and_then(|body| serde_json::from_slice(&body).map_err(|error| error.to_string()));
            let warn = |error: &String| {
                tracing::warn!(target: "corruption", peer = %format_args!("{peer:x}"), error, "failed to get a peer's hash");
            };
            Some((peer, digest.inspect_err(warn).ok()?))
        };
        let peers = join_all(seats.keys().copied().filter(|id| *id != me).map(of_peer));
        let (own, peers) = tokio::join!(digest(ctx, revision), peers);
        let digests = peers.into_iter().flatten().chain([(me, own?)]).collect();
        Ok(Survey { me, revision, members: seats.len(), digests })
    }

    /// The hashes that are comparable with this member's, which is among them.
    fn hashes(&self) -> BTreeMap<u64, u32> {
        let own = self.digests[&self.me];
        let comparable = |digest: &Digest| own.hash.is_some() && digest.compact_revision == own.compact_revision;
        self.digests.iter().filter(|(_, it)| comparable(it)).filter_map(|(id, it)| Some((*id, it.hash?))).collect()
    }

    /// The members whose hash is not the majority's; id 0 if hashes differ and none has a majority.
    fn outliers(&self) -> Vec<u64> {
        let hashes = self.hashes();
        let count = |hash: u32| hashes.values().filter(|other| **other == hash).count();
        match hashes.values().copied().find(|hash| 2 * count(*hash) > self.members) {
            Some(agreed) => hashes.iter().filter(|(_, hash)| **hash != agreed).map(|(id, _)| *id).collect(),
            None if hashes.values().all(|hash| count(*hash) == hashes.len()) => Vec::new(),
            None => vec![0],
        }
    }

    fn describe(&self) -> String {
        let hashes: Vec<String> = self.hashes().iter().map(|(id, hash)| format!("{id:x}={hash}")).collect();
        format!("hashes at revision {}: {}", self.revision, hashes.join(" "))
    }
}

/// `--initial-corrupt-check`. Fails if a peer's hash differs, unless a majority agrees with this member.
pub(crate) async fn check_at_start(ctx: &Context, node: &Handle) -> Result<(), String> {
    let survey = Survey::take(ctx, node, ctx.mvcc.revision()).await?;
    if survey.outliers().iter().any(|id| [0, survey.me].contains(id)) {
        let (id, hashes) = (survey.me, survey.describe());
        return Err(format!("{id:x} found data inconsistency with peers ({hashes}); replace the member that differs"));
    }
    let peers = survey.hashes().len().saturating_sub(1);
    tracing::info!(target: "corruption", peers, "initial corruption checking passed; no corruption");
    Ok(())
}

/// Runs the periodic check and the check after compactions while this member leads, until shutdown.
pub(crate) async fn run(ctx: Context, node: Handle) {
    let settings = &ctx.config.cluster;
    let periodic = async {
        while due(&node, settings.corrupt_check_interval).await {
            check(&ctx, &node, ctx.mvcc.revision()).await;
        }
    };
    let compactions = async {
        let mut checked = 0;
        while due(&node, settings.compact_hash_check_interval).await {
            let compacted = ctx.mvcc.compact_revision();
            if compacted > checked && check(&ctx, &node, compacted).await {
                checked = compacted;
            }
            tracing::info!(target: "corruption", revision = checked, "finished compaction hash check");
        }
    };
    ctx.shutdown.run_until_cancelled(async { tokio::join!(periodic, compactions) }).await;
}

/// Waits for the end of an interval at which this member leads. `false`: the check is off.
async fn due(node: &Handle, interval: Duration) -> bool {
    while !interval.is_zero() {
        tokio::time::sleep(interval).await;
        let status = node.status();
        if status.leader == Some(status.member) {
            return true;
        }
    }
    false
}

/// Compares at `revision` and raises alarms. Returns whether every member that responded could be compared.
async fn check(ctx: &Context, node: &Handle, revision: i64) -> bool {
    let survey = match Survey::take(ctx, node, revision).await {
        Ok(survey) => survey,
        Err(error) => {
            tracing::warn!(target: "corruption", error, "failed to hash the key space");
            return false;
        }
    };
    // After this barrier no sound member has reported more than this one has applied.
    if ctx.consensus.read_barrier().await.is_err() {
        return false;
    }
    let is_ahead = |it: &Digest| it.revision > ctx.mvcc.revision() || it.compact_revision > ctx.mvcc.compact_revision();
    let ahead: Vec<u64> = survey.digests.iter().filter(|(_, it)| is_ahead(it)).map(|(id, _)| *id).collect();
    let mut suspects = survey.outliers();
    if suspects.is_empty() {
        // If most are ahead, it is this member that has lost a change.
        suspects = if 2 * ahead.len() > survey.members { vec![survey.me] } else { ahead };
    }
    let mut complete = survey.hashes().len() == survey.digests.len();
    if suspects.is_empty() {
        let peers = survey.hashes().len().saturating_sub(1);
        tracing::info!(target: "corruption", revision, peers, "finished peer corruption check");
    }
    for member in suspects {
        complete &= raise(ctx, member, &survey).await;
    }
    complete
}

async fn raise(ctx: &Context, member_id: u64, survey: &Survey) -> bool {
    let alarm = pb::AlarmType::Corrupt;
    if ctx.alarms.is_active(member_id, alarm) {
        return true;
    }
    let (member, found) = (format!("{member_id:x}"), survey.describe());
    tracing::error!(target: "corruption", member, found, "found data inconsistency between members; raising the CORRUPT alarm");
    let action = pb::alarm_request::AlarmAction::Activate as i32;
    let raised = ctx
        .consensus
        .replicate(
            Proposal::Command(Command::Alarm(pb::AlarmRequest { member_id, action, alarm: alarm as i32 })),
            &Client::Member,
            &Trace::default(),
        )
        .await;
    raised
        .inspect_err(|error| tracing::warn!(target: "corruption", %error, "failed to raise the CORRUPT alarm"))
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Digests are (compact revision, hash) of members 1, 2, ...
    fn outliers(members: usize, digests: &[(i64, Option<u32>)]) -> Vec<u64> {
        let digest = |&(compact_revision, hash)| Digest { revision: 9, compact_revision, hash };
        Survey { me: 1, revision: 9, members, digests: (1..).zip(digests.iter().map(digest)).collect() }.outliers()
    }

    #[test]
    fn only_comparable_hashes_make_an_outlier() {
        let (good, bad) = ((3, Some(7)), (3, Some(8)));
        assert_eq!(outliers(3, &[good, good, bad]), [3]);
        assert_eq!(outliers(3, &[bad, good, good]), [1]);
        assert_eq!(outliers(3, &[good, bad]), [0]);
        assert_eq!(outliers(5, &[good, good, bad]), [0]);
        for sound in [&[good, good, good][..], &[good], &[good, (2, Some(8)), (3, None)], &[(3, None), good, bad]] {
            assert_eq!(outliers(3, sound), [0; 0], "{sound:?}");
        }
    }
}
