//! `/stats/summary`. A pod's usage is the sum of its running containers'.

use std::collections::HashMap;

use fairlead_cri::v1;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{ContainerSample, NODE, PodSample};
use crate::response::Failure;
use crate::{FilesystemUsage, Host, Shared};

type Rates = HashMap<String, u64>;

fn time(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// Without its null fields, which Go omits.
fn compact(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn cpu(at: Timestamp, nano_cores: Option<u64>, total: u64) -> Value {
    compact(json!({"time": time(at), "usageNanoCores": nano_cores, "usageCoreNanoSeconds": total}))
}

fn filesystem(at: Timestamp, usage: &FilesystemUsage) -> Value {
    json!({
        "time": time(at),
        "availableBytes": usage.available_bytes,
        "capacityBytes": usage.capacity_bytes,
        "usedBytes": usage.used_bytes,
        "inodesFree": usage.inodes_free,
        "inodes": usage.inodes,
        "inodesUsed": usage.inodes_used,
    })
}

fn number(value: Option<v1::UInt64Value>) -> Option<u64> {
    value.map(|value| value.value)
}

/// A runtime reports only what is used, not the file system's size.
fn runtime_filesystem(at: Timestamp, usage: &v1::FilesystemUsage) -> Value {
    compact(json!({"time": time(at), "usedBytes": number(usage.used_bytes), "inodesUsed": number(usage.inodes_used)}))
}

fn rate(container: &ContainerSample, rates: &Rates) -> Option<u64> {
    container.nano_cores.or_else(|| rates.get(&container.id).copied())
}

fn container(sample: &ContainerSample, rates: &Rates, has_disks: bool) -> Value {
    let memory = &sample.memory;
    compact(json!({
        "name": sample.name,
        "startTime": sample.started.map(time),
        "cpu": cpu(sample.time, rate(sample, rates), sample.cpu_nanos),
        "memory": compact(json!({
            "time": time(sample.time),
            "availableBytes": number(memory.available_bytes),
            "usageBytes": number(memory.usage_bytes),
            "workingSetBytes": number(memory.working_set_bytes),
            "rssBytes": number(memory.rss_bytes),
            "pageFaults": number(memory.page_faults),
            "majorPageFaults": number(memory.major_page_faults),
        })),
        "rootfs": sample.writable_layer.as_ref().filter(|_| has_disks).map(|layer| runtime_filesystem(sample.time, layer)),
    }))
}

fn pod(sample: &PodSample, at: Timestamp, rates: &Rates, has_disks: bool) -> Value {
    let pod = &sample.pod;
    let started = pod.status().start_time().and_then(|started| Timestamp::from_second(started.seconds).ok());
    let nano_cores = sample.sum(|each| rate(each, rates).unwrap_or(0));
    compact(json!({
        "podRef": {"name": pod.name(), "namespace": pod.namespace(), "uid": pod.uid()},
        "startTime": started.map(time),
        "containers": sample.containers.iter().map(|each| container(each, rates, has_disks)).collect::<Vec<_>>(),
        "cpu": cpu(at, Some(nano_cores), sample.sum(|each| each.cpu_nanos)),
        "memory": {
            "time": time(at),
            "usageBytes": sample.sum(|each| number(each.memory.usage_bytes).unwrap_or(0)),
            "workingSetBytes": sample.sum(ContainerSample::working_set),
            "rssBytes": sample.sum(|each| number(each.memory.rss_bytes).unwrap_or(0)),
        },
    }))
}

async fn add_volumes(host: &dyn Host, sample: &PodSample, at: Timestamp, entry: &mut Value) {
    let mut ephemeral =
        sample.sum(|each| each.writable_layer.as_ref().and_then(|layer| number(layer.used_bytes)).unwrap_or(0));
    let mut entries = Vec::new();
    for volume in host.volume_usage(&sample.pod).await {
        let mut entry = filesystem(at, &volume.usage);
        let spec = sample.pod.spec().volumes().iter().find(|each| each.name() == volume.name);
        if spec.and_then(|spec| spec.empty_dir()).is_some_and(|directory| directory.medium().is_empty()) {
            ephemeral = ephemeral.saturating_add(volume.usage.used_bytes);
        }
        if let Some(claim) = volume.claim {
            entry["pvcRef"] = json!({"name": claim, "namespace": sample.pod.namespace()});
        }
        entry["name"] = volume.name.into();
        entries.push(entry);
    }
    if !entries.is_empty() {
        entry["volume"] = entries.into();
    }
    entry["ephemeral-storage"] = json!({"time": time(at), "usedBytes": ephemeral});
}

pub(crate) async fn summary(shared: &Shared, only_cpu_and_memory: bool) -> Result<Value, Failure> {
    let (host, has_disks) = (&*shared.host, !only_cpu_and_memory);
    let (sample, rates) = shared.cpu_history.measure(host).await;
    let (at, usage) = (sample.time, &sample.node);
    let samples =
        sample.pods.map_err(|error| Failure::internal(format!("Internal Error: failed to list pod stats: {error}")))?;
    let mut pods = Vec::new();
    for sample in &samples {
        let mut entry = pod(sample, at, &rates, has_disks);
        if has_disks {
            add_volumes(host, sample, at, &mut entry).await;
        }
        pods.push(entry);
    }
    let images = if has_disks { host.runtime().image_filesystem().await.ok() } else { None };
    let node = json!({
        "nodeName": host.node_name(),
        "startTime": usage.start_time.and_then(|started| Timestamp::try_from(started).ok()).map(time),
        "cpu": cpu(at, rates.get(NODE).copied(), usage.cpu_usage_nanos),
        "memory": {
            "time": time(at),
            "availableBytes": usage.memory_available_bytes,
            "usageBytes": usage.memory_usage_bytes,
            "workingSetBytes": usage.memory_working_set_bytes,
        },
        "fs": usage.filesystem.as_ref().filter(|_| has_disks).map(|usage| filesystem(at, usage)),
        "runtime": images.map(|images| json!({"imageFs": runtime_filesystem(at, &images)})),
    });
    Ok(json!({"node": compact(node), "pods": pods}))
}
