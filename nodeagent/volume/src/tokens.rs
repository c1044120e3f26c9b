//! The ServiceAccount tokens of a node's pods, and when each has to be replaced.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use fairlead_sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The audience and the lifetime.
type Request = (String, i64);

#[derive(Debug)]
struct Token {
    text: String,
    refresh_at: Instant,
    /// The node's key before the token was requested.
    key: String,
}

/// The tokens of one pod.
#[derive(Debug, Default)]
pub(crate) struct PodTokens {
    held: Mutex<HashMap<Request, Token>>,
    /// The key of the tokens in the files of each volume.
    written: Mutex<HashMap<String, String>>,
    /// Makes the pod refresh its volumes.
    pub(crate) changed: Notify,
}

impl PodTokens {
    pub(crate) fn current(&self, request: &Request, key: &str) -> Option<String> {
        let held = self.held.lock();
        held.get(request).filter(|it| it.key == key && Instant::now() < it.refresh_at).map(|it| it.text.clone())
    }

    pub(crate) fn insert(&self, request: Request, text: String, refresh_at: Instant, key: String) {
        self.held.lock().insert(request, Token { text, refresh_at, key });
    }

    pub(crate) fn refresh_at(&self) -> Option<Instant> {
        self.held.lock().values().map(|token| token.refresh_at).min()
    }

    /// `None` if the files could not be replaced, and so may be an earlier process's.
    pub(crate) fn wrote(&self, volume: &str, key: Option<String>) {
        let mut written = self.written.lock();
        let known = written.entry(volume.to_owned()).or_default();
        *known = key.unwrap_or(known.clone());
    }

    pub(crate) fn clear(&self) {
        self.written.lock().clear();
        self.held.lock().clear();
    }
}

/// The signing key that the node was last told of, and the pods that have asked for a token.
#[derive(Debug, Default)]
pub(crate) struct NodeTokens {
    key: String,
    pods: Vec<Weak<PodTokens>>,
}

impl NodeTokens {
    /// Returns the key, and has `pod` notified of the next one.
    pub(crate) fn subscribe(&mut self, pod: &Arc<PodTokens>) -> String {
        self.pods.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(pod));
        self.pods.push(Arc::downgrade(pod));
        self.key.clone()
    }

    pub(crate) fn set_key(&mut self, key: &str) -> bool {
        let pods = || self.pods.iter().filter_map(Weak::upgrade);
        if self.key != key {
            key.clone_into(&mut self.key);
            pods().for_each(|pod| pod.changed.notify_one());
        }
        pods().all(|pod| pod.written.lock().values().all(|written| written == key))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_key_outdates_tokens_also_one_that_was_being_requested() {
        let (mut node, pod, request) = (NodeTokens::default(), Arc::<PodTokens>::default(), (String::new(), 600));
        let insert = |key: String| {
            pod.insert(request.clone(), "t".into(), Instant::now() + Duration::from_secs(3_600), key.clone());
            pod.wrote("v", Some(key));
        };
        let is_notified = async || tokio::time::timeout(Duration::ZERO, pod.changed.notified()).await.is_ok();
        let before = node.subscribe(&pod);
        node.set_key("new");
        insert(before);
        assert!(is_notified().await && !node.set_key("new"));
        assert!(!is_notified().await, "a pod that fails keeps its back-off");
        assert_eq!(pod.current(&request, "new"), None);
        insert(node.subscribe(&pod));
        assert!(node.set_key("new") && pod.current(&request, "new").is_some());
        assert!(!node.set_key("newer"));
        pod.insert(request.clone(), "t".into(), Instant::now(), node.subscribe(&pod));
        pod.wrote("v", None);
        assert!(!node.set_key("newer"), "the file still has the old one");
        pod.clear();
        assert!(node.set_key("newer"));
    }
}
