//! Scheduled backups.

use crate::rpc::Context;

/// Where and how often backups are written.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {}

/// Runs until the member stops.
pub(crate) async fn run(_ctx: Context) {}
