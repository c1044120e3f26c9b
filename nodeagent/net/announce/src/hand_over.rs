//! Gives the addresses of a stopped agent to other nodes before the machine shuts down. It needs no apiserver.

use std::path::Path;

use fairlead_cni::Result;
use fairlead_cni::netlink::Netlink;

use crate::election::TICK;
use crate::holder::Holder;
use crate::kernel::Addresses;
use crate::record;

/// Enough for the turn of every watcher.
const OFFER_TICKS: u32 = 35;
/// For the last successor's probes and its announcement. Until then clients send to this node, which forwards.
const SETTLE_TICKS: u32 = 5;

/// Offers the announced addresses for up to 4 s, and releases each that another node requests. `path` is the file of
/// [`run_with_record`](crate::run_with_record), which must not be running.
///
/// # Errors
/// If the kernel rejects a request.
pub async fn hand_over(path: &Path) -> Result<()> {
    let (netlink, mut holder) = (Netlink::connect()?, Holder::new(record::read(path).await));
    let addresses = Addresses::read(&netlink).await?;
    if addresses.held.is_empty() {
        return Ok(());
    }
    holder.decisions.leave();
    holder.update(&netlink, &addresses, None).await?;
    for _ in 0..OFFER_TICKS {
        holder.tick().await?;
        if holder.decisions.held().is_empty() {
            break;
        }
        tokio::time::sleep(TICK).await;
    }
    tokio::time::sleep(TICK * SETTLE_TICKS).await;
    Ok(())
}
