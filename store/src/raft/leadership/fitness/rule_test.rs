//! The rule on tables of voters, and on every combination of their conditions.

use std::time::Duration;

use super::rule::{Report, Survey};
use crate::raft::peers::vitals::{Progress, Vitals};

const ELECTION: Duration = Duration::from_secs(1);
const CONDITIONS: [&str; 8] = ["fit", "down", "full", "damaged", "hung", "stalled", "slow", "behind"];

/// A condition's name, or the digits of the members that the voter cannot dial.
fn report(condition: &str) -> Option<Report> {
    let done = Progress { position: 9, ..Progress::default() };
    let stuck = Progress { position: 8, stalled: 2 * ELECTION, slowest: 2 * ELECTION };
    let vitals = Vitals { sync: done, apply: done, ..Vitals::default() };
    let mut report = Report { vitals, keeps_up: true, ..Report::default() };
    match condition {
        "fit" => {}
        "down" => return None,
        "full" => report.vitals.lacks_space = true,
        "damaged" => report.vitals.is_unreadable = true,
        "hung" => report.vitals.sync = stuck,
        "stalled" => report.vitals.apply = stuck,
        "slow" => report.vitals.sync.slowest = 2 * ELECTION,
        "untried" => report.vitals.sync.position = 8,
        "behind" => report.keeps_up = false,
        digits => report.unreachable = digits.chars().map(|id| id.to_digit(10).unwrap().into()).collect(),
    }
    Some(report)
}

/// The first voter leads.
fn survey(conditions: &str) -> Survey {
    let voters = (0..).zip(conditions.split(' ').map(report)).collect();
    Survey { leader: 0, hears_quorum: true, election: ELECTION, voters, learners: [].into() }
}

#[test]
fn a_leader_hands_over_only_to_a_fitter_member_that_can_be_elected() {
    for (conditions, successor) in [
        ("fit hung full", None),
        ("hung fit fit", Some(1)),
        ("hung full fit", Some(2)),
        ("hung slow slow", None),
        ("hung untried untried", None),
        ("hung hung fit", None),
        ("hung down fit", None),
        ("stalled down fit", Some(2)),
        ("full full full", None),
        ("full behind fit", Some(2)),
        ("full damaged behind", None),
        ("damaged full", Some(1)),
        ("fit 0 0", Some(1)),
        ("fit 04 04 04 down", Some(1)),
        ("fit 0 fit", None),
        ("fit 02 down", None),
        ("fit 02 0", None),
    ] {
        assert_eq!(survey(conditions).successor().map(|(id, _)| id), successor, "{conditions}");
    }
    assert_eq!(Survey { hears_quorum: false, ..survey("hung fit fit") }.successor(), None);
}

#[test]
fn leadership_never_moves_in_a_circle() {
    let mut moves = 0;
    for number in 0..CONDITIONS.len().pow(3) {
        let conditions = [0, 1, 2].map(|digit| CONDITIONS[number / CONDITIONS.len().pow(digit) % CONDITIONS.len()]);
        let (mut survey, mut leaders) = (survey(&conditions.join(" ")), vec![0]);
        while let Some((next, _)) = survey.successor() {
            assert!(!leaders.contains(&next), "{conditions:?}");
            leaders.push(next);
            survey.leader = next;
            moves += 1;
        }
    }
    assert!(moves > 0);
}

#[test]
fn growth_stops_only_if_a_quorum_needs_a_full_disk() {
    for (conditions, full) in
        [("fit full fit", &[][..]), ("fit down down", &[]), ("fit full down", &[1]), ("full fit full", &[0, 2])]
    {
        assert_eq!(survey(conditions).full_voters(), full, "{conditions}");
    }
}

#[test]
fn a_preferred_member_leads_only_if_it_would_serve_all_that_the_leader_does() {
    for (conditions, learner, is_preferred) in [
        ("fit fit fit", "fit", true),
        ("fit 2 down", "down", true),
        ("fit 2 fit", "fit", false),
        ("fit fit 1", "fit", false),
        ("fit 2 01", "fit", true),
        ("fit 0 fit", "fit", false),
        ("fit fit fit", "1", false),
        ("fit 234 1 1 1", "down", false),
    ] {
        let mut survey = Survey { learners: [(9, report(learner))].into(), ..survey(conditions) };
        survey.voters.get_mut(&1).unwrap().as_mut().unwrap().priority = 1;
        assert_eq!(!survey.preferred().is_empty(), is_preferred, "{conditions}, {learner}");
    }
    assert_eq!(survey("hung 2 1").successor().map(|(id, _)| id), None, "a hung leader cannot vote");
    assert_eq!(survey("full 2 1").successor().map(|(id, _)| id), Some(1), "a sick leader needs only a majority");
}
