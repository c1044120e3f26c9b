//! A lease at each member, renewed as etcd's client does it: three times in each TTL, and always at that member.

use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};

use crate::fault::Ground;
use crate::history::{Grant, KeepAlive, Request};
use crate::traffic::etcd::{Seat, Session};

const TTL: Duration = Duration::from_secs(5);
const RENEWALS_PER_TTL: u32 = 3;

/// Dropping it ends the renewals. The history has all of them.
pub(super) struct Holders {
    _renewals: JoinSet<()>,
    seats: Vec<Seat>,
}

fn session(ground: &Ground, seat: &Seat) -> Session {
    Session::open(&ground.recorder, std::slice::from_ref(seat), 0, true, TTL).expect("the ground has used this URL")
}

fn renewal(seat: &Seat) -> Request {
    Request::KeepAlive(KeepAlive { lease: seat.member.cast_signed() })
}

impl Holders {
    /// `None` if a lease is not granted.
    pub(super) async fn start(ground: &Ground) -> Option<Holders> {
        let (seats, mut renewals) = (ground.seats(), JoinSet::new());
        for seat in &seats {
            let grant = Grant { lease: seat.member.cast_signed(), ttl: TTL.as_secs().cast_signed() };
            session(ground, seat).ask(Request::Grant(grant)).await.ok()?;
            // A recorded client sends one request at a time, and a slow renewal must not delay the next.
            for turn in 1..=RENEWALS_PER_TTL {
                let mut ticks = interval_at(Instant::now() + TTL * turn / RENEWALS_PER_TTL, TTL);
                let (mut session, renewal) = (session(ground, seat), renewal(seat));
                renewals.spawn_boxed(async move {
                    loop {
                        ticks.tick().await;
                        session.ask(renewal.clone()).await;
                    }
                });
            }
        }
        Some(Holders { _renewals: renewals, seats })
    }

    /// Renews each lease once more, which shows whether it has ended.
    pub(super) async fn finish(self, ground: &Ground) {
        let mut last = Vec::new();
        for seat in &self.seats {
            let (mut session, renewal) = (session(ground, seat), renewal(seat));
            last.push(async move { session.ask(renewal).await });
        }
        join_all(last).await;
    }
}
