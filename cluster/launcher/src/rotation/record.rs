//! The state of rotations in the store, below `/fairlead/`. It is not in the API, because an apiserver needs the keys to start.

use std::net::IpAddr;

use fairlead_etcd_client::{Client, kv, mvccpb, pb};
use serde::{Deserialize, Serialize};

use super::handover::{Handover, HandoverKey};
use crate::datastore::{if_unchanged, registration};
use crate::error::{During as _, Error, Result};
use crate::membership;
use crate::secrets::Secrets;
use crate::state::ServerState;
use crate::token::Token;

const PREFIX: &str = "/fairlead/";
/// The generation as 8 bytes, big-endian, and the keys under their token. 0.3.0 used the token of the generation before, and
/// left out generation 0.
pub(crate) const KEYS: &str = "/fairlead/keys";
/// The [`Handover`] of the last new token.
const HANDOVER: &str = "/fairlead/handover";
/// The generation after which the store was last cleared of what older keys protect, as 8 bytes.
const CLEANED: &str = "/fairlead/cleaned";
/// The Unix time at which the holders of tokens were first asked for those of a key, as 8 bytes, and the ID of that key.
const REQUESTED: &str = "/fairlead/token-key";

/// What a server reports about itself.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    /// The generation that its components use.
    pub(crate) generation: u64,
    pub(crate) wants_encryption: bool,
    /// Whether its apiserver has the operator's EncryptionConfiguration.
    #[serde(default)]
    pub(crate) has_own_provider: bool,
    /// Its apiserver's `--etcd-prefix`.
    pub(crate) apiserver_prefix: Option<String>,
    /// The public half of its [`HandoverKey`]. 0.3.0 has none.
    pub(crate) handover_key: Option<String>,
    /// Whether it can read keys with a rotated ServiceAccount key.
    #[serde(default)]
    pub(crate) rotates_account_key: bool,
}

fn server_key(id: u64) -> String {
    format!("{PREFIX}servers/{id:x}")
}

fn encrypted_keys(entry: Option<&mvccpb::KeyValue>) -> &[u8] {
    entry.and_then(|entry| entry.value.get(size_of::<u64>()..)).unwrap_or_default()
}

fn handover_entry(secrets: &Secrets, recipients: Vec<String>) -> Result<pb::PutRequest> {
    Ok(kv::put(HANDOVER, serde_json::to_vec(&Handover::new(secrets, recipients)?).during("encode the new token")?))
}

pub(crate) struct Server {
    pub(crate) id: u64,
    /// The ID in hex, for a member that has never started.
    pub(crate) name: String,
    /// Whether it runs a voting member of the store.
    pub(crate) is_voter: bool,
    pub(crate) address: Option<IpAddr>,
}

/// One read of the state.
pub(crate) struct Record {
    pub(crate) client: Client,
    pub(crate) own_id: u64,
    pub(crate) servers: Vec<Server>,
    entries: Vec<mvccpb::KeyValue>,
}

impl Record {
    /// A client of this server's store.
    pub(crate) fn connect(state: &ServerState, secrets: &Secrets) -> Result<Client> {
        match state.external() {
            Some(external) => external.datastore.connect(),
            None => membership::connect(secrets, &[state.address]),
        }
    }

    pub(crate) async fn read(client: &Client, state: &ServerState) -> Result<Record> {
        let response = client.range(kv::prefix(PREFIX)).await.during("read from this server's store")?;
        let (own_id, servers) = match state.external() {
            Some(external) => {
                let listed = registration::list(&response.kvs)?.into_iter();
                let server = |(id, name, address)| Server { id, name, is_voter: false, address: Some(address) };
                (external.id, listed.map(server).collect())
            }
            None => {
                let server = |it: pb::Member| {
                    let address = membership::address(&it);
                    let name = if it.name.is_empty() { format!("{:x}", it.id) } else { it.name };
                    Server { id: it.id, name, is_voter: !it.is_learner, address }
                };
                (
                    response.header.unwrap_or_default().member_id,
                    membership::list(client).await?.into_iter().map(server).collect(),
                )
            }
        };
        Ok(Record { client: client.clone(), own_id, servers, entries: response.kvs })
    }

    /// The entry that stores `secrets`.
    pub(crate) fn keys_entry(secrets: &Secrets) -> Result<pb::PutRequest> {
        Ok(kv::put(KEYS, [&secrets.generation.to_be_bytes()[..], &secrets.encrypt(&secrets.token())?].concat()))
    }

    /// The encrypted keys, for a server that has none yet. Empty if the store has none either.
    pub(crate) async fn stored_keys(client: &Client) -> Result<Vec<u8>> {
        let response = client.range(kv::key(KEYS)).await.during("read the cluster's keys")?;
        Ok(encrypted_keys(response.kvs.first()).to_vec())
    }

