//! A node's part in a rotation of the CAs: it trusts the new ones, has its certificates renewed, and reports that on its Node.
//!
//! An agent learns the CAs from `cluster-info`, and accepts only those that a CA that it trusts has cross-signed. So the right to
//! write that ConfigMap opens no node.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::rest::{Client, ListOptions};
use fairlead_client::typed::Api;
use fairlead_pki::files::{self, PUBLIC};
use fairlead_tls::{Certificate, pem};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};
use ring::digest::{SHA256, digest};
use tokio::time::Instant;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::error::{During as _, Error, Result, repeat};
use crate::flags::NODE_IDENTITY;
use crate::join;
use crate::objects::{self, CA_KEY};
use crate::rotation::CaRotation;
use crate::secrets::{Ca, Secrets};
use crate::state::{AgentState, DataDir};

/// The annotation of a Node with the fingerprint of the CAs that it uses.
const ACKNOWLEDGED: &str = "fairlead.io/certificate-authorities";
const TRUSTED_KEY: &str = "trusted-cas.crt";
const CHAIN_KEY: &str = "ca-chain.crt";
const NODE_CA_KEY: &str = "node-ca.crt";
const INTERVAL: Duration = Duration::from_secs(4);
/// The slowest components read their certificates and CAs every 10 seconds.
pub(crate) const LOADED_AFTER: Duration = Duration::from_secs(12);

/// What a node needs of the cluster's CAs, in PEM.
#[derive(Default)]
pub(crate) struct Authorities {
    /// The Kubernetes CAs; the first one signs.
    pub(crate) trusted: String,
    /// Cross-signed certificates, the newest first. Empty if the CAs were never rotated.
    pub(crate) chain: String,
    /// The CA that signs nodes' serving certificates. Empty if these are from a handshake.
    node_ca: String,
}

pub(crate) fn parse(bundle: &str) -> Vec<Certificate> {
    pem::certificates(bundle.as_bytes()).iter().filter_map(|der| Certificate::from_der(der).ok()).collect()
}

impl Authorities {
    pub(crate) fn of(secrets: &Secrets) -> Authorities {
        let mut chain = secrets.history.chain.concat();
        if let Some(CaRotation::Trusting { link, .. }) = &secrets.ca_rotation {
            chain.insert_str(0, link);
        }
        Authorities {
            trusted: secrets.trusted(Ca::Kubernetes),
            chain,
            node_ca: secrets.pair(Ca::Nodes).certificate.clone(),
        }
    }

    pub(crate) fn of_info(info: &ConfigMap) -> Option<Authorities> {
        let value = |key: &str| info.data().get(key).map(str::to_owned);
        let [chain, node_ca] = [CHAIN_KEY, NODE_CA_KEY].map(|key| value(key).unwrap_or_default());
        Some(Authorities { trusted: value(TRUSTED_KEY).or_else(|| value(CA_KEY))?, chain, node_ca })
    }

    pub(crate) fn write_to(self, info: &mut ConfigMap) {
        for (key, value) in [(TRUSTED_KEY, self.trusted), (CHAIN_KEY, self.chain), (NODE_CA_KEY, self.node_ca)] {
            info.data_mut().insert(key, value);
        }
    }

    pub(crate) async fn read(client: &Client) -> Result<Authorities> {
        let info = objects::read_info(client).await?;
        info.as_ref().and_then(Authorities::of_info).ok_or_else(|| Error::transient("cluster-info has no CA"))
    }

    fn fingerprint(&self) -> String {
        hex::encode(&digest(&SHA256, self.trusted.as_bytes()).as_ref()[..8])
    }

    /// Whether each trusted CA is signed by one of `known`, or by a CA that the chain leads to from there.
    pub(crate) fn descend_from(&self, known: &str) -> bool {
        let is_vouched = |ca: &Certificate, known: &[Certificate]| {
            X509Certificate::from_der(ca.der()).is_ok_and(|(_, parsed)| parsed.is_ca())
                && known.iter().any(|issuer| ca.check_signature(issuer).is_ok())
        };
        let (mut known, trusted) = (parse(known), parse(&self.trusted));
        for link in parse(&self.chain).into_iter().rev() {
            if is_vouched(&link, &known) {
                known.push(link);
            }
        }
        let is_whole = !trusted.is_empty() && trusted.len() == pem::certificates(self.trusted.as_bytes()).len();
        is_whole && trusted.iter().all(|ca| is_vouched(ca, &known))
    }

