//! The node's identity at the apiserver: from the kubeconfig, or bootstrapped and then rotated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_balancer::Failover;
use fairlead_client::clock::Clock;
use fairlead_client::rest::{self, Client, Login, Source};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use fairlead_typed::well_known::NODE_KEY;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::request::{Purpose, obtain};
use super::store::{Pair, Store};
use super::{Rejections, machine_key};
use crate::files;

/// A rejected certificate is replaced at most this often, because the next one may be rejected too. A registration shows that it is not.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(60);

/// Builds a client from a kubeconfig's content.
pub(crate) type Connect<'a> = &'a (dyn Fn(rest::Config) -> Result<Client, String> + Send + Sync);

#[derive(Clone, Debug)]
pub(crate) struct IdentitySettings {
    pub(crate) kubeconfig: PathBuf,
    pub(crate) bootstrap_kubeconfig: Option<PathBuf>,
    pub(crate) rotate: bool,
    pub(crate) has_machine_key: bool,
}

impl IdentitySettings {
    fn store(&self, cert_dir: &Path) -> Option<Store> {
        (self.rotate || self.bootstrap_kubeconfig.is_some()).then(|| Store::new(cert_dir, "kubelet-client"))
    }

    /// The file with the current certificate and its key, unless the kubeconfig is used as it is.
    pub(crate) fn managed_certificate(&self, cert_dir: &Path) -> Option<PathBuf> {
        self.store(cert_dir).map(|store| store.current_path())
    }
}

/// How the node connects, and what keeps that working.
#[derive(Debug)]
pub(crate) struct Identity {
    settings: IdentitySettings,
    node: String,
    clock: Clock,
    /// The kubeconfig's content, or the bootstrap kubeconfig's while there is no usable kubeconfig.
    base: rest::Config,
    must_write_kubeconfig: bool,
    /// `None` if the kubeconfig is used as it is.
    store: Option<Store>,
    /// Chooses the server, if the kubeconfig has a list of them beside it.
    failover: Option<Failover>,
    cert_dir: PathBuf,
}

fn read_kubeconfig(path: &Path) -> Result<rest::Config, String> {
    rest::Config::of_component(Some(path), None).map_err(|error| format!("{}: {}", path.display(), chain(&error)))
}

fn pair_of(config: &rest::Config) -> Option<Pair> {
    let read = |source: &Source| match source {
        Source::Inline(bytes) => Some(bytes.clone()),
        Source::File(path) => std::fs::read(path).ok(),
    };
    let (certificate, key) = config.identity.as_ref()?;
    Pair::join(&read(certificate)?, &read(key)?).ok()
}

impl Identity {
    /// Reads local files only, so the agent starts without an apiserver.
    pub(crate) fn load(settings: &IdentitySettings, cert_dir: &Path, node: &str, clock: Clock) -> Result<Self, String> {
        let existing = read_kubeconfig(&settings.kubeconfig);
        let store = settings.store(cert_dir);
        let now = clock.now();
        let mut current = store.as_ref().and_then(|store| store.load(now));
        let given = existing.as_ref().ok().and_then(pair_of).filter(|pair| pair.is_valid(now));
        if let (Some(store), Some(given)) = (&store, given)
            && current.as_ref().is_none_or(|current| current.leaf.not_before() < given.leaf.not_before())
        {
            store.save(&given, now)?;
            current = Some(given);
        }
        let (base, must_write_kubeconfig) = match (existing, &settings.bootstrap_kubeconfig) {
            (Ok(existing), _) if current.is_some() => (existing, false),
            (_, Some(bootstrap)) => (read_kubeconfig(bootstrap)?, true),
            (existing, None) => (existing?, false),
        };
        let (failover, settings) = (Failover::beside(&settings.kubeconfig)?, settings.clone());
        settings.has_machine_key.then(|| machine_key::load_or_create(cert_dir)).transpose()?;
        Ok(Identity {
            settings,
            node: node.to_owned(),
            clock,
            base,
            must_write_kubeconfig,
            store,
            failover,
            cert_dir: cert_dir.to_owned(),
        })
    }

