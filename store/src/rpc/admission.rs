//! Admission: whether a request that makes the state grow is let in.
//!
//! Promises: nothing that is refused here has been proposed. `sharing` decides by the quota. While the NOSPACE alarm is
//! active anywhere, what grows is refused here, without a log
//! entry: a full disk is not filled with refusals. Since another member may just have disarmed it, this member catches up
//! before it refuses for the alarm.
//! Does not: refuse for CORRUPT (apply does, as it does for an alarm that came between).
//! Source: etcd `server/etcdserver/api/v3rpc/quota.go`.

use tonic::Status;

use super::Context;
use super::sharing::Admitted;
use super::status::{NO_SPACE, REQUEST_TOO_LARGE};
use crate::state::command::Command;

/// The longest command that fits in the proposer's queue of 64 MiB, whatever `--max-request-bytes` is.
const COMMAND_BYTES_MAX: usize = (64 << 20) - 5;

/// Lets a request in that will grow the state by about `cost` bytes; 0 is always let in.
///
/// # Errors
/// NoSpace where the quota, the disk or an alarm forbids it.
pub(super) async fn growth<'a>(ctx: &'a Context, command: &Command, cost: i64) -> Result<Option<Admitted<'a>>, Status> {
    if cost == 0 {
        return Ok(None);
    }
    if ctx.lacks_space() {
        return Err(NO_SPACE.into());
    }
    if ctx.alarms.no_space() {
        ctx.consensus.read_barrier().await?;
        if ctx.alarms.no_space() {
            return Err(NO_SPACE.into());
        }
    }
    ctx.claim_space(command, cost).await.map(Some)
}

/// Lets a command in whose encoding is not too large.
///
/// # Errors
/// RequestTooLarge.
pub(super) fn size(ctx: &Context, bytes: usize) -> Result<(), Status> {
    if bytes > ctx.limits.request_bytes_max.min(COMMAND_BYTES_MAX) {
        return Err(REQUEST_TOO_LARGE.into());
    }
    Ok(())
}
