//! An authorizer that may be replaced while it is asked.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use async_trait::async_trait;
use fairlead_api::user::User;
use fairlead_sync::RwLock;

use super::{Attributes, Authorizer, Decision, Held};

/// Decides as the authorizer of the moment does.
#[derive(Debug)]
pub struct Changing(RwLock<Arc<dyn Authorizer>>);

impl Changing {
    /// Begins with this one.
    pub fn new(first: Arc<dyn Authorizer>) -> Changing {
        Changing(RwLock::new(first))
    }

    /// Goes on with another one; what is under way is decided by the old one.
    pub fn replace(&self, next: Arc<dyn Authorizer>) {
        *self.0.write() = next;
    }

    fn current(&self) -> Arc<dyn Authorizer> {
        Arc::clone(&self.0.read())
    }
}

#[async_trait]
impl Authorizer for Changing {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.current().authorize(attributes).await
    }

    fn changes(&self) -> Option<Arc<AtomicU64>> {
        self.current().changes()
    }

    async fn held(&self, user: &User, namespace: &str) -> Held {
        self.current().held(user, namespace).await
    }
}
