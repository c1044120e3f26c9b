//! Follows the store of all clusters: records orders and deletions, and summarizes the workload's objects.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_etcd_client::{self as etcd, Update, kv};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::core_v1::ConfigMap;
use serde_json::Value;

use crate::history::{Event, History};

#[derive(Default)]
pub(crate) struct Observer {
    /// By `CLUSTER KIND/NAME`.
    pub(crate) state: RefCell<BTreeMap<String, String>>,
    pub(crate) revision: Cell<i64>,
}

pub(crate) fn decode(bytes: &[u8]) -> anyhow::Result<Object> {
    let form = if bytes.starts_with(b"{") { Form::Json } else { Form::Protobuf };
    Ok(body::decode(bytes, form, None, Unknown::Ignore)?.object)
}

fn summary(bytes: &[u8]) -> anyhow::Result<String> {
    let object = decode(bytes)?;
    if object.kind.kind == ConfigMap::KIND {
        return Ok(ConfigMap::from_ref(&object).data().get("value").unwrap_or_default().into());
    }
    let deployment = Deployment::from_ref(&object);
    let (spec, status) = (deployment.spec(), deployment.status());
    let image = spec.template().spec().containers().first().map_or("", |container| container.image());
    let is_done = status.observed_generation() == object.generation() && status.replicas() == status.updated_replicas();
    let suffix = if is_done && !deployment.is_terminating() { "" } else { " changing" };
    Ok(format!("{image} {}/{}{suffix}", status.ready_replicas(), spec.replicas().unwrap_or(1)))
}

impl Observer {
    pub(crate) async fn follow(&self, store: &etcd::Client, history: &History) -> anyhow::Result<Infallible> {
        let (mut watch, mut works) = (store.watch(kv::watch_prefix("/").from(1)), BTreeMap::<String, String>::new());
        loop {
            let Update::Events { events, .. } = watch.next().await? else { continue };
            for pair in events.into_iter().filter_map(|event| event.kv) {
                let (key, is_deleted) = (String::from_utf8_lossy(&pair.key), pair.version == 0);
                match *key.split('/').skip(1).collect::<Vec<_>>() {
                    ["hub", _, "works", _, _] if is_deleted => {
                        works.remove(&*key).into_iter().for_each(|object| history.record(Event::Revoked(object)));
                    }
                    ["hub", _, "works", namespace, _] => {
                        let work: Value = serde_json::from_slice(&pair.value)?;
                        let id =
                            |field: &str| work["spec"]["object"][field].as_str().unwrap_or_default().to_lowercase();
                        let object = format!(
                            "{} {}/{}",
                            namespace.rsplit('-').next().unwrap_or_default(),
                            id("kind"),
                            id("name")
                        );
                        if work["spec"]["order"] == "Delete" {
                            works.insert(key.to_string(), object.clone());
                            history.record(Event::Ordered(object));
                        } else if work["status"]["observedGeneration"] == work["metadata"]["generation"]
                            && work["status"]["ready"] == true
                            && works.remove(&*key).is_some()
                        {
                            history.record(Event::Revoked(object));
                        }
                    }
                    [cluster, plural @ ("deployments" | "configmaps"), "default", name] => {
                        let object = format!("{cluster} {}/{name}", plural.trim_end_matches('s'));
                        if !is_deleted {
                            self.state.borrow_mut().insert(object, summary(&pair.value)?);
                        } else if self.state.borrow_mut().remove(&object).is_some() && cluster != "hub" {
                            history.record(Event::Deleted(object));
                        }
                    }
                    _ => {}
                }
                self.revision.set(pair.mod_revision);
            }
        }
    }
}
