//! Serving certificates from Secrets. Each Secret is watched by name, so a node needs no access to any other.
//!
//! When a Secret changes to something unusable, its last good certificate stays in use.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_client::cache::{InformerOptions, Key};
use fairlead_client::rest::{Client, Selection};
use fairlead_client::typed::{Api, Informer};
use fairlead_tls::{PrivateKey, certified_key, pem};
use fairlead_typed::core_v1::Secret;
use rustls::sign::CertifiedKey;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long a Secret may stay unread before that is reported.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// A key with its chain.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) leaf: fairlead_tls::Certificate,
}

/// What is known of one Secret. Both fields are empty while it is first being read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Certificate {
    pub(crate) key: Option<Arc<Identity>>,
    pub(crate) problem: Option<String>,
}

struct Watch {
    informer: Informer<Secret>,
    started: Instant,
    is_used: bool,
    is_new: bool,
    /// The resource version that `certificate` was parsed from.
    version: String,
    certificate: Certificate,
    _task: AbortOnDropHandle<()>,
}

pub(crate) struct Certificates {
    client: Client,
    changed: Arc<Notify>,
    watches: HashMap<Key, Watch>,
}

impl Certificates {
    pub(crate) fn new(client: Client, changed: Arc<Notify>) -> Certificates {
        Certificates { client, changed, watches: HashMap::new() }
    }

    /// The certificate in a Secret, which is watched from now on.
    pub(crate) fn get(&mut self, key: &Key) -> Certificate {
        let watch = self.watches.entry(key.clone()).or_insert_with(|| watch(&self.client, key, self.changed.clone()));
        watch.is_used = true;
        if !watch.informer.untyped().is_synced() {
            let is_late = watch.started.elapsed() > READ_TIMEOUT;
            return Certificate { key: None, problem: is_late.then(|| format!("this node cannot read Secret {key}")) };
        }
        match watch.informer.lister().get(key) {
            None => {
                watch.certificate = Certificate { key: None, problem: Some(format!("Secret {key} does not exist")) }
            }
            Some(secret) if secret.resource_version() != watch.version => {
                watch.version = secret.resource_version().into();
                match of_secret(&secret) {
                    Ok(parsed) => watch.certificate = Certificate { key: Some(parsed), problem: None },
                    Err(error) => watch.certificate.problem = Some(format!("Secret {key} is unusable: {error}")),
                }
            }
            Some(_) => {}
        }
        watch.certificate.clone()
    }

    /// Whether a Secret has not been read yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.watches.values().any(|watch| !watch.informer.untyped().is_synced())
    }

    /// Stops watching the Secrets that were not requested since the last call. Returns the informers started since then.
    pub(crate) fn sweep(&mut self) -> Vec<Informer<Secret>> {
        self.watches.retain(|_, watch| std::mem::take(&mut watch.is_used));
        let new = |watch: &mut Watch| std::mem::take(&mut watch.is_new).then(|| watch.informer.clone());
        self.watches.values_mut().filter_map(new).collect()
    }
}

fn watch(client: &Client, key: &Key, changed: Arc<Notify>) -> Watch {
    let name = key.name().replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
    let selection = Selection { fields: format!("metadata.name={name}"), ..Selection::default() };
    let api = Api::<Secret>::new(client).within(key.namespace());
    let informer = Informer::new(&api, InformerOptions { selection, ..InformerOptions::default() });
    let (running, mut changes) = (informer.clone(), informer.changes(None));
    let task = fairlead_task::spawn(async move {
        let notify = async {
            running.synced().await;
            changed.notify_one();
            while changes.next().await.is_some() {
                changed.notify_one();
            }
        };
        futures::join!(running.run(CancellationToken::new()), notify);
    });
    Watch {
        informer,
        started: Instant::now(),
        is_used: true,
        is_new: true,
        version: String::new(),
        certificate: Certificate::default(),
        _task: AbortOnDropHandle::new(task),
    }
}

fn of_secret(secret: &Secret) -> Result<Arc<Identity>, String> {
    let entry = |name| secret.data().get(name).ok_or_else(|| format!("it has no {name}"));
    let certified = parse(&entry("tls.crt")?, &entry("tls.key")?)?;
    let leaf = fairlead_tls::Certificate::from_der(certified.cert.first().ok_or("tls.crt has no certificate")?);
    Ok(Arc::new(Identity { leaf: leaf.map_err(|error| format!("tls.crt: {error}"))?, certified }))
}

fn parse(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, String> {
    let key = PrivateKey::from_pem(key).map_err(|error| format!("tls.key: {error}"))?;
    certified_key(pem::certificates(chain), &key).map(Arc::new).map_err(|error| format!("tls.crt: {error}"))
}

/// A self-signed certificate for names that have none. No client trusts it.
pub(crate) fn fallback() -> Result<Arc<CertifiedKey>, String> {
    let made = rcgen::generate_simple_self_signed(["ingress.invalid".to_owned()]).map_err(|error| error.to_string())?;
    parse(made.cert.pem().as_bytes(), made.signing_key.serialize_pem().as_bytes())
}
