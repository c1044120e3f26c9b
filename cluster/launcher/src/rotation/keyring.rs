//! A running server's part in rotations: it adopts and acknowledges each generation, and as the store's leader takes the next step.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_etcd_client::pb;
use fairlead_typed::core_v1::ConfigMap;
use tokio::time::sleep;

use super::record::{Acknowledgement, Record};
use super::{HandoverKey, token_holders};
use crate::certificates::Certificates;
use crate::error::{During as _, Error, Result, repeat, retry};
use crate::host::{APISERVER_PORT, https};
use crate::options::ServerOptions;
use crate::secrets::{Ca, Secrets};
use crate::state::{CLUSTER, DataDir, ServerState};
use crate::supervisor::Supervisor;
use crate::{encryption, flags, key_files, objects, trust};

const INTERVAL: Duration = Duration::from_secs(2);
/// The apiserver reads its encryption configuration and the keys of tokens every second.
const KEYS_LOADED_AFTER: Duration = Duration::from_secs(2);
/// The history that a compaction leaves to paginated lists and lagging watches.
const COMPACTION_DELAY: Duration = Duration::from_secs(5);

/// A server's current keys, and what depends on them.
pub(crate) struct Keyring<'a> {
    pub(crate) data: &'a DataDir,
    pub(crate) state: &'a ServerState,
    pub(crate) options: &'a ServerOptions,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) admin: &'a Client,
    pub(crate) handover_key: HandoverKey,
    /// The content of `cluster.json`.
    pub(crate) secrets: RefCell<Secrets>,
}

/// Replaces `cluster.json`. The copies of outdated keys go first, because after a crash they would stop the next start.
pub(crate) fn save(data: &DataDir, old: &Secrets, new: &Secrets) -> Result<()> {
    // Two clusters may have the same chosen token, so that it decrypts the keys in a backup of the other.
    if !new.follows(old) {
        return Err(data.error(format_args!(
            "has a store whose keys do not follow from those in {CLUSTER}; restore a backup together with the {CLUSTER} of the same cluster"
        )));
    }
    for ca in Ca::ALL.into_iter().filter(|ca| old.pair(*ca) != new.pair(*ca)) {
        data.remove(&format!("pki/{}.key", ca.name()))?;
    }
    if old.account_keys.signing() != new.account_keys.signing() {
        data.remove("pki/sa.key")?;
    }
    data.sync_pki()?;
    data.write_json(CLUSTER, new)
}

async fn is_leader(record: &Record) -> Result<bool> {
    Ok(record.client.status().await.during("find the store's leader")?.leader == record.own_id)
}

