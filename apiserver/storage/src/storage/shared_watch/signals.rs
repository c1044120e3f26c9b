//! Wakes subscriptions: all of them, or only those whose scope has changed.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_sync::Mutex;
use tokio::sync::watch;

use crate::storage::Scope;

#[derive(Debug, Default)]
pub(super) struct Signals {
    all: watch::Sender<()>,
    /// By the scope's prefix or key, for as long as it has a listener.
    scopes: Mutex<HashMap<String, watch::Sender<()>>>,
}

impl Signals {
    pub(super) fn listen(self: &Arc<Self>, scope: &Scope) -> Listener {
        let scope = scope.as_str().to_owned();
        let own = self.scopes.lock().entry(scope.clone()).or_default().subscribe();
        Listener { signals: Arc::clone(self), scope, all: self.all.subscribe(), own: Some(own) }
    }

    pub(super) fn wake_all(&self) {
        self.all.send_replace(());
    }

    /// Wakes the listeners whose scope contains one of `keys`.
    pub(super) fn wake<'k>(&self, keys: impl Iterator<Item = &'k str>) {
        let scopes = self.scopes.lock();
        for key in keys {
            let prefixes = key.match_indices('/').map(|(at, _)| &key[..=at]);
            prefixes.chain([key]).filter_map(|scope| scopes.get(scope)).for_each(|it| it.send_replace(()));
        }
    }
}

pub(super) struct Listener {
    signals: Arc<Signals>,
    scope: String,
    all: watch::Receiver<()>,
    /// `None` only while it is dropped.
    own: Option<watch::Receiver<()>>,
}

impl Listener {
    /// Returns when there has been a signal since it last returned.
    pub(super) async fn signalled(&mut self) {
        let own = self.own.as_mut().expect("it is not being dropped");
        let result = tokio::select! {
            biased;
            result = own.changed() => result,
            result = self.all.changed() => result,
        };
        result.expect("`signals` holds both senders");
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut scopes = self.signals.scopes.lock();
        self.own = None;
        if scopes.get(&self.scope).is_some_and(watch::Sender::is_closed) {
            scopes.remove(&self.scope);
        }
    }
}
