//! Has the pods replace their ServiceAccount tokens when the Node asks for it, and confirms that there.

use std::time::Duration;

use fairlead_client::token_refresh::{CONFIRMED, REQUESTED, annotate};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;

use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn follow(shared: &Shared) {
    let mut nodes = shared.node.clone();
    loop {
        let node = nodes.borrow_and_update().clone();
        if let Some(node) = node
            && let Some(key) = node.annotation(REQUESTED)
            && let is_replaced = shared.sources.set_token_key(key)
            && node.annotation(CONFIRMED) != Some(key)
        {
            // After a start, a pod's worker has to ask for its token before it counts.
            tokio::time::sleep(INTERVAL).await;
            if is_replaced
                && shared.sources.set_token_key(key)
                && let Err(error) = Api::<Node>::new(&shared.client).patch(node.name(), &annotate(CONFIRMED, key)).await
            {
                tracing::warn!(error = chain(&error), "cannot confirm the pods' new tokens on the Node");
            }
        } else if nodes.changed().await.is_err() {
            return;
        }
    }
}
