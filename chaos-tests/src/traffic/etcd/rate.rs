//! A limit on the requests a second of many clients together.
//!
//! Requests are released in groups, because evenly spaced ones would rarely overlap in the store. Idle time earns no credit.
//! Clients are served in the order of their arrival, and each has at most one request waiting.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const GROUP: u32 = 8;

#[derive(Debug)]
pub(crate) struct Rate {
    /// The time between two groups.
    period: Duration,
    /// When the newest group is released, and how many requests it has.
    group: Mutex<(Instant, u32)>,
}

impl Rate {
    pub(crate) fn per_second(requests: u32) -> Rate {
        Rate { period: Duration::from_secs(1) * GROUP / requests.max(1), group: Mutex::new((Instant::now(), 0)) }
    }

    /// Waits until one request may be sent.
    pub(crate) async fn acquire(&self) {
        sleep_until(self.reserve()).await;
    }

    fn reserve(&self) -> Instant {
        let mut group = self.group.lock().unwrap_or_else(PoisonError::into_inner);
        if group.1 == GROUP {
            *group = (Instant::now().max(group.0 + self.period), 0);
        }
        group.1 += 1;
        group.0
    }
}
