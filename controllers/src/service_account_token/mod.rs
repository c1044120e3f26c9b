//! Fills secrets of type `kubernetes.io/service-account-token` with a token of the account that they name, and deletes them with it.
//!
//! Promises: a secret is deleted only when the API itself says that its account is gone. Does not: make secrets, or take deleted
//! ones out of accounts' lists, which nobody has filled since 1.24.
//! Source: upstream `pkg/controller/serviceaccount/tokens_controller.go`.

mod jwt;
mod plan;

use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_client::cache::{Index, InformerOptions, Key, Lister, Processor};
use fairlead_client::rest::{Client, Selection};

use crate::context::Context;
use crate::error::Error;
use crate::reconcile::{Next, Reconciler, work};
use crate::resources::{SECRETS, SERVICE_ACCOUNTS};
use crate::root_ca;
use jwt::Signer;
use plan::{TYPE, account_of, is_for, plan};

const BY_ACCOUNT: &str = "account";

struct Tokens {
    client: Client,
    signer: Signer,
    ca: Option<String>,
    secrets: Lister,
    accounts: Lister,
}

/// Runs until the end of the term. Without a key there is nothing to sign with.
///
/// # Errors
/// When the key or the CA cannot be used, or it has panicked.
pub async fn run(context: Context) -> Result<(), Error> {
    let Some(key) = &context.config.service_account_private_key_file else {
        tracing::warn!(
            "--service-account-private-key-file is not set: service account token Secrets are not populated"
        );
        return Ok(());
    };
    let unusable = |setting| move |source| Error::File { setting, source };
    let key = tokio::fs::read(key).await.map_err(|error| unusable("service-account-private-key-file")(error.into()))?;
    let signer = Signer::read(&key).map_err(unusable("service-account-private-key-file"))?;
    let ca = match &context.config.root_ca {
        None => None,
        Some(source) => Some(root_ca::text(source).await?),
    };
    let queue = context.queue::<Key>("serviceaccount_tokens_secret");
    let accounts = context.informer(&SERVICE_ACCOUNTS);
    let selection = Selection { fields: format!("type={TYPE}"), ..Selection::default() };
    let secrets = context.own_informer(&SECRETS, InformerOptions { selection, ..InformerOptions::default() });
    secrets.index(Index::new(BY_ACCOUNT, |secret| account_of(secret).map(|key| key.to_string()).into_iter().collect()));
    if !context.synced([&accounts, &secrets]).await {
        return Ok(());
    }
    let mut handlers = Processor::default();
    let changed = queue.clone();
    handlers.add(secrets.every_change(), move |delta| changed.add(Key::of(delta.object())));
    let (changed, of_account) = (queue.clone(), secrets.lister());
    handlers.add(accounts.every_change(), move |delta| {
        let account = Key::of(delta.object()).to_string();
        of_account.indexed(BY_ACCOUNT, &account).iter().for_each(|secret| changed.add(Key::of(secret)));
    });
    let workers = context.config.concurrent_service_account_token_syncs;
    let tokens =
        Tokens { client: context.root_client(), signer, ca, secrets: secrets.lister(), accounts: accounts.lister() };
    work("serviceaccount_tokens", (handlers, queue), workers, tokens, context.shutdown.clone()).await
}

impl Reconciler for Tokens {
    type Key = Key;

    async fn reconcile(&self, key: &Key) -> Result<Next, Error> {
        let Some(secret) = self.secrets.get(key) else { return Ok(Next::Done) };
        let account = self.account(&secret).await?;
        for action in plan(&secret, account.as_deref(), self.ca.as_deref(), &self.signer).map_err(Error::NotYet)? {
            action.perform(&self.client, &SECRETS).await?;
        }
        Ok(Next::Done)
    }
}

impl Tokens {
    /// The account that a secret names; what the informer does not know is asked for.
    async fn account(&self, secret: &Object) -> Result<Option<Arc<Object>>, Error> {
        let Some(key) = account_of(secret) else { return Ok(None) };
        if let Some(known) = self.accounts.get(&key).filter(|known| is_for(secret, known)) {
            return Ok(Some(known));
        }
        match self.client.api(&SERVICE_ACCOUNTS).within(key.namespace()).get(key.name()).await {
            Ok(account) => Ok(Some(Arc::new(account))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
