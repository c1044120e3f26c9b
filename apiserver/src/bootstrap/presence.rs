//! Lists this apiserver among the endpoints of the Service `kubernetes` while it lives.
//!
//! ```text
//! /registry/masterleases/ADDRESS, on a lease of 15 s ─▶ all that are there ─▶ Endpoints and EndpointSlice
//! ```
//! Whoever dies is taken off by the others when its lease has run out. Real kube-apiservers on the same store join in.
//! Source: kubernetes `pkg/controlplane/reconcilers/{lease,endpointsadapter}.go`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupResource;
use fairlead_api::json::Unknown;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_etcd_client::{Client, Error, kv};
use serde_json::json;

use super::Config;
use super::ensure::{Place, ensure, object};
use super::service::NAME;
use crate::objects::Objects;

/// How long an apiserver counts as alive after it was last heard of.
const TTL_SECONDS: i64 = 15;

static ENDPOINTS: GroupResource = GroupResource::of("", "endpoints");
static SLICES: GroupResource = GroupResource::of("discovery.k8s.io", "endpointslices");

#[derive(Debug)]
pub(super) struct Presence {
    client: Client,
    folder: String,
    address: IpAddr,
    port: u16,
    is_listed: bool,
    lease: Option<i64>,
    has_complained: bool,
}

fn failed(error: &Error) -> Status {
    Status::internal(&error.to_string())
}

impl Presence {
    pub(super) fn new(config: &Config, client: Client) -> Presence {
        Presence {
            client,
            folder: format!("{}/masterleases/", config.prefix),
            address: config.advertised,
            port: config.port,
            is_listed: config.lists_itself,
            lease: None,
            has_complained: false,
        }
    }

    /// Says that this apiserver lives, and makes the endpoints what they should be.
    pub(super) async fn renew(&mut self, objects: &dyn Objects) -> Result<(), Status> {
        if !self.is_listed {
            return Ok(());
        }
        if self.address.is_loopback() || self.address.is_unspecified() {
            if !self.has_complained {
                let address = self.address;
                tracing::warn!(%address, "this address is not a valid endpoint of the kubernetes Service, so pods cannot reach this apiserver; set --advertise-address");
                self.has_complained = true;
            }
            return Ok(());
        }
        self.sign().await.map_err(|error| failed(&error))?;
        self.sync(objects).await
    }

    /// Takes this apiserver off the list at once, so that nobody is sent here any more.
    pub(super) async fn leave(&mut self, objects: &dyn Objects) -> Result<(), Status> {
        let Some(lease) = self.lease.take() else { return Ok(()) };
        self.client.lease_revoke(lease).await.map_err(|error| failed(&error))?;
        self.sync(objects).await
    }

    /// Renews the lease, or writes the key on a new one.
    async fn sign(&mut self) -> Result<(), Error> {
        if let Some(lease) = self.lease
            && self.client.lease_renew(lease).await.is_ok_and(|ttl| ttl > 0)
        {
            return Ok(());
        }
        let lease = self.client.lease_grant(TTL_SECONDS, 0).await?.id;
        let subsets = json!([{"addresses": [{"ip": self.address.to_string()}]}]);
        let value = json!({"kind": "Endpoints", "apiVersion": "v1", "metadata": {}, "subsets": subsets}).to_string();
        let mut put = kv::put(format!("{}{}", self.folder, self.address), value);
        put.lease = lease;
        self.client.put(put).await?;
        self.lease = Some(lease);
        Ok(())
    }

    async fn addresses(&self) -> Result<BTreeSet<IpAddr>, Error> {
        let range = self.client.range(kv::prefix(self.folder.clone())).await?;
        Ok(range.kvs.iter().flat_map(|kv| addresses(&kv.value)).collect())
    }

    async fn sync(&self, objects: &dyn Objects) -> Result<(), Status> {
        let all = self.addresses().await.map_err(|error| failed(&error))?;
        // As upstream: only the family of the first range.
        let texts: Vec<String> =
            all.iter().filter(|each| each.is_ipv4() == self.address.is_ipv4()).map(ToString::to_string).collect();
        let port = json!({"name": "https", "port": self.port, "protocol": "TCP"});
        let hosts: Vec<_> = texts.iter().map(|ip| json!({"ip": ip})).collect();
        let subsets = if hosts.is_empty() { json!([]) } else { json!([{"addresses": hosts, "ports": [port]}]) };
        let endpoints = object(&json!({
            "apiVersion": "v1", "kind": "Endpoints",
            "metadata": {
                "name": NAME, "namespace": "default", "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
            },
            "subsets": subsets,
        }));
        let one = |ip: &String| json!({"addresses": [ip], "conditions": {"ready": true}});
        let slice = object(&json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": NAME, "namespace": "default", "labels": {"kubernetes.io/service-name": NAME}},
            "addressType": if self.address.is_ipv4() { "IPv4" } else { "IPv6" },
            "endpoints": texts.iter().map(one).collect::<Vec<_>>(),
            "ports": [port],
        }));
        for (resource, wanted, fields) in
            [(&ENDPOINTS, endpoints, &["subsets"][..]), (&SLICES, slice, &["endpoints", "ports"])]
        {
            let place = Place { resource, namespace: "default", name: NAME };
            ensure(objects, place, |now| with_fields(&wanted, now, fields)).await?;
        }
        Ok(())
    }
}

/// The addresses in one apiserver's entry, in whatever form it was written.
fn addresses(value: &[u8]) -> Vec<IpAddr> {
    let form = if value.starts_with(b"k8s\0") { Form::Protobuf } else { Form::Json };
    let Ok(entry) = body::decode(value, form, None, Unknown::Ignore) else { return Vec::new() };
    let subsets = entry.object.fields.list("subsets");
    let listed = subsets.first().and_then(|subset| subset.at(&["addresses"])).and_then(Value::as_list);
    let address = |each: &Value| each.at(&["ip"])?.as_str()?.parse().ok();
    listed.unwrap_or_default().iter().filter_map(address).collect()
}

/// What is there, with the labels and these fields of what is wanted; `None` if it has them.
fn with_fields(wanted: &Object, now: Option<&Object>, fields: &[&'static str]) -> Option<Object> {
    let Some(now) = now else { return Some(wanted.clone()) };
    let mut changed = now.clone();
    for field in fields {
        match wanted.fields.get(field) {
            Some(value) => drop(changed.fields.insert(*field, value.clone())),
            None => drop(changed.fields.remove(field)),
        }
    }
    let labels = wanted.metadata().and_then(|metadata| metadata.get("labels")).cloned().unwrap_or_default();
    changed.metadata_mut().insert("labels", labels);
    (changed != *now).then_some(changed)
}
