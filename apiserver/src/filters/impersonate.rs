//! Lets a user act as another, where it may.
//!
//! ```text
//! associated node → arbitrary node → service account → user info → the old way
//! ```
//! The first of these ways that applies and is allowed wins; if none is, the first refusal is the answer. The constrained ways
//! need a permission to be somebody and another to do this very thing as somebody else; the old one only the first.
//! Source: apiserver `pkg/endpoints/filters/impersonation/{constrained_impersonation,mode}.go`, on by default since 1.36.

mod identity;
mod wanted;

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::status::Status;
use fairlead_api::user::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, User};
use http::{Request, Response};

use super::permit::Impersonation;
use super::{Filter, Next, answer, info, user};
use crate::audit::Record;
use crate::authz::{Attributes, Authorizer, Target};
use identity::Identity;

/// See above.
#[derive(Debug)]
pub(super) struct Impersonate {
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// A way to be allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Old,
}

const MODES: [Mode; 5] = [Mode::AssociatedNode, Mode::ArbitraryNode, Mode::ServiceAccount, Mode::UserInfo, Mode::Old];

impl Mode {
    fn verb(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "impersonate:associated-node",
            Mode::ArbitraryNode => "impersonate:arbitrary-node",
            Mode::ServiceAccount => "impersonate:serviceaccount",
            Mode::UserInfo => "impersonate:user-info",
            Mode::Old => "impersonate",
        }
    }

    /// The verb to do something as somebody else.
    fn verb_on(self, verb: &str) -> Option<String> {
        let (_, mode) = self.verb().split_once(':')?;
        Some(format!("impersonate-on:{mode}:{verb}"))
    }

    fn applies(self, wanted: &User, by: &User) -> bool {
        let has_name_only = wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
        match (self, Identity::of(&wanted.name)) {
            (Mode::AssociatedNode, Identity::Node(node)) => has_name_only && runs_on(by, node),
            (Mode::ArbitraryNode, Identity::Node(_)) | (Mode::ServiceAccount, Identity::ServiceAccount(..)) => {
                has_name_only
            }
            (Mode::UserInfo, Identity::Other) | (Mode::Old, _) => true,
            _ => false,
        }
    }

    /// As whom the authorizer sees the user who asks: of an associated node all that counts is that it has one.
    fn asker(self, by: &Arc<User>) -> Arc<User> {
        const KEYS: &str = "authentication.kubernetes.io/associated-node-keys";
        match self {
            Mode::AssociatedNode => {
                let keys = by.extra.keys().cloned().collect();
                Arc::new(User { extra: [(KEYS.to_owned(), keys)].into(), ..User::clone(by) })
            }
            _ => Arc::clone(by),
        }
    }
}

/// Whether a service account's token is bound to a pod on this node.
fn runs_on(user: &User, node: &str) -> bool {
    let nodes = user.extra.get("authentication.kubernetes.io/node-name");
    user.service_account().is_some() && nodes.is_some_and(|nodes| nodes.len() == 1 && nodes[0] == node)
}

#[async_trait]
impl Filter for Impersonate {
    async fn pass(&self, mut request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let wanted = match wanted::read(request.headers()) {
            Ok(None) => return next.serve(request).await,
            Ok(Some(wanted)) => wanted,
            Err(status) => return answer::refuse(&request, &status),
        };
        let attributes = info(&request).attributes(user(&request));
        let (user, mode) = match self.allowed(&wanted, &attributes).await {
            Ok(allowed) => allowed,
            Err(status) => return answer::refuse(&request, &status),
        };
        wanted::clean(request.headers_mut());
        let user = Arc::new(user);
        if let Some(record) = request.extensions().get::<Arc<Record>>() {
            record.impersonated(Arc::clone(&user), if mode == Mode::Old { "" } else { mode.verb() });
        }
        request.extensions_mut().insert(user);
        request.extensions_mut().insert(Impersonation { wanted, attributes });
        next.serve(request).await
    }
}

impl Impersonate {
    pub(super) async fn allowed(&self, wanted: &User, attributes: &Attributes) -> Result<(User, Mode), Status> {
        let mut first = None;
        for mode in MODES.into_iter().filter(|mode| mode.applies(wanted, &attributes.user)) {
            match self.allowed_by(mode, wanted, attributes).await {
                Ok(user) => return Ok((user, mode)),
                Err(status) => first = first.or(Some(status)),
            }
        }
        Err(first.expect("the old way always applies"))
    }

    async fn allowed_by(&self, mode: Mode, wanted: &User, attributes: &Attributes) -> Result<User, Status> {
        let by = mode.asker(&attributes.user);
        if let Some(verb) = mode.verb_on(&attributes.verb) {
            let on = Attributes { user: Arc::clone(&by), verb: verb.into(), target: attributes.target.clone() };
            self.check(&on).await?;
        }
        let checks = identity::checks(mode, wanted)
            .map_err(|(target, why)| attributes_of(mode, &by, Target::Resource(*target)).refusal(&why))?;
        for target in checks {
            self.check(&attributes_of(mode, &by, Target::Resource(target))).await?;
        }
        Ok(complete(mode, wanted))
    }

    async fn check(&self, attributes: &Attributes) -> Result<(), Status> {
        self.authorizer.authorize(attributes).await.or_refusal_of(attributes)
    }
}

fn attributes_of(mode: Mode, by: &Arc<User>, target: Target) -> Attributes {
    Attributes { user: Arc::clone(by), verb: mode.verb().into(), target }
}

/// The user with the groups that such a user always has.
fn complete(mode: Mode, wanted: &User) -> User {
    let mut user = wanted.clone();
    match Identity::of(&wanted.name) {
        Identity::Node(_) if mode != Mode::Old => user.groups = vec!["system:nodes".to_owned()],
        Identity::ServiceAccount(namespace, _) if user.groups.is_empty() => {
            let all = "system:serviceaccounts".to_owned();
            user.groups = vec![all.clone(), format!("{all}:{namespace}")];
        }
        _ => {}
    }
    let group = match user.name == ANONYMOUS || user.is_in(UNAUTHENTICATED) {
        true => UNAUTHENTICATED,
        false => AUTHENTICATED,
    };
    if !user.is_in(group) {
        user.groups.push(group.to_owned());
    }
    user
}

#[cfg(test)]
mod impersonate_test;
