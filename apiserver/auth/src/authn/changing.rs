//! Tokens of issuers that a file names, which may be replaced while the apiserver runs.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_sync::RwLock;

use super::{Known, Refused, TokenChain, Tokens};

/// Knows tokens as the issuers of the moment do.
#[derive(Debug, Default)]
pub struct Changing(RwLock<Arc<TokenChain>>);

impl Changing {
    /// Goes on with other issuers. Who was known a moment ago still is, for as long as [`Bearer`](super::Bearer) remembers.
    pub fn replace(&self, next: TokenChain) {
        *self.0.write() = Arc::new(next);
    }
}

#[async_trait]
impl Tokens for Changing {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        let current = Arc::clone(&self.0.read());
        current.know(token, audiences).await
    }
}
