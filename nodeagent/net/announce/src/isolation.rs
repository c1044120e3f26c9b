//! Whether this node has been alone on a link, and so must give way when it returns. No I/O and no clock.
//!
//! Its caches do not show that: the only server goes on writing Nodes while it is cut off, and has the newest ones. Silence alone
//! does not either, because watchers send nothing while the holder is well. But they all probe before an address is taken.

use crate::election::HEARTBEAT_TICKS;

/// Longer than the pause between a holder's probes, and shorter than the wait for a silent holder's address.
const SILENCE_TICKS: u32 = HEARTBEAT_TICKS + 2;
/// How long it gives way after its return. By then the nodes that it has taken for dead are ready again.
pub(crate) const HOLD_DOWN_TICKS: u32 = 150;

#[derive(Debug, Default)]
pub(crate) struct Isolation {
    /// The ticks since another node was heard; `None` if none ever was.
    silence: Option<u32>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Connected,
    Alone,
    /// With the ticks that are left of [`HOLD_DOWN_TICKS`].
    Returned(u32),
}

impl Isolation {
    pub(crate) fn alone() -> Isolation {
        Isolation { silence: None, state: State::Alone }
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.state != State::Connected
    }

    pub(crate) fn hear_node(&mut self) {
        self.silence = Some(0);
        if self.state == State::Alone {
            self.state = State::Returned(HOLD_DOWN_TICKS);
        }
    }

    /// This node has taken an address on the link.
    pub(crate) fn take_address(&mut self) {
        if self.silence.is_none_or(|ticks| ticks > SILENCE_TICKS) {
            self.state = State::Alone;
        }
    }

    pub(crate) fn tick(&mut self) {
        self.silence = self.silence.map(|ticks| ticks.saturating_add(1));
        if let State::Returned(ticks) = self.state {
            self.state = ticks.checked_sub(1).map_or(State::Connected, State::Returned);
        }
    }
}