    /// For the node's clients. Each new connection reads the current certificate.
    pub(crate) fn config(&self) -> rest::Config {
        self.balanced(self.with_current_certificate())
    }

    /// For the kubeconfig's own server, if [`Identity::config`] may lead to others.
    pub(crate) fn unbalanced_config(&self) -> Option<rest::Config> {
        self.failover.as_ref().map(|_| self.with_current_certificate())
    }

    fn balanced(&self, config: rest::Config) -> rest::Config {
        match &self.failover {
            Some(failover) => failover.redirect(config),
            None => config,
        }
    }

    fn with_current_certificate(&self) -> rest::Config {
        let Some(store) = &self.store else { return self.base.clone() };
        let current = Source::File(store.current_path());
        rest::Config {
            identity: Some((current.clone(), current)),
            impersonation: rest::Impersonation::default(),
            login: Login::None,
            ..self.base.clone()
        }
    }

    /// Sets `joined` once the node has credentials, and keeps them valid. `clients` move to each new certificate.
    pub(crate) async fn maintain(
        &self,
        connect: Connect<'_>,
        clients: &[Client; 4],
        joined: &watch::Sender<bool>,
        rejections: &Rejections,
    ) {
        let has_certificate = || self.store.as_ref().is_some_and(|store| store.current_path().exists());
        let credentials = || if has_certificate() { self.with_current_certificate() } else { self.base.clone() };
        let balance = async {
            if let Some(failover) = &self.failover {
                failover.run(&credentials).await;
            }
        };
        tokio::join!(balance, self.keep_certificate(connect, clients, joined, rejections));
    }

    async fn keep_certificate(
        &self,
        connect: Connect<'_>,
        clients: &[Client; 4],
        joined: &watch::Sender<bool>,
        rejections: &Rejections,
    ) {
        let Some(store) = &self.store else {
            joined.send_replace(true);
            return;
        };
        let chance = clients[0].chance();
        let (mut backoff, mut must_write_kubeconfig) = (super::backoff(chance), self.must_write_kubeconfig);
        let mut current = store.load(self.clock.now());
        let mut next_replacement = Instant::now();
        loop {
            let mut is_rejected = false;
            if let Some(pair) = &current {
                if std::mem::take(&mut must_write_kubeconfig)
                    && let Err(error) = self.write_kubeconfig(store)
                {
                    tracing::error!(error, "cannot write the kubeconfig");
                }
                joined.send_replace(true);
                let fraction = if self.settings.rotate { super::rotation_point(chance) } else { 1.0 };
                let rejected = async {
                    drop(tokio::time::timeout_at(next_replacement, rejections.registered.notified()).await);
                    rejections.rejected.notified().await;
                };
                tokio::select! {
                    () = super::wait_for_age(store, pair, fraction, self.clock) => {}
                    () = rejected, if self.settings.bootstrap_kubeconfig.is_some() => {
                        let (begins, expires) = (pair.leaf.not_before(), pair.leaf.not_after());
                        tracing::warn!(begins, expires, "the apiserver rejects the client certificate; requesting another");
                        is_rejected = true;
                    }
                }
            }
            current = match self.renew(connect, store, is_rejected).await {
                Ok(pair) => {
                    tracing::info!(expires = pair.leaf.not_after(), "obtained a client certificate");
                    clients.iter().for_each(Client::reconnect);
                    backoff.succeeded();
                    if is_rejected {
                        next_replacement = Instant::now() + REPLACEMENT_INTERVAL;
                        rejections.replaced.notify_one();
                    }
                    Some(pair)
                }
                Err(error) => {
                    tracing::warn!(error, "cannot obtain a client certificate");
                    crate::metrics::AGENT.client_renew_errors.inc();
                    tokio::time::sleep(backoff.failed()).await;
                    store.load(self.clock.now())
                }
            };
        }
    }

