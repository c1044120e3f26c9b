//! The Secrets and ConfigMaps that routes name. Each is watched by name, so a node needs no access to any other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_api::object::Object;
use fairlead_client::cache::{Informer, InformerOptions, Key};
use fairlead_client::rest::{Client, Resource, Selection};
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Secret};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::certificate::{self, Identity};
use crate::nginx::Passwords;

/// How long an object may stay unread before that is reported.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// What is known of one object. Both fields are empty while it is first being read.
pub(crate) struct Loaded<T> {
    /// With a problem, this is the last good content.
    pub(crate) value: Option<Arc<T>>,
    pub(crate) problem: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Purpose {
    Certificate,
    PasswordFile,
    PasswordMap,
    Authorities,
}

struct Watch {
    informer: Informer,
    started: Instant,
    is_used: bool,
    is_new: bool,
    /// The resource version that was parsed last.
    version: String,
    /// Its type follows from the purpose.
    value: Option<Arc<dyn std::any::Any + Send + Sync>>,
    problem: Option<String>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) struct Referenced {
    client: Client,
    changed: Arc<Notify>,
    watches: HashMap<(Purpose, Key), Watch>,
}

impl Referenced {
    pub(crate) fn new(client: Client, changed: Arc<Notify>) -> Referenced {
        Referenced { client, changed, watches: HashMap::new() }
    }

    pub(crate) fn certificate(&mut self, key: &Key) -> Loaded<Identity> {
        self.get(Purpose::Certificate, key, |it| certificate::of_secret(Secret::from_ref(it)))
    }

    pub(crate) fn passwords(&mut self, key: &Key, is_map: bool) -> Loaded<Passwords> {
        match is_map {
            true => self.get(Purpose::PasswordMap, key, |it| Passwords::of_map(Secret::from_ref(it))),
            false => self.get(Purpose::PasswordFile, key, |it| {
                Passwords::parse(&Secret::from_ref(it).data().get("auth").ok_or("it has no key auth")?)
            }),
        }
    }

    /// The PEM text of a ConfigMap's CAs.
    pub(crate) fn authorities(&mut self, key: &Key) -> Loaded<String> {
        self.get(Purpose::Authorities, key, |it| {
            let text = ConfigMap::from_ref(it).data().get("ca.crt").ok_or("it has no ca.crt")?;
            fairlead_tls::Roots::from_pem(text.as_bytes()).map_err(|error| format!("ca.crt: {error}"))?;
            Ok(text.to_owned())
        })
    }

    /// The content of an object, which is watched from now on.
    fn get<T: Send + Sync + 'static>(
        &mut self,
        purpose: Purpose,
        key: &Key,
        parse: fn(&Object) -> Result<T, String>,
    ) -> Loaded<T> {
        let resource = if purpose == Purpose::Authorities { resource::<ConfigMap>() } else { resource::<Secret>() };
        let start = || watch(&self.client, &resource, key, self.changed.clone());
        let (watch, kind) = (self.watches.entry((purpose, key.clone())).or_insert_with(start), &resource.kind);
        watch.is_used = true;
        if !watch.informer.is_synced() {
            let is_late = watch.started.elapsed() > READ_TIMEOUT;
            return Loaded { value: None, problem: is_late.then(|| format!("this node cannot read {kind} {key}")) };
        }
        match watch.informer.lister().get(key) {
            None => (watch.value, watch.problem) = (None, Some(format!("{kind} {key} does not exist"))),
            Some(object) if object.resource_version() != watch.version => {
                watch.version = object.resource_version().into();
                match parse(&object) {
                    Ok(parsed) => (watch.value, watch.problem) = (Some(Arc::new(parsed) as _), None),
                    Err(error) => watch.problem = Some(format!("{kind} {key} is unusable: {error}")),
                }
            }
            Some(_) => {}
        }
        Loaded { value: watch.value.clone().and_then(|it| it.downcast().ok()), problem: watch.problem.clone() }
    }

    /// Whether an object has not been read yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.watches.values().any(|watch| !watch.informer.is_synced())
    }

    /// Stops watching the objects that were not requested since the last call. Returns the informers started since then.
    pub(crate) fn sweep(&mut self) -> Vec<Informer> {
        self.watches.retain(|_, watch| std::mem::take(&mut watch.is_used));
        let new = |watch: &mut Watch| std::mem::take(&mut watch.is_new).then(|| watch.informer.clone());
        self.watches.values_mut().filter_map(new).collect()
    }
}

fn watch(client: &Client, resource: &Resource, key: &Key, changed: Arc<Notify>) -> Watch {
    let name = key.name().replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
    let selection = Selection { fields: format!("metadata.name={name}"), ..Selection::default() };
    let api = client.api(resource).within(key.namespace());
    let informer = Informer::new(api, InformerOptions { selection, ..InformerOptions::default() });
    let (running, mut changes) = (informer.clone(), informer.every_change());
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
        value: None,
        problem: None,
        _task: AbortOnDropHandle::new(task),
    }
}
