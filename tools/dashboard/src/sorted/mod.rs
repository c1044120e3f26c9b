//! Sorted and text-filtered lists. The API can do neither, so the whole list is read in chunks, and only its first rows are kept.
//!
//! A sorted list of several chunks is read once. A watch then keeps those rows current for all tabs, so that neither the time nor
//! the memory of a page depends on the list's length. When the watch ends, for any reason, the rows are discarded.

mod window;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use fairlead_client::rest::Chunks;
use fairlead_task::BoxFuture;
use futures::{StreamExt as _, stream};
use serde::Deserialize;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{APISERVER, READ_TIMEOUT, by_fields, escape_field};
use crate::problem::{Result, within};
use crate::table::{ACCEPT, PAGE_ROWS, Row, SKIP_MAX, Source, Table};
use crate::{lock, usage};
use window::{Change, Window};

pub(crate) const CHUNK_ROWS: usize = 500;
/// Rows behind the page, which move up when others leave it.
const SPARE_ROWS: usize = 400;
/// Orders that stay watched; the least recently shown is dropped.
const WATCHED_MAX: usize = 8;
const EVENT_BYTES_MAX: usize = 8 << 20;
/// A shown row is read again after this if it has an age besides that of the object.
const AGES_REFRESH: Duration = Duration::from_secs(4);
const ROWS_AT_ONCE: usize = 8;

struct Watched {
    key: String,
    /// The task owns it.
    window: Weak<Mutex<Window>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
pub(crate) struct SortedLists(Mutex<VecDeque<Watched>>);

impl SortedLists {
    fn find(&self, key: &str) -> Option<Arc<Mutex<Window>>> {
        let mut all = lock(&self.0);
        let found = all.iter().position(|each| each.key == key).and_then(|at| all.remove(at))?;
        let window = found.window.upgrade()?;
        all.push_front(found);
        Some(window)
    }

    fn watch(&self, key: String, window: Window, events: Chunks) {
        let (owned, mut all) = (Arc::new(Mutex::new(window)), lock(&self.0));
        let window = Arc::downgrade(&owned);
        all.retain(|each| each.key != key);
        all.push_front(Watched {
            key,
            window,
            _task: AbortOnDropHandle::new(fairlead_task::spawn(apply(events, owned))),
        });
        all.truncate(WATCHED_MAX);
    }
}

async fn apply(mut events: Chunks, window: Arc<Mutex<Window>>) {
    #[derive(Deserialize)]
    struct Event {
        r#type: Change,
        object: Table,
    }
    let mut line = Vec::new();
    while line.len() <= EVENT_BYTES_MAX
        && let Ok(Some(chunk)) = events.next().await
    {
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                match serde_json::from_slice::<Event>(&std::mem::take(&mut line)) {
                    Ok(event) if event.r#type == Change::Bookmark || event.object.rows().len() == 1 => {
                        lock(&window).apply(event.r#type, event.object, Instant::now());
                    }
                    // An error, such as a compaction; or a server that sends no Tables.
                    _ => return,
                }
            }
        }
    }
}

/// By a list, which needs no further right.
async fn read_again(source: &Source<'_>, row: Row) -> Result<Table> {
    let selection = by_fields(format!("metadata.name={}", escape_field(row.name())));
    Source { namespace: row.namespace(), selection, ..*source }.chunk(PAGE_ROWS, "").await
}

async fn watched_page(source: &Source<'_>, key: &str, skip: usize) -> Result<Option<Table>> {
    let find = || source.cluster.sorted.find(key);
    let Some(outdated) = find().map(|window| lock(&window).outdated(skip, AGES_REFRESH, Instant::now())) else {
        return Ok(None);
    };
    // A watch reveals neither a server that hangs nor a right that was revoked.
    source.chunk(1, "").await?;
    let reads: Vec<_> = outdated.into_iter().map(|row| read_again(source, row)).collect();
    let (mut reads, mut renewed) = (stream::iter(reads).buffer_unordered(ROWS_AT_ONCE), Vec::new());
    while let Some(table) = reads.next().await {
        renewed.extend(table?.rows.unwrap_or_default());
    }
    let Some(window) = find() else { return Ok(None) };
    let mut window = lock(&window);
    renewed.into_iter().for_each(|row| window.renew(row, Instant::now()));
    let mut page = window.page(skip);
    let columns = page.column_definitions.as_deref().unwrap_or_default();
    page.rows.iter_mut().flatten().for_each(|row| row.update_age(columns));
    Ok(window.covers(skip).then_some(page))
}

/// Shows a page that covers only the first chunk of its list.
pub(crate) type Preview<'a> = Box<dyn FnOnce(Table) -> BoxFuture<'a, ()> + Send + 'a>;

/// A page of the rows that contain every word of `filter`, ordered by the column `sort`, or in reverse by `-sort`.
/// `usage` is for an order by one of its columns.
pub(crate) async fn page(
    source: &Source<'_>,
    filter: &str,
    sort: &str,
    skip: usize,
    usage: Option<&usage::ByPod>,
    mut preview: Option<Preview<'_>>,
) -> Result<Table> {
    let filter = filter.to_lowercase();
    let words: Vec<_> = filter.split_whitespace().collect();
    // Counting matches under changes would need all of them; and running Jobs overtake finished ones without any event.
    let can_watch = words.is_empty() && usage.is_none() && sort.trim_start_matches('-') != "Duration";
    let key = format!("{}?{}", source.path(), source.query(&[("sort", sort)]));
    if can_watch && let Some(page) = watched_page(source, &key, skip).await? {
        return Ok(page);
    }
    let mut window = Window::new(sort, skip.min(SKIP_MAX) + PAGE_ROWS + SPARE_ROWS, Instant::now());
    let (mut token, mut is_long) = (String::new(), false);
    loop {
        let mut table = source.chunk(CHUNK_ROWS, &token).await?;
        token = std::mem::take(&mut table.metadata.next);
        table.rows.get_or_insert_default().retain(|row| words.is_empty() || row.contains(&words));
        if let Some(usage) = usage {
            usage::add_columns(&mut table, usage);
        }
        window.apply(Change::Added, table, Instant::now());
        if token.is_empty() {
            break;
        }
        is_long = true;
        if let Some(preview) = preview.take() {
            preview(window.page(skip)).await;
        }
    }
    let page = window.page(skip);
    let version = page.metadata.resource_version.as_str();
    if can_watch && is_long && !version.is_empty() {
        let query = source.query(&[("watch", "true"), ("allowWatchBookmarks", "true"), ("resourceVersion", version)]);
        let request = source.cluster.session.client.stream_raw(source.path(), query, ACCEPT);
        // The user may be allowed to list, but not to watch.
        if let Ok(events) = within(READ_TIMEOUT, APISERVER, request).await {
            source.cluster.sorted.watch(key, window, events);
        }
    }
    Ok(page)
}
