//! Serves the journal: merged and authorized to users, and this apiserver's part to its peers.

use std::sync::Arc;

use fairlead_api::status::Status;
use fairlead_api::user::User;
use fairlead_apiserver_auth::authz::Authorizer;
use fairlead_journal::{ENTRIES_MAX, Gap, GapReason, Page, Query};
use http::HeaderMap;
use tokio::sync::Semaphore;

use crate::access::Access;
use crate::peers::TOKEN_HEADER;
use crate::{Peers, now};

/// Scans at once. Other queries wait, until their request times out.
const SCANS_MAX: usize = 2;

/// The journal's endpoint.
#[derive(Debug)]
pub struct Service {
    peers: Arc<Peers>,
    authorizer: Arc<dyn Authorizer>,
    scans: Arc<Semaphore>,
}

fn json(page: &Page) -> Vec<u8> {
    serde_json::to_vec(page).expect("a page holds only strings and numbers")
}

impl Service {
    /// Serves the journals of `peers`.
    pub fn new(peers: Arc<Peers>, authorizer: Arc<dyn Authorizer>) -> Service {
        Service { peers, authorizer, scans: Arc::new(Semaphore::new(SCANS_MAX)) }
    }

    async fn scan(&self, query: Query) -> Result<Page, Status> {
        let (journal, permit) = (Arc::clone(&self.peers.journal), Arc::clone(&self.scans).acquire_owned().await);
        let scan = fairlead_task::spawn_blocking(move || {
            let _permit = permit;
            journal.read(&query)
        });
        scan.await.map_err(|error| Status::internal(&format!("cannot read the change journal: {error}")))
    }

    /// Reads on past what the user may not read, so that where a page ends says nothing of others' writes.
    async fn readable_page(&self, query: &Query, access: &mut Access<'_>) -> Result<Page, Status> {
        let limit = usize::try_from(query.limit).unwrap_or(0);
        let wanted = if limit == 0 { ENTRIES_MAX } else { limit.min(ENTRIES_MAX) };
        let (mut all, mut rest, mut has_hidden) = (Page::default(), query.clone(), false);
        loop {
            let (own, mut page) = tokio::join!(self.scan(rest.clone()), self.peers.read(&rest, &all.gaps));
            page.merge(own?);
            let found = page.entries.len();
            page.entries = access.readable(page.entries).await?;
            has_hidden |= page.entries.len() < found;
            all.append(page);
            rest.before = all.next;
            if all.next == 0 || !has_hidden || all.entries.len() > wanted {
                all.truncate(if has_hidden { wanted } else { limit });
                return Ok(all);
            }
        }
    }

    /// The JSON response for another apiserver, or `None` if the request is not a valid one from a peer.
    #[fairlead_task::compiled_once]
    pub async fn for_peer(&self, headers: &HeaderMap, query: &str) -> Option<Vec<u8>> {
        if !self.peers.is_peer(headers).await {
            return None;
        }
        let query = Query::parse(query).ok()?;
        Some(json(&self.scan(query).await.ok()?))
    }

    /// The JSON response for a user.
    ///
    /// # Errors
    /// If the query is invalid, or names a resource or an object that the user may not read.
    #[fairlead_task::compiled_once]
    pub async fn for_user(&self, user: &Arc<User>, headers: &HeaderMap, query: &str) -> Result<Vec<u8>, Status> {
        // Where anonymous users are let in, a rejected peer's request would be sent on to the peers without end.
        if headers.contains_key(TOKEN_HEADER) {
            return Err(Status::unauthorized());
        }
        let query = Query::parse(query).map_err(Status::bad_request)?;
        // The end of a page would show when another user wrote to objects that this one may not read.
        if !query.user.is_empty() && query.user != user.name {
            return Err(Status::bad_request(format!("user must be your own name, {:?}", user.name)));
        }
        let mut access = Access::new(user, &*self.authorizer, &self.peers);
        access.check(&query).await?;
        let (now, revision) = (now(), self.peers.refresh().await.unwrap_or_default());
        let mut page = self.readable_page(&query, &mut access).await?;
        if revision == 0 {
            page.gaps.push(Gap::new("(any that only the store knows)", GapReason::Unreachable, 0, now));
        }
        (page.now, page.revision, page.user) = (now, revision, user.name.clone());
        Ok(json(&page))
    }
}
