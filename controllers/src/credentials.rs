//! A client for each controller: under its own service account where that is wanted, so that it can do no more than it must.
//!
//! Promises: accounts are made in `kube-system` when there are none; tokens live for an hour and are renewed before. All clients
//! ask the same permit before they write.
//! Source: upstream's `pkg/controller` client builders and bootstrap policy, for the names of accounts.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object};
use fairlead_client::rest::{BoxError, Client, Config, Error, Login, Options, Permit, TokenSource, Tokens};
use tokio_util::task::TaskTracker;

use crate::namespace;
use crate::resources::SERVICE_ACCOUNTS;

const NAMESPACE: &str = "kube-system";

/// How long a token is good for.
const TOKEN_SECONDS: i64 = 3_600;

/// How many times as often as others the namespace controller may ask: it lists every resource of every namespace that ends.
const NAMESPACE_CONTROLLER_PACE: u32 = 20;

/// Makes clients.
#[derive(Clone)]
pub(crate) struct Clients {
    /// The manager itself.
    pub(crate) root: Client,
    /// What accounts of their own need; `None` when all act as the manager.
    pub(crate) accounts: Option<(Config, Options)>,
    pub(crate) permit: Option<Arc<dyn Permit>>,
    /// Writes in flight.
    pub(crate) writes: TaskTracker,
}

impl Clients {
    /// The manager's own client.
    pub(crate) fn root(&self) -> Client {
        self.for_term(&self.root)
    }

    fn for_term(&self, client: &Client) -> Client {
        let client = client.tracking_writes(self.writes.clone());
        match &self.permit {
            Some(permit) => client.permitted(Arc::clone(permit)),
            None => client,
        }
    }

    /// The client of a controller.
    pub(crate) fn of(&self, account: &'static str) -> Result<Client, Error> {
        let Some((config, options)) = &self.accounts else { return Ok(self.root().with_own_rate()) };
        // A new leader needs all tokens at once, and they would exceed a shared burst.
        let source = AccountTokens { client: self.root().with_own_rate(), account };
        // With a certificate too we would still be the manager.
        let config = Config { identity: None, login: Login::Tokens(Tokens(Arc::new(source))), ..config.clone() };
        let pace = if account == namespace::ACCOUNT { NAMESPACE_CONTROLLER_PACE } else { 1 };
        let options = Options {
            user_agent: format!("{}/system:serviceaccount:{NAMESPACE}:{account}", options.user_agent),
            rate: options.rate * pace as f32,
            burst: options.burst * pace,
            ..options.clone()
        };
        Ok(self.for_term(&Client::new(config, options)?))
    }
}

/// Tokens of a service account, by the TokenRequest API.
struct AccountTokens {
    client: Client,
    account: &'static str,
}

#[async_trait]
impl TokenSource for AccountTokens {
    async fn token(&self) -> Result<(String, Duration), BoxError> {
        let accounts = self.client.api(&SERVICE_ACCOUNTS).within(NAMESPACE);
        let mut request =
            Object { kind: GroupVersionKind::of("authentication.k8s.io", "v1", "TokenRequest"), fields: Map::new() };
        request.fields.map_entry("spec").insert("expirationSeconds", TOKEN_SECONDS);
        let tokens = accounts.subresource("token");
        let answer = match tokens.post(self.account, &request).await {
            Err(error) if error.is_not_found() => {
                let mut account = Object { kind: SERVICE_ACCOUNTS.gvk(), fields: Map::new() };
                account.set_namespace(NAMESPACE);
                account.set_name(self.account);
                match accounts.create(&account).await {
                    Err(error) if !error.is_already_exists() => return Err(error.into()),
                    _ => tokens.post(self.account, &request).await?,
                }
            }
            answer => answer?,
        };
        let status = answer.fields.get("status").and_then(|status| status.as_map());
        let token = status.and_then(|status| status.text("token")).ok_or("the TokenRequest response has no token")?;
        Ok((token.to_owned(), Duration::from_secs(TOKEN_SECONDS.unsigned_abs())))
    }
}
