//! How `fairlead server` creates, joins and returns to a cluster in an external store.
//!
//! The store holds the cluster's keys under the servers' token. So, as with k3s, the store and that token suffice to join, also when
//! no other server is left.

use std::time::Duration;

use ring::digest::{SHA256, digest};

use super::Datastore;
use super::claim::Content;
use super::registration::{self, Registration};
use crate::error::{Error, Result, retry};
use crate::join::{self, Cluster};
use crate::options::ServerOptions;
use crate::rotation::Record;
use crate::secrets::{Secrets, random};
use crate::state::{CLUSTER, DataDir, External, STATE, STORE, ServerState, Stage};
use crate::token::{Role, Token};
use crate::{certificates, clock, host, setup};

/// The apiserver's flags that would put the objects elsewhere than the claim.
const RESERVED_FLAGS: [&str; 2] = ["etcd-servers", "etcd-prefix"];

/// The key of ServiceAccount tokens is the only one that no rotation changes.
fn claim_of(secrets: &Secrets) -> String {
    format!("server {}", hex::encode(&digest(&SHA256, secrets.account_keys.first().as_bytes()).as_ref()[..16]))
}

impl Datastore {
    /// Whether the apiserver at `server` uses this store. A restored copy has the claim too, but not the present revision.
    pub(crate) async fn is_used_by(&self, server: &str, secrets: &Secrets) -> Result<bool> {
        let (before, theirs) = (self.revision().await?, join::store_revision(server, secrets).await?);
        Ok((before..=self.revision().await?).contains(&theirs))
    }
}

/// Rejects the flags that are for the embedded store.
pub(crate) fn check_flags(options: &ServerOptions) -> Result<()> {
    let extra = options.extra(fairlead_assembly::Component::Apiserver);
    let mut extra = extra.flags().map(|(name, _)| name);
    let problem = if options.restore.is_some() {
        "--restore; restore that store itself, see docs/cluster/external-store.md#back-up-and-restore".to_owned()
    } else if options.archive.location().is_some() {
        "--etcd-s3 or --archive-to; archive that store itself".to_owned()
    } else if options.etcd_expose_metrics || !options.store_arg.is_empty() || !options.etcd_arg.is_empty() {
        "--store-arg, --etcd-arg or --etcd-expose-metrics, which configure the embedded store".to_owned()
    } else if let Some(flag) = extra.find(|flag| RESERVED_FLAGS.contains(&flag.as_str())) {
        format!("the apiserver's --{flag}")
    } else {
        return Ok(());
    };
    Err(Error::permanent(format_args!("--datastore-endpoint cannot be used with {problem}")))
}

/// One start of a server.
pub(crate) struct Start<'a> {
    pub(crate) data: &'a DataDir,
    pub(crate) options: &'a ServerOptions,
    pub(crate) datastore: &'a Datastore,
}

