//! Gives every namespace its `default` service account: without it no pod is admitted.
//!
//! Source: upstream `pkg/controller/serviceaccount/serviceaccounts_controller.go`.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::core_v1::{Namespace, ServiceAccount};

use crate::namespace::is_active;
use crate::resources::SERVICE_ACCOUNTS;

/// The account of a pod that names none.
const DEFAULT: &str = "default";

struct Accounts {
    namespaces: Lister<Namespace>,
    accounts: Lister<ServiceAccount>,
}

/// Runs until the end of the term.
pub(crate) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller("serviceaccount", "service-account-controller")?;
    let namespaces = controller.watch(|delta, queue| queue.add(delta.key()));
    let accounts = controller.watch::<ServiceAccount>(|delta, queue| {
        if let Delta::Deleted(account) = delta
            && account.name() == DEFAULT
        {
            queue.add(Key::new("", account.namespace()));
        }
    });
    controller.run(1, Accounts { namespaces, accounts }).await
}

impl Reconciler for Accounts {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let is_active = self.namespaces.get(key).is_some_and(|namespace| is_active(&namespace));
        if !is_active || self.accounts.named(key.name(), DEFAULT).is_some() {
            return Ok(Next::Done);
        }
        let account = ServiceAccount::named(key.name(), DEFAULT);
        match writer.client().api(&SERVICE_ACCOUNTS).create(&account).await {
            Err(error) if !error.is_already_exists() && !error.is_namespace_terminating() => Err(error.into()),
            _ => Ok(Next::Done),
        }
    }
}
