//! The control plane: the holders of Leases, and how far each apiserver's watch caches are behind the store.
//!
//! A cache's revision stands still while its resource does not change, so a difference alone is no lag. A consistent list makes a
//! healthy cache catch up, and its duration is the lag in time. What is missing after that is the lag in revisions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Instant;

use fairlead_client::clock::now;
use fairlead_client::rest::{AsOf, Client, Config, ListOptions, Resource, Selection};
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Pod, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use futures::future::join_all;
use maud::{Html, html};

use crate::cluster::{APISERVER, by_fields, by_labels, connect};
use crate::problem::{Result, within};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};
use crate::{Cluster, lock};

const LEASES_SHOWN_MAX: u32 = 100;
const APISERVERS_MAX: usize = 16;
const NODE_LEASES: &str = "kube-node-lease";
static CACHES: [Resource; 3] = [resource::<Pod>(), resource::<Deployment>(), resource::<Service>()];

/// By name and URL. They are remembered, because one that has lost the store soon leaves the Service.
type Apiservers = Mutex<BTreeMap<(String, String), Client>>;

pub(super) async fn show(view: &View) -> Result<()> {
    let apiservers = Apiservers::default();
    let layout = html! {
        (ui::heading("Control plane", "Who leads, and how current each apiserver is", html! {}))
        (ui::card("Watch caches", ui::region("caches")))
        (ui::card("Leases", ui::region("leases")))
        (ui::card("Node heartbeats", ui::region("heartbeats")))
    };
    view.layout(layout).await;
    let elections = || async {
        leases(view, view.namespace().await?, by_fields(format!("metadata.namespace!={NODE_LEASES}"))).await
    };
    tokio::join!(
        view.live("caches", REFRESH, || caches(view, &apiservers)),
        view.live("leases", REFRESH, elections),
        view.live("heartbeats", REFRESH, || leases(view, NODE_LEASES, Selection::default())),
    );
    Ok(())
}

async fn leases(view: &View, namespace: &str, selection: Selection) -> Result<Html> {
    let leases = resource::<Lease>();
    let list = view.cluster()?.first(&leases, namespace, selection, LEASES_SHOWN_MAX).await?;
    let names = view.settings.demo.iter().flat_map(|demo| lock(&demo.state).current.holders.clone());
    let names: BTreeMap<String, String> = names.collect();
    let rows = html! {
        @for lease in list.items.iter().map(Lease::from_ref) {
            @let (spec, holder) = (lease.spec(), lease.spec().holder_identity().unwrap_or_default());
            @let has_expired = spec.renew_time().is_none_or(|renewed| now().seconds - renewed.seconds > spec.lease_duration_seconds().unwrap_or(0));
            tr {
                td { a href=(ui::target_url(&ui::target(&leases, lease))) { (lease.name()) } }
                td.soft { (lease.namespace()) }
                td {
                    @if holder.is_empty() { (ui::pill(Tone::Soft, "Free")) } @else if has_expired { (ui::pill(Tone::Bad, "Expired")) } @else { (ui::pill(Tone::Ok, "Held")) }
                }
                td.text {
                    @match names.get(holder) {
                        Some(name) => { b { (name) } " " small.soft { (ui::clip(holder, 200)) } },
                        None => (ui::clip(holder, 200)),
                    }
                }
                td { (ui::ago(spec.renew_time())) }
                td { (spec.lease_transitions().unwrap_or(0)) }
            }
        }
    };
    Ok(html! {
        (ui::table(&["Name", "Namespace", "State", "Holder", "Renewed", "Transitions"], rows, "No Leases here."))
        @if !list.continued.is_empty() { footer { a href=(ui::list_url(&leases)) { "All Leases" } } }
    })
}

