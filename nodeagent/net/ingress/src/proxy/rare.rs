//! Futures that wait beside every request, and are rarely woken.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

/// Polls `future` only after it has been woken itself, and not each time that its task runs.
pub(super) async fn rare<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future]).next().await.expect("it holds one future")
}