    /// Makes these the CAs of an agent.
    pub(crate) fn adopt(&self, data: &DataDir, state: &mut AgentState) -> Result<()> {
        if state.ca != self.trusted {
            if !self.descend_from(&state.ca) {
                return Err(Error::permanent("cluster-info names a CA that none of this agent's CAs has signed"));
            }
            let former_cas = format!("{}{}", state.ca, state.former_cas);
            let new = AgentState { ca: self.trusted.clone(), former_cas, ..state.clone() };
            data.save(&new)?;
            tracing::info!(fingerprint = self.fingerprint(), "the cluster's CAs have changed");
            *state = new;
        }
        Ok(files::replace(&data.file("pki/ca.crt"), &state.ca, PUBLIC)?)
    }

    /// Has the node agent renew the certificates that other CAs than the signing ones have issued. Returns whether there is none.
    fn renew(&self, data: &DataDir) -> Result<bool> {
        let mut is_current = true;
        for (name, cas) in [("client", &self.trusted), ("server", &self.node_ca)] {
            let own = files::read(&data.file(format!("pki/node/kubelet-{name}-current.pem")))?.unwrap_or_default();
            let Ok(own) = Certificate::from_pem(own.as_bytes()) else { continue };
            if cas.is_empty() {
                return Ok(false);
            }
            let issuer = parse(cas).iter().position(|ca| own.check_signature(ca).is_ok());
            let request = format!("pki/node/kubelet-{name}.renew");
            match (issuer, name) {
                // A client certificate of a retired CA cannot renew itself. The node agent notices, and bootstraps again.
                (Some(0), _) | (None, "client") => data.remove(&request)?,
                _ => data.write(&request, "")?,
            }
            is_current &= issuer == Some(0);
        }
        Ok(is_current)
    }
}

/// A client with the node's current certificate.
pub(crate) fn node_client(data: &DataDir, server: &str) -> Result<Client> {
    join::connect(join::config_of_files(server, data, Some((NODE_IDENTITY, NODE_IDENTITY))))
}

/// `current` returns the cluster's CAs once they are in `pki/ca.crt`.
pub(crate) async fn follow(
    data: &DataDir,
    client: &Client,
    name: &str,
    current: impl AsyncFn() -> Result<Authorities>,
) -> Infallible {
    let (api, mut seen, mut since) = (Api::<Node>::new(client), None, Instant::now());
    repeat("follow the cluster's CAs", INTERVAL, async || {
        let authorities = current().await?;
        if authorities.chain.is_empty() {
            return Ok(());
        }
        let in_use = authorities.renew(data)?.then(|| authorities.fingerprint());
        if in_use != seen {
            (seen, since) = (in_use, Instant::now());
            client.reconnect();
        } else if let Some(fingerprint) = in_use.filter(|_| since.elapsed() >= LOADED_AFTER)
            && parse(&authorities.trusted).len() > 1
            && let Some(mut node) = api.get(name).await.during("read the Node")?
            && node.annotation(ACKNOWLEDGED) != Some(&fingerprint)
        {
            node.meta_mut().annotations_mut().insert(ACKNOWLEDGED, fingerprint);
            api.update(&node).await.during("annotate the Node")?;
        }
        Ok(())
    })
    .await
}

/// The names of the nodes that have not acknowledged the current step of a rotation of the CAs.
#[derive(Default)]
pub(crate) struct Behind {
    pub(crate) ready: Vec<String>,
    /// These are not waited for. They catch up when they return.
    pub(crate) away: Vec<String>,
}

pub(crate) async fn nodes_behind(client: &Client, secrets: &Secrets) -> Result<Behind> {
    let mut behind = Behind::default();
    if secrets.ca_rotation.is_some() {
        let fingerprint = Authorities::of(secrets).fingerprint();
        let nodes = Api::<Node>::new(client).list(&ListOptions::default()).await.during("list the nodes")?;
        for node in nodes.iter().filter(|node| node.annotation(ACKNOWLEDGED) != Some(&fingerprint)) {
            let is_ready = node.status().condition("Ready").is_some_and(|ready| ready.status() == "True");
            if is_ready { &mut behind.ready } else { &mut behind.away }.push(node.name().to_owned());
        }
    }
    Ok(behind)
}
