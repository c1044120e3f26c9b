//! Runs the rules of `why` against a cluster: reads what they ask for until they have a report.

use fairlead_client::rest::{ListOptions, Resource, Selection};
use fairlead_errors::chain;
use fairlead_explain::why::{Connection, Fact, Facts, Query, Report, Survey, Upgrade, Verdict};

use fairlead_explain::entry;
use fairlead_journal::{Effect, Entry};
use fairlead_typed::authorization_v1::{ResourceAttributes, SubjectAccessReview};
use fairlead_typed::core_v1::{Namespace, Node};

use crate::{Error, Session, Target, journal};

/// The most queries for one report.
const QUERIES_MAX: usize = 200;
const SURVEY_QUERIES_MAX: usize = 2000;
/// The most objects in one list.
const OBJECTS_MAX: usize = 10_000;
const LOG_BYTES_MAX: usize = 256 << 10;
const PAGE: u32 = 500;
const NODE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Explains the state of an object, or its absence. For a namespace, that includes its objects.
///
/// # Errors
/// If the object itself cannot be read. Other failed reads become the report's notes.
#[fairlead_task::compiled_once]
pub async fn object(session: &Session, target: &Target) -> Result<Report, Error> {
    let Target { resource, namespace, name } = target;
    let is_namespace = resource.gvk() == Namespace::default().kind;
    match session.client.api(resource).within(namespace).get(name).await {
        Ok(object) => match crate::federation::explain(session, &object).await {
            Some(report) => Ok(report),
            None if is_namespace && object.deletion_timestamp().is_none() => Ok(survey(session, name).await),
            None => Ok(run(session, QUERIES_MAX, &mut |facts| facts.explain(&object)).await),
        },
        // A namespace's users need not have the right to read the Namespace itself.
        Err(error) if is_namespace && error.status().is_some_and(|status| status.code == 403) => {
            Ok(survey(session, name).await)
        }
        Err(error) if error.is_not_found() => {
            Ok(run(session, QUERIES_MAX, &mut |facts| facts.explain_absence(&resource.gvk(), namespace, name)).await)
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
    Ok(run(session, QUERIES_MAX, &mut |facts| facts.explain_connection(fairlead_typed::Kind::from_ref(&pod), to)).await)
}

/// Explains all objects of a namespace, or of the cluster if `namespace` is empty. Failed reads become the report's notes.
#[fairlead_task::compiled_once]
pub async fn survey(session: &Session, namespace: &str) -> Report {
    let kinds = session.kinds().await.unwrap_or_default();
    if kinds.iter().any(|kind| kind.resource.group_version.group == fairlead_federation_api::GROUP) {
        let summary = "a federation's hub runs no pods: name one object, or run why in a member";
        return Report::new(Verdict::Unknown, "Unknown", summary.to_owned());
    }
    let mut survey = Survey::new(namespace);
    run(session, SURVEY_QUERIES_MAX, &mut |facts| survey.advance(facts)).await
}

/// Lists the objects of the cluster that an upgrade to this release affects. Failed reads become the report's notes.
#[fairlead_task::compiled_once]
pub async fn upgrade(session: &Session, upgrade: Upgrade) -> Report {
    run(session, SURVEY_QUERIES_MAX, &mut |facts| upgrade.check(facts)).await
}

type Rules<'a> = &'a mut (dyn FnMut(&mut Facts) -> Result<Report, Box<Query>> + Send);

async fn run(session: &Session, queries_max: usize, rules: Rules<'_>) -> Report {
    let mut facts = Facts::new(fairlead_client::clock::now(), &session.kubectl);
    // Once it is set, no further request is sent.
    let mut stopped = None;
    let mut count = 0;
    loop {
        let query = match rules(&mut facts) {
            Ok(report) => return report,
            Err(query) => *query,
        };
        count += 1;
        if count > queries_max {
            stopped.get_or_insert_with(|| format!("stopped after {queries_max} queries"));
        }
        let fact = match stopped.clone() {
            Some(reason) => Fact::Unavailable(reason),
            None => read(session, &query).await.unwrap_or_else(|error| {
                let unanswered = matches!(&error, Error::Request(error) if error.status().is_none());
                if unanswered && !matches!(query, Query::Log { .. } | Query::RecentLog { .. }) {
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
            log(session, namespace, pod, container, &format!("previous={previous}&tailLines=200")).await
        }
        Query::RecentLog { namespace, pod, container } => {
            log(session, namespace, pod, container, "sinceSeconds=60&tailLines=20").await
        }
        Query::Deletion { resource, namespace, name } => {
            let target = Target::new(session.resource(resource).await?, namespace, name);
            let mut query = journal::query_for(&target);
            query.limit = 50;
            let page = journal::read(session, &query).await?;
            Ok(Fact::Lines(page.and_then(|page| deleter(&page.entries)).into_iter().collect()))
        }
        Query::UnreachableNodes { node } => Ok(unreachable_nodes(session, node).await),
        Query::NodeConnection { node } => {
            Ok(Fact::Lines(connection_failure(session, node).await.into_iter().collect()))
        }
        Query::Access { user, groups, verb, group, resource, namespace, name } => {
            let attributes = ResourceAttributes::default().with_verb(verb).with_group(group).with_resource(resource);
            let mut review = SubjectAccessReview::default();
            review.spec_mut().set_user(user);
            review.spec_mut().set_groups(groups.iter().map(String::as_str));
            review.spec_mut().set_resource_attributes(attributes.with_namespace(namespace).with_name(name));
            let review = fairlead_client::typed::Api::new(&session.client).create(&review).await?;
            Ok(Fact::Lines(
                review.status().allowed().then(|| review.status().reason().to_owned()).into_iter().collect(),
            ))
        }
    }
}

/// Any other error, such as a missing right, says nothing about the connection.
async fn connection_failure(session: &Session, node: &str) -> Option<String> {
    let path = fairlead_client::typed::resource::<Node>().path("", node, "proxy") + "/healthz";
    match tokio::time::timeout(NODE_TIMEOUT, session.client.get_raw(path, String::new(), "*/*")).await {
        Ok(result) => Some(chain(&result.err()?)).filter(|cause| cause.contains("error trying to reach service")),
        Err(_) => Some(format!("no response within {} s", NODE_TIMEOUT.as_secs())),
    }
}

/// A node that does not respond ends no report.
async fn unreachable_nodes(session: &Session, node: &str) -> Fact {
    let api = session.client.api(&fairlead_client::typed::resource::<Node>()).subresource("proxy/network");
    let failed = |cause: String| Fact::Unavailable(format!("which nodes node/{node} reaches: {cause}"));
    let response = match tokio::time::timeout(NODE_TIMEOUT, api.get(node)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if error.status().is_some_and(|status| status.code == 404) => return Fact::Objects(Vec::new()),
        Ok(Err(error)) => return failed(chain(&error)),
        Err(_) => return failed("it does not respond".to_owned()),
    };
    let mut json = Vec::new();
    response.fields.get("status").into_iter().for_each(|status| fairlead_api::json::encode_value(&mut json, status));
    let status: serde_json::Value = serde_json::from_slice(&json).unwrap_or_default();
    let peers = status["peers"].as_array().into_iter().flatten();
    let lost = peers.filter(|peer| peer["state"].as_str().is_some_and(|state| state.starts_with("unreachable")));
    Fact::Lines(lost.filter_map(|peer| Some(peer["name"].as_str()?.to_owned())).collect())
}

async fn log(session: &Session, namespace: &str, pod: &str, container: &str, range: &str) -> Result<Fact, Error> {
    let path = Resource::namespaced("", "v1", "pods", "Pod").path(namespace, pod, "log");
    let container: String = form_urlencoded::byte_serialize(container.as_bytes()).collect();
    let body = session
        .client
        .get_raw(path, format!("container={container}&{range}&limitBytes={LOG_BYTES_MAX}"), "*/*")
        .await?;
    Ok(Fact::Lines(String::from_utf8_lossy(&body).lines().map(str::to_owned).collect()))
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
