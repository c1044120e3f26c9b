//! The faults of a run. Those of replicas mostly outlast the TTL, and half of them hit the latest leader.

use rand::RngExt as _;

use super::{MEMBERS, REPLICAS, Run};
use crate::simulation::member::End;
use crate::simulation::network::Host;

/// Held parcels arrive this far apart, so that a member acts on a late request before it learns that its caller has left.
const RELEASED_APART_US: u64 = 1_000;

pub(super) type Undo = Box<dyn FnOnce(&mut Run)>;

/// Begins a random fault, and returns its duration in steps and what ends it.
pub(super) fn inject(run: &mut Run) -> (u64, Undo) {
    let leader = run.log.lock().last_winner().filter(|_| run.chance.random_bool(0.5));
    let replica = leader.unwrap_or_else(|| run.chance.random_range(REPLICAS));
    let member = run.chance.random_range(MEMBERS);
    let (short, long) = (run.chance.random_range(100..700), run.chance.random_range(800..2_500));
    let requests = || MEMBERS.map(|member| (replica, member));
    let responses = || MEMBERS.map(|member| (member, replica));
    let peers = MEMBERS.filter(|peer| *peer != member).flat_map(|peer| [(member, peer), (peer, member)]);
    match run.chance.random_range(0..11) {
        0 | 1 => (long, pause(run, replica)),
        2 | 3 => (long, hold(run, requests().collect())),
        4 | 5 => (long, lose(run, requests().chain(responses()).collect())),
        6 => (short, lose(run, responses().collect())),
        7 => (short, kill_replica(run, replica)),
        8 => (short, kill_member(run, member)),
        9 => (long, hold(run, peers.collect())),
        _ => (long, pause(run, member)),
    }
}

fn pause(run: &mut Run, host: Host) -> Undo {
    run.world.hold(host, false);
    Box::new(move |run| run.world.release(host))
}

/// What is sent on these links arrives when the fault ends.
fn hold(run: &mut Run, links: Vec<(Host, Host)>) -> Undo {
    links.iter().for_each(|(from, to)| run.world.network.cut(*from, *to));
    Box::new(move |run| {
        links.iter().for_each(|(from, to)| _ = run.world.network.heal_paced(*from, *to, RELEASED_APART_US));
    })
}

/// What is sent on these links never arrives, and their calls are reset when the fault ends.
fn lose(run: &mut Run, links: Vec<(Host, Host)>) -> Undo {
    links.iter().for_each(|(from, to)| run.world.network.cut(*from, *to));
    Box::new(move |run| {
        for (from, to) in links {
            run.world.network.reset(from, to);
            run.world.network.heal(from, to);
        }
    })
}

fn kill_replica(run: &mut Run, host: Host) -> Undo {
    if run.world.runtime(host).is_none() {
        return Box::new(|_| {});
    }
    run.world.power_off(host, false);
    Box::new(move |run| run.power_on(host))
}

fn kill_member(run: &mut Run, host: Host) -> Undo {
    if !run.members[host].has_power() {
        return Box::new(|_| {});
    }
    let how = if run.chance.random() { End::Kill } else { End::Power };
    run.members[host].end(&mut run.world, how);
    Box::new(move |run| run.members[host].start(&mut run.world).unwrap())
}
