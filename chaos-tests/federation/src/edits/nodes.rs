//! Follows the store of all clusters, and plays the members' nodes: a pod without a gate runs until it is deleted or its permit ends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use fairlead_api::time::{Instant, Precision};
use fairlead_client::clock;
use fairlead_client::typed::Api;
use fairlead_etcd_client::{self as etcd, Update, kv};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Pod, PodCondition};
use serde_json::Value;

use super::MEMBERS;
use crate::history::{Event, History};
use crate::observer::decode;
use crate::testbed::Testbed;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Nodes {
    /// The Works that are not carried out yet, with their status.
    pub(super) open_orders: RefCell<BTreeMap<String, String>>,
    /// A cluster that is no member at present. What it runs without a permit is its own affair.
    pub(super) left: Cell<Option<&'static str>>,
    /// The end of each running pod's permit, by member and name.
    pods: RefCell<BTreeMap<(String, String), Option<Instant>>>,
    /// The hub's status says "at most one".
    is_claimed: Cell<bool>,
}

fn is_open(work: &Value) -> bool {
    work["status"]["observedGeneration"] != work["metadata"]["generation"]
        || work["spec"]["order"] == "Delete"
        || work["status"]["scalingDown"] == true
        || work["status"]["observed"] != true
}

async fn start(mut pod: Pod, api: &Api<Pod>) -> anyhow::Result<()> {
    pod.status_mut().set_phase("Running");
    let ready = PodCondition::default().with_type("Ready").with_status("True");
    pod.status_mut().set_conditions([ready.with_last_transition_time(clock::now())]);
    match api.subresource("status").update(&pod).await {
        Err(error) if !error.is_conflict() && !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

impl Nodes {
    /// The members in which a pod runs.
    pub(super) fn hosts(&self) -> Vec<&'static str> {
        let (pods, now) = (self.pods.borrow(), clock::now());
        let is_host = |member: &&str| {
            let mut permits = pods.iter().filter(|((cluster, _), _)| cluster == member).map(|(_, permit)| permit);
            permits.any(|permit| permit.map_or(self.left.get() != Some(member), |until| until > now))
        };
        MEMBERS.into_iter().filter(is_host).collect()
    }

    pub(super) async fn sample(&self, history: &History) -> Infallible {
        let mut last = (Vec::new(), false);
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let next = (self.hosts(), self.is_claimed.get());
            if next != last {
                history.record(Event::Running { hosts: next.0.clone(), is_called_at_most_one: next.1 });
                last = next;
            }
        }
    }

    pub(super) async fn follow(
        &self,
        store: &etcd::Client,
        testbed: &Testbed<'_>,
        history: &History,
    ) -> anyhow::Result<Infallible> {
        let (mut watch, mut apis) = (store.watch(kv::watch_prefix("/").from(1)), BTreeMap::new());
        for member in MEMBERS {
            apis.insert(member, Api::<Pod>::new(&testbed.admin(member)?));
        }
        loop {
            let Update::Events { events, .. } = watch.next().await? else { continue };
            for pair in events.into_iter().filter_map(|event| event.kv) {
                let (key, is_deleted) = (String::from_utf8_lossy(&pair.key), pair.version == 0);
                let json = || if is_deleted { Ok(Value::Null) } else { serde_json::from_slice(&pair.value) };
                match *key.split('/').skip(1).collect::<Vec<_>>() {
                    ["hub", _, "works", member, _] => {
                        let (work, mut open) = (json()?, self.open_orders.borrow_mut());
                        open.remove(member);
                        open.extend(
                            (!is_deleted && is_open(&work)).then(|| (member.into(), work["status"].to_string())),
                        );
                    }
                    ["hub", _, "placements", _, _] => {
                        let placement = json()?;
                        let mut clusters = placement["status"]["clusters"].as_array().into_iter().flatten();
                        self.is_claimed.set(clusters.any(|cluster| cluster["why"] == "at most one"));
                    }
                    [member, "persistentvolumeclaims", _, name] if is_deleted => {
                        let ordinal = name.rsplit('-').next().unwrap_or_default().parse()?;
                        history.record(Event::ClaimDeleted { member: member.into(), ordinal });
                    }
                    [member, "pods", _, name] if is_deleted => {
                        self.pods.borrow_mut().remove(&(member.into(), name.into()));
                    }
                    [member, "pods", _, name] => {
                        let mut pod = Pod::from_object(decode(&pair.value)?);
                        pod.set_resource_version(&pair.mod_revision.to_string());
                        if pod.status().phase() == "Running" {
                            let until = pod.annotation("federation.fairlead.io/run-until");
                            let until = until.and_then(|time| Instant::parse(time, Precision::Micros).ok());
                            self.pods.borrow_mut().insert((member.into(), name.into()), until);
                        } else if pod.spec().scheduling_gates().is_empty() {
                            start(pod, &apis[member]).await?;
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}
