//! Runs the rules of `why` against a cluster: reads what they ask for until they have a report.

use fairlead_client::rest::{ListOptions, Resource, Selection, chain};
use fairlead_explain::why::{Connection, Fact, Facts, Query, Report};

use fairlead_explain::entry;
use fairlead_journal::{Effect, Entry};

use crate::{Error, Session, Target};

/// The most queries for one report.
const QUERIES_MAX: usize = 200;
/// The most objects in one list.
const OBJECTS_MAX: usize = 10_000;
const PAGE: u32 = 500;

/// Explains the state of an object, or its absence.
///
/// # Errors
/// If the object itself cannot be read. Other failed reads become the report's notes.
#[fairlead_task::compiled_once]
pub async fn object(session: &Session, target: &Target) -> Result<Report, Error> {
    let Target { resource, namespace, name } = target;
    match session.client.api(resource).within(namespace).get(name).await {
        Ok(object) => match crate::federation::explain(session, &object).await {
            Some(report) => Ok(report),
            None => Ok(run(session, &|facts| facts.explain(&object)).await),
        },
        Err(error) if error.is_not_found() => {
            Ok(run(session, &|facts| facts.explain_absence(&resource.gvk(), namespace, name)).await)
        }
        Err(error) => Err(error.into()),
    }
}

/// Explains what blocks a connection from a pod to a Service.
///
/// # Errors
/// If the pod cannot be read.
#[fairlead_task::compiled_once]
pub async fn connection(session: &Session, pod: &str, to: &Connection) -> Result<Report, Error> {
    let pods = fairlead_client::typed::Api::<fairlead_typed::core_v1::Pod>::new(&session.client);
    let pod = pods.within(&session.namespace).untyped().get(pod).await?;
    Ok(run(session, &|facts| facts.explain_connection(fairlead_typed::Kind::from_ref(&pod), to)).await)
}

async fn run(session: &Session, rules: &(dyn Fn(&Facts) -> Result<Report, Box<Query>> + Sync)) -> Report {
    let mut facts = Facts::new(fairlead_client::clock::now(), &session.kubectl);
    // Once it is set, no further request is sent.
    let mut stopped = None;
    let mut count = 0;
    loop {
        let query = match rules(&facts) {
            Ok(report) => return report,
            Err(query) => *query,
        };
        count += 1;
        if count > QUERIES_MAX {
            stopped.get_or_insert_with(|| format!("stopped after {QUERIES_MAX} queries"));
        }
        let fact = match stopped.clone() {
            Some(reason) => Fact::Unavailable(reason),
            None => read(session, &query).await.unwrap_or_else(|error| {
                let unanswered = matches!(&error, Error::Request(error) if error.status().is_none());
                if unanswered && !matches!(query, Query::Log { .. }) {
                    stopped = Some(chain(&error));
                }
                Fact::Unavailable(chain(&error))
            }),
        };
        facts.insert(query, fact);
    }
}

async fn read(session: &Session, query: &Query) -> Result<Fact, Error> {
    match query {
        Query::Get { resource, namespace, name } => {
            match session.client.api(&session.resource(resource).await?).within(namespace).get(name).await {
                Ok(object) => Ok(Fact::Objects(vec![object])),
                Err(error) if error.is_not_found() => Ok(Fact::Objects(Vec::new())),
                Err(error) => Err(error.into()),
            }
        }
        Query::List { resource, namespace, labels, fields } => {
            let api = session.client.api(&session.resource(resource).await?).within(namespace);
            let selection = Selection { labels: labels.clone(), fields: fields.clone() };
            let mut options = ListOptions { selection, limit: PAGE, ..ListOptions::default() };
            let mut objects = Vec::new();
            while objects.len() < OBJECTS_MAX {
                let page = api.list(&options).await?;
                objects.extend(page.items);
                if page.continued.is_empty() {
                    return Ok(Fact::Objects(objects));
                }
                options.continued = page.continued;
            }
            Ok(Fact::Unavailable(format!("more than {OBJECTS_MAX} {} match", api.resource().name)))
        }
        Query::Sample { resource, namespace } => {
            let api = session.client.api(&session.resource(resource).await?).within(namespace).metadata();
            Ok(Fact::Objects(api.list(&ListOptions { limit: 100, ..ListOptions::default() }).await?.items))
        }
        Query::Log { namespace, pod, container, previous } => {
            let path = Resource::namespaced("", "v1", "pods", "Pod").path(namespace, pod, "log");
            let container: String = form_urlencoded::byte_serialize(container.as_bytes()).collect();
            let query = format!("container={container}&previous={previous}&tailLines=5&limitBytes=4096");
            let body = session.client.get_raw(path, query, "*/*").await?;
            Ok(Fact::Lines(String::from_utf8_lossy(&body).lines().map(str::to_owned).collect()))
        }
        Query::Deletion { resource, namespace, name } => {
            let target = Target::new(session.resource(resource).await?, namespace, name);
            let page = crate::journal::of_object(session, &target, 50).await?;
            Ok(Fact::Lines(page.and_then(|page| deleter(&page.entries)).into_iter().collect()))
        }
        _ => Err(Error::Invalid(format!("cannot run the query {query:?}"))),
    }
}

/// The first request to delete the object counts: the kubelet or a finalizer's controller only completes it.
fn deleter(newest_first: &[Entry]) -> Option<String> {
    let last = newest_first.first().filter(|last| last.effect == Effect::Deleted)?;
    let asks =
        |each: &&Entry| each.uid == last.uid && (each.verb.starts_with("delete") || each.subresource == "eviction");
    let first = newest_first.iter().rfind(asks)?;
    // The request that a node completed may be among the missing entries.
    let follows_gap = |entry: &Entry| {
        entry.uid == last.uid && entry.previous != 0 && newest_first.iter().all(|each| each.revision != entry.previous)
    };
    if first.user.starts_with("system:node:") && newest_first.iter().any(follows_gap) {
        return None;
    }
    let how = if first.subresource == "eviction" { "through an eviction " } else { "" };
    Some(format!("{how}by {} at {}", entry::actor(first), entry::time(first.time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_blamed_for_a_request_that_is_missing() {
        let entries = serde_json::json!([
            {"revision": 3, "previous": 2, "verb": "delete", "effect": "deleted", "user": "system:node:a"},
            {"revision": 2, "previous": 1, "verb": "delete", "user": "alice"},
        ]);
        let entries: Vec<Entry> = serde_json::from_value(entries).unwrap();
        assert!(deleter(&entries).unwrap().starts_with("by alice"));
        assert_eq!(deleter(&entries[..1]), None);
    }
}
