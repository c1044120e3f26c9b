//! The faults that put one state on a set of directed links: partitions (F-20 to F-22), resets (F-24), half-open connections (F-25),
//! delays (F-28) and a limited rate (F-30). [`Spec::build`](super::Spec) names the links and the state of each.

use tokio::time::Instant;

use super::{Error, Fault, Ground, figures, witnessed};
use crate::cluster::proxy::{Counts, LinkState, OUTSIDE};
use crate::history::Figures;

/// Pairs of a sender and a receiver.
type Links = Vec<(String, String)>;

/// Directed links under one state, imposed and lifted together.
pub(super) struct Cut {
    number: u64,
    links: Links,
    before: Counts,
}

impl Cut {
    pub(super) fn new(number: u64) -> Cut {
        Cut { number, links: Vec::new(), before: Counts::default() }
    }

    /// Imposes a state on links.
    pub(super) fn impose(&mut self, ground: &Ground, links: Links, state: LinkState) -> Figures {
        self.links = links;
        self.before = self.counts(ground, Counts::default());
        for (from, to) in &self.links {
            ground.cluster.links().impose(self.number, from, to, state);
        }
        figures([("links", self.links.len() as u64)])
    }

    /// What the links have done since.
    pub(super) fn since(&self, ground: &Ground) -> Counts {
        self.counts(ground, self.before)
    }

    pub(super) fn lift(&mut self, ground: &Ground) {
        ground.cluster.links().lift(self.number);
    }

    fn counts(&self, ground: &Ground, before: Counts) -> Counts {
        let ours = |from: &str, to: &str| self.links.iter().any(|(f, t)| f == from && t == to);
        ground.cluster.links().counts(ours).since(before)
    }
}

/// Directed links from every member in one set to every one outside of it.
pub(super) fn outward(ground: &Ground, on: &[String]) -> Links {
    let others: Vec<String> = ground.names().into_iter().filter(|name| !on.contains(name)).collect();
    on.iter().flat_map(|from| others.iter().map(move |to| (from.clone(), to.clone()))).collect()
}

/// The same links the other way round.
pub(super) fn inward(ground: &Ground, on: &[String]) -> Links {
    outward(ground, on).into_iter().map(|(from, to)| (to, from)).collect()
}

/// Both directions between a set and the rest.
pub(super) fn between(ground: &Ground, on: &[String]) -> Links {
    [outward(ground, on), inward(ground, on)].concat()
}

/// As [`between`], and from the clients to the set.
pub(super) fn with_clients(ground: &Ground, on: &[String]) -> Links {
    between(ground, on).into_iter().chain(on.iter().map(|name| (OUTSIDE.to_owned(), name.clone()))).collect()
}

/// Both directions between a set and its clients.
pub(super) fn of_clients(_: &Ground, on: &[String]) -> Links {
    on.iter().flat_map(|name| [(OUTSIDE.to_owned(), name.clone()), (name.clone(), OUTSIDE.to_owned())]).collect()
}

/// The links without which no two members see the same majority. Of three, the leader and one follower do not hear each other while
/// both hear the third (Cloudflare 2020); of five, each hears its two neighbours in a ring.
pub(super) fn ring(ground: &Ground, on: &[String]) -> Links {
    let names = ground.voters();
    let first = on.first().and_then(|leader| names.iter().position(|name| name == leader)).unwrap_or(0);
    apart_in_ring(&names, first)
}

/// Directed links that are cut; `first` is where the ring begins, the leader.
fn apart_in_ring(names: &[String], first: usize) -> Links {
    let count = names.len();
    // Neighbours on either side that make a majority with oneself.
    let reach = count / 4 + usize::from(count % 4 >= 2);
    let mut links = Vec::new();
    for (at, from) in names.iter().enumerate() {
        for (other, to) in names.iter().enumerate().filter(|(other, _)| *other != at) {
            let steps = at.abs_diff(other);
            let apart = match count {
                // A ring of three is whole: the one link that is missing is the leader's to the next.
                3 => [at, other].contains(&first) && [at, other].contains(&((first + 1) % 3)),
                _ => steps.min(count - steps) > reach,
            };
            if apart {
                links.push((from.clone(), to.clone()));
            }
        }
    }
    links
}

pub(super) struct LinkFault {
    cut: Cut,
    choose: fn(&Ground, &[String]) -> Links,
    /// A half-open state gets its time when it is imposed.
    state: LinkState,
}

impl LinkFault {
    pub(super) fn new(number: u64, choose: fn(&Ground, &[String]) -> Links, state: LinkState) -> LinkFault {
        LinkFault { cut: Cut::new(number), choose, state }
    }

    fn impose(&mut self, ground: &Ground, links: Links) -> Figures {
        if let LinkState::HalfOpen(since) = &mut self.state {
            *since = Instant::now();
        }
        self.cut.impose(ground, links, self.state)
    }
}

#[tonic::async_trait]
impl Fault for LinkFault {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        Ok(self.impose(ground, (self.choose)(ground, on)))
    }

    async fn witness(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let Counts { held, late, reset, passed_bytes, .. } = self.cut.since(ground);
        // Where another fault has ended the connections before anybody waited at one, those of now fall silent instead.
        if matches!(self.state, LinkState::HalfOpen(_)) && held == 0 {
            self.impose(ground, self.cut.links.clone());
        }
        let passed = ("passed_bytes", passed_bytes);
        match self.state {
            LinkState::Delay(_) | LinkState::Jitter(..) => witnessed([("late", late)], "nothing was late"),
            LinkState::Rate(_) => witnessed([("late", late), passed], "nothing had to wait for the rate"),
            LinkState::Reset => witnessed([("reset", reset)], "there was no connection to reset"),
            _ => witnessed([("held", held), passed], "nobody waited at the links that were held"),
        }
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        self.cut.lift(ground);
        Ok(Figures::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_three_one_link_is_missing_and_of_five_each_sees_another_majority() {
        let names = |count: usize| (1..=count).map(|n| format!("n{n}")).collect::<Vec<_>>();
        let mut three = apart_in_ring(&names(3), 2);
        three.sort();
        assert_eq!(three, [("n1".into(), "n3".into()), ("n3".into(), "n1".into())]);
        let five = apart_in_ring(&names(5), 0);
        for name in names(5) {
            let heard = 4 - five.iter().filter(|(from, _)| *from == name).count();
            assert_eq!(heard, 2, "{name} with itself is a majority");
        }
    }
}
