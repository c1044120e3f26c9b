//! Plays the decisions on a model of pods, volumes and clusters, under seeded kills, outages, lost volumes and resizes.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::decision::{
    Listed, Listing, Own, PODS_MAX, Pod, Reason, Shrink, Step, View, decide, founding_obstacles, shrink,
};

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The cluster and the member whose data the volume has.
    data: Option<(u64, u64)>,
    is_down: bool,
    added: Option<u64>,
    was_listed: bool,
}

#[derive(Default)]
struct World {
    size: usize,
    slots: [Slot; PODS_MAX],
    /// The newest cluster, counted from 1, and its members.
    cluster: u64,
    members: Vec<Listed>,
    last_id: u64,
    /// The ids that have had a directory.
    used: Vec<u64>,
}

impl World {
    fn runs(&self, member: &Listed) -> bool {
        let pod = member.pod.unwrap();
        pod < self.size && !self.slots[pod].is_down && self.slots[pod].data == Some((self.cluster, member.id))
    }

    fn has_quorum(&self) -> bool {
        let voters = self.members.iter().filter(|it| !it.is_learner);
        2 * voters.clone().filter(|it| self.runs(it)).count() > voters.count()
    }

    fn view(&self) -> View {
        let pods = std::array::from_fn(|at| match self.slots[at] {
            Slot { is_down, .. } if is_down || at >= self.size => Pod::Silent,
            Slot { data: None, .. } => Pod::Empty,
            Slot { data: Some((cluster, id)), .. } => {
                let has_quorum = self.has_quorum() && self.members.iter().any(|it| it.id == id);
                Pod::Member { cluster, id, has_quorum, last: (1, 1) }
            }
        });
        let listing = self.has_quorum().then(|| Listing { cluster: self.cluster, members: self.members.clone() });
        View { size: self.size, pods, listing }
    }

    fn add(&mut self, pod: usize, is_learner: bool) -> u64 {
        assert!(self.members.iter().all(|it| it.pod != Some(pod)), "two members have one URL");
        self.last_id += 1;
        self.members.push(Listed { id: self.last_id, pod: Some(pod), is_learner });
        self.last_id
    }

    fn fill(&mut self, pod: usize, id: u64) {
        assert!(!self.used.contains(&id), "a member id gets a second directory");
        self.used.push(id);
        (self.slots[pod].data, self.slots[pod].added) = (Some((self.cluster, id)), None);
    }

    fn step(&mut self, pod: usize) -> Step {
        let Slot { data, added, was_listed, .. } = self.slots[pod];
        let own = data.map_or(Own::Empty { added }, |(cluster, id)| Own::Member {
            cluster,
            id,
            was_listed,
            is_removed: true,
        });
        let (step, had_quorum) = (decide(pod, own, &self.view()), self.has_quorum());
        match step {
            Step::Wait(reason) => {
                let is_new = self.slots[..self.size].iter().all(|it| it.data.is_none());
                assert!(reason != Reason::NoCluster || is_new, "founding is advised beside data");
                return step;
            }
            Step::Remove(id) => {
                assert!(self.slots.iter().all(|it| it.data != Some((self.cluster, id))), "it still has its data");
                self.members.retain(|it| it.id != id);
            }
            Step::AddLearner => self.slots[pod].added = Some(self.add(pod, true)),
            Step::Join => {
                let listed = *self.members.iter().find(|it| it.pod == Some(pod)).unwrap();
                assert!(listed.is_learner, "an empty volume starts as a voter");
                self.fill(pod, listed.id);
            }
            Step::Promote(id) => self.members.iter_mut().find(|it| it.id == id).unwrap().is_learner = false,
            Step::SetAside => {
                let (cluster, id) = self.slots[pod].data.take().unwrap();
                assert!(cluster == self.cluster && self.members.iter().all(|it| it.id != id), "needed data is moved");
            }
            Step::Serve => {}
        }
        self.slots[pod].was_listed |= matches!(step, Step::Promote(_) | Step::Serve);
        assert!(had_quorum && self.has_quorum(), "{step:?} without a quorum before or after it");
        step
    }