impl Keyring<'_> {
    fn current(&self) -> Secrets {
        self.secrets.borrow().clone()
    }

    /// See [`Certificates::refresh`].
    pub(crate) fn refresh(&self) -> Result<bool> {
        let Keyring { data, state, options, .. } = *self;
        Certificates { data, secrets: &self.secrets.borrow(), state, options }.refresh()
    }

    /// Moves the clients of the API to new certificates. The store, the apiserver and the node agent reload theirs.
    pub(crate) fn reconnect(&self) {
        for component in [Component::Controllers, Component::Scheduler, Component::Cloud, Component::Federation] {
            self.supervisor.restart(component);
        }
        self.admin.reconnect();
    }

    fn adopt(&self, new: Secrets) -> Result<()> {
        save(self.data, &self.current(), &new)?;
        tracing::info!(generation = new.generation, "saved new keys in {CLUSTER}; back it up");
        self.secrets.replace(new);
        Ok(())
    }

    fn acknowledgement(&self) -> Acknowledgement {
        Acknowledgement {
            generation: self.secrets.borrow().generation,
            wants_encryption: encryption::is_wanted(self.options),
            has_own_provider: encryption::own_provider(self.options).is_some(),
            apiserver_prefix: self.options.extra(Component::Apiserver).value("etcd-prefix"),
            handover_key: Some(self.handover_key.public.clone()),
            rotates_account_key: true,
        }
    }

    /// Decrypts the store's keys. If their token was not handed to this server, it asks the others, and the error is transient.
    async fn receive(&self, record: &Record) -> Result<Secrets> {
        let (own, handover) = (self.current(), record.handover());
        if let Some(token) = handover.as_ref().and_then(|it| it.open(&own, &self.handover_key)) {
            return record.secrets(&token);
        }
        let stored = key_files::decrypt(self.data, &own, &|token| record.secrets(token));
        if stored.is_ok() || handover.is_none_or(|it| it.is_for(&self.handover_key.public)) {
            return stored;
        }
        if record.acknowledgement(record.own_id) != Some(self.acknowledgement()) {
            record.acknowledge(self.acknowledgement()).await?;
        }
        Err(Error::transient("the servers' token was rotated; start a server that has it, or copy its server-token"))
    }

    /// Adopts the store's keys if they are newer, before the apiserver starts.
    pub(crate) async fn catch_up(&self) -> Result<Secrets> {
        let own = self.current();
        let client = Record::connect(self.state, &own)?;
        let newer = retry("the cluster's keys in the store", Duration::MAX, async || {
            let record = Record::read(&client, self.state).await?;
            if record.generation() > own.generation { self.receive(&record).await.map(Some) } else { Ok(None) }
        });
        if let Some(new) = newer.await? {
            self.adopt(new)?;
        }
        self.refresh()?;
        Ok(self.current())
    }

    pub(crate) async fn follow(&self) -> Infallible {
        let (mut applied, mut connection) = (self.current(), None);
        repeat("keep the cluster's keys current", INTERVAL, async || {
            let client = connection.take().map_or_else(|| Record::connect(self.state, &self.current()), Ok)?;
            self.step(&Record::read(&client, self.state).await?, &applied).await?;
            if applied.generation == self.secrets.borrow().generation {
                connection = Some(client);
            } else {
                self.apply(&applied).await?;
                applied = self.current();
            }
            Ok(())
        })
        .await
    }

    /// `applied` is what the components use.
    async fn step(&self, record: &Record, applied: &Secrets) -> Result<()> {
        let own = self.current();
        if own.generation != applied.generation {
            Ok(())
        } else if record.generation() > own.generation {
            let new = self.receive(record).await?;
            let retires_cas = own.ca_rotation.is_some() && new.ca_rotation.is_none();
            if retires_cas && !hand_over_leadership(record).await? { Ok(()) } else { self.adopt(new) }
        } else if record.generation() < own.generation || !record.has_keys() {
            // The store is new, or an older backup. With the keys in it, a restore needs only the token.
            record.propose(&own).await
        } else if record.acknowledgement(record.own_id) != Some(self.acknowledgement()) {
            objects::update(self.admin, &own, &https(self.state.address, APISERVER_PORT)).await?;
            record.acknowledge(self.acknowledgement()).await
        } else {
            record.complete_handover(&own).await?;
            self.lead(record, &own).await
        }
    }

    /// Writes the files, and returns when the components have loaded them.
    async fn apply(&self, old: &Secrets) -> Result<()> {
        let (is_issued, new) = (self.refresh()?, self.current());
        let [before, after] = [old, &new].map(|it| flags::apiserver(self.data, self.state, it, self.options));
        if before != after {
            self.supervisor.restart_with(Component::Apiserver, |flags| *flags = after);
        }
        if is_issued || old.trusted(Ca::Kubernetes) != new.trusted(Ca::Kubernetes) {
            self.reconnect();
            sleep(trust::LOADED_AFTER).await;
        } else {
            sleep(KEYS_LOADED_AFTER).await;
        }
        // The controllers have read the key, and hold tokens of it.
        if old.account_keys.signing() != new.account_keys.signing() {
            self.reconnect();
            sleep(KEYS_LOADED_AFTER).await;
        }
        Ok(())
    }

    /// Two servers may do this at once, because each write to the record is conditional. With an external store all do.
    async fn lead(&self, record: &Record, secrets: &Secrets) -> Result<()> {
        let enables = !secrets.encryption.is_enabled() && record.servers_without_encryption().is_empty();
        if (record.is_cleaned() && !enables)
            || !record.servers_behind().is_empty()
            || !(secrets.has_external_store || is_leader(record).await?)
            || !trust::nodes_behind(self.admin, secrets).await?.ready.is_empty()
        {
            return Ok(());
        }
        let next = if enables { Some(secrets.with_new_encryption_key()?) } else { secrets.next_step() };
        match next {
            Some(next) => record.propose(&next).await,
            None => self.clean(record, secrets).await,
        }
    }

    /// Removes from the store, and so from later backups, what older keys protect or trust.
    async fn clean(&self, record: &Record, secrets: &Secrets) -> Result<()> {
        if let Some(key) = secrets.account_keys.new_id()?.filter(|key| record.tokens_requested_at(key).is_none()) {
            let began = fairlead_pki::unix_time();
            token_holders::request_refresh(self.admin, &key).await?;
            record.mark_tokens_requested(&key, began).await?;
        }
        if record.servers_with_own_provider().is_empty() {
            secrets.encryption.rewrite(record, self.admin).await?;
        }
        if secrets.ca_rotation.is_none() && !secrets.history.cas.is_empty() {
            self.distrust_in_aggregated_apis(secrets).await?;
        }
        // Other clients of an external store may need its history.
        if secrets.has_external_store {
            return record.mark_cleaned().await;
        }
        let status = record.client.status().await.during("read the store's revision")?;
        sleep(COMPACTION_DELAY).await;
        let request = pb::CompactionRequest { revision: status.header.unwrap_or_default().revision, physical: true };
        match record.client.compact(request).await {
            Err(error) if error.message().ends_with("required revision has been compacted") => {}
            compacted => drop(compacted.during("compact the store")?),
        }
        record.mark_cleaned().await
    }

    /// Apiservers only add CAs to the ConfigMap that aggregated API servers read.
    async fn distrust_in_aggregated_apis(&self, secrets: &Secrets) -> Result<()> {
        const NAME: &str = "extension-apiserver-authentication";
        let api = Api::<ConfigMap>::new(self.admin).within(objects::SYSTEM);
        let Some(mut map) = api.get(NAME).await.during(format_args!("read {NAME}"))? else { return Ok(()) };
        map.data_mut().insert("client-ca-file", secrets.trusted(Ca::Kubernetes));
        map.data_mut().insert("requestheader-client-ca-file", secrets.trusted(Ca::FrontProxy));
        api.update(&map).await.map(drop).during(format_args!("update {NAME}"))
    }
}

/// A member that retires a CA closes its peers' older connections. On the leader those carry forwarded writes, which would fail. So the
/// leader goes last, as a follower. Returns whether this member can go on.
async fn hand_over_leadership(record: &Record) -> Result<bool> {
    let others: Vec<_> = record.servers.iter().filter(|it| it.id != record.own_id && it.is_voter).collect();
    if others.is_empty() || !is_leader(record).await? {
        return Ok(true);
    }
    let mut result = Ok(false);
    for successor in others.iter().filter(|member| record.is_current(member.id)) {
        result = record.client.move_leader(successor.id).await.map(|_| false).during("move the store's leader");
        if result.is_ok() {
            break;
        }
    }
    result
}
