//! F-74: writes until the store's quota is used up and it refuses a put; then space is given back, and any alarm is taken back.
//!
//! A run that has it starts its members with a small quota. What it writes is recorded, as digests.

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_store::state::quota::ABOVE_QUOTA;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::Endpoint;

use super::disk_full::disarm;
use super::{Error, Fault, Ground, figures, witnessed};
use crate::history::{Answer, Compact, Delete, Figures, Put, Request};

/// Bytes of one filling value.
const VALUE_BYTES: usize = 256 * 1024;
const FIRST: &str = "fill/";
const END: &str = "fill0";

pub(super) struct NoSpace {
    bytes: u64,
    is_refused: bool,
}

impl NoSpace {
    pub(super) fn new(bytes: u64) -> NoSpace {
        NoSpace { bytes, is_refused: false }
    }
}

#[tonic::async_trait]
impl Fault for NoSpace {
    async fn apply(&mut self, ground: &Ground, _: &[String]) -> Result<Figures, Error> {
        let mut session = ground.session(0)?;
        let (mut written, mut number) = (0, 0);
        while written < self.bytes && !self.is_refused {
            number += 1;
            let value = format!("{number:08}{}", "x".repeat(VALUE_BYTES));
            written += value.len() as u64;
            let put = Put { key: format!("{FIRST}{number:06}"), value, ..Put::default() };
            self.is_refused = session.ask(Request::Put(put)).await.ok().is_none() && is_full(ground).await;
        }
        Ok(figures([("written_bytes", written)]))
    }

    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        witnessed([("refusals", self.is_refused.into())], "no put was refused for lack of space")
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let mut session = ground.session(0)?;
        let delete = Delete { key: FIRST.to_owned(), end: Some(END.to_owned()), ..Delete::default() };
        let deleted = session.ask(Request::Delete(delete)).await.ok();
        let Some(deleted) = deleted.filter(|deleted| matches!(deleted.answer, Answer::Delete(_))) else {
            return Err(Error::of_cluster("delete", "see the history"));
        };
        release(ground, deleted.revision).await
    }
}

/// Gives the space of what was deleted up to `revision` back, and ends any alarm.
pub(super) async fn release(ground: &Ground, revision: i64) -> Result<Figures, Error> {
    let mut session = ground.session(0)?;
    session.ask(Request::Compact(Compact { revision, physical: true })).await;
    for member in ground.cluster.members() {
        // Ours gives space back by itself and answers at once.
        defragment(member.client_url()).await.map_err(|error| Error::of_cluster("defragment", error))?;
    }
    let disarmed = disarm(ground).await?;
    let put = Put { key: "fill".to_owned(), value: "over".to_owned(), ..Put::default() };
    match session.ask(Request::Put(put)).await.ok() {
        Some(_) => Ok(figures([("disarmed", disarmed)])),
        None => Err(Error::of_cluster("take a write again", "see the history")),
    }
}

async fn defragment(url: String) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let channel = fairlead_http::grpc::connect(&Endpoint::from_shared(url)?).await?;
    MaintenanceClient::new(channel).defragment(pb::DefragmentRequest {}).await?;
    Ok(())
}

/// Whether a member reports it. Fairlead raises no alarm while other prefixes are written.
async fn is_full(ground: &Ground) -> bool {
    let statuses = futures::future::join_all(ground.admins().iter().map(|member| member.status())).await;
    statuses
        .iter()
        .flatten()
        .flat_map(|status| &status.errors)
        .any(|error| error.contains("NOSPACE") || error == ABOVE_QUOTA)
}
