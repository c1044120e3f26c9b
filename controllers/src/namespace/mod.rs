//! Ends namespaces that were deleted: their pods first, then all else in them, then the namespace.
//!
//! Promises: nothing of a namespace is touched before its pods are gone; what is left, and what holds it, stands in the
//! namespace's conditions. The API lets nothing new in meanwhile; the first look comes after [`GRACE`], so that each replica of
//! the API server knows that. Source: upstream `pkg/controller/namespace`.

mod act;
mod plan;

use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::found;
use fairlead_typed::core_v1::Namespace;

use crate::resources::NAMESPACES;
pub(crate) use plan::is_active;

/// How long after its deletion a namespace is left alone.
const GRACE: Duration = Duration::from_secs(5);

pub(crate) const ACCOUNT: &str = "namespace-controller";

struct Terminator;

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub(crate) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller("namespace", ACCOUNT)?;
    controller.watch::<Namespace>(|delta, queue| {
        if delta.object().deletion_timestamp().is_some() {
            queue.add_after(delta.key(), GRACE);
        }
    });
    controller.run(workers, Terminator).await
}

impl Reconciler for Terminator {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        // Others write to a namespace that ends too: only its state of now counts.
        let namespace = found(writer.client().api(&NAMESPACES).get(key.name()).await)?;
        let Some(namespace) = namespace else { return Ok(Next::Done) };
        if namespace.deletion_timestamp().is_none() || plan::is_finalized(&namespace) {
            return Ok(Next::Done);
        }
        act::terminate(writer.client(), namespace).await
    }
}
