//! A live list of any kind. A watch only signals that the page must be read again.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::rest::{Resource, Selection, WatchOptions};
use maud::{Html, html};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::problem::Result;
use crate::sorted::{self, CHUNK_ROWS, Preview};
use crate::table::{Column, PAGE_ROWS, SKIP_MAX, Source, Table};
use crate::ui::{self, Tone};
use crate::usage::{self, ByPod};
use crate::view::{REFRESH, View, rest};

const REFRESH_MIN: Duration = Duration::from_millis(250);
/// Ages advance without any change.
const REFRESH_MAX: Duration = Duration::from_secs(4);
/// Longer text may wrap.
const CELL_BYTES_ON_ONE_LINE: usize = 48;

pub(super) async fn show(view: &View, resource: &Resource) -> Result<()> {
    let namespace = if resource.namespaced { view.namespace().await? } else { "" };
    let scope = if resource.namespaced { super::scope_name(namespace) } else { "Cluster-wide".to_owned() };
    let tools = html! {
        form data-filter { (ui::field(view, "q", "Filter by any text")) (ui::field(view, "labels", "Labels, such as app=web")) }
        (ui::toggle(view, "wide", "More columns", "Fewer columns"))
    };
    let heading = ui::heading(&ui::plural(resource), &format!("{scope} · {}", resource.group_version), tools);
    view.layout(html! { (heading) (ui::card("", ui::region("list"))) }).await;
    let selection = Selection { labels: view.get("labels").to_owned(), fields: view.get("fields").to_owned() };
    follow(view, &Source { cluster: view.cluster()?, resource, namespace, selection }).await
}

/// Keeps the region `list` current.
pub(super) async fn follow(view: &View, source: &Source<'_>) -> ! {
    let (sender, receiver) = watch::channel(ByPod::new());
    let sample = async {
        if usage::applies_to(source) {
            usage::follow(source, &sender).await;
        }
    };
    match futures::future::join(follow_rows(view, source, receiver), sample).await.0 {}
}

async fn follow_rows(view: &View, source: &Source<'_>, mut used: watch::Receiver<ByPod>) -> Infallible {
    let skip = view.get("skip").parse::<u32>().unwrap_or(0) as usize;
    let sort = view.find("sort").unwrap_or(if source.resource.kind == "Event" { "Last Seen" } else { "" });
    let mut preview: Option<Preview<'_>> =
        Some(Box::new(move |table| Box::pin(view.set("list", Ok(render(view, source, &table, sort, None))))));
    let is_by_usage = usage::applies_to(source) && usage::COLUMNS.contains(&sort.trim_start_matches('-'));
    loop {
        let started = Instant::now();
        used.mark_unchanged();
        let order = is_by_usage.then(|| used.borrow().clone());
        let mut table = match view.has("q") || !sort.is_empty() {
            true => sorted::page(source, view.get("q"), sort, skip, order.as_ref(), preview.take()).await,
            false => source.page(view.get("after"), skip).await,
        };
        if let (Ok(table), true) = (&mut table, usage::applies_to(source)) {
            usage::add_columns(table, &used.borrow());
        }
        let version = table.as_ref().ok().map(|table| table.metadata.resource_version.clone());
        let pause = if table.is_ok() { rest(started, REFRESH_MIN) } else { REFRESH };
        view.set("list", table.map(|table| render(view, source, &table, sort, Some(skip)))).await;
        sleep(pause).await;
        if let Some(after) = version {
            tokio::select! {
                _ = timeout(REFRESH_MAX, changed(source, after)) => {}
                _ = used.changed() => {}
            }
        }
    }
}

/// Waits for ever if there can be no watch.
async fn changed(source: &Source<'_>, after: String) {
    if after.is_empty() {
        return std::future::pending().await;
    }
    let options = WatchOptions { selection: source.selection.clone(), after, ..WatchOptions::default() };
    match source.cluster.api(source.resource, source.namespace).metadata().watch(&options).await {
        Ok(mut events) => drop(events.next().await),
        Err(_) => std::future::pending().await,
    }
}

fn header(view: &View, name: &str, sort: &str) -> Html {
    let (order, next) = match sort.strip_prefix('-') {
        None if sort == name => (Some("ascending"), format!("-{name}")),
        reversed => (reversed.filter(|column| *column == name).map(|_| "descending"), name.to_owned()),
    };
    html! { th aria-sort=[order] { a href=(view.with(&[("sort", &next), ("after", ""), ("skip", "")])) { (name) } } }
}

/// `skip` is `None` for a preview, whose position in the whole list is unknown.
fn render(view: &View, source: &Source<'_>, table: &Table, sort: &str, skip: Option<usize>) -> Html {
    let (is_whole, skip) = (skip.is_some(), skip.unwrap_or(0));
    let (resource, rows, position) = (source.resource, table.rows(), &table.metadata);
    let is_shown = |column: &Column| column.priority == 0 || view.has("wide") || column.name == "Node";
    let columns: Vec<_> = table.columns().iter().enumerate().filter(|(_, column)| is_shown(column)).collect();
    let linked = columns
        .iter()
        .find(|(_, column)| matches!(column.name.as_str(), "Name" | "Reason"))
        .map_or(0, |(index, _)| *index);
    let has_namespaces = resource.namespaced && source.namespace.is_empty();
    let has_next = !position.next.is_empty() || (position.remaining_item_count > Some(0) && skip < SKIP_MAX);
    let (end, remaining) = (skip + rows.len(), position.remaining_item_count.or((!has_next).then_some(0)));
    let is_filtered = view.has("q") || view.has("labels") || view.has("fields");
    html! {
        @if !is_whole { (ui::notice(Tone::Warn, "Still reading", &format!("This covers only the first {CHUNK_ROWS} {}.", ui::plural(resource)))) }
        @if is_whole && rows.is_empty() && (skip > 0 || has_next) {
            (ui::empty("This page of the list is empty now."))
        } @else if is_whole && rows.is_empty() {
            (ui::empty(&format!("No {} {}.", ui::plural(resource), if is_filtered { "match" } else { "here" })))
        } @else {
            div.wide { table.list {
                thead { tr {
                    @if has_namespaces { (header(view, "Namespace", sort)) }
                    @for (_, column) in &columns { (header(view, &column.name, sort)) }
                } }
                tbody { @for row in rows {
                    tr data-key={ (row.namespace()) "/" (row.name()) } {
                        @if has_namespaces { td.soft { (row.namespace()) } }
                        @for &(index, column) in &columns {
                            @if index == linked {
                                @let url = ui::url(&resource.name, &resource.group_version.group, row.namespace(), row.name());
                                td { a href=(url) { (ui::clip(&row.text(index), 253)) } }
                            } @else {
                                td class=[(row.text(index).len() > CELL_BYTES_ON_ONE_LINE).then_some("text")] { (row.cell(index, column)) }
                            }
                        }
                    }
                } }
            } }
        }
        @if is_whole && (end > 0 || has_next) {
            footer {
                span { @if !rows.is_empty() { (skip + 1) "–" (end) @if let Some(remaining) = remaining { " of " (end + remaining) } } }
                @if skip > 0 { a.button href=(view.with(&[("after", ""), ("skip", "")])) { "First page" } }
                @if has_next {
                    a.button href=(view.with(&[("after", &position.next), ("skip", &end.to_string())])) { "Next " (PAGE_ROWS) }
                }
            }
        }
    }
}
