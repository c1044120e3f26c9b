//! What the API says about this node's drivers and volumes: the CSINode, topology labels, driver IDs and `volumesInUse`.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::object::{Map, Value};
use fairlead_client::rest::{self, Patch};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use fairlead_typed::meta_v1::OwnerReference;
use fairlead_typed::storage_v1::{CSINode, CSINodeDriver, VolumeNodeResources};

use crate::driver::Driver;
use crate::{Drivers, State, blocking, records};

/// A JSON object from each driver's name to its ID for this node. It is present whenever the CSINode may list drivers.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Changing a label would strand the volumes that select it.
pub(crate) fn check_topology(node: &Node, driver: &Driver) -> Result<(), String> {
    match driver.topology().find(|(key, value)| node.label(key).is_some_and(|label| label != *value)) {
        Some((key, value)) => Err(format!("the driver's topology has {key}={value}, but the Node's label differs")),
        None => Ok(()),
    }
}

fn entry(driver: &Driver) -> CSINodeDriver {
    let mut entry = CSINodeDriver::default().with_name(&driver.name).with_node_id(&driver.info.node_id);
    entry.set_topology_keys(driver.topology().map(|(key, _)| key));
    if driver.info.max_volumes_per_node > 0 {
        let count = driver.info.max_volumes_per_node.min(i32::MAX.into());
        entry.set_allocatable(VolumeNodeResources::default().with_count(count));
    }
    entry
}

async fn write_csi_node(state: &State, node: &Node, drivers: &Drivers) -> Result<(), rest::Error> {
    let api = Api::<CSINode>::new(&state.client);
    let wanted: Vec<_> = drivers.values().map(|driver| entry(driver)).collect();
    let owner = OwnerReference::default().with_api_version("v1").with_kind("Node");
    let owner = owner.with_name(node.name()).with_uid(node.uid());
    let mut current = match api.get(node.name()).await? {
        Some(current) => current,
        None => {
            let mut empty = CSINode::named("", node.name());
            empty.metadata_mut().set_owner_references([owner.clone()]);
            api.create(&empty).await?
        }
    };
    // An entry is immutable, so a changed one is removed first.
    let kept = current.spec().drivers().iter().filter(|each| wanted.contains(each)).cloned().collect();
    for entries in [kept, wanted] {
        let mut changed = current.clone();
        changed.metadata_mut().set_owner_references([owner.clone()]);
        changed.spec_mut().set_drivers(entries);
        if changed != current {
            current = api.update(&changed).await?;
        }
    }
    Ok(())
}

fn merge_patch(node: &Node, mut fields: Map) -> Patch {
    fields.map_entry("metadata").insert("uid", node.uid().to_owned());
    Patch::Merge(fields)
}

async fn announce(state: &State, node: &Node, drivers: &Drivers) -> Result<(), rest::Error> {
    let api = Api::<Node>::new(&state.client);
    let mut fields = Map::new();
    let metadata = fields.map_entry("metadata");
    if drivers.is_empty() {
        write_csi_node(state, node, drivers).await?;
        metadata.map_entry("annotations").insert(NODE_IDS, Value::Null);
        return api.patch(node.name(), &merge_patch(node, fields)).await.map(drop);
    }
    let ids: BTreeMap<_, _> = drivers.iter().map(|(name, driver)| (name, &driver.info.node_id)).collect();
    metadata.map_entry("annotations").insert(NODE_IDS, serde_json::json!(ids).to_string());
    for (key, value) in drivers.values().flat_map(|driver| driver.topology()) {
        metadata.map_entry("labels").insert(key.clone(), value.clone());
    }
    api.patch(node.name(), &merge_patch(node, fields)).await?;
    write_csi_node(state, node, drivers).await
}

/// Writes the recorded volumes to `volumesInUse`, which keeps the controller from detaching them. Returns the resulting Node.
pub(crate) async fn report_in_use(state: &State) -> Result<Node, String> {
    let _reporting = state.reporting.lock().await;
    let name = state.node.borrow().as_ref().map(|node| node.name().to_owned()).ok_or("the node is not registered")?;
    let api = Api::<Node>::new(&state.client);
    let fail = |error| format!("cannot report the volumes in use: {}", chain(&error));
    for _ in 0..5 {
        let node =
            api.get(&name).await.map_err(fail)?.ok_or("cannot report the volumes in use: the Node does not exist")?;
        let in_use = in_use(state, &node).await?;
        if node.status().volumes_in_use().iter().eq(&in_use) {
            return Ok(node);
        }
        // With the resource version, so that a request that was given up cannot undo a later one.
        let mut changed = node.clone();
        changed.status_mut().set_volumes_in_use(in_use);
        match api.subresource("status").update(&changed).await {
            Err(error) if error.is_conflict() => {}
            result => return result.map_err(fail),
        }
    }
    Err("cannot report the volumes in use: five updates of the Node conflicted".into())
}

async fn in_use(state: &State, node: &Node) -> Result<Vec<String>, String> {
    let root = state.root.clone();
    let reported = node.status().volumes_in_use().iter().map(str::to_owned).collect();
    blocking(move || records::attached(&root, reported)).await
}

/// Repairs what a restart, a failed request or a new Node object left wrong. Never returns.
pub(crate) async fn maintain(state: &State) {
    let (mut nodes, mut drivers) = (state.node.clone(), state.drivers.subscribe());
    let mut announced = None;
    loop {
        let (node, current) = (nodes.borrow_and_update().clone(), drivers.borrow_and_update().clone());
        let mut result = Ok(());
        if let Some(node) = node {
            let is_idle = current.is_empty() && announced.is_none() && node.annotation(NODE_IDS).is_none();
            let wanted = Some((node.uid().to_owned(), current.clone()));
            if state.has_scanned() && !is_idle && announced != wanted {
                result = announce(state, &node, &current).await.map_err(|error| chain(&error));
                announced = if result.is_ok() { wanted } else { Some(Default::default()) };
            }
            if !in_use(state, &node).await.is_ok_and(|in_use| node.status().volumes_in_use().iter().eq(&in_use)) {
                result = result.and(report_in_use(state).await.map(drop));
            }
        }
        if let Err(error) = &result {
            tracing::warn!(error, "cannot report the node's CSI drivers and volumes");
        }
        tokio::select! {
            Ok(()) = nodes.changed() => {}
            _ = drivers.changed() => {}
            () = state.released.notified() => {}
            () = tokio::time::sleep(RETRY_DELAY), if result.is_err() => {}
        }
    }
}
