//! Which changes of the members are allowed. No I/O.
//!
//! A member is *started* once it has a name. It is *steady* when the member that serves the request has been connected to it
//! for a while. The rules and their order are those that clients observe of etcd.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_proto::served::etcdserverpb as pb;

use super::Seat;

/// A requested change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Add(Seat),
    Promote(u64),
    Update(u64, Vec<String>),
    Remove(u64),
}

/// Why a change is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    NotFound,
    UrlExists,
    TooManyLearners,
    NotLearner,
    NotEnoughStarted,
    Unhealthy,
}

/// The connection to a voter. One that is not connected has no entry in [`Links`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Recent,
    Steady,
}

pub(crate) type Links = BTreeMap<u64, Link>;

fn is_majority(count: usize, of: usize) -> bool {
    2 * count > of
}

/// `--strict-reconfig-check`: rejects a change after which the running members may be no quorum.
pub(crate) fn keeps_quorum(request: &Request, members: &[pb::Member], links: &Links) -> Result<(), Rejection> {
    let voters = || members.iter().filter(|member| !member.is_learner);
    let started = |except| voters().filter(|voter| Some(voter.id) != except && !voter.name.is_empty()).count();
    let steady = voters().filter(|voter| links.get(&voter.id) == Some(&Link::Steady)).count();
    let is_voter = |id| voters().any(|voter| voter.id == id);
    let count = voters().count();
    let (enough_started, healthy) = match *request {
        // A second voter is allowed, or a cluster of one could not grow without a learner.
        Request::Add(_) if count == 1 => (true, true),
        // The new member counts as a voter that is down, even if it is a learner.
        Request::Add(Seat { learner, .. }) => {
            (learner || is_majority(started(None), count + 1), is_majority(steady, count + 1))
        }
        Request::Promote(id) if !is_voter(id) => (is_majority(started(None) + 1, count + 1), true),
        // Removing a voter that is down takes nothing from the quorum.
        Request::Remove(id) if is_voter(id) => (
            is_majority(started(Some(id)), count - 1),
            !links.contains_key(&id) || is_majority(steady.saturating_sub(1), count - 1),
        ),
        Request::Promote(_) | Request::Update(..) | Request::Remove(_) => (true, true),
    };
    require(enough_started, Rejection::NotEnoughStarted)?;
    require(healthy, Rejection::Unhealthy)
}

/// Validates `request`, and returns the member's seat after it; `None` where it is removed.
pub(crate) fn seat_after(
    request: &Request,
    members: &[pb::Member],
    learners_max: usize,
) -> Result<Option<Seat>, Rejection> {
    let find = |id| members.iter().find(|member| member.id == id).ok_or(Rejection::NotFound);
    let unused = |urls: &[String], except| {
        let others = members.iter().filter(|member| Some(member.id) != except);
        let used: BTreeSet<&String> = others.flat_map(|member| &member.peer_ur_ls).collect();
        require(!urls.iter().any(|url| used.contains(url)), Rejection::UrlExists)
    };
    match request {
        Request::Add(seat) => {
            unused(&seat.peer_urls, None)?;
            let learners = members.iter().filter(|member| member.is_learner).count();
            require(!seat.learner || learners < learners_max, Rejection::TooManyLearners)?;
            Ok(Some(seat.clone()))
        }
        Request::Promote(id) => {
            let member = find(*id)?;
            require(member.is_learner, Rejection::NotLearner)?;
            Ok(Some(Seat { peer_urls: member.peer_ur_ls.clone(), learner: false }))
        }
        Request::Update(id, urls) => {
            let learner = find(*id)?.is_learner;
            unused(urls, Some(*id))?;
            Ok(Some(Seat { peer_urls: urls.clone(), learner }))
        }
        Request::Remove(id) => {
            find(*id)?;
            let voter_remains = members.iter().any(|member| member.id != *id && !member.is_learner);
            require(voter_remains, Rejection::NotEnoughStarted).map(|()| None)
        }
    }
}

fn require(holds: bool, otherwise: Rejection) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter a member, with ids from 1: `S` steady, `R` recently connected, `D` down, `U` never started, `L` a learner.
    fn check(cluster: &str, request: Request) -> Result<(), Rejection> {
        let (mut members, mut links) = (Vec::new(), Links::new());
        for (id, state) in (1..).zip(cluster.chars()) {
            let name = if state == 'U' { "" } else { "n" }.to_owned();
            members.push(pb::Member { id, name, is_learner: state == 'L', ..Default::default() });
            match state {
                'S' => links.insert(id, Link::Steady),
                'R' => links.insert(id, Link::Recent),
                _ => None,
            };
        }
        keeps_quorum(&request, &members, &links)
    }

    #[test]
    fn the_strict_check_rejects_what_may_lose_the_quorum() {
        use Rejection::{NotEnoughStarted, Unhealthy};
        let add = |learner| Request::Add(Seat { peer_urls: Vec::new(), learner });
        for (cluster, request, expected) in [
            ("S", add(false), Ok(())),
            ("SSL", add(false), Ok(())),
            ("SSU", add(false), Err(NotEnoughStarted)),
            ("SSU", add(true), Err(Unhealthy)),
            ("SSD", add(false), Err(Unhealthy)),
            ("SSR", add(false), Err(Unhealthy)),
            ("SSD", add(true), Err(Unhealthy)),
            ("SSSD", add(true), Ok(())),
            ("SSSD", add(false), Ok(())),
            ("SSSSD", add(true), Ok(())),
            ("SSSDD", add(true), Err(Unhealthy)),
            ("S", Request::Remove(1), Err(NotEnoughStarted)),
            ("SS", Request::Remove(2), Ok(())),
            ("SSU", Request::Remove(3), Ok(())),
            ("SSU", Request::Remove(2), Err(NotEnoughStarted)),
            ("SRD", Request::Remove(3), Ok(())),
            ("SSD", Request::Remove(2), Err(Unhealthy)),
            ("SDL", Request::Remove(3), Ok(())),
            ("SUL", Request::Promote(3), Ok(())),
            ("SUUL", Request::Promote(4), Err(NotEnoughStarted)),
        ] {
            assert_eq!(check(cluster, request.clone()), expected, "{cluster}: {request:?}");
        }
    }
}
