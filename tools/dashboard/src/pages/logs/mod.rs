//! The log tab of a pod or a workload. It reads what the nodes retain, or `pods/log` where the cluster has no retention.

mod line;
mod pods;

use std::time::Duration;

use fairlead_log_query::{Error, Item, Query};
use line::Line;
use maud::{Html, html};
use tokio::sync::mpsc;

use super::object::Page;
use crate::cluster::pods_of;
use crate::problem::{Cause, Result};
use crate::ui;
use crate::view::{Event, REFRESH, View};

const TAILS: [usize; 3] = [200, 1000, 5000];
/// A source waits while so many lines are unsent.
const LINES_QUEUED_MAX: usize = 500;
/// Lines that arrive within this time are sorted, and sent together.
const BATCH_WINDOW: Duration = Duration::from_millis(100);

fn layout(view: &View, tail: usize) -> Html {
    html! {
        div.tools.above {
            form data-filter {
                (ui::field(view, "grep", "Search: text or regex")) (ui::field(view, "container", "Container; default: all"))
                select name="tail" aria-label="Lines" {
                    @for each in TAILS { option value=(each) selected[each == tail] { "Last " (each) " lines" } }
                }
            }
            (ui::toggle(view, "raw", "Raw JSON", "Readable JSON"))
            (ui::toggle(view, "current", "Current containers only", "Earlier containers too"))
        }
        (ui::region("source"))
        div.card.log.follow tabindex="0" role="log" aria-live="off" { (ui::region("lines")) }
    }
}

pub(super) async fn show(page: &Page<'_>) -> Result<()> {
    let (view, mut query) = (page.view, Query::new(&page.target.namespace));
    let tail = view.get("tail").parse().unwrap_or(TAILS[0]).min(TAILS[2]);
    (query.container, query.tail, query.follow) = (view.get("container").to_owned(), Some(tail), true);
    if view.has("grep") {
        let is_regex = regex::Regex::new(view.get("grep")).is_ok();
        query.grep =
            format!("(?i){}", if is_regex { view.get("grep").to_owned() } else { regex::escape(view.get("grep")) });
    }
    page.layout(layout(view, tail)).await;
    loop {
        let (sender, lines) = mpsc::channel(LINES_QUEUED_MAX);
        let (result, ()) = tokio::join!(read(page, query.clone(), sender), forward(page, &query, lines));
        view.set("source", result.map(|()| html! {})).await;
        tokio::time::sleep(REFRESH).await;
    }
}

/// Clears the lines of an earlier connection, which the new one sends again.
async fn begin(view: &View) {
    view.set("source", Ok(html! {})).await;
    view.send(&Event::Set { id: "lines", html: "" }).await;
}

async fn read(page: &Page<'_>, mut query: Query, lines: mpsc::Sender<Line>) -> Result<()> {
    let (cluster, target) = (page.view.cluster()?, page.target);
    match &*target.resource.kind {
        "Pod" => query.pod.clone_from(&target.name),
        "Service" => {
            let selection = pods_of(&cluster.get(target).await?);
            query.selector = selection.ok_or_else(|| Cause::NotFound.with("This Service selects no pods."))?.labels;
        }
        kind => query.owner = format!("{kind}/{}", target.name),
    }
    let retained = match page.view.has("current") {
        true => Err(Error::Unsupported),
        false => fairlead_log_query::read(&cluster.session.client, &query).await,
    };
    let mut logs = match retained {
        Ok(logs) => logs,
        Err(Error::Unsupported) => return pods::read(page, &query, &lines).await,
        Err(Error::Request(error)) => return Err(error.into()),
        Err(error) => return Err(Cause::Invalid.with(error)),
    };
    begin(page.view).await;
    while let Some(item) = logs.next().await {
        let line = match item {
            Item::Line(line) => Line::new(&line.timestamp(), &line.pod, &line.container, &line.text),
            Item::Warning { node, message } => Line::note(&format!("Node {node}: {message}")),
            _ => continue,
        };
        line.send(&lines).await;
    }
    Ok(())
}

async fn forward(page: &Page<'_>, query: &Query, mut lines: mpsc::Receiver<Line>) {
    let pattern = query.compile().ok().and_then(|(_, pattern)| pattern);
    while let Some(first) = lines.recv().await {
        tokio::time::sleep(BATCH_WINDOW).await;
        let mut batch = vec![first];
        batch.extend(std::iter::from_fn(|| lines.try_recv().ok()).take(LINES_QUEUED_MAX));
        batch.sort_by(|a, b| a.time.cmp(&b.time));
        let html =
            html! { @for line in batch { (line.render(&page.target.name, pattern.as_ref(), page.view.has("raw"))) } };
        page.view.send(&Event::Append { id: "lines", html: &html.into_string() }).await;
    }
}
