//! What is made of objects, and made again whenever one of them changes: policies with their bindings, webhooks.
//!
//! Promises: a write asks no store and no cache for them; it waits once, until they are known for the first time.
//! Source: apiserver `pkg/admission/{handler.go,plugin/policy/generic/policy_source.go}`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use futures::future::select_all;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Review;
pub(super) use crate::objects::Known;
use crate::objects::Objects;

/// How long a write waits at the start.
const READY_MAX: Duration = Duration::from_secs(10);

/// Something made of the objects of some resources.
pub(super) struct Followed<T> {
    resources: Vec<GroupResource>,
    now: watch::Sender<Option<Arc<T>>>,
}

impl<T> fmt::Debug for Followed<T> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Followed").field(&self.resources).finish()
    }
}

impl<T: Send + Sync> Followed<T> {
    /// Of these resources, in the order in which `make` gets their objects.
    pub(super) fn new(resources: impl IntoIterator<Item = GroupResource>) -> Followed<T> {
        Followed { resources: resources.into_iter().collect(), now: watch::Sender::new(None) }
    }

    /// Follows until `end`. `make` gets all objects, and what it made before.
    pub(super) async fn follow(
        &self,
        objects: &dyn Objects,
        end: &CancellationToken,
        make: impl Fn(&[&Known], Option<&T>) -> T + Send + Sync,
    ) {
        let mut followers: Vec<_> = self.resources.iter().map(|resource| objects.follow(resource)).collect();
        let mut known: Vec<Option<Known>> = followers.iter().map(|_| None).collect();
        loop {
            let next = select_all(followers.iter_mut().map(|follower| follower.next()));
            let (change, at) = tokio::select! {
                biased;
                () = end.cancelled() => return,
                (change, at, _) = next => (change, at),
            };
            change.note(known[at].get_or_insert_default());
            if let Some(all) = known.iter().map(Option::as_ref).collect::<Option<Vec<_>>>() {
                let before = self.now.borrow().clone();
                self.now.send_replace(Some(Arc::new(make(&all, before.as_deref()))));
            }
        }
    }

    /// Waits until what was made is as wanted.
    #[cfg(test)]
    pub(super) async fn until(&self, wanted: impl Fn(&T) -> bool) {
        let mut heard = self.now.subscribe();
        drop(heard.wait_for(|now| now.as_deref().is_some_and(&wanted)).await);
    }

    /// What there is now.
    ///
    /// # Errors
    /// When it is not known in time.
    pub(super) async fn now(&self, review: &Review) -> Result<Arc<T>, Status> {
        let known = self.now.borrow().clone();
        if let Some(known) = known {
            return Ok(known);
        }
        let mut heard = self.now.subscribe();
        let known = match timeout(READY_MAX, heard.wait_for(Option::is_some)).await {
            Ok(Ok(known)) => known.clone(),
            _ => None,
        };
        known.ok_or_else(|| review.forbidden("not yet ready to handle request"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{objects, review};
    use super::*;
    use crate::objects::testing::create;

    const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");

    fn namespace(name: &str) -> String {
        format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}")
    }

    #[tokio::test(start_paused = true)]
    async fn writes_wait_until_all_is_known_and_then_hear_of_changes() {
        let (all, followed) = (objects(&namespace("a")).await, Arc::new(Followed::<String>::new([NAMESPACES])));
        let write = review(&namespace("x"), None);
        let refused = followed.now(&write).await.unwrap_err();
        assert_eq!(refused.message, r#"namespaces "x" is forbidden: not yet ready to handle request"#);
        let (following, objects) = (Arc::clone(&followed), Arc::clone(&all));
        fairlead_task::spawn(async move {
            let names = |known: &[&Known], _: Option<&String>| known[0].keys().cloned().collect();
            following.follow(&*objects, &CancellationToken::new(), names).await;
        });
        assert_eq!(*followed.now(&write).await.unwrap(), "a");
        let mut heard = followed.now.subscribe();
        create(&all, &namespace("b")).await;
        heard.wait_for(|now| now.as_ref().is_some_and(|now| **now == "ab")).await.unwrap();
    }
}