    fn found(&mut self, pod: usize) {
        if founding_obstacles(pod, &self.view()).is_empty() {
            let others = (0..self.size).filter(|at| *at != pod);
            assert!(
                !self.has_quorum() && others.clone().all(|at| self.slots[at].data.is_none()),
                "founded beside data"
            );
            (self.cluster, self.members) = (self.cluster + 1, Vec::new());
            let id = self.add(pod, false);
            self.fill(pod, id);
        }
    }

    /// As Helm does: the pods change only once the hook has succeeded.
    fn resize(&mut self, size: usize) {
        let had_quorum = self.has_quorum();
        loop {
            match shrink(&View { size, ..self.view() }) {
                Shrink::Done => break,
                Shrink::Unsafe => return,
                Shrink::Remove(id) => self.members.retain(|it| it.id != id),
            }
            assert!(self.has_quorum(), "a removal has lost the quorum");
            // A removed pod runs on until Helm deletes it.
            for pod in (size..self.size)
                .filter(|at| self.slots[*at].was_listed && !self.slots[*at].is_down)
                .collect::<Vec<_>>()
            {
                assert!(matches!(self.step(pod), Step::Wait(_) | Step::Serve | Step::Promote(_)));
            }
        }
        (size..PODS_MAX).for_each(|pod| self.slots[pod] = Slot { data: self.slots[pod].data, ..Slot::default() });
        self.size = size;
        assert!(self.has_quorum() || !had_quorum, "deleting the pods has lost the quorum");
    }
}

#[test]
fn pods_keep_the_quorum_and_replace_what_is_lost() {
    let (mut healed, mut stuck) = (0, 0);
    for seed in 0..2_000 {
        let (mut rng, mut world) = (StdRng::seed_from_u64(seed), World { size: 3, ..World::default() });
        for _ in 0..rng.random_range(20..200) {
            let pod = rng.random_range(0..world.size);
            let slot = &mut world.slots[pod];
            match rng.random_range(0..40) {
                0 => *slot = Slot::default(),
                1 => *slot = Slot { data: slot.data, ..Slot::default() },
                2 | 3 => (slot.is_down, slot.added) = (true, None),
                4..8 => (slot.is_down, slot.added) = (false, None),
                8 => world.resize([1, 3, 5, 7][rng.random_range(0..4)]),
                _ if slot.is_down => {}
                9..13 => world.found(pod),
                _ => _ = world.step(pod),
            }
        }
        // All pods are created again, and the operator has deleted the volumes of earlier clusters.
        for slot in &mut world.slots {
            *slot = Slot { data: slot.data.filter(|(cluster, _)| *cluster == world.cluster), ..Slot::default() };
        }
        let had_quorum = world.has_quorum();
        let round = |world: &mut World| Vec::from_iter((0..world.size).map(|pod| world.step(pod)));
        let last = (0..6).map(|_| round(&mut world)).collect::<Vec<_>>().pop().unwrap();
        let is_right = |step: &Step| if had_quorum { *step == Step::Serve } else { matches!(step, Step::Wait(_)) };
        assert!(last.iter().all(is_right), "seed {seed}: {last:?}");
        *if had_quorum { &mut healed } else { &mut stuck } += 1;
    }
    assert!(healed > 500 && stuck > 100, "{healed} runs ended with a quorum, and {stuck} without");
}