impl Start<'_> {
    /// Returns once the store holds this server's cluster and lists the server.
    pub(crate) async fn load_or_create(&self) -> Result<(ServerState, Secrets)> {
        let Start { data, options, datastore } = *self;
        let (state, secrets) = (data.load::<ServerState>()?, data.read_json::<Secrets>(CLUSTER)?);
        if data.has(STORE)? || secrets.as_ref().is_some_and(|secrets| !secrets.has_external_store) {
            return Err(data.made_for_embedded_store());
        }
        let (mut state, secrets) = match (state, secrets) {
            (Some(mut state), Some(secrets)) => {
                setup::resume(data, &mut state, &secrets, options).await?;
                let content = match state.external().is_some_and(|external| external.is_founding) {
                    true => self.claim(&secrets).await?,
                    false => datastore.inspect(Duration::MAX).await?,
                };
                datastore.verify(&content, &claim_of(&secrets))?;
                (state, secrets)
            }
            (None, Some(secrets)) => {
                datastore.verify(&datastore.inspect(self.limit()).await?, &claim_of(&secrets))?;
                self.join(secrets, None).await?
            }
            (Some(_), None) if data.check_unused().is_err() => {
                return Err(data.error(format_args!("has lost {CLUSTER}; copy that from another server")));
            }
            (_, None) => self.create().await?,
        };
        let Stage::External(external) = &mut state.stage else { return Err(data.made_for_embedded_store()) };
        (external.is_founding, external.datastore) = (false, datastore.clone());
        let own = Registration { id: external.id, address: state.address };
        let register = async || registration::ensure(&datastore.connect()?, &state.name, own).await;
        retry("the store", Duration::MAX, register).await?;
        data.save(&state).map(|()| (state, secrets))
    }

    fn limit(&self) -> Duration {
        self.options.common.join_timeout
    }

    async fn claim(&self, secrets: &Secrets) -> Result<Content> {
        self.datastore.claim(&claim_of(secrets), &[Record::keys_entry(secrets)?], self.limit()).await
    }

    fn save(&self, mut state: ServerState, secrets: Secrets, is_founding: bool) -> Result<(ServerState, Secrets)> {
        let (id, datastore) = (u64::from_be_bytes(random()?), self.datastore.clone());
        state.stage = Stage::External(External { id, is_founding, datastore });
        self.data.make_private()?;
        self.data.save(&state)?;
        self.data.write_json(CLUSTER, &secrets).map(|()| (state, secrets))
    }

    async fn create(&self) -> Result<(ServerState, Secrets)> {
        let Start { data, options, datastore } = *self;
        let (server, token) = (options.common.server()?, options.common.token(Role::Server)?);
        data.check_unused()?;
        clock::wait(None).await?;
        let mut content = datastore.inspect(self.limit()).await?;
        if let Some(server) = server {
            let token = token.ok_or_else(|| Error::permanent("joining a cluster needs --token beside --server"))?;
            return self.join_through(&server, &token).await;
        }
        if content == Content::Empty {
            if token.as_ref().is_some_and(|token| !token.is_chosen()) {
                return Err(Error::permanent(format_args!(
                    "{datastore} does not hold the token's cluster; correct --datastore-endpoint"
                )));
            }
            let (state, secrets) = setup::found(token.clone(), options).await?;
            certificates::check_hosts(&secrets, &options.tls_san)?;
            let (state, secrets) = self.save(state, Secrets { has_external_store: true, ..secrets }, true)?;
            content = self.claim(&secrets).await?;
            if content == Content::Claimed(claim_of(&secrets)) {
                tracing::info!("created a cluster in {datastore}; keep this data directory, also if the start fails");
                return Ok((state, secrets));
            }
            // Another server was faster, and nothing has used these keys.
            data.remove(CLUSTER).and_then(|()| data.remove(STATE))?;
        }
        let token = token.ok_or_else(|| datastore.occupied(&content))?;
        let stored =
            retry("the store", self.limit(), async || Record::stored_keys(&datastore.connect()?).await).await?;
        match Secrets::decrypt(&stored, &token) {
            Ok(secrets) if content == Content::Claimed(claim_of(&secrets)) && secrets.token_secret == token.secret => {
                data.check_cluster(Some(&token), &secrets.lineage()).map_err(|_| datastore.occupied(&content))?;
                self.join(secrets, None).await
            }
            _ => Err(datastore.wrong_token(&content)),
        }
    }

    async fn join_through(&self, server: &str, token: &Token) -> Result<(ServerState, Secrets)> {
        let name = host::name(self.options.common.node_name.as_deref())?;
        let cluster = Cluster::contact(server, token, &name, self.limit()).await?;
        let secrets = cluster.secrets(token, self.limit()).await?;
        if !secrets.has_external_store {
            return Err(Error::permanent(format_args!(
                "the cluster at {server} has an embedded store; join it without the --datastore flags"
            )));
        }
        let is_same_store = async || self.datastore.is_used_by(server, &secrets).await;
        if self.datastore.inspect(self.limit()).await? != Content::Claimed(claim_of(&secrets))
            || !retry("the store", self.limit(), is_same_store).await?
        {
            return Err(Error::permanent(format_args!(
                "{} does not hold the cluster at {server}; give all servers the same --datastore-endpoint",
                self.datastore
            )));
        }
        self.join(secrets, cluster.servers.first().copied()).await
    }

    async fn join(&self, secrets: Secrets, peer: Option<std::net::IpAddr>) -> Result<(ServerState, Secrets)> {
        let common = &self.options.common;
        let (name, address) = (host::name(common.node_name.as_deref())?, host::address(common.node_ip, peer)?);
        certificates::check_hosts(&secrets, &self.options.tls_san)?;
        setup::check_joining(&secrets, address, self.options)?;
        setup::check_ports(address, self.options).await?;
        let check = async || {
            let client = self.datastore.connect()?;
            self.datastore.check_writable().await?;
            Record::check_keys(&client, &secrets).await?;
            registration::check_name(&client, &name, address).await
        };
        retry("the store", self.limit(), check).await?;
        tracing::info!(name, %address, "joining the cluster in {}", self.datastore);
        self.save(ServerState { name, address, stage: Stage::Member }, secrets, false)
    }
}

/// Keeps the server listed. Resolves if it has been removed, or its external store has been emptied or replaced.
pub(crate) async fn watch(state: &ServerState, secrets: &Secrets) -> Error {
    let Some(External { id, datastore, .. }) = state.external() else { return std::future::pending().await };
    let own = Registration { id: *id, address: state.address };
    datastore.watch_claim(&claim_of(secrets), async |client| registration::ensure(client, &state.name, own).await).await
}
