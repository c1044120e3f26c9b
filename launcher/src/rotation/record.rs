//! The state of rotations in the store, below `/fairlead/`. It is not in the API, because an apiserver needs the keys to start.

use fairlead_client::etcd::pb::compare::{CompareTarget, TargetUnion};
use fairlead_client::etcd::pb::request_op::Request;
use fairlead_client::etcd::{Client, kv, mvccpb, pb};
use serde::{Deserialize, Serialize};

use crate::error::{During as _, Error, Result};
use crate::membership;
use crate::secrets::Secrets;
use crate::token::Token;

const PREFIX: &str = "/fairlead/";
/// The generation as 8 bytes, big-endian, and the keys under the token of the generation before. Absent for generation 0.
const KEYS: &str = "/fairlead/keys";
/// The generation after which the store was last cleared of what older keys protect, as 8 bytes.
const CLEANED: &str = "/fairlead/cleaned";

/// What a server reports about itself.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    /// The generation that its components use.
    pub(crate) generation: u64,
    pub(crate) wants_encryption: bool,
}

fn server_key(id: u64) -> String {
    format!("{PREFIX}servers/{id:x}")
}

/// One read of the state.
pub(crate) struct Record {
    pub(crate) client: Client,
    /// The member that has responded.
    pub(crate) own_id: u64,
    pub(crate) members: Vec<pb::Member>,
    entries: Vec<mvccpb::KeyValue>,
}

impl Record {
    pub(crate) async fn read(client: &Client) -> Result<Record> {
        let response = client.range(kv::prefix(PREFIX)).await.during("read from this server's store")?;
        let (own_id, members) = (response.header.unwrap_or_default().member_id, membership::list(client).await?);
        Ok(Record { client: client.clone(), own_id, members, entries: response.kvs })
    }

    fn entry(&self, key: &str) -> Option<&mvccpb::KeyValue> {
        self.entries.iter().find(|entry| entry.key == key.as_bytes())
    }

    fn number(&self, key: &str) -> u64 {
        self.entry(key).and_then(|entry| entry.value.first_chunk()).map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    pub(crate) fn generation(&self) -> u64 {
        self.number(KEYS)
    }

    pub(crate) fn is_cleaned(&self) -> bool {
        self.number(CLEANED) == self.generation()
    }

    pub(crate) fn secrets(&self, token: &Token) -> Result<Secrets> {
        let encrypted = self.entry(KEYS).and_then(|entry| entry.value.get(size_of::<u64>()..));
        Secrets::decrypt(encrypted.unwrap_or_default(), token).map_err(|error| {
            let advice = "use a cluster.json of this cluster from after its last `fairlead token rotate`";
            Error::permanent(format_args!("the store has newer keys than cluster.json, and {error}; {advice}"))
        })
    }

    pub(crate) fn acknowledgement(&self, id: u64) -> Option<Acknowledgement> {
        serde_json::from_slice(&self.entry(&server_key(id))?.value).ok()
    }

    /// Whether a member's server uses the current generation.
    pub(crate) fn is_current(&self, id: u64) -> bool {
        self.acknowledgement(id).is_some_and(|it| it.generation == self.generation())
    }

    fn names(&self, filter: impl Fn(u64) -> bool) -> Vec<String> {
        let name = |it: &pb::Member| if it.name.is_empty() { format!("{:x}", it.id) } else { it.name.clone() };
        self.members.iter().filter(|member| filter(member.id)).map(name).collect()
    }

    pub(crate) fn servers_behind(&self) -> Vec<String> {
        self.names(|id| !self.is_current(id))
    }

    pub(crate) fn servers_without_encryption(&self) -> Vec<String> {
        self.names(|id| !self.acknowledgement(id).is_some_and(|it| it.wants_encryption))
    }

    pub(crate) async fn acknowledge(&self, acknowledgement: Acknowledgement) -> Result<()> {
        let value = serde_json::to_vec(&acknowledgement).during("encode an acknowledgement")?;
        self.client.put(kv::put(server_key(self.own_id), value)).await.map(drop).during("acknowledge the keys")
    }

    /// Stores `next` under `token`.
    pub(crate) async fn propose(&self, next: &Secrets, token: &Token) -> Result<()> {
        self.put_unless_changed(KEYS, [&next.generation.to_be_bytes()[..], &next.encrypt(token)?].concat()).await
    }

    pub(crate) async fn mark_cleaned(&self) -> Result<()> {
        self.put_unless_changed(CLEANED, self.generation().to_be_bytes().to_vec()).await
    }

    async fn put_unless_changed(&self, key: &'static str, value: Vec<u8>) -> Result<()> {
        let compare = pb::Compare {
            key: KEYS.into(),
            target: CompareTarget::Mod as i32,
            target_union: Some(TargetUnion::ModRevision(self.entry(KEYS).map_or(0, |entry| entry.mod_revision))),
            ..Default::default()
        };
        let success = vec![pb::RequestOp { request: Some(Request::RequestPut(kv::put(key, value))) }];
        let request = pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        match self.client.txn(request).await.during(format_args!("write {key} to the store"))?.succeeded {
            true => Ok(()),
            false => Err(Error::transient("another rotation has just changed the keys")),
        }
    }
}
