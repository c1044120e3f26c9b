//! One store, many clients: nobody is limited until something is scarce, and then whoever has taken most waits or is refused.
//!
//! All of it is local to this member and comes before the proposal, so neither the log nor apply knows of it. Writes take their
//! turns in `raft::writes`. See `docs/design/sharing.md`.

mod accounts;
mod gates;
mod quota_alarm;
mod ranges;
mod returning;
mod service;
#[cfg(test)]
mod sharing_test;
mod space;
mod unsent;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::usage::Counts;
use http::Extensions;
use tonic::Status;

pub(super) use self::accounts::{Accounts, Watching};
pub(super) use self::quota_alarm::QuotaAlarm;
use self::ranges::Ranges;
pub(super) use self::service::UsageService;
pub(super) use self::space::{Admitted, Space};
pub(super) use self::unsent::Held;
use self::unsent::{Reader, Unsent};
use super::status::{NO_SPACE, TOO_MANY_REQUESTS};
use super::{Context, Limits};
use crate::base::flow::{Client, Flow};
use crate::base::net::{Connection, Remote};

/// A smaller response takes about as much memory as its call does anyway.
const HELD_BYTES_MIN: usize = 16 << 10;

/// Where a call comes from.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    pub(super) client: Client,
    connection: Option<u64>,
}

impl Origin {
    /// `user` need not be verified: only calls that were authorized are counted or keep anything.
    pub(super) fn of(user: Option<Bytes>, extensions: &Extensions) -> Origin {
        let connection = extensions.get::<Connection>();
        let client = match (user, connection.map(|it| it.remote)) {
            (Some(name), _) => Client::Named(name),
            (None, Some(Remote::Tcp(address))) => Client::Address(address.ip()),
            (None, Some(Remote::Unix) | None) => Client::Local,
        };
        Origin { client, connection: connection.map(|it| it.id) }
    }
}

/// What this member shares among its clients.
pub(super) struct Sharing {
    pub(super) accounts: Accounts,
    pub(super) ranges: Ranges,
    returning: returning::Places,
    pub(super) unsent: Arc<Unsent>,
    pub(super) space: Space,
    pub(super) quota_alarm: QuotaAlarm,
}

impl Sharing {
    pub(super) fn new(limits: &Limits) -> Sharing {
        Sharing {
            accounts: Accounts::default(),
            ranges: Ranges::new(limits.ranges_per_flow_max),
            returning: returning::Places::default(),
            unsent: Arc::new(Unsent::new(limits.unsent_bytes_max)),
            space: Space::default(),
            quota_alarm: QuotaAlarm::default(),
        }
    }
}

impl Context {
    /// The caller's flow under `prefix`.
    pub(super) fn flow(&self, prefix: Bytes) -> Flow {
        Flow { client: self.origin().client.clone(), prefix }
    }

    fn reader(&self, prefix: Bytes) -> Reader {
        Reader { flow: self.flow(prefix), connection: self.origin().connection }
    }

    pub(super) fn count(&self, prefix: Bytes, add: impl FnOnce(&mut Counts)) {
        self.sharing().accounts.count(&self.flow(prefix), add);
    }

    /// Counts a read whose response has `bytes`.
    pub(super) fn count_read(&self, prefix: Bytes, bytes: usize) {
        self.count(prefix, |counts| {
            counts.reads += 1;
            counts.sent_bytes += bytes as u64;
        });
    }

    /// Counts a write that was applied and has stored `bytes`, or a refusal for lack of something that is shared.
    pub(super) fn count_write<T>(&self, prefix: Bytes, bytes: usize, result: &Result<T, Status>) {
        let refused = match result.as_ref().map_err(Status::message) {
            Ok(_) => {
                return self.count(prefix, |counts| {
                    counts.writes += 1;
                    counts.written_bytes += bytes as u64;
                });
            }
            Err(text) if text == NO_SPACE.text => &self.metrics.sharing.no_space_total,
            Err(text) if text == TOO_MANY_REQUESTS.text => &self.metrics.sharing.too_many_total,
            Err(_) => return,
        };
        refused.inc();
        self.count(prefix, |counts| counts.refused += 1);
    }

    /// Waits while the caller has too many responses that it has not taken.
    pub(super) async fn room_to_respond(&self, prefix: &Bytes) {
        let unsent = &self.sharing().unsent;
        if unsent.is_scarce() {
            // Boxed, so that the rare wait does not enlarge the future of every call.
            Box::pin(unsent.room(&self.reader(prefix.clone()))).await;
        }
    }

    /// Makes `response` count against the caller's unsent bytes until it has been sent.
    pub(super) fn until_sent<T>(
        &self,
        prefix: Bytes,
        bytes: usize,
        mut response: tonic::Response<T>,
    ) -> tonic::Response<T> {
        if bytes >= HELD_BYTES_MIN {
            response.extensions_mut().insert(Arc::new(self.sharing().unsent.hold(&self.reader(prefix), bytes)));
        }
        response
    }
}

/// Ages the accounts and ends the quota's alarm, until the context's shutdown. `directory` is the member's.
pub(crate) async fn run(ctx: Context, directory: PathBuf) {
    let both = futures::future::join(ctx.sharing().accounts.age(), quota_alarm::follow(&ctx, directory));
    ctx.shutdown.run_until_cancelled(both).await;
}
