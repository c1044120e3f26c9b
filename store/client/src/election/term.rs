//! A won election, and the writes that are fenced by it.
//!
//! Guarantees: a write through a term takes effect only at a revision at which the term's key exists, and so before any write
//! of a later term. There is no `is_leader`, because any pause would outdate its result.

use bytes::Bytes;

use super::has_key;
use super::session::Session;
use crate::error::Error;
use crate::pb::request_op::Request;
use crate::pb::response_op::Response;
use crate::planted::{self, Bug};
use crate::{Cache, Client, Operation as _, Txn, compare, pb};

/// Why a [`Term`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Deposed {
    /// No renewal succeeded for a whole TTL, by this process's clock.
    #[error("its lease was not renewed in time")]
    NotRenewed,
    /// The key was deleted, alone or with its lease.
    #[error("its key was deleted, or its lease has ended")]
    KeyDeleted,
    /// The election's keys can no longer be read, as when a permission was revoked.
    #[error("its key can no longer be watched")]
    KeyUnreadable,
}

/// The leadership of an election, from [`Client::campaign`]. Dropping it resigns in the background.
#[derive(Debug)]
#[must_use = "dropping a term resigns"]
pub struct Term {
    client: Client,
    session: Session,
    key: Bytes,
    token: i64,
    revision: i64,
}

impl Term {
    pub(super) fn begin(client: Client, session: Session, queue: Cache, key: Bytes, token: i64, revision: i64) -> Term {
        let watched = key.clone();
        session.end_when(async move {
            let deleted = queue.until(|snapshot| (!has_key(snapshot, &watched, token)).then_some(())).await;
            deleted.map_or(Deposed::KeyUnreadable, |()| Deposed::KeyDeleted)
        });
        let revision = if planted::is(Bug::RevisionIsToken) { token } else { revision };
        Term { client, session, key, token, revision }
    }

    /// The leader's key in the election.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The fencing token, which is the create revision of [`Term::key`]. Every later term of the election has a higher one, so
    /// another system is safe if it rejects a token below the highest that it has seen.
    #[must_use]
    pub fn token(&self) -> i64 {
        self.token
    }

    /// The revision at which the win was seen. It follows every fenced write of earlier terms, which the token does not. Pass it
    /// to [`Cache::wait_for`] before acting on a cache.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns when the term has ended, so that its work can stop. A successor may have begun by then.
    ///
    /// # Cancel safety
    /// Nothing is lost; it can be awaited again.
    #[fairlead_task::compiled_once]
    pub async fn lost(&self) -> Deposed {
        self.session.ended().await
    }

    /// Runs a transaction if the term still lasts. `succeeded` in the response is the result of the request's own compares.
    ///
    /// # Errors
    /// [`Error::Deposed`] if the term has ended, and then neither branch has run. Otherwise as for [`Client::txn`].
    #[fairlead_task::compiled_once]
    pub async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        match self.fenced(request.into_request()).await? {
            (header, Some(Response::ResponseTxn(response))) => Ok(pb::TxnResponse { header, ..response }),
            _ => Err(mismatched()),
        }
    }

    /// Sets a key if the term still lasts.
    ///
    /// # Errors
    /// As for [`Term::txn`].
    #[fairlead_task::compiled_once]
    pub async fn put(&self, request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        match self.fenced(request.into_request()).await? {
            (header, Some(Response::ResponsePut(response))) => Ok(pb::PutResponse { header, ..response }),
            _ => Err(mismatched()),
        }
    }

    /// Deletes keys if the term still lasts.
    ///
    /// # Errors
    /// As for [`Term::txn`].
    #[fairlead_task::compiled_once]
    pub async fn delete_range(&self, request: pb::DeleteRangeRequest) -> Result<pb::DeleteRangeResponse, Error> {
        match self.fenced(request.into_request()).await? {
            (header, Some(Response::ResponseDeleteRange(response))) => {
                Ok(pb::DeleteRangeResponse { header, ..response })
            }
            _ => Err(mismatched()),
        }
    }

    /// Ends the term, and waits until its lease is revoked, so that the next candidate need not wait for the TTL.
    ///
    /// # Errors
    /// If the lease could not be revoked within its TTL. It is no longer renewed, and so expires.
    #[fairlead_task::compiled_once]
    pub async fn resign(self) -> Result<(), Error> {
        self.session.close().await
    }

    /// Nests the request in a Txn that compares the term's key. Only the outer response is sure to have a header.
    async fn fenced(&self, request: Request) -> Result<(Option<pb::ResponseHeader>, Option<Response>), Error> {
        if let Some(deposed) = self.session.reason() {
            return Err(deposed.into());
        }
        let leads = compare::create_revision(self.key.clone()).equals(self.token);
        let fence = (!planted::is(Bug::UnfencedTerm)).then_some(leads);
        let mut response = self.client.txn(Txn::new().when_all(fence).then(request).build()).await?;
        if !response.succeeded {
            self.session.end(Deposed::KeyDeleted);
            return Err(Deposed::KeyDeleted.into());
        }
        Ok((response.header, response.responses.pop().and_then(|it| it.response)))
    }
}

fn mismatched() -> Error {
    let message = "the response to a Txn does not match its request".to_owned();
    Error::OutcomeUnknown { endpoint: "the store".to_owned(), code: tonic::Code::Internal, message }
}
