//! Clients in tight loops against each change of the apiserver's configuration at run time, on eight threads.
//!
//! What both the old and the new configuration allow never fails, what both deny never succeeds, and the new one then holds.
//! Random faults do not find these races. `FAIRLEAD_BIN` names another binary to test.

mod admission;
mod aggregation;
mod crds;
mod files;
mod migration;
mod server;

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::{try_join, try_join_all};

const CLIENTS: usize = 4;
/// How long a change may take to come into force.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// The number of rounds: `quick` in `make test`, and otherwise five times as many.
fn rounds(quick: usize) -> usize {
    if std::env::var_os("FAIRLEAD_QUICK").is_some() { quick } else { 5 * quick }
}

/// Repeats `request` for each of [`CLIENTS`] clients, which it gets the index of, until `changes` is done.
async fn race(request: impl AsyncFn(usize) -> Result<()>, changes: impl Future<Output = Result<()>>) -> Result<()> {
    let (is_done, request) = (&Cell::new(false), &request);
    let clients = (0..CLIENTS).map(|client| async move {
        while !is_done.get() {
            request(client).await?;
        }
        anyhow::Ok(())
    });
    let changes = async {
        changes.await?;
        is_done.set(true);
        anyhow::Ok(())
    };
    try_join(try_join_all(clients), changes).await.map(drop)
}

/// Waits until a change is in force.
async fn until(what: &str, is_in_force: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !is_in_force().await? {
        ensure!(start.elapsed() < SETTLED_WITHIN, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(2) + start.elapsed() / 20).await;
    }
    Ok(())
}
