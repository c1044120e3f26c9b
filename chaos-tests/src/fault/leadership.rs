//! Moves leadership to a chosen member, for faults that need that member to lead.

use std::time::Duration;

use fairlead_etcd_client::Client;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

const MOVE_WITHIN: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Makes the member behind `members[target]` the leader. Returns whether it leads; another fault may prevent that.
pub(crate) async fn move_leadership(members: &[Client], target: usize) -> bool {
    let moving = async {
        loop {
            if let Ok(status) = members[target].status().await {
                let id = status.header.unwrap_or_default().member_id;
                if status.leader == id {
                    return;
                }
                // Only the leader accepts the request; the next status shows the result.
                join_all(members.iter().map(|member| member.move_leader(id))).await;
            }
            sleep(RETRY_AFTER).await;
        }
    };
    timeout(MOVE_WITHIN, moving).await.is_ok()
}

/// The member with the longest election timeout; the present leader if none has a longer one.
pub(crate) fn slowest_to_step_down(election_ms: &[u64], leader: usize) -> usize {
    (0..election_ms.len()).max_by_key(|member| (election_ms[*member], *member == leader)).unwrap_or(leader)
}