/// The user's credentials go to an endpoint only if it proves to be an apiserver, by a certificate of the cluster's CA.
async fn discover(cluster: &Cluster) -> Vec<(String, Config)> {
    let own = &cluster.config;
    let at = |server: String| Config { server, ..own.clone() };
    let mut found: Vec<_> = cluster.apiservers.iter().map(|(name, url)| (name.clone(), at(url.clone()))).collect();
    if !found.is_empty() {
        return found;
    }
    if !own.unverified && own.ca.is_some() {
        let (slices, selection) =
            (resource::<EndpointSlice>(), by_labels("kubernetes.io/service-name=kubernetes".to_owned()));
        let list =
            within(REFRESH, APISERVER, cluster.first(&slices, "default", selection, 10)).await.unwrap_or_default();
        for slice in list.items.iter().map(EndpointSlice::from_ref) {
            let port = slice.ports().first().and_then(|port| u16::try_from(port.port()?).ok()).unwrap_or(443);
            for ip in slice.endpoints().iter().filter_map(|endpoint| endpoint.addresses().first()?.parse().ok()) {
                let server_name = Some("kubernetes.default.svc".to_owned());
                found.push((
                    "Endpoint".to_owned(),
                    Config { server_name, ..at(format!("https://{}", SocketAddr::new(ip, port))) },
                ));
            }
        }
    }
    // A single endpoint is the kubeconfig's server.
    let has_several = found.len() > 1;
    found.retain(|(_, config)| has_several && config.server != own.server);
    found.push(("From the kubeconfig".to_owned(), own.clone()));
    found
}

/// The revision of a list that selects nothing.
async fn list_revision(client: &Client, resource: &Resource, namespace: &str, as_of: AsOf) -> Result<i64> {
    let options = ListOptions { selection: by_fields("metadata.name=-".to_owned()), as_of, ..ListOptions::default() };
    Ok(within(REFRESH, APISERVER, client.api(resource).within(namespace).list(&options))
        .await?
        .resource_version
        .parse()
        .unwrap_or(0))
}

async fn cache(client: &Client, resource: &Resource, namespace: &str, store: Option<i64>) -> Html {
    let started = Instant::now();
    let took = list_revision(client, resource, namespace, AsOf::Now).await.map(|_| started.elapsed());
    let cached = list_revision(client, resource, namespace, AsOf::Any).await;
    html! {
        @match cached {
            Err(problem) => { td.text { (ui::pill(Tone::Bad, "Unknown")) br; small.soft { (problem.message) } } },
            Ok(cached) => { td {
                @match store.map(|store| store - cached) {
                    None => (ui::pill(Tone::Warn, "Store unreachable")),
                    Some(..=0) => (ui::pill(Tone::Ok, "Current")),
                    Some(behind) => (ui::pill(Tone::Bad, &format!("{behind} revisions behind"))),
                }
                br;
                small.soft {
                    "at " (cached) " · " (took.map_or("does not catch up".to_owned(), |took| format!("caught up in {}", ui::seconds(took.as_secs_f64()))))
                }
            } },
        }
    }
}

async fn caches(view: &View, apiservers: &Apiservers) -> Result<Html> {
    let cluster = view.cluster()?;
    for (name, config) in discover(cluster).await {
        let (mut known, key) = (lock(apiservers), (name, config.server.clone()));
        if known.len() < APISERVERS_MAX && !known.contains_key(&key) {
            known.insert(key, connect(config)?);
        }
    }
    let apiservers = lock(apiservers).clone();
    let namespace = view.find("ns").filter(|each| !each.is_empty()).unwrap_or(&cluster.session.namespace);
    let store = match view.store().ok() {
        Some(store) => store.reachable().await.ok().and_then(|(_, state)| Some(state?.revision)),
        None => {
            let reads: Vec<_> =
                apiservers.values().map(|client| list_revision(client, &CACHES[0], namespace, AsOf::Now)).collect();
            join_all(reads).await.into_iter().flatten().max()
        }
    };
    let cells: Vec<_> = apiservers
        .values()
        .flat_map(|client| CACHES.iter().map(move |resource| cache(client, resource, namespace, store)))
        .collect();
    let cells = join_all(cells).await;
    let rows = html! {
        @for ((name, url), cells) in apiservers.keys().zip(cells.chunks(CACHES.len())) {
            tr { td { b { (name) } br; small.soft { (url) } } @for cell in cells { (cell) } }
        }
    };
    Ok(html! {
        (ui::table(&["Apiserver", "Pods", "Deployments", "Services"], rows, "No apiserver is known."))
        @if let Some(store) = store { footer { "The store is at revision " (store) "." } }
    })
}
