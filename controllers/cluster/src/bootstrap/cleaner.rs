//! The token cleaner: deletes expired bootstrap tokens.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::Lister;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Secret;

use super::{WAIT_MAX, remaining, tokens};
use crate::Settings;

struct Cleaner {
    tokens: Lister<Secret>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("token_cleaner", "token-cleaner")?;
    let tokens = controller.watch_partial(&tokens(&context), |delta, queue| queue.add(delta.key()));
    controller.run(1, Cleaner { tokens, clock: context.clock() }).await
}

impl Reconciler for Cleaner {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(token) = self.tokens.get(key).filter(|token| !token.is_terminating()) else { return Ok(Next::Done) };
        let Some(wait) = remaining(&token, self.clock.now()) else { return Ok(Next::Done) };
        if !wait.is_zero() {
            return Ok(Next::After(wait.min(WAIT_MAX)));
        }
        // The precondition spares a token whose expiration was just extended.
        let resource_version = token.resource_version().to_owned();
        writer.delete_with(&*token, DeleteOptions { resource_version, ..DeleteOptions::default() }).await?;
        Ok(Next::Done)
    }
}
