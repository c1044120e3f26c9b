//! Several authorizers as one, and the three that need no thinking.
//!
//! The first that allows or denies decides; where nobody does, all their reasons are told, or what kept them from deciding.
//! Source: apiserver `pkg/authorization/union/union.go`, `pkg/authorization/authorizerfactory/builtin.go`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use async_trait::async_trait;
use fairlead_api::user::{MASTERS, User};
use fairlead_apiserver_base::phases::Phase;

use super::{Attributes, Authorizer, Decision, Held, Rule};

/// Authorizers, in the order in which they are asked.
#[derive(Clone, Debug, Default)]
pub struct Union(pub Vec<Arc<dyn Authorizer>>);

#[async_trait]
impl Authorizer for Union {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        // Every check of the apiserver passes through exactly one union.
        let _timer = Phase::Authorization.begin();
        let (mut reasons, mut failures) = (Vec::new(), Vec::new());
        for authorizer in &self.0 {
            match authorizer.authorize(attributes).await {
                Decision::NoOpinion(reason) if reason.is_empty() => {}
                Decision::NoOpinion(reason) => reasons.push(reason),
                Decision::Failed { why, is_final: false } => failures.push(why),
                decided => return decided,
            }
        }
        match failures.is_empty() {
            true => Decision::NoOpinion(reasons.join("\n")),
            false => Decision::Failed { why: failures.join(", "), is_final: false },
        }
    }

    fn changes(&self) -> Option<Arc<AtomicU64>> {
        self.0.iter().find_map(|authorizer| authorizer.changes())
    }

    async fn held(&self, user: &User, namespace: &str) -> Held {
        let mut all = Held::default();
        for authorizer in &self.0 {
            let held = authorizer.held(user, namespace).await;
            all.rules.extend(held.rules);
            all.errors.extend(held.errors);
            all.is_incomplete |= held.is_incomplete;
        }
        all
    }
}

/// Allows everything to `system:masters`, whatever happens to roles. Stands first.
#[derive(Clone, Copy, Debug)]
pub struct Masters;

#[async_trait]
impl Authorizer for Masters {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        match attributes.user.is_in(MASTERS) {
            true => Decision::Allow(String::new()),
            false => Decision::NoOpinion(String::new()),
        }
    }
}

/// Allows everything to everybody.
#[derive(Clone, Copy, Debug)]
pub struct AlwaysAllow;

#[async_trait]
impl Authorizer for AlwaysAllow {
    async fn authorize(&self, _: &Attributes) -> Decision {
        Decision::Allow(String::new())
    }

    async fn held(&self, _: &User, _: &str) -> Held {
        let all = || vec!["*".to_owned()];
        let resources = Rule { verbs: all(), groups: all(), resources: all(), ..Rule::default() };
        let paths = Rule { verbs: all(), paths: all(), ..Rule::default() };
        Held { rules: vec![resources, paths], ..Held::default() }
    }
}

/// Allows nothing to anybody.
#[derive(Clone, Copy, Debug)]
pub struct AlwaysDeny;

#[async_trait]
impl Authorizer for AlwaysDeny {
    async fn authorize(&self, _: &Attributes) -> Decision {
        Decision::NoOpinion("Everything is forbidden.".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupResource;

    use super::*;

    /// Always says the same.
    #[derive(Debug)]
    struct Says(Decision);

    #[async_trait]
    impl Authorizer for Says {
        async fn authorize(&self, _: &Attributes) -> Decision {
            self.0.clone()
        }
    }

    async fn decided(decisions: &[Decision]) -> Decision {
        let all = decisions.iter().map(|each| Arc::new(Says(each.clone())) as Arc<dyn Authorizer>);
        let asked = Attributes::of_object(&Arc::default(), "get", &GroupResource::of("", "pods"), "");
        Union(all.collect()).authorize(&asked).await
    }

    #[tokio::test]
    async fn the_first_that_decides_does() {
        let (no, yes) = (|why: &str| Decision::NoOpinion(why.into()), |why: &str| Decision::Allow(why.into()));
        let deny = Decision::Deny("c".into());
        assert_eq!(decided(&[no("a"), yes("b"), deny.clone()]).await, yes("b"));
        assert_eq!(decided(&[no("a"), deny.clone(), yes("b")]).await, deny);
        assert_eq!(decided(&[no("a"), no(""), no("b")]).await, no("a\nb"));
        let failed = |is_final| Decision::Failed { why: "d".into(), is_final };
        assert_eq!(decided(&[failed(false), yes("b")]).await, yes("b"));
        assert_eq!(decided(&[failed(false), no("a")]).await, failed(false));
        assert_eq!(decided(&[failed(true), yes("b")]).await, failed(true));
        assert_eq!(decided(&[]).await, no(""));
    }

    #[tokio::test]
    async fn masters_may_everything_and_others_are_left_to_others() {
        let of = |group: &str| {
            let user = User { groups: vec![group.to_owned()], ..User::default() };
            Attributes::of_object(&Arc::new(user), "delete", &GroupResource::of("", "nodes"), "")
        };
        assert_eq!(Masters.authorize(&of(MASTERS)).await, Decision::Allow(String::new()));
        assert_eq!(Masters.authorize(&of("x")).await, Decision::NoOpinion(String::new()));
    }
}