    async fn renew(&self, connect: Connect<'_>, store: &Store, is_rejected: bool) -> Result<Pair, String> {
        let now = self.clock.now();
        let current = store.load(now).filter(|_| !is_rejected);
        let config = match (&current, &self.settings.bootstrap_kubeconfig) {
            (Some(_), _) => self.with_current_certificate(),
            // It is read again because its token may have been replaced.
            (None, Some(bootstrap)) => read_kubeconfig(bootstrap)?,
            (None, None) => read_kubeconfig(&self.settings.kubeconfig)?,
        };
        let client = connect(self.balanced(config))?;
        let Some(current) = current else { return self.join(&client, store).await };
        let key = self.settings.has_machine_key.then(|| machine_key::load_or_create(&self.cert_dir)).transpose()?;
        let obtained = obtain(&client, store, &self.node, Purpose::Client, key.as_ref(), self.clock);
        let obtained = tokio::time::timeout(current.time_until(1.0, now), obtained).await;
        Ok(obtained.map_err(|_| "the certificate expired before the next one was signed".to_owned())??)
    }

    /// Requests a certificate without one. A key is used again only while the Node names it.
    async fn join(&self, client: &Client, store: &Store) -> Result<Pair, String> {
        let request = async |key: Option<rcgen::KeyPair>| {
            obtain(client, store, &self.node, Purpose::Client, key.as_ref(), self.clock).await
        };
        if !self.settings.has_machine_key {
            return Ok(request(None).await?);
        }
        let unused = || machine_key::unused(&self.cert_dir).map(Some);
        let pair = match self.named_key(client, store).await? {
            Some(key) => match request(Some(key)).await {
                // The Node may be a copy of a deleted one.
                Err(failure) if failure.is_denied => request(unused()?).await?,
                obtained => obtained?,
            },
            None => request(unused()?).await?,
        };
        machine_key::load_or_create(&self.cert_dir).map(|_| pair)
    }

    /// The key that the Node names, if this machine has had a certificate for it.
    async fn named_key(&self, client: &Client, store: &Store) -> Result<Option<rcgen::KeyPair>, String> {
        if store.paths()?.is_empty() {
            return Ok(None);
        }
        let node = match Api::<Node>::new(client).get(&self.node).await {
            // A token of another distribution may lack the right.
            Err(error) if error.status().is_some_and(|status| status.code == 403) => {
                return machine_key::load_or_create(&self.cert_dir).map(Some);
            }
            read => read.map_err(|error| format!("cannot read the Node: {}", chain(&error)))?,
        };
        let named = node.as_ref().and_then(|node| node.annotation(NODE_KEY));
        named.map_or(Ok(None), |id| machine_key::find_certified(&self.cert_dir, id))
    }

    fn write_kubeconfig(&self, store: &Store) -> Result<(), String> {
        let mut cluster = json!({"server": self.base.server});
        match &self.base.ca {
            Some(Source::Inline(pem)) => cluster["certificate-authority-data"] = BASE64_STANDARD.encode(pem).into(),
            Some(Source::File(path)) => cluster["certificate-authority"] = path.to_string_lossy().into_owned().into(),
            None => {}
        }
        if let Some(name) = &self.base.server_name {
            cluster["tls-server-name"] = name.as_str().into();
        }
        if let rest::Proxy::Url(url) = self.base.proxy.clone() {
            cluster["proxy-url"] = url.into();
        }
        if self.base.unverified {
            cluster["insecure-skip-tls-verify"] = true.into();
        }
        let current = store.current_path().to_string_lossy().into_owned();
        let context = json!({"cluster": "default-cluster", "user": "default-auth", "namespace": "default"});
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "default-cluster", "cluster": cluster}],
            "users": [{"name": "default-auth", "user": {"client-certificate": current, "client-key": current}}],
            "contexts": [{"name": "default-context", "context": context}],
            "current-context": "default-context",
        });
        let (path, content) = (&self.settings.kubeconfig, fairlead_api::yaml::from_json(&kubeconfig.to_string()));
        // One that the agent has written names the current certificate, and has no key.
        if !files::read(path).is_ok_and(|old| String::from_utf8_lossy(&old).contains(&current)) {
            files::keep_copy(path)?;
        }
        files::write_private(path, &content)
    }
}
