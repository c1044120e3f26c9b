//! Turns for reads of many keys.
//!
//! Such a read needs a place of its flow, then one of its client, then one of the member. A flow has about as many as the cores
//! can serve, and no flow or client can take all places of the next level. So a quiet flow's read starts at once, and where many
//! are busy, each has only a few reads in the next line.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::gates::{Gates, Pass};
use crate::base::flow::{Client, Flow};
use crate::rpc::Context;

pub(in crate::rpc) struct Ranges {
    flows: Gates<Flow>,
    clients: Gates<Client>,
    member: Arc<Semaphore>,
}

/// The right to read.
pub(in crate::rpc) struct Turn {
    _member: OwnedSemaphorePermit,
    _client: Pass<Client>,
    _flow: Pass<Flow>,
}

impl Ranges {
    pub(super) fn new(per_flow: usize) -> Ranges {
        let per_client = (2 * per_flow).max(24);
        let all = per_client + per_flow.max(8);
        Ranges { flows: Gates::new(per_flow), clients: Gates::new(per_client), member: Arc::new(Semaphore::new(all)) }
    }

    async fn turn(&self, flow: &Flow) -> Turn {
        let of_flow = self.flows.enter(flow.clone()).await;
        let of_client = self.clients.enter(flow.client.clone()).await;
        let of_member = Arc::clone(&self.member).acquire_owned().await.expect("the semaphore is never closed");
        Turn { _member: of_member, _client: of_client, _flow: of_flow }
    }
}

impl Context {
    /// Waits for the turn of `flow`. A caller that does not take its responses waits without holding a place.
    pub(in crate::rpc) async fn turn_to_read(&self, flow: &Flow) -> Turn {
        let sharing = self.sharing();
        let reader = self.reader(flow.prefix.clone());
        loop {
            let turn = sharing.ranges.turn(flow).await;
            if sharing.unsent.has_room(&reader) {
                return turn;
            }
            drop(turn);
            sharing.unsent.room(&reader).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn flow(client: &'static str, prefix: usize) -> Flow {
        Flow { client: Client::Named(client.into()), prefix: format!("/{prefix}/").into() }
    }

    #[test]
    fn neither_a_flow_nor_a_client_takes_all_places_and_all_together_are_bounded() {
        let ranges = Ranges::new(4);
        let start = |flow_of: &dyn Fn(usize) -> Flow| -> Vec<Turn> {
            (0..100).filter_map(|n| ranges.turn(&flow_of(n)).now_or_never()).collect()
        };
        let one_prefix = start(&|_| flow("a", 0));
        let many_prefixes = start(&|n| flow("a", n));
        let another_client = start(&|n| flow("b", n));
        assert_eq!([one_prefix.len(), many_prefixes.len(), another_client.len()], [4, 20, 8]);
    }
}
