//! Lists whose selector applies after the conversion.

use std::num::NonZeroUsize;
use std::sync::Arc;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::status::Status;

use crate::registry::errors::About;
use crate::registry::store::Store;
use crate::storage::{At, ContinueToken, Error, Everything, List, ListOptions};

/// Objects that are converted at a time, at least, to fill a page.
const PAGE_OBJECTS_MIN: NonZeroUsize = NonZeroUsize::new(500).expect("it is not zero");

impl Store {
    /// The selected objects, as `kind`.
    pub(in crate::registry) async fn list_converted(
        &self,
        about: About<'_>,
        kind: &GroupVersionKind,
        wanted: ListOptions,
    ) -> Result<List, Status> {
        let page_limit = wanted.limit.map(|limit| limit.max(PAGE_OBJECTS_MIN));
        let mut all = ListOptions { predicate: Arc::new(Everything), limit: page_limit, ..wanted.clone() };
        let mut objects = Vec::new();
        loop {
            let page = self.0.storage.list(&all).await.map_err(|mut error| {
                // A token from a later page would skip the objects that were found before it.
                if let Error::Expired { continue_token, .. } = &mut error
                    && all.continue_token != wanted.continue_token
                {
                    *continue_token = None;
                }
                about.explain(error)
            })?;
            // Where any state will do, a cache returns all of it at once.
            let is_whole = wanted.at == At::Any && page.continue_token.is_none();
            let limit = wanted.limit.filter(|_| !is_whole).map_or(usize::MAX, Into::into);
            let mut rest = self.in_version(&page.objects, kind, false).await?.into_iter();
            let selected = rest.by_ref().filter(|object| wanted.predicate.matches(&object.attributes));
            objects.extend(selected.take(limit - objects.len()));
            let has_more = rest.len() > 0 || page.continue_token.is_some();
            if has_more && objects.len() < limit {
                all.continue_token = page.continue_token;
                continue;
            }
            let token = objects
                .last()
                .filter(|_| has_more)
                .map(|last| ContinueToken::after(last.key.as_str(), Some(page.revision)));
            let continue_token = token.map(|token| token.encode(&wanted.scope));
            return Ok(List { objects, revision: page.revision, continue_token, remaining: None });
        }
    }
}
