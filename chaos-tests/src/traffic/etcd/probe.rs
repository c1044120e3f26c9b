//! Latency probes: one client for each member that alternates puts and linearizable gets, with a long timeout.
//!
//! Probes of an idle cluster suspend the other traffic and send only gets.

use std::sync::Arc;
use std::time::Duration;

use fairlead_etcd_client::Error;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::lull::Suspended;
use super::{Lull, Seat, Session};
use crate::history::{Put, Range, Request};
use crate::record::Recorder;

/// Above the latency that I-15 allows at any round-trip time that is drawn.
const TIMEOUT: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(50);

/// The prefix of the keys that the probes of a fault use.
pub(crate) fn prefix(fault: u64) -> String {
    format!("probe/{fault}/")
}

/// Running probes. Dropping them stops them; an operation in flight stays open in the history.
pub(crate) struct Probes {
    _tasks: JoinSet<()>,
    _suspended: Option<Suspended>,
}

impl Probes {
    /// Starts a probe at each member, on behalf of a fault. With `idle`, nothing is written meanwhile.
    ///
    /// # Errors
    /// When a member's URL cannot be used.
    pub(crate) fn start(
        recorder: &Arc<Recorder>,
        seats: &[Seat],
        fault: u64,
        idle: Option<&Lull>,
    ) -> Result<Probes, Error> {
        let skipped_puts = usize::from(idle.is_some());
        let mut tasks = JoinSet::new();
        for seat in seats.iter().filter(|seat| seat.standing.is_voter()) {
            let mut session = Session::open(recorder, std::slice::from_ref(seat), 0, true, TIMEOUT)?;
            let key = format!("{}{}", prefix(fault), seat.member);
            tasks.spawn_boxed(async move {
                for round in 0u64.. {
                    let put = Put { key: key.clone(), value: format!("{key}.{round}"), ..Put::default() };
                    let get = Range { key: key.clone(), ..Range::default() };
                    for request in [Request::Put(put), Request::Range(get)].into_iter().skip(skipped_puts) {
                        session.ask(request).await;
                        sleep(PAUSE).await;
                    }
                }
            });
        }
        Ok(Probes { _tasks: tasks, _suspended: idle.map(Lull::suspend) })
    }
}