    /// Fails if the store has newer keys than `own`, under another token.
    pub(crate) async fn check_keys(client: &Client, own: &Secrets) -> Result<()> {
        let entries = client.range(kv::key(KEYS)).await.during("read the cluster's keys")?.kvs;
        let record = Record { client: client.clone(), own_id: 0, servers: Vec::new(), entries };
        if record.generation() > own.generation { record.secrets(&own.token()).map(drop) } else { Ok(()) }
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

    pub(crate) fn has_keys(&self) -> bool {
        self.entry(KEYS).is_some()
    }

    pub(crate) fn is_cleaned(&self) -> bool {
        self.number(CLEANED) == self.generation()
    }

    /// See [`REQUESTED`].
    pub(crate) fn tokens_requested_at(&self, key: &str) -> Option<i64> {
        let (time, id) = self.entry(REQUESTED)?.value.split_first_chunk()?;
        (id == key.as_bytes()).then_some(i64::from_be_bytes(*time))
    }

    pub(crate) async fn mark_tokens_requested(&self, key: &str, time: i64) -> Result<()> {
        self.put_unless_changed(vec![kv::put(REQUESTED, [&time.to_be_bytes(), key.as_bytes()].concat())]).await
    }

    pub(crate) fn secrets(&self, token: &Token) -> Result<Secrets> {
        Secrets::decrypt(encrypted_keys(self.entry(KEYS)), token).map_err(|error| {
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
        self.servers.iter().filter(|server| filter(server.id)).map(|server| server.name.clone()).collect()
    }

    pub(crate) fn servers_behind(&self) -> Vec<String> {
        self.names(|id| !self.is_current(id))
    }

    pub(crate) fn servers_without_encryption(&self) -> Vec<String> {
        self.names(|id| !self.acknowledgement(id).is_some_and(|it| it.wants_encryption))
    }

    pub(crate) fn servers_with_fixed_account_key(&self) -> Vec<String> {
        self.names(|id| !self.acknowledgement(id).is_some_and(|it| it.rotates_account_key))
    }

    /// Where this server's apiserver keeps its objects.
    pub(crate) fn apiserver_prefix(&self) -> String {
        self.acknowledgement(self.own_id).and_then(|it| it.apiserver_prefix).unwrap_or_else(|| "/registry".to_owned())
    }

    pub(crate) fn servers_with_own_provider(&self) -> Vec<String> {
        self.names(|id| self.acknowledgement(id).is_some_and(|it| it.has_own_provider))
    }

    pub(crate) async fn acknowledge(&self, acknowledgement: Acknowledgement) -> Result<()> {
        let value = serde_json::to_vec(&acknowledgement).during("encode an acknowledgement")?;
        self.client.put(kv::put(server_key(self.own_id), value)).await.map(drop).during("acknowledge the keys")
    }

    /// Stores keys whose token the other servers have.
    pub(crate) async fn propose(&self, next: &Secrets) -> Result<()> {
        self.put_unless_changed(vec![Record::keys_entry(next)?]).await
    }

    /// Stores keys with a new token. The `own` key is on disk, so this server gets the token even if its acknowledgement is stale.
    pub(crate) async fn propose_token(&self, next: &Secrets, own: &HandoverKey) -> Result<()> {
        let outdated = self.names(|id| self.recipient(id).is_none());
        if !outdated.is_empty() {
            return Err(Error::permanent(format_args!(
                "nothing was changed, because 0.3.0 cannot receive the new token; upgrade and start the servers {}",
                outdated.join(", ")
            )));
        }
        let recipients = self.recipients().chain([own.public.clone()]).collect();
        self.put_unless_changed(vec![Record::keys_entry(next)?, handover_entry(next, recipients)?]).await
    }

    fn recipient(&self, id: u64) -> Option<String> {
        self.acknowledgement(id)?.handover_key
    }

    fn recipients(&self) -> impl Iterator<Item = String> {
        self.servers.iter().filter_map(|server| self.recipient(server.id))
    }

    /// That of the current generation.
    pub(super) fn handover(&self) -> Option<Handover> {
        let stored: Handover = serde_json::from_slice(&self.entry(HANDOVER)?.value).ok()?;
        (stored.generation == self.generation()).then_some(stored)
    }

    /// Hands the token of `current` also to a server that was joining when it was rotated, or has lost its key.
    pub(super) async fn complete_handover(&self, current: &Secrets) -> Result<()> {
        if self.handover().is_none_or(|handover| self.recipients().all(|it| handover.is_for(&it))) {
            return Ok(());
        }
        self.put_unless_changed(vec![handover_entry(current, self.recipients().collect())?]).await
    }

    pub(crate) async fn mark_cleaned(&self) -> Result<()> {
        self.put_unless_changed(vec![kv::put(CLEANED, self.generation().to_be_bytes().to_vec())]).await
    }

    async fn put_unless_changed(&self, puts: Vec<pb::PutRequest>) -> Result<()> {
        let revision = self.entry(KEYS).map_or(0, |entry| entry.mod_revision);
        let request = if_unchanged(KEYS, revision).then_all(puts).build();
        match self.client.txn(request).await.during("write the state of the keys to the store")?.succeeded {
            true => Ok(()),
            false => Err(Error::transient("another rotation has just changed the keys")),
        }
    }
}
