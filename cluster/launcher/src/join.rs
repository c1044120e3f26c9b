//! The first contact with a cluster: verifies the server against the token, and only then authenticates.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_balancer::{SERVER_NAME, list_servers};
use fairlead_client::rest::{self, Client, Login, Source};
use fairlead_client::typed::Api;
use fairlead_pki::Subject;
use fairlead_tls::client::Trust;
use fairlead_typed::core_v1::{ConfigMap, Node, Secret};

use crate::anonymous::Presented;
use crate::certificates::MASTERS;
use crate::error::{During as _, Error, Result, retry};
use crate::objects::{CIDR_KEY, CLUSTER_INFO, KEYS, PUBLIC, SYSTEM, proof_key, read_info};
use crate::secrets::{Ca, Secrets};
use crate::state::DataDir;
use crate::token::Token;
use crate::trust::Authorities;

pub(crate) const REQUEST_WITHIN: Duration = Duration::from_secs(5);
/// An apiserver that has just started may not know the token yet.
const REJECTIONS_MAX: u32 = 6;

/// Settings for the apiserver at `HOST:PORT`. Its certificate is checked for a name that only apiservers have, so any address of a
/// server or of a load balancer works.
pub(crate) fn config(server: &str, ca: &str) -> rest::Config {
    let ca = Some(Source::Inline(ca.into()));
    rest::Config {
        ca,
        server_name: Some(SERVER_NAME.to_owned()),
        ..rest::Config::of_server(format!("https://{server}"))
    }
}

/// Like [`config`], with the CAs and the identity in files of the data directory. Each new connection reads them.
pub(crate) fn config_of_files(server: &str, data: &DataDir, identity: Option<(&str, &str)>) -> rest::Config {
    let file = |name: &str| Source::File(data.file(name));
    let identity = identity.map(|(certificate, key)| (file(certificate), file(key)));
    rest::Config { ca: Some(file("pki/ca.crt")), identity, ..config(server, "") }
}

pub(crate) fn connect(config: rest::Config) -> Result<Client> {
    let options = rest::Options { request_time_max: REQUEST_WITHIN, ..rest::Options::default() };
    Client::new(config, options).during("create a client")
}

/// The present revision of the store that `server` uses.
pub(crate) async fn store_revision(server: &str, secrets: &Secrets) -> Result<i64> {
    const NAMESPACES: rest::Resource = rest::Resource::cluster("", "v1", "namespaces", "Namespace");
    let subject = Subject::client("kubernetes-admin", MASTERS);
    let pair = secrets.authority(Ca::Kubernetes)?.issue(&subject, Duration::from_secs(3600))?;
    let identity = Some((Source::Inline(pair.certificate.into()), Source::Inline(pair.key.into())));
    let client = connect(rest::Config { identity, ..config(server, &secrets.trusted(Ca::Kubernetes)) })?;
    let list = client.api(&NAMESPACES).list(&rest::ListOptions { limit: 1, ..rest::ListOptions::default() }).await;
    list.during("list the namespaces")?.resource_version.parse().during("read a resource version")
}

/// A verified cluster that has accepted the token.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) ca: String,
    pub(crate) cluster_cidr: String,
    /// Not empty.
    pub(crate) servers: Vec<IpAddr>,
}

fn is_unauthorized(error: &rest::Error) -> bool {
    error.status().is_some_and(|status| status.code == 401)
}

/// The trusted CAs and the range of pod addresses.
fn published(server: &str, info: Option<&ConfigMap>) -> Result<(String, String)> {
    info.and_then(|info| Some((Authorities::of_info(info)?.trusted, info.data().get(CIDR_KEY)?.to_owned()))).ok_or_else(
        || Error::transient(format_args!("https://{server} is still starting, or is not a `fairlead server`")),
    )
}

/// The CA that the token vouches for, from a server that is not verified yet, and whether it is from `cluster-info`.
async fn find_ca(server: &str, token: &Token) -> Result<(String, bool)> {
    let url = format!("https://{server}");
    let client = connect(rest::Config { unverified: true, ..rest::Config::of_server(url.clone()) })?;
    let info = Api::<ConfigMap>::new(&client).within(PUBLIC).get(CLUSTER_INFO).await;
    let is_published = info.is_ok();
    let found = match info {
        Err(error) if is_unauthorized(&error) => Presented::read(server, Trust::Everybody).await?.find_ca(token),
        info => {
            let info = info.during(format_args!("read {PUBLIC}/{CLUSTER_INFO}"))?;
            let proof = info.as_ref().and_then(|info| info.data().get(&proof_key(token)));
            token.find_ca(&published(server, info.as_ref())?.0, proof.unwrap_or_default())
        }
    };
    let advice = "check --server and the token; the token was not sent";
    found.map(|ca| (ca, is_published)).ok_or_else(|| match token.is_chosen() {
        true => Error::permanent(format_args!(
            "{url} has another token for {role}s, which is in the file {role}-token in the data directory of its servers: {advice}",
            role = token.role
        )),
        false => Error::permanent(format_args!("the CA of {url} is not the one in the token: {advice}")),
    })
}

pub(crate) fn name_taken(name: &str) -> Error {
    Error::permanent(format_args!(
        "the cluster already has a node named {name}; set --node-name, or if this machine replaces that one, \
         run `kubectl delete node {name}`"
    ))
}

impl Cluster {
    /// Fails if a node called `name` exists.
    pub(crate) async fn contact(server: &str, token: &Token, name: &str, limit: Duration) -> Result<Cluster> {
        let mut rejections = 0;
        retry("the server", limit, async || {
            // Only the public key of this CA is pinned. Everything else is taken from a verified connection.
            let (ca, is_published) = find_ca(server, token).await?;
            let client = connect(rest::Config { login: Login::Token(token.bootstrap()), ..config(server, &ca) })?;
            let servers = list_servers(&client).await;
            rejections += u32::from(servers.as_ref().is_err_and(is_unauthorized));
            if rejections >= REJECTIONS_MAX {
                let problem = format!("https://{server} rejects the token: it is wrong or revoked");
                // A new server presents its certificate before it has created the tokens.
                return Err(if is_published { Error::permanent(problem) } else { Error::transient(problem) });
            }
            let servers = Vec::from_iter(servers.during("list the servers with the token")?.iter().map(SocketAddr::ip));
            if servers.is_empty() {
                return Err(Error::transient("the Service default/kubernetes has no endpoints"));
            }
            if Api::<Node>::new(&client).get(name).await.during("look up the node's name")?.is_some() {
                return Err(name_taken(name));
            }
            let (ca, cluster_cidr) = published(server, read_info(&client).await?.as_ref())?;
            Ok(Cluster { client, ca, cluster_cidr, servers })
        })
        .await
    }

    /// Needs a server's token.
    pub(crate) async fn secrets(&self, token: &Token, limit: Duration) -> Result<Secrets> {
        retry("the cluster's keys", limit, async || {
            let secret = Api::<Secret>::new(&self.client).within(SYSTEM).get(KEYS).await.during("read the keys")?;
            let missing = || Error::permanent(format_args!("the Secret {SYSTEM}/{KEYS} is missing; restart a server"));
            Secrets::decrypt(&secret.and_then(|secret| secret.data().get(KEYS)).ok_or_else(missing)?, token)
        })
        .await
    }
}
