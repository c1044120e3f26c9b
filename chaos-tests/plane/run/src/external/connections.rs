//! The connections of the load's clients, which the probes share.
//!
//! Each client has its own connection, so that a load balancer spreads them. The probes take them in turn, and stay on one until
//! it serves. So a gap lasts as long as any client of the load is cut off. A connection is given up, together with its watches,
//! only if a new one serves: an outage of the whole cluster leaves the watches open, which must then catch up.
//!
//! Probes overlap when the cluster is slow. An apiserver retries a patch that conflicts, so overlapping patches would multiply the
//! load on the store. Only one at a time is therefore unconditional; the others name the last known resource version.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_chaos_tests::external::{Probe, Subject as _};
use fairlead_client::rest::{self, Client, Pipe};
use fairlead_plane_history::lock;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::context::{Context, PROBE, REQUEST_TIME_MAX, connect};
use crate::Error;

/// How long a connection has to show that it serves, when the probes are stuck.
const COMPARE_WITHIN: Duration = Duration::from_secs(3);
const PIPE_BYTES: usize = 32 << 10;

pub(super) struct Connection {
    pub(super) name: String,
    /// Its requests are not recorded, unless they come through the pipe.
    pub(super) client: Client,
    /// Ends the requests and watches that have come through the pipe so far.
    streams: Mutex<CancellationToken>,
}

impl Connection {
    /// A pipe like `inner` that closes when the connection is given up.
    pub(super) fn closable(self: &Arc<Self>, inner: Pipe) -> Pipe {
        let connection = Arc::clone(self);
        Arc::new(move || {
            let (mut proxy, (mut near, far)) = (inner()?, tokio::io::duplex(PIPE_BYTES));
            // The client sees a failure as a closed connection.
            let relay = async move { drop(tokio::io::copy_bidirectional(&mut near, &mut proxy).await) };
            fairlead_task::spawn(lock(&connection.streams).clone().run_until_cancelled_owned(relay));
            Ok(far)
        })
    }

    fn give_up(&self) {
        self.client.reconnect();
        std::mem::take(&mut *lock(&self.streams)).cancel();
    }
}

/// The state of one kind of probe.
struct Turn {
    /// Counts up with each connection that serves.
    number: usize,
    began: Instant,
    /// Of the probe's object, after the last patch that is known to have succeeded.
    revision: u64,
    has_unconditional: bool,
}

impl Turn {
    fn new(number: usize) -> Turn {
        Turn { number, began: Instant::now(), revision: 1, has_unconditional: false }
    }

    /// The turn and the condition of the next probe.
    fn send(&mut self) -> (usize, Option<u64>) {
        (self.number, std::mem::replace(&mut self.has_unconditional, true).then_some(self.revision))
    }

    /// Whether a probe counts as a success. It does if it conflicts with another one that has succeeded since it was sent.
    fn finish(&mut self, (number, condition): (usize, Option<u64>), written: Option<u64>, is_conflict: bool) -> bool {
        self.has_unconditional &= condition.is_some();
        self.revision = self.revision.max(written.unwrap_or(0));
        let is_ok = written.is_some() || is_conflict && condition.is_some_and(|revision| revision < self.revision);
        if is_ok && self.number == number {
            (self.number, self.began) = (number + 1, Instant::now());
        }
        is_ok
    }
}

struct Turns {
    /// Of writes and of renewals.
    kinds: [Turn; 2],
    compared: Instant,
}

pub(super) struct Connections {
    config: rest::Config,
    pub(super) all: Vec<Arc<Connection>>,
    turns: Mutex<Turns>,
}

impl Connections {
    /// Connects when first used. `names` must not be empty.
    pub(super) fn new(config: &rest::Config, names: Vec<String>) -> Result<Connections, Error> {
        let each = |name| {
            let client = connect(config)?;
            // Else the probes would move to a new connection while the watches wait on the old one.
            client.stay_on_failing_connections();
            Ok(Arc::new(Connection { name, client, streams: Mutex::default() }))
        };
        let (all, now) = (names.into_iter().map(each).collect::<Result<Vec<_>, Error>>()?, Instant::now());
        // Half a round apart, the two kinds reach each connection twice as often.
        let turns = Mutex::new(Turns { kinds: [0, all.len() / 2].map(Turn::new), compared: now });
        Ok(Connections { config: config.clone(), all, turns })
    }

    /// Opens each connection, so that no handshake counts as a gap. The probes show one that fails.
    pub(super) async fn open(&self) {
        for connection in &self.all {
            let version = connection.client.get_raw("/version".to_owned(), String::new(), "application/json");
            drop(timeout(COMPARE_WITHIN, version).await);
        }
    }

    /// Sends one probe, and returns whether it succeeded.
    pub(super) async fn probe(&self, context: &Context, kind: Probe) -> bool {
        let slot = usize::from(kind != Probe::Write);
        let sent @ (number, condition) = lock(&self.turns).kinds[slot].send();
        let patched = context.patch(&self.all[number % self.all.len()].client, kind, PROBE, condition).await;
        let is_conflict = patched.as_ref().is_err_and(rest::Error::is_conflict);
        let (is_ok, is_stuck) = {
            let (Turns { kinds, compared }, now) = (&mut *lock(&self.turns), Instant::now());
            let is_ok = kinds[slot].finish(sent, patched.ok(), is_conflict);
            let is_stuck = now - kinds[slot].began.max(*compared) >= REQUEST_TIME_MAX;
            *compared = if is_stuck { now } else { *compared };
            (is_ok, is_stuck)
        };
        if is_stuck {
            self.give_up_dead(context, kind).await;
        }
        is_ok
    }

    /// Gives up the connections that do not serve although a new one does. They may lead to a machine that is gone.
    async fn give_up_dead(&self, context: &Context, kind: Probe) {
        let serves = |client: Client| async move {
            timeout(COMPARE_WITHIN, context.api(&client, kind).get(PROBE)).await.is_ok_and(|read| read.is_ok())
        };
        let Ok(new) = connect(&self.config) else { return };
        if !serves(new).await {
            return;
        }
        let results = join_all(self.all.iter().map(|it| serves(it.client.clone()))).await;
        let dead: Vec<_> = self.all.iter().zip(results).filter(|(_, is_ok)| !is_ok).map(|(it, _)| it).collect();
        if !dead.is_empty() {
            let (dead, all) = (dead.len(), self.all.len());
            context.show(&format!("{dead} of {all} connections do not serve, but a new one does; replacing them"));
        }
        dead.into_iter().for_each(|connection| connection.give_up());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_stay_on_a_connection_and_only_one_is_unconditional() {
        let mut turn = Turn::new(0);
        let first = turn.send();
        assert!(turn.finish(first, Some(7), false));
        let sent = [(); 3].map(|()| turn.send());
        assert_eq!(sent, [(1, None), (1, Some(7)), (1, Some(7))]);
        assert!(!turn.finish(sent[1], None, true), "no write is known to have succeeded");
        assert!(turn.finish(sent[0], Some(9), false) && turn.finish(sent[2], None, true));
        assert_eq!(turn.send(), (2, None));
    }
}
