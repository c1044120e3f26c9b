//! Decides whether a pod joins, replaces its member or waits, whether it may found a cluster, and how a cluster shrinks. No I/O.
//!
//! Guarantees: no [`Step`] founds a cluster. Members change only while a majority of the voters confirms a quorum. A member id gets
//! one data directory only. Each step follows from what can be observed again, so a process can be killed between any two.

/// The largest number of pods.
pub(super) const PODS_MAX: usize = 7;

/// What a pod reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pod {
    /// It does not respond, and may have data.
    Silent,
    /// It confirms that its volume has no data, and that it is not founding a cluster.
    Empty,
    /// It has data or is founding a cluster, and its member does not respond.
    Occupied,
    /// Its member responds. `last` is the term and the index of its last log entry.
    Member { cluster: u64, id: u64, has_quorum: bool, last: (u64, u64) },
}

/// A member in the cluster's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) id: u64,
    /// The ordinal of the pod that has its peer URL. `None` for a member that runs elsewhere.
    pub(super) pod: Option<usize>,
    pub(super) is_learner: bool,
}

/// A linearizable list of the members.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) cluster: u64,
    pub(super) members: Vec<Listed>,
}

/// All that is known of the pods.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// The number of pods that is wanted.
    pub(super) size: usize,
    /// By ordinal.
    pub(super) pods: [Pod; PODS_MAX],
    /// `None` if no voter has a quorum.
    pub(super) listing: Option<Listing>,
}

/// The deciding pod's own volume.
#[derive(Clone, Copy, Debug)]
pub(super) enum Own {
    /// `added` is the learner that this process has added, and that has had no directory yet.
    Empty { added: Option<u64> },
    /// `was_listed`: the cluster has listed this member since the pod was created. `is_removed`: a peer has told it of its removal.
    Member { cluster: u64, id: u64, was_listed: bool, is_removed: bool },
}

/// What a pod does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Reason),
    /// Remove the member that has this pod's URL and has lost its data.
    Remove(u64),
    AddLearner,
    /// Start the added learner on the empty volume.
    Join,
    Promote(u64),
    /// Move a removed member's data aside, which makes the volume empty.
    SetAside,
    /// The member votes.
    Serve,
}

/// Why nothing may be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// All volumes are empty.
    NoCluster,
    NoQuorum,
    /// Pods have the data of different clusters.
    OtherCluster,
    /// The pod's ordinal is not below the size.
    Surplus,
    /// The member was removed while this pod ran.
    Removed,
    /// The cluster neither lists the member nor has removed it, so it may be older than this pod's data.
    Unlisted,
}

/// What a shrinking cluster does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shrink {
    Done,
    Remove(u64),
    /// The members that stay are not all healthy voters, or would be no majority.
    Unsafe,
}

impl View {
    fn is_healthy(&self, cluster: u64, member: &Listed) -> bool {
        let confirms = |pod| matches!(pod, Pod::Member { cluster: c, id, has_quorum: true, .. } if (c, id) == (cluster, member.id));
        !member.is_learner && member.pod.is_some_and(|pod| confirms(self.pods[pod]))
    }

    /// Whether the healthy voters that `counts` accepts are a majority of all voters.
    fn has_majority(&self, listing: &Listing, counts: impl Fn(&Listed) -> bool) -> bool {
        let voters = listing.members.iter().filter(|it| !it.is_learner);
        2 * voters.clone().filter(|it| counts(it) && self.is_healthy(listing.cluster, it)).count() > voters.count()
    }

    /// Whether a cluster other than `own` serves.
    pub(super) fn has_rival(&self, own: u64) -> bool {
        let is_rival = |pod: &Pod| matches!(*pod, Pod::Member { cluster, has_quorum: true, .. } if cluster != own);
        self.pods.iter().any(is_rival)
    }
}

/// The next step of the pod `ordinal`.
pub(super) fn decide(ordinal: usize, own: Own, view: &View) -> Step {
    let Some(listing) = &view.listing else {
        let is_new = matches!(own, Own::Empty { .. }) && founding_obstacles(ordinal, view).is_empty();
        return Step::Wait(if is_new { Reason::NoCluster } else { Reason::NoQuorum });
    };
    if view.has_rival(listing.cluster) {
        return Step::Wait(Reason::OtherCluster);
    }
    let step = match own {
        Own::Empty { added } => match listing.members.iter().find(|it| it.pod == Some(ordinal)) {
            Some(new) if new.is_learner && Some(new.id) == added => Step::Join,
            // Also a learner that seems never to have started: it may have acknowledged entries.
            Some(old) => Step::Remove(old.id),
            None => Step::AddLearner,
        },
        Own::Member { cluster, .. } if cluster != listing.cluster => return Step::Wait(Reason::OtherCluster),
        Own::Member { id, was_listed, is_removed, .. } => match listing.members.iter().find(|it| it.id == id) {
            Some(listed) if listed.is_learner => Step::Promote(id),
            Some(_) => return Step::Serve,
            // A cluster shrinks before its pods are deleted, and such a pod must not undo that.
            None if was_listed => return Step::Wait(Reason::Removed),
            // A member without entries has nothing to lose, and no peer tells it of its removal.
            None if is_removed || matches!(view.pods[ordinal], Pod::Member { last: (0, 0), .. }) => Step::SetAside,
            None => return Step::Wait(Reason::Unlisted),
        },
    };
    if ordinal >= view.size {
        Step::Wait(Reason::Surplus)
    } else if view.has_majority(listing, |it| it.pod != Some(ordinal)) {
        step
    } else {
        Step::Wait(Reason::NoQuorum)
    }
}

/// The pods that forbid `ordinal` to found a cluster. Every other wanted pod must confirm that it is empty; silence is not enough.
pub(super) fn founding_obstacles(ordinal: usize, view: &View) -> Vec<usize> {
    let forbids = |at: &usize| match view.pods[*at] {
        Pod::Member { has_quorum: true, .. } => true,
        _ if *at == ordinal => ordinal >= view.size,
        Pod::Empty => false,
        Pod::Silent => *at < view.size,
        Pod::Occupied | Pod::Member { .. } => true,
    };
    (0..PODS_MAX).filter(forbids).collect()
}

/// The next step towards a cluster without the pods from `view.size` on. Members that run elsewhere stay.
pub(super) fn shrink(view: &View) -> Shrink {
    let Some(listing) = &view.listing else {
        let has_data = view.pods[view.size..].iter().any(|pod| !matches!(pod, Pod::Silent | Pod::Empty));
        return if has_data { Shrink::Unsafe } else { Shrink::Done };
    };
    let is_surplus = |it: &Listed| it.pod.is_some_and(|pod| pod >= view.size);
    let is_healthy = |it: &Listed| view.is_healthy(listing.cluster, it);
    // The unhealthy ones go first, so that no removal uses up the majority.
    let next = listing.members.iter().filter(|it| is_surplus(it)).min_by_key(|it| is_healthy(it));
    let Some(next) = next else { return Shrink::Done };
    let staying = listing.members.iter().filter(|it| !it.is_learner && !is_surplus(it));
    let healthy = staying.clone().filter(|it| is_healthy(it)).count();
    let is_safe = healthy == view.size && 2 * healthy > staying.count() && !view.has_rival(listing.cluster);
    if is_safe && view.has_majority(listing, |_| true) { Shrink::Remove(next.id) } else { Shrink::Unsafe }
}
