//! Which of the voters that have lost the leader campaigns. No I/O and no clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::raft::peers::messages::LeaderLossReport;

/// The best of the witnesses for which a majority of each configuration would vote.
pub(super) fn candidate(configs: &[BTreeSet<u64>], witnesses: &BTreeMap<u64, LeaderLossReport>) -> Option<u64> {
    let would_win = |candidate: &LeaderLossReport| {
        let would_vote = |id: &&u64| witnesses.get(id).is_some_and(|it| it.last_log_id <= candidate.last_log_id);
        configs.iter().all(|voters| 2 * voters.iter().filter(would_vote).count() > voters.len())
    };
    let candidates = witnesses.iter().filter(|(_, it)| it.may_campaign && would_win(it));
    candidates.max_by_key(|(id, it)| (it.is_fit, it.priority, it.last_log_id, Reverse(**id))).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> LeaderLossReport {
        LeaderLossReport { last_log_id: Some((1, index)), may_campaign: true, is_fit: true, priority: 0 }
    }

    #[test]
    fn the_candidate_is_the_best_witness_that_would_win() {
        let (three, five) = (vec![BTreeSet::from([1, 2, 3])], vec![BTreeSet::from([1, 2, 3, 4, 5])]);
        let joint = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        let preferred = |index| LeaderLossReport { priority: 9, ..at(index) };
        for (case, configs, witnesses, expected) in [
            ("a minority", &three, vec![at(5)], None),
            ("equal logs", &three, vec![at(5), at(5)], Some(1)),
            ("a longer log", &three, vec![at(5), at(6)], Some(2)),
            ("a priority", &three, vec![at(5), preferred(5)], Some(2)),
            ("a priority with too short a log", &three, vec![at(6), preferred(5)], Some(1)),
            ("a priority with a log that suffices", &five, vec![at(6), preferred(5), at(5), at(4)], Some(2)),
            (
                "a priority on a full disk",
                &three,
                vec![LeaderLossReport { is_fit: false, ..preferred(5) }, at(5)],
                Some(2),
            ),
            (
                "the longest log is stopping",
                &three,
                vec![at(5), LeaderLossReport { may_campaign: false, ..at(6) }],
                None,
            ),
            ("a majority of one configuration", &joint, vec![at(5), at(5), at(5)], None),
            ("a majority of both", &joint, vec![at(5), at(5), at(5), at(5)], Some(1)),
        ] {
            assert_eq!(candidate(configs, &(1..).zip(witnesses).collect()), expected, "{case}");
        }
    }
}
