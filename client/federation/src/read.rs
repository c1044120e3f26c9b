//! Reads a federation's status from its hub, with the caller's rights.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_api::time::Precision;
use fairlead_client::rest::{Client, Error, ListOptions, Resource, found};
use fairlead_client::typed::Api;
use fairlead_typed::coordination_v1::Lease;
use serde::Serialize;

use crate::{GROUP, HEALTHY, MEMBER, MEMBER_PREFIX, MULTICLUSTER, NAMESPACE, ObjectId, Placed, ProfileStatus, decode};

const PLACEMENTS: Resource = Resource::namespaced(GROUP, "v1alpha1", "placements", "Placement");
const PROFILES: Resource = Resource::namespaced(MULTICLUSTER, "v1alpha1", "clusterprofiles", "ClusterProfile");

/// What runs where.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// By name.
    pub members: Vec<Member>,
    /// By namespace, kind and name.
    pub objects: Vec<Placed>,
    /// What the caller may not read.
    pub notes: Vec<String>,
}

/// A member cluster.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Member {
    /// The ClusterProfile's name.
    pub name: String,
    /// `Ready`, `Invited`, `Lost`, `Held` or `Leaving`.
    pub state: String,
    /// The messages of the conditions that do not hold.
    pub problems: Vec<String>,
    /// The labels that policies select by.
    pub labels: BTreeMap<String, String>,
    /// Its Kubernetes version.
    pub version: String,
    /// `nodes`, `ready-nodes`, `cpu`, `free-cpu`, `memory`, `free-memory`, `pods` and `free-pods`.
    pub properties: BTreeMap<String, String>,
    /// The time of the last heartbeat by the member's clock, in RFC 3339.
    pub heartbeat: Option<String>,
}

fn member(profile: &Object, leases: &[Lease]) -> Member {
    let mut status: ProfileStatus = decode(profile.fields.get("status"));
    let healthy = status.conditions.iter().find(|condition| condition.r#type == HEALTHY);
    let lease = leases.iter().find(|lease| lease.namespace().strip_prefix(MEMBER_PREFIX) == Some(profile.name()));
    Member {
        name: profile.name().into(),
        state: healthy.map_or("Invited", |condition| &condition.reason).into(),
        problems: status.conditions.iter().filter(|it| it.status != "True").map(|it| it.message.clone()).collect(),
        labels: profile.labels().map(|(key, value)| (key.into(), value.into())).collect(),
        version: status.version.remove("kubernetes").unwrap_or_default(),
        properties: status.properties.into_iter().map(|property| (property.name, property.value)).collect(),
        heartbeat: lease.and_then(|lease| lease.spec().renew_time()).map(|time| time.format(Precision::Seconds)),
    }
}

fn unless_forbidden<T>(listed: Result<Vec<T>, Error>, notes: &mut Vec<String>) -> Result<Vec<T>, Error> {
    match listed {
        Err(error) if error.status().is_some_and(|status| status.code == 403) => {
            notes.push(error.to_string());
            Ok(Vec::new())
        }
        listed => listed,
    }
}

/// The members, and the objects of a namespace, or of all if that is empty. `None` if the server is not a hub.
///
/// # Errors
/// If the Placements cannot be listed.
#[fairlead_task::compiled_once]
pub async fn status(client: &Client, namespace: &str) -> Result<Option<Status>, Error> {
    let (mut options, mut notes) = (ListOptions::default(), Vec::new());
    let placements = found(client.api(&PLACEMENTS).within(namespace).list_all(&options).await)?;
    let Some(placements) = placements.map(|list| list.items) else { return Ok(None) };
    let profiles = client.api(&PROFILES).within(NAMESPACE).list_all(&options).await;
    let profiles = unless_forbidden(profiles.map(|list| list.items), &mut notes)?;
    options.selection.fields = format!("metadata.name={MEMBER}");
    let leases = unless_forbidden(Api::<Lease>::new(client).list(&options).await, &mut notes)?;
    let members = profiles.iter().map(|profile| member(profile, &leases)).collect();
    Ok(Some(Status { members, objects: placements.iter().map(|it| decode(it.fields.get("status"))).collect(), notes }))
}

/// Where one object runs. `None` if the server is not a hub. An object that no policy selects has no clusters and no policy.
///
/// # Errors
/// If a request fails.
#[fairlead_task::compiled_once]
pub async fn object(client: &Client, id: &ObjectId) -> Result<Option<Placed>, Error> {
    // Every user may read discovery. Members have no kind of this group.
    let served = client.get_raw(format!("/apis/{GROUP}/v1alpha1"), String::new(), "application/json").await;
    if found(served)?.is_none() {
        return Ok(None);
    }
    match client.api(&PLACEMENTS).within(id.record_namespace()).get(&id.record_name()).await {
        Err(error) if error.is_not_found() => Ok(Some(Placed { object: id.clone(), ..Placed::default() })),
        found => Ok(Some(decode(found?.fields.get("status")))),
    }
}
