//! Fills secrets of type `kubernetes.io/service-account-token` with a token of the account that they name, and deletes them with it.
//!
//! Promises: a secret is deleted only when the API itself says that its account is gone. Does not: make secrets, or take deleted
//! ones out of accounts' lists, which nobody has filled since 1.24.
//! Source: upstream `pkg/controller/serviceaccount/tokens_controller.go`.

mod jwt;
mod plan;

use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Controller, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{Client, DeleteOptions, Propagation, Selection, found};
use fairlead_client::typed::{Index, Lister};
use fairlead_typed::core_v1::{Secret, ServiceAccount};

use crate::config::Config;
use crate::resources::{SECRETS, SERVICE_ACCOUNTS};
use crate::root_ca;
use jwt::Signer;
use plan::{Action, TYPE, account_of, is_for, plan};

const BY_ACCOUNT: Index<Secret> =
    Index::new("account", |secret| account_of(secret).map(|key| key.to_string()).into_iter().collect());

struct Tokens {
    signer: Signer,
    ca: Option<String>,
    secrets: Lister<Secret>,
    accounts: Lister<ServiceAccount>,
}

/// Runs until the end of the term. Without a key there is nothing to sign with.
///
/// # Errors
/// When the key or the CA cannot be used, or it has panicked.
pub(crate) async fn run(context: Context, config: Arc<Config>) -> Result<(), crate::Error> {
    let Some(key) = &config.service_account_private_key_file else {
        tracing::warn!(
            "--service-account-private-key-file is not set: service account token Secrets are not populated"
        );
        return Ok(());
    };
    let unusable = |setting| move |source| fairlead_component::Error::File { setting, source };
    let key = tokio::fs::read(key).await.map_err(|error| unusable("service-account-private-key-file")(error.into()))?;
    let signer = Signer::read(&key).map_err(unusable("service-account-private-key-file"))?;
    let ca = match &config.root_ca {
        None => None,
        Some(source) => Some(root_ca::text(source).await?),
    };
    // It acts as the manager itself.
    let mut controller = Controller::new(&context, "serviceaccount_tokens_secret", context.client().clone())
        .logged_as("serviceaccount_tokens");
    let selection = Selection { fields: format!("type={TYPE}"), ..Selection::default() };
    let informer = context.partial_informer::<Secret>("", selection);
    let secrets = controller.watch_partial(&informer, |delta, queue| queue.add(delta.key()));
    let of_account = secrets.clone();
    let accounts = controller.watch::<ServiceAccount>(move |delta, queue| {
        of_account.indexed(&BY_ACCOUNT, &delta.key().to_string()).iter().for_each(|secret| queue.add(Key::of(secret)));
    });
    Ok(controller.run(config.concurrent_service_account_token_syncs, Tokens { signer, ca, secrets, accounts }).await?)
}

impl Reconciler for Tokens {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(secret) = self.secrets.get(key) else { return Ok(Next::Done) };
        let account = self.account(writer.client(), &secret).await?;
        let api = writer.client().api(&SECRETS).within(secret.namespace());
        match plan(&secret, account.as_ref(), self.ca.as_deref(), &self.signer).map_err(Error::Other)? {
            Some(Action::Update(filled)) => drop(api.update(&filled).await?),
            Some(Action::Delete) => {
                let options =
                    DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::of(&secret) };
                found(api.delete(secret.name(), &options).await)?;
            }
            None => {}
        }
        Ok(Next::Done)
    }
}

impl Tokens {
    /// The account that a secret names; what the informer does not know is asked for.
    async fn account(&self, client: &Client, secret: &Object) -> Result<Option<Object>, Error> {
        let Some(key) = account_of(secret) else { return Ok(None) };
        if let Some(known) = self.accounts.get(&key).filter(|known| is_for(secret, known)) {
            return Ok(Some(Object::clone(&known)));
        }
        Ok(found(client.api(&SERVICE_ACCOUNTS).within(key.namespace()).get(key.name()).await)?)
    }
}
