//! Takes everything out of a namespace, and lets go of it when it is empty.

use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::clock;
use fairlead_client::controller::{Error, Next};
use fairlead_client::rest::discovery::Offer;
use fairlead_client::rest::{Api, Client, DeleteOptions, Error as RequestError, ListOptions, Propagation, found};
use fairlead_errors::chain;
use futures::StreamExt as _;
use futures::stream;

use super::plan::{Findings, Left, finalized, grace_seconds, with_status};
use crate::resources::{NAMESPACES, PODS};

/// Resources of a namespace that are emptied at the same time.
const RESOURCES_AT_ONCE: usize = 8;

/// One round; the namespace has a deletion timestamp.
pub(super) async fn terminate(client: &Client, mut namespace: Object) -> Result<Next, Error> {
    let status = client.api(&NAMESPACES).subresource("status");
    if let Some(told) = with_status(&namespace, None, clock::now()) {
        namespace = status.update(&told).await?;
    }
    let findings = empty(client, &namespace).await?;
    if let Some(told) = with_status(&namespace, Some(&findings), clock::now()) {
        namespace = status.update(&told).await?;
    }
    if !findings.failures.is_empty() || findings.discovery.is_some() {
        let name = namespace.name();
        let failures = findings.discovery.into_iter().map(|(_, why)| why).chain(findings.failures);
        return Err(Error::Other(format!(
            "namespace {name} is not empty: {}",
            failures.collect::<Vec<_>>().join(", ")
        )));
    }
    if !findings.left.is_empty() {
        // Half of the time that it may take, as upstream looks. A minute at most: pods may exit long before their grace period ends.
        let seconds = (findings.seconds.unsigned_abs() / 2 + 1).min(60);
        return Ok(Next::After(Duration::from_secs(seconds)));
    }
    found(client.api(&NAMESPACES).subresource("finalize").update(&finalized(namespace)).await)?;
    Ok(Next::Done)
}

async fn empty(client: &Client, namespace: &Object) -> Result<Findings, Error> {
    let (name, mut findings) = (namespace.name(), Findings::default());
    let discovery = client.discover().await?;
    findings.discovery = discovery.failure().map(|why| (discovery.failures.len(), why));
    let deletable = discovery.preferred().filter(|offer| offer.resource.namespaced && offer.offers(&["delete"]));
    let (pods, others): (Vec<Offer>, Vec<Offer>) = deletable.cloned().partition(|offer| offer.resource == PODS);
    if !pods.is_empty() {
        let running = match client.api(&PODS).within(name).list_all(&ListOptions::default()).await {
            // This list only yields the time of the next check, so an undecodable pod must not block the deletion.
            Err(RequestError::Unreadable { .. }) => Vec::new(),
            listed => listed?.items,
        };
        let deleted = namespace.deletion_timestamp().unwrap_or(clock::now());
        let grace = grace_seconds(&running, deleted, clock::now());
        for offer in &pods {
            take(&mut findings, name, offer, clear(client, name, offer).await, grace);
        }
        // Pods may need what else is there to end well.
        if !findings.left.is_empty() || !findings.failures.is_empty() {
            return Ok(findings);
        }
    }
    let mut cleared = stream::iter(others)
        .map(|offer| async move {
            let left = clear(client, name, &offer).await;
            (offer, left)
        })
        .buffer_unordered(RESOURCES_AT_ONCE);
    while let Some((offer, left)) = cleared.next().await {
        take(&mut findings, name, &offer, left, 0);
    }
    Ok(findings)
}

fn take(findings: &mut Findings, namespace: &str, offer: &Offer, left: Result<Vec<Object>, RequestError>, grace: i64) {
    match left {
        Ok(left) => findings.add(namespace, Left::of(&offer.resource, &left), grace),
        Err(error) => findings.failures.push(chain(&error)),
    }
}

/// Deletes all objects of a resource and says which are still there.
async fn clear(client: &Client, namespace: &str, offer: &Offer) -> Result<Vec<Object>, RequestError> {
    let api = client.api(&offer.resource).within(namespace).metadata();
    let there = left(&api, offer).await?;
    if there.is_empty() && offer.offers(&["list"]) {
        return Ok(there);
    }
    let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
    if offer.offers(&["deletecollection"]) {
        api.delete_all(&ListOptions::default(), &options).await?;
    } else {
        for object in there {
            let options = DeleteOptions { uid: object.uid().to_owned(), ..options.clone() };
            match api.delete(object.name(), &options).await {
                Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
                _ => {}
            }
        }
    }
    left(&api, offer).await
}

/// What cannot be listed counts as gone, once it was deleted.
async fn left(api: &Api, offer: &Offer) -> Result<Vec<Object>, RequestError> {
    if !offer.offers(&["list"]) {
        return Ok(Vec::new());
    }
    match api.list_all(&ListOptions::default()).await {
        Ok(list) => Ok(list.items),
        // The resource itself is gone.
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
