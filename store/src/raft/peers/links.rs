//! Which peers this member can connect to, by its probes, and which of the others still connect to it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Peers;

/// A peer that has called for this long, while no probe has reached it, can only dial out. One that has just started calls too.
const ONE_WAY_MIN: Duration = Duration::from_secs(3);
/// Peers probe every four seconds. One that has not for this long is down, or cut off both ways.
const CALL_GAP_MAX: Duration = Duration::from_secs(10);

/// The state of the link to one peer.
#[derive(Default)]
pub(super) struct Link {
    /// Since when the peer has responded to every probe.
    connected: Option<Instant>,
    /// Its first and its last probe of this member, while it does not respond itself.
    called: Option<(Instant, Instant)>,
    /// It has reported that it cannot connect to this member.
    cannot_dial: bool,
}

impl Link {
    /// Records the result of a probe. Returns whether the link has come up.
    pub(super) fn probed(&mut self, responded: bool, now: Instant) -> bool {
        let was_down = self.connected.is_none();
        self.connected = responded.then(|| self.connected.unwrap_or(now));
        self.called = self.called.filter(|_| !responded);
        self.cannot_dial &= responded;
        was_down && responded
    }

    pub(super) fn connected_for(&self) -> Duration {
        self.connected.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn was_called(&mut self, now: Instant) {
        let first = self.called.filter(|(_, last)| now - *last < CALL_GAP_MAX).map_or(now, |(first, _)| first);
        self.called = self.connected.is_none().then_some((first, now));
    }

    fn is_one_way(&self, now: Instant) -> bool {
        self.called.is_some_and(|(first, last)| last - first >= ONE_WAY_MIN && now - last < CALL_GAP_MAX)
    }

    /// Records the peer's report. Returns whether it is news that it cannot connect.
    pub(super) fn reported(&mut self, cannot_dial: bool) -> bool {
        !std::mem::replace(&mut self.cannot_dial, cannot_dial) && cannot_dial
    }
}

impl Peers {
    fn select(&self, is_wanted: &dyn Fn(&Link) -> bool) -> BTreeSet<u64> {
        self.known().into_iter().filter(|id| is_wanted(&self.contacts().to(*id).link())).collect()
    }

    /// The peers that have not responded to their last probe, or to any yet.
    pub(crate) fn unreachable(&self) -> BTreeSet<u64> {
        self.select(&|link| link.connected.is_none())
    }

    /// Those of [`Peers::unreachable`] whose own calls arrive.
    pub(crate) fn only_dialling(&self) -> BTreeSet<u64> {
        self.select(&|link| link.is_one_way(Instant::now()))
    }

    /// The peers that report that they cannot connect to this member, although it reaches them.
    pub(crate) fn locked_out(&self) -> BTreeSet<u64> {
        self.select(&|link| link.cannot_dial)
    }

    /// Records a probe by `peer`. Returns whether that can only dial out.
    pub(crate) fn probed_by(&self, peer: u64) -> bool {
        let (contact, now) = (self.contacts().to(peer), Instant::now());
        let mut link = contact.link();
        // So that a peer that has just started counts as connected from its first call, not from the next retry.
        if link.connected.is_none() && link.called.is_none() {
            contact.probe_now.notify_one();
        }
        link.was_called(now);
        link.is_one_way(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_one_way_while_the_peer_keeps_calling_and_does_not_respond() {
        let (mut link, start) = (Link::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut calls = |seconds| {
            link.was_called(at(seconds));
            link.is_one_way(at(seconds))
        };
        assert_eq!([0, 1, 4, 8, 30, 34].map(&mut calls), [false, false, true, true, false, true]);
        assert!(!link.is_one_way(at(50)), "it is down");
        link.probed(true, at(35));
        link.was_called(at(39));
        assert!(!link.is_one_way(at(39)));
    }
}
