//! The matrix of sick members, with one cell for each seed.

use std::collections::{BTreeSet, HashSet};

use fairlead_chaos_tests::fault::{Sickness, Spec, Victims};
use fairlead_chaos_tests::history::{Answer, Code, Event, Failure, Outcome, Request};
use fairlead_chaos_tests::simulation::{Blow, Plan, STEPS, Whom};
use fairlead_chaos_tests::traffic::etcd::{Crowd, Kind};

use super::incidents::assert_violated;
use super::operations::passes_twice_alike;
use super::uneven::{checked, plan};
use super::{Folder, all_pass, seeds};

pub(super) fn cell(seed: u64, victims: Victims, sickness: Sickness) -> Plan {
    alone(seed, Spec::Sick { victims, sickness })
}

/// The seed shifts the start and the end of the fault against the members' timers.
fn alone(seed: u64, incident: Spec) -> Plan {
    let crowd = |kind, clients, pause_ms| Crowd { kind, clients, pause_ms };
    let crowds = vec![crowd(Kind::Register, 3, 100), crowd(Kind::Lease, 1, 200), crowd(Kind::Lock, 1, 200)];
    let row = (seed * 37 % 500, seed * 91 % 500, Whom::Leader, Blow::Operation(incident));
    Plan { crowds, ..plan(seed, &[row]) }
}

/// Walks along diagonals, so that the first five seeds have every sickness and all victims.
fn incident_of(seed: u64) -> Spec {
    let cells = Spec::matrix();
    cells[seed as usize * 6 % cells.len()].clone()
}

#[test]
fn every_cell_keeps_all_guarantees() {
    let cells = Spec::matrix().len() as u64;
    assert_eq!((0..cells).map(incident_of).collect::<HashSet<_>>().len() as u64, cells);
    all_pass("every_cell", seeds(1..1 + cells, 1..1 + cells, 1..201), |seed| Plan {
        members: if seed % 100 >= 75 { 5 } else { 3 },
        ..alone(seed, incident_of(seed))
    });
}

#[test]
fn random_seeds_draw_the_whole_matrix() {
    let blows: Vec<Blow> = (1..=500).flat_map(|seed| Plan::of(seed, STEPS).schedule).map(|it| it.blow).collect();
    for cell in Spec::matrix() {
        assert!(blows.contains(&Blow::Operation(cell.clone())), "{cell:?}");
    }
}

/// A change of every response.
fn responses(change: fn(&mut Answer)) -> impl FnMut(&mut Event) {
    move |event| {
        if let Event::Return(returned) = event
            && let Outcome::Ok(response) = &mut returned.outcome
        {
            change(&mut response.answer);
        }
    }
}

#[test]
fn checkers_find_unserved_renewals_expired_leases_and_lost_locks() {
    let folder = Folder::new();
    let ran = passes_twice_alike(&cell(1, Victims::Follower, Sickness::HungDisk), &folder, "hung-follower");
    assert!(checked(&ran, "healthy majority") >= 10);
    assert_eq!(checked(&ran, "lease survives"), 4);

    let mut renewals = BTreeSet::new();
    assert_violated(&ran, "healthy majority", "and a lease renewal within 3000 ms", |event| match event {
        Event::Invoke(it) if matches!(it.request, Request::KeepAlive(_)) => _ = renewals.insert(it.op),
        Event::Return(it) if renewals.contains(&it.op) => {
            it.outcome = Outcome::Failed(Failure { code: Code::Other, message: "no leader".to_owned() })
        }
        _ => {}
    });
    let expire = responses(|answer| {
        if let Answer::KeptAlive(kept) = answer {
            kept.ttl = 0;
        }
    });
    assert_violated(&ran, "lease survives", "expired although", expire);
    let unlock = responses(|answer| {
        if let Answer::Range(read) = answer {
            read.kvs.retain(|kv| !kv.key.starts_with("lock/"));
        }
    });
    assert_violated(&ran, "lease survives", "lost its lock", unlock);
}
