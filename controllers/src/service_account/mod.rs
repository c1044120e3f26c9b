//! Gives every namespace its `default` service account: without it no pod is admitted.
//!
//! Source: upstream `pkg/controller/serviceaccount/serviceaccounts_controller.go`.

mod plan;

use fairlead_client::cache::{Delta, Key, Lister, Processor};
use fairlead_client::rest::Client;

use crate::context::Context;
use crate::error::Error;
use crate::reconcile::{Next, Reconciler, work};
use crate::resources::{NAMESPACES, SERVICE_ACCOUNTS};
use plan::{DEFAULT, plan};

struct Accounts {
    client: Client,
    namespaces: Lister,
    accounts: Lister,
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub async fn run(context: Context) -> Result<(), Error> {
    let queue = context.queue::<Key>("serviceaccount");
    let (namespaces, accounts) = (context.informer(&NAMESPACES), context.informer(&SERVICE_ACCOUNTS));
    if !context.synced([&namespaces, &accounts]).await {
        return Ok(());
    }
    let mut handlers = Processor::default();
    let changed = queue.clone();
    handlers.add(namespaces.every_change(), move |delta| changed.add(Key::new("", delta.object().name())));
    let gone = queue.clone();
    handlers.add(accounts.every_change(), move |delta| {
        if let Delta::Deleted { last, .. } = delta
            && last.name() == DEFAULT
        {
            gone.add(Key::new("", last.namespace()));
        }
    });
    let reconciler = Accounts {
        client: context.client("service-account-controller")?,
        namespaces: namespaces.lister(),
        accounts: accounts.lister(),
    };
    work("serviceaccount", (handlers, queue), 1, reconciler, context.shutdown.clone()).await
}

impl Reconciler for Accounts {
    type Key = Key;

    async fn reconcile(&self, key: &Key) -> Result<Next, Error> {
        let Some(namespace) = self.namespaces.get(key) else { return Ok(Next::Done) };
        let account = self.accounts.get(&Key::new(key.name(), DEFAULT));
        for action in plan(&namespace, account.as_deref()) {
            match action.perform(&self.client, &SERVICE_ACCOUNTS).await {
                Err(error) if error.is_namespace_terminating() => {}
                done => done?,
            }
        }
        Ok(Next::Done)
    }
}
