//! Follows the current containers of a pod or a workload through `pods/log`, as any apiserver serves it.

use std::collections::BTreeSet;

use fairlead_api::object::Object;
use fairlead_client::typed::resource;
use fairlead_log_query::Query;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use maud::html;
use regex::bytes::Regex;
use tokio::sync::mpsc::Sender;

use super::line::{CHARACTERS_MAX, Line};
use crate::Cluster;
use crate::cluster::pods_of;
use crate::pages::object::Page;
use crate::problem::{Cause, Problem, Result};
use crate::ui::{self, Tone};
use crate::view::{self, REFRESH};

const CONTAINERS_MAX: usize = 30;
const LINE_BYTES_MAX: usize = 5 * CHARACTERS_MAX;

async fn list(page: &Page<'_>) -> Result<Vec<Object>> {
    let cluster = page.view.cluster()?;
    let object = cluster.get(page.target).await?;
    if object.kind.kind == "Pod" {
        return Ok(vec![object]);
    }
    let selection = pods_of(&object)
        .ok_or_else(|| Cause::NotFound.with("This object has no pods of its own; open one of its dependents."))?;
    Ok(cluster.first(&resource::<Pod>(), object.namespace(), selection, CONTAINERS_MAX as u32 + 1).await?.items)
}

/// The pod, name and id of each container that has started.
fn containers(pods: &[Object], wanted: &str) -> BTreeSet<(String, String, String)> {
    let mut found = BTreeSet::new();
    for pod in pods.iter().map(Pod::from_ref) {
        for each in pod.status().init_container_statuses().iter().chain(pod.status().container_statuses()) {
            if !each.container_id().is_empty() && (wanted.is_empty() || each.name() == wanted) {
                found.insert((pod.name().to_owned(), each.name().to_owned(), each.container_id().to_owned()));
            }
        }
    }
    found
}

/// Returns when a connection breaks.
pub(super) async fn read(page: &Page<'_>, query: &Query, lines: &Sender<Line>) -> Result<()> {
    let (_, pattern) = query.compile().map_err(|error| Cause::Invalid.with(error))?;
    let (cluster, mut pods) = (page.view.cluster()?, list(page).await?);
    let (mut followed, mut streams) = (BTreeSet::new(), FuturesUnordered::new());
    super::begin(page.view).await;
    loop {
        let current = containers(&pods, &query.container);
        followed.retain(|each| current.contains(each));
        for each in &current {
            if followed.len() < CONTAINERS_MAX && followed.insert(each.clone()) {
                streams.push(follow(cluster, query, each.0.clone(), each.1.clone(), pattern.as_ref(), lines));
            }
        }
        let limit = ui::notice(Tone::Warn, "Incomplete", &format!("Only {CONTAINERS_MAX} containers are followed."));
        page.view.set("source", Ok(html! { @if current.len() > CONTAINERS_MAX { (limit) } })).await;
        let mut listing = Box::pin(async {
            tokio::time::sleep(REFRESH).await;
            list(page).await
        });
        pods = loop {
            tokio::select! {
                listed = &mut listing => break listed?,
                Some(ended) = streams.next() => ended?,
            }
        };
    }
}

async fn follow(
    cluster: &Cluster,
    query: &Query,
    pod: String,
    container: String,
    pattern: Option<&Regex>,
    lines: &Sender<Line>,
) -> Result<()> {
    let (path, tail) =
        (resource::<Pod>().path(&query.namespace, &pod, "log"), query.tail.unwrap_or_default().to_string());
    let parameters =
        view::query(&[("container", &container), ("follow", "true"), ("timestamps", "true"), ("tailLines", &tail)]);
    let mut is_reported = false;
    // One node that is down must not hide the other pods' lines.
    let mut chunks = loop {
        match cluster.session.client.stream_raw(path.clone(), parameters.clone(), "*/*").await.map_err(Problem::from) {
            Ok(chunks) => break chunks,
            Err(problem) if problem.cause == Cause::Forbidden => return Err(problem),
            Err(problem) => {
                if !std::mem::replace(&mut is_reported, true) {
                    Line::note(&format!("{pod}/{container}: {}", problem.message)).send(lines).await;
                }
                if problem.cause != Cause::Unavailable {
                    return Ok(());
                }
                tokio::time::sleep(REFRESH).await;
            }
        }
    };
    let (mut pending, mut has_ended) = (Vec::new(), false);
    while !has_ended {
        let chunk = chunks.next().await?;
        has_ended = chunk.is_none();
        let parts: Vec<_> = chunk.as_deref().unwrap_or(b"\n").split_inclusive(|byte| *byte == b'\n').collect();
        for part in parts {
            pending.extend(part.iter().take(LINE_BYTES_MAX - pending.len()));
            if part.ends_with(b"\n") {
                if let Some((time, text)) = String::from_utf8_lossy(&pending).trim_end_matches('\n').split_once(' ')
                    && pattern.is_none_or(|pattern| pattern.is_match(text.as_bytes()))
                {
                    Line::new(time, &pod, &container, text).send(lines).await;
                }
                pending.clear();
            }
        }
    }
    Ok(())
}