/// The model's views are consistent. Here the list may be older than the pods' reports.
#[test]
fn no_view_of_three_pods_allows_a_change_without_two_healthy_voters() {
    let member = |cluster, id, has_quorum| Pod::Member { cluster, id, has_quorum, last: (1, 1) };
    let reports = |id| {
        [
            member(1, id, true),
            member(1, id, false),
            member(1, 9, true),
            member(2, id, true),
            Pod::Silent,
            Pod::Empty,
            Pod::Occupied,
        ]
    };
    let members = Vec::from_iter((0..3).map(|pod| Listed { id: pod as u64, pod: Some(pod), is_learner: false }));
    for [own, second, third] in (0..7 * 7 * 7).map(|it| [it % 7, it / 7 % 7, it / 49]) {
        let mut view = View { size: 3, pods: [Pod::Silent; PODS_MAX], listing: None };
        view.pods[..3].copy_from_slice(&[reports(0)[own], reports(1)[second], reports(2)[third]]);
        let may_found = second == 5 && third == 5 && ![0, 2, 3].contains(&own);
        assert_eq!(founding_obstacles(0, &view).is_empty(), may_found, "{view:?}");
        view.listing = Some(Listing { cluster: 1, members: members.clone() });
        let step = decide(0, Own::Empty { added: Some(0) }, &view);
        assert_eq!(step == Step::Remove(0), second == 0 && third == 0 && own != 3, "{view:?}");
        assert!(matches!(step, Step::Remove(0) | Step::Wait(_)), "{view:?}");
    }
}

#[test]
fn data_that_a_rolled_back_majority_does_not_know_is_not_set_aside() {
    let pods = std::array::from_fn(|at| Pod::Member { cluster: 1, id: at as u64, has_quorum: at > 0, last: (1, 1) });
    let members = Vec::from_iter((0..3).map(|pod| Listed { id: pod as u64, pod: Some(pod), is_learner: false }));
    let view = View { size: 3, pods, listing: Some(Listing { cluster: 1, members }) };
    let step = |is_removed| decide(0, Own::Member { cluster: 1, id: 9, was_listed: false, is_removed }, &view);
    assert_eq!([step(false), step(true)], [Step::Wait(Reason::Unlisted), Step::SetAside]);

    let mut view = view.clone();
    view.pods[0] = Pod::Member { cluster: 1, id: 9, has_quorum: false, last: (0, 0) };
    let own = Own::Member { cluster: 1, id: 9, was_listed: false, is_removed: false };
    assert_eq!(decide(0, own, &view), Step::SetAside, "a learner that has never received an entry");
}

#[test]
fn shrinking_keeps_members_that_run_elsewhere() {
    let listed = |id, pod, is_learner| Listed { id, pod, is_learner };
    let pods = std::array::from_fn(|at| Pod::Member { cluster: 1, id: at as u64, has_quorum: true, last: (1, 1) });
    let next = |members| shrink(&View { size: 1, pods, listing: Some(Listing { cluster: 1, members }) });
    assert_eq!(next(vec![listed(0, Some(0), false), listed(9, None, true)]), Shrink::Done);
    assert_eq!(
        next(vec![listed(0, Some(0), false), listed(1, Some(1), false), listed(9, None, true)]),
        Shrink::Remove(1)
    );
    assert_eq!(
        next(vec![listed(0, Some(0), false), listed(1, Some(1), false), listed(9, None, false)]),
        Shrink::Unsafe
    );
}

#[test]
fn shrinking_needs_a_quorum_and_every_pod_that_stays() {
    let member = |at: usize, has_quorum| Pod::Member { cluster: 1, id: at as u64, has_quorum, last: (1, 1) };
    let members = Vec::from_iter((0..5).map(|pod| Listed { id: pod as u64, pod: Some(pod), is_learner: false }));
    let listing = Some(Listing { cluster: 1, members });
    let mut view = View { size: 3, pods: std::array::from_fn(|at| member(at, true)), listing };
    assert_eq!(shrink(&view), Shrink::Remove(3));
    view.pods[1] = Pod::Silent;
    assert_eq!(shrink(&view), Shrink::Unsafe);
    (view.pods, view.listing) = (std::array::from_fn(|at| member(at, false)), None);
    assert_eq!(shrink(&view), Shrink::Unsafe);
    view.pods[3..].fill(Pod::Silent);
    assert_eq!(shrink(&view), Shrink::Done, "an upgrade that does not shrink needs no quorum");
}
