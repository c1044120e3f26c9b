//! Authorization: whether who asks may.
//!
//! Source: apiserver `pkg/authorization/authorizer/interfaces.go`.

mod access_review;
pub mod bootstrap;
mod changing;
mod conditions;
pub mod configuration;
pub mod node;
pub mod rbac;
mod rule;
mod rules_review;
mod selectors;
mod union;
pub mod webhook;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use async_trait::async_trait;
use fairlead_api::status::Status;
use fairlead_api::user::User;

pub use access_review::{AccessReview, Whose};
pub use changing::Changing;
pub use conditions::Conditions;
pub use fairlead_apiserver_base::attributes::{Attributes, ResourceTarget, Target};
pub use rule::{Rule, missing};
pub use rule::{compacted, quoted};
pub use rules_review::RulesReview;
pub use union::{AlwaysAllow, AlwaysDeny, Masters, Union};

/// A way to decide who may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the words are upstream's and stand for themselves")]
pub enum Mode {
    Node,
    Rbac,
    Webhook,
    AlwaysAllow,
    AlwaysDeny,
}

/// Whether it may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Yes, for this reason.
    Allow(String),
    /// No, whatever others say.
    Deny(String),
    /// Others decide; if nobody allows it, no.
    NoOpinion(String),
    /// It cannot be found out.
    Failed {
        /// What went wrong.
        why: String,
        /// Whether others are not even asked. If nobody allows it, the fault is ours.
        is_final: bool,
    },
}

impl Decision {
    /// For who goes on only if it was a yes.
    ///
    /// # Errors
    /// What the client hears otherwise.
    pub fn or_refusal_of(self, asked: &Attributes) -> Result<(), Status> {
        match self {
            Decision::Allow(_) => Ok(()),
            Decision::Deny(why) | Decision::NoOpinion(why) | Decision::Failed { why, .. } => Err(asked.refusal(&why)),
        }
    }
}

/// What a user may in a namespace, as far as it can be listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The rules.
    pub rules: Vec<Rule>,
    /// Whether there may be more.
    pub is_incomplete: bool,
    /// What went wrong while they were looked up.
    pub errors: Vec<String>,
}

/// Decides who may do what.
#[async_trait]
pub trait Authorizer: fmt::Debug + Send + Sync {
    /// Whether this may be.
    async fn authorize(&self, attributes: &Attributes) -> Decision;

    /// Counts the changes of its rules, if it learns of them.
    fn changes(&self) -> Option<Arc<AtomicU64>> {
        None
    }

    /// What a user may in a namespace, for those who want to know in advance. The default knows of nothing.
    async fn held(&self, user: &User, namespace: &str) -> Held {
        let _ = (user, namespace);
        Held::default()
    }
}
