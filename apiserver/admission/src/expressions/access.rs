//! Who may do what, for expressions that ask: each question is put to the authorizer once a write.
//!
//! Source: apiserver `pkg/cel/library/authz.go`, `pkg/admission/plugin/authorizer/caching_authorizer.go`.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_api::selector::{Fields, Labels};
use fairlead_api::user::User;
use fairlead_cel::{AccessCheck, Authorizer as Known, Decision as Answer};
use fairlead_sync::Mutex;

use crate::authz::{Attributes, Authorizer, Decision, ResourceTarget, Target};

/// Answers to questions about access, as far as they were asked.
#[derive(Debug)]
pub(crate) struct Answers {
    user: Arc<User>,
    authorizer: Arc<dyn Authorizer>,
    known: Mutex<HashMap<AccessCheck, Answer>>,
}

impl Known for Answers {
    fn decide(&self, check: &AccessCheck) -> Option<Answer> {
        self.known.lock().get(check).cloned()
    }
}

impl Answers {
    /// For who writes.
    pub(crate) fn new(user: &Arc<User>, authorizer: &Arc<dyn Authorizer>) -> Answers {
        Answers { user: Arc::clone(user), authorizer: Arc::clone(authorizer), known: Mutex::default() }
    }

    fn attributes(&self, check: &AccessCheck) -> Attributes {
        let user = match &check.service_account {
            Some((namespace, name)) => Arc::new(User::of_service_account(namespace, name)),
            None => Arc::clone(&self.user),
        };
        let target = match check.path.is_empty() {
            false => Target::Path(check.path.clone()),
            true => Target::Resource(ResourceTarget {
                group: check.group.clone().into(),
                version: "*".into(),
                resource: check.resource.clone().into(),
                subresource: check.subresource.clone().into(),
                namespace: check.namespace.clone(),
                name: check.name.clone(),
                // What cannot be read asks for more than was meant, and never for less.
                fields: Some(&check.field_selector)
                    .filter(|text| !text.is_empty())
                    .and_then(|it| Fields::parse(it).ok()),
                labels: Some(&check.label_selector)
                    .filter(|text| !text.is_empty())
                    .and_then(|it| Labels::parse(it).ok()),
            }),
        };
        Attributes { user, verb: check.verb.clone().into(), target }
    }

    /// Runs what asks until all its questions are answered. Each run goes further than the one before, and its cost bounds how
    /// many questions there are.
    pub(crate) async fn until_decided<T: Send>(
        &self,
        run: impl Fn() -> Result<T, Box<AccessCheck>> + Send + Sync,
    ) -> T {
        loop {
            let check = match run() {
                Ok(done) => return done,
                Err(check) => check,
            };
            let (is_allowed, reason, error) = match self.authorizer.authorize(&self.attributes(&check)).await {
                Decision::Allow(reason) => (true, reason, None),
                Decision::Deny(reason) | Decision::NoOpinion(reason) => (false, reason, None),
                Decision::Failed { why, .. } => (false, String::new(), Some(why)),
            };
            let answer = Answer { is_allowed, reason, error };
            self.known.lock().insert(*check, answer);
        }
    }
}
