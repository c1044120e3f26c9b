//! Finds where the earlier pages of a list ended.
//!
//! Tokens are not recorded, so a page may continue any page that its client got for the same selection and revision.

use std::collections::{BTreeSet, HashMap, HashSet};

use fairlead_plane_history::{List, Request, Scope, Version};

/// The order of objects in the store, and so in pages.
pub(super) fn path(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

#[derive(Default)]
pub(super) struct Pages<'a> {
    ends: HashMap<(&'a str, Scope, u64), BTreeSet<String>>,
    expired: HashSet<(&'a str, Scope)>,
}

/// Which objects a page must begin with.
pub(super) enum Start {
    /// Those after this path.
    After(String),
    /// The token of a 410 continues at another revision.
    Unknown,
    /// It continues no page.
    Nowhere,
}

impl<'a> Pages<'a> {
    pub(super) fn expire(&mut self, request: &'a Request) {
        self.expired.insert((&request.client, request.scope()));
    }

    /// To be called for each page, in the order of the requests.
    pub(super) fn start(&mut self, request: &'a Request, list: &List) -> Start {
        let is_first = request.version != Version::Continue;
        if is_first && !list.more {
            return Start::After(String::new());
        }
        let [first, last] =
            [list.items.first(), list.items.last()].map(|it| it.map(|it| path(&it.namespace, &it.name)));
        let ends = self.ends.entry((&request.client, request.scope(), list.rv)).or_default();
        let previous = ends.iter().rev().find(|end| first.as_ref().is_none_or(|first| *end < first));
        let start = match previous {
            _ if is_first => Start::After(String::new()),
            Some(end) => Start::After(end.clone()),
            None if self.expired.contains(&(request.client.as_str(), request.scope())) => Start::Unknown,
            None => Start::Nowhere,
        };
        ends.extend(last.or(is_first.then(String::new)).filter(|_| list.more));
        start
    }
}
