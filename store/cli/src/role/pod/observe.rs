//! Collects the [`View`] of all pods, and words it for the operator. Contacts only the hosts of `FAIRLEAD_POD_HOST`.

use anyhow::{Context as _, Result, ensure};
use fairlead_etcd_client::{Client, pb};
use fairlead_store::offline::recovery::{POSITION_PATH, Position};
use futures::future::{join, join_all};

use super::decision::{Listed, Listing, PODS_MAX, Pod, Reason, View};
use super::settings::Settings;
use super::status;
use crate::role::doctor::sampling;

pub(super) struct Observation {
    pub(super) view: View,
    /// The members as the cluster has listed them.
    pub(super) members: Vec<pb::Member>,
    /// The pods that are voters with a quorum.
    voters: Vec<(usize, u64)>,
    /// The largest number of voters that any pod's member knows.
    pub(super) known_voters: usize,
    /// The clusters of the pods that have been ready, and have a quorum.
    pub(super) serving: Vec<u64>,
    /// A client of the first voter with a quorum.
    client: Option<Client>,
    /// By ordinal, why a pod's member does not respond.
    failures: Vec<String>,
}

async fn position(settings: &Settings, ordinal: usize) -> Result<Position> {
    let body = sampling::get(&settings.client_url(ordinal), POSITION_PATH, &settings.connection).await?;
    Ok(serde_json::from_slice(&body)?)
}

/// Queries the pods. The view has no list of members.
pub(super) async fn pods(settings: &Settings, size: usize) -> Observation {
    let responses = join_all((0..PODS_MAX).map(|at| join(position(settings, at), status::of_pod(settings, at)))).await;
    let view = View { size, pods: [Pod::Silent; PODS_MAX], listing: None };
    let mut seen = Observation {
        view,
        members: Vec::new(),
        voters: Vec::new(),
        known_voters: 0,
        serving: Vec::new(),
        client: None,
        failures: Vec::new(),
    };
    for (at, (position, status)) in responses.into_iter().enumerate() {
        seen.failures.push(position.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default());
        seen.view.pods[at] = match (position, status) {
            (Ok(Position { cluster, member: id, has_quorum, term, index, voters, .. }), status) => {
                seen.serving.extend((has_quorum && status.is_ok_and(|it| it.was_ready)).then_some(cluster));
                seen.known_voters = seen.known_voters.max(voters.len());
                seen.voters.extend((has_quorum && voters.contains(&id)).then_some((at, id)));
                Pod::Member { cluster, id, has_quorum, last: (term, index) }
            }
            (_, Ok(status)) if status.is_empty => Pod::Empty,
            (_, Ok(_)) => Pod::Occupied,
            (_, Err(_)) => Pod::Silent,
        };
    }
    seen
}

/// Adds the list of members to the result of [`pods`], if there is a quorum.
pub(super) async fn list(settings: &Settings, mut seen: Observation) -> Result<Observation> {
    let Some(&(at, id)) = seen.voters.first() else { return Ok(seen) };
    let client = settings.connection.client(&[settings.client_url(at).to_string()])?;
    let list = client.member_list(true).await.context("cannot list the members")?;
    let listed = |member: &pb::Member| {
        let pod = (0..PODS_MAX).find(|at| member.peer_ur_ls.contains(&settings.peer_url(*at)));
        Listed { id: member.id, pod, is_learner: member.is_learner }
    };
    let members: Vec<_> = list.members.iter().map(listed).collect();
    // An outdated DNS record can lead to a pod of another cluster.
    let is_ours = members.iter().any(|it| it.id == id && it.pod == Some(at));
    ensure!(is_ours, "the member that responds at {} has another peer URL", settings.host(at));
    seen.view.listing = Some(Listing { cluster: list.header.map_or(0, |it| it.cluster_id), members });
    Ok(Observation { members: list.members, client: Some(client), ..seen })
}

impl Observation {
    pub(super) fn client(&self) -> Result<&Client> {
        self.client.as_ref().context("the cluster has no quorum")
    }

    /// The state of the wanted pods, and of the others that respond.
    pub(super) fn describe(&self, settings: &Settings) -> String {
        let shown = (0..PODS_MAX).filter(|at| *at < self.view.size || self.view.pods[*at] != Pod::Silent);
        let describe = |at: usize| {
            let (name, failure) = (settings.name(at), &self.failures[at]);
            match self.view.pods[at] {
                Pod::Silent => format!("{name} does not respond ({failure})"),
                Pod::Empty => format!("{name} is empty"),
                Pod::Occupied => format!("{name} has data, and its member does not respond ({failure})"),
                Pod::Member { cluster, has_quorum: true, .. } => format!("{name} runs in cluster {cluster:x}"),
                Pod::Member { cluster, last: (term, index), .. } => {
                    format!("{name} has data of cluster {cluster:x} up to term {term}, entry {index}")
                }
            }
        };
        shown.map(describe).collect::<Vec<_>>().join("; ")
    }

    /// What the pod waits for, and what the operator can do.
    pub(super) fn advise(&self, settings: &Settings, reason: Reason) -> String {
        let (first, pods) = (settings.name(0), self.describe(settings));
        let has_survivor = self.view.pods.iter().any(|pod| matches!(pod, Pod::Member { has_quorum: false, .. }));
        match reason {
            Reason::NoCluster => format!(
                "all volumes are empty, and no cluster is founded without a command. For a new cluster, run `kubectl exec {first} -- \
                 etcd pod found`. If there has been data, check the claims, or run `kubectl exec {first} -- etcd pod restore SOURCE`"
            ),
            Reason::NoQuorum if has_survivor && self.view.pods.contains(&Pod::Empty) => format!(
                "waiting for a quorum. If a majority of the volumes is lost for good, run `kubectl exec POD -- etcd pod recover` on \
                 the pod with the newest data, unless an archive has newer; see docs/helm.md. Now {pods}"
            ),
            Reason::NoQuorum => format!("waiting for a quorum; check the other pods. Now {pods}"),
            Reason::OtherCluster => format!(
                "the volumes have data of different clusters. Delete the claims and the pods of the one that you do not want. Now {pods}"
            ),
            Reason::Surplus => {
                format!(
                    "this pod is not among the first {}; resize the cluster by the chart's value `members`",
                    self.view.size
                )
            }
            Reason::Unlisted => format!(
                "the cluster does not know this pod's member. If this lasts, the other volumes may be older than this one: see \
                 docs/helm.md, and keep this pod's claim. Now {pods}"
            ),
            Reason::Removed => {
                "this pod's member has been removed from the cluster. To join again, delete the pod".to_owned()
            }
        }
    }
}
