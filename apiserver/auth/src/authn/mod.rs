//! Authentication: who asks.
//!
//! An [`Authenticator`] looks at a request's head and at the connection's certificates. The first that knows the user wins;
//! one that knows that a credential is false ends the search only if nobody else takes it.
//!
//! ```text
//! front proxy ─▶ client certificate ─▶ bearer token ─┬▶ token file ─▶ legacy and bound service accounts
//!                                                    └▶ bootstrap tokens ─▶ OIDC ─▶ webhook          else anonymous
//! ```
//!
//! Credentials by token are [`Tokens`]; [`Bearer`] takes tokens out of requests and keeps what it learned for a few seconds.
//! Source: apiserver `pkg/authentication/request/union`, k8s.io/kubernetes `pkg/kubeapiserver/authenticator/config.go`.

mod bearer;
pub mod bootstrap_token;
mod cached;
pub mod certificate;
mod chain;
mod changing;
pub mod configuration;
mod front_proxy;
mod headers;
pub mod jwt;
mod node_certificate;
pub mod oidc;
pub mod reviews;
pub mod service_account;
pub mod token_file;
pub mod webhook;

use std::fmt;

use async_trait::async_trait;
use fairlead_api::user::User;

pub use bearer::{Bearer, TokenChain};
pub use cached::Cached;
pub use chain::{Anonymous, Chain};
pub use changing::Changing;
pub use fairlead_apiserver_base::peer::Peer;
pub use front_proxy::FrontProxy;
pub use node_certificate::NodeCertificates;

/// The `extra` that tells one credential of a user from another.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// A user, proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    /// Who it is.
    pub user: User,
    /// For which audiences the credential holds; empty when it names none.
    pub audiences: Vec<String>,
}

/// A credential that is false; the reason is for the log and never for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// What is wrong with it.
    pub reason: String,
    /// Whether it was valid and has been taken away. An expiry or an outage is no such thing.
    pub is_revoked: bool,
    /// Whether it could not be checked, so that the client should keep it and try again.
    pub is_undecided: bool,
}

impl Refused {
    fn because(reason: impl fmt::Display) -> Refused {
        Refused { reason: reason.to_string(), is_revoked: false, is_undecided: false }
    }

    fn revoked(reason: impl fmt::Display) -> Refused {
        Refused { is_revoked: true, ..Refused::because(reason) }
    }

    fn undecided(reason: impl fmt::Display) -> Refused {
        Refused { is_undecided: true, ..Refused::because(reason) }
    }

    /// The refusals of several authenticators as one.
    fn joined(all: Vec<Refused>) -> Refused {
        let is_revoked = all.iter().any(|it| it.is_revoked);
        let is_undecided = all.iter().any(|it| it.is_undecided);
        Refused { reason: fairlead_api::field::join(all.into_iter().map(|it| it.reason)), is_revoked, is_undecided }
    }
}

/// A user, proved by a token, and what to say about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// The user, and for which of the asked audiences the token holds.
    pub authenticated: Authenticated,
    /// What the client is to be told.
    pub warnings: Vec<String>,
    /// What the audit log is to say: key and value.
    pub annotations: Vec<(String, String)>,
    /// Set for a ServiceAccount's token whose key no longer signs.
    pub old_key: Option<service_account::OldKeyHolder>,
}

impl Known {
    /// One about whom there is nothing to say.
    pub fn of(user: User, audiences: Vec<String>) -> Known {
        let authenticated = Authenticated { user, audiences };
        Known { authenticated, warnings: Vec::new(), annotations: Vec::new(), old_key: None }
    }
}

/// Knows users by their tokens.
#[async_trait]
pub trait Tokens: fmt::Debug + Send + Sync {
    /// Whose token it is, if it holds for one of these audiences; `None` for one of another kind.
    ///
    /// # Errors
    /// [`Refused`] for one of this kind that is false.
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused>;
}

/// For which of the asked audiences a token holds that was made for `own`; `None` for none of them. Where the apiserver has no
/// audiences, none are asked.
fn shared(own: &[String], asked: &[String]) -> Option<Vec<String>> {
    let shared: Vec<_> = own.iter().filter(|each| asked.contains(each)).cloned().collect();
    (!shared.is_empty() || asked.is_empty()).then_some(shared)
}

/// Finds out who asks.
#[async_trait]
pub trait Authenticator: fmt::Debug + Send + Sync {
    /// The user; `None` if the request has no credential of this kind.
    ///
    /// # Errors
    /// [`Refused`] for one that is false.
    async fn authenticate(&self, head: &http::request::Parts, peer: &Peer) -> Result<Option<Authenticated>, Refused>;
}
