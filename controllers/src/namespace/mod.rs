//! Ends namespaces that were deleted: their pods first, then all else in them, then the namespace.
//!
//! Promises: nothing of a namespace is touched before its pods are gone; what is left, and what holds it, stands in the
//! namespace's conditions. The API lets nothing new in meanwhile; the first look comes after [`GRACE`], so that each replica of
//! the API server knows that. Source: upstream `pkg/controller/namespace`.

mod act;
mod plan;

use std::time::Duration;

use fairlead_client::cache::{Key, Processor};
use fairlead_client::rest::Client;

use crate::context::Context;
use crate::error::Error;
use crate::reconcile::{Next, Reconciler, work};
use crate::resources::NAMESPACES;
pub(crate) use plan::is_active;

/// How long after its deletion a namespace is left alone.
const GRACE: Duration = Duration::from_secs(5);

/// It asks for every resource of every namespace that ends.
const PACE: u32 = 20;

struct Terminator {
    client: Client,
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub async fn run(context: Context) -> Result<(), Error> {
    let queue = context.queue::<Key>("namespace");
    let namespaces = context.informer(&NAMESPACES);
    let mut handlers = Processor::default();
    let ending = queue.clone();
    handlers.add(namespaces.every_change(), move |delta| {
        let namespace = delta.object();
        if namespace.deletion_timestamp().is_some() {
            ending.add_after(Key::of(namespace), GRACE);
        }
    });
    let reconciler = Terminator { client: context.busy_client("namespace-controller", PACE)? };
    let workers = context.config.concurrent_namespace_syncs;
    work("namespace", (handlers, queue), workers, reconciler, context.shutdown.clone()).await
}

impl Reconciler for Terminator {
    type Key = Key;

    async fn reconcile(&self, key: &Key) -> Result<Next, Error> {
        // Others write to a namespace that ends too: only its state of now counts.
        let namespace = match self.client.api(&NAMESPACES).get(key.name()).await {
            Ok(namespace) => namespace,
            Err(error) if error.is_not_found() => return Ok(Next::Done),
            Err(error) => return Err(error.into()),
        };
        if namespace.deletion_timestamp().is_none() || plan::is_finalized(&namespace) {
            return Ok(Next::Done);
        }
        act::terminate(&self.client, namespace).await
    }
}
