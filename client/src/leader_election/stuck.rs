//! What a leader does when its Lease renews but its work makes no progress.
//!
//! Renewals have a connection of their own, which may reach a healthy server while no other does. So the leader first gives that
//! connection up: from then on the Lease fails with the work, as it would on a single connection. It resigns only if the Lease
//! still renews while most of its watches fail. In an outage of the store renewals fail too, and no leader resigns.

use std::time::Duration;

use tokio::time::Instant;

use super::{Election, Leadership};
use crate::planted::{self, Bug};
use crate::rest::Client;

/// The clients of the work have left their own connections by then.
const RECONNECT_AFTER: Duration = Duration::from_secs(5);

/// How a term's renewals have gone.
#[derive(Debug)]
pub(super) struct Renewals {
    /// When the last successful one was sent.
    pub(super) sent: Instant,
    /// When one last failed, or succeeded only after waiting out an outage.
    pub(super) disrupted: Instant,
}

impl Renewals {
    pub(super) fn succeeded(&mut self, sent: Instant, election: &Election) {
        self.sent = sent;
        if sent.elapsed() > election.retry_period {
            self.disrupted = Instant::now();
        }
    }
}

/// Returns when the leader should resign. `client` is the one that renews.
pub(super) async fn stuck(leadership: Leadership, client: Client, timeout: Duration) {
    if planted::is(Bug::StayOnFailingConnection) {
        return std::future::pending().await;
    }
    let work = leadership.work();
    let mut renewals = leadership.renewals();
    loop {
        tokio::select! {
            biased;
            () = work.watching.exceeds(RECONNECT_AFTER) => {}
            () = work.connecting.exceeds(RECONNECT_AFTER) => work.connecting.end(),
        }
        tracing::warn!("the leader's work makes no progress; renewing the Lease over a new connection");
        client.reconnect();
        let reconnected = Instant::now();
        let has_renewed_throughout =
            |renewals: &Renewals| renewals.sent >= renewals.disrupted.max(reconnected) + timeout;
        tokio::select! {
            biased;
            () = work.watching.progress() => {}
            _ = renewals.wait_for(has_renewed_throughout) => return,
        }
    }
}
