//! A key's value and its revisions, also those from before it was deleted.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::pb::RangeRequest;
use fairlead_etcd_client::pb::watch_create_request::FilterType;
use fairlead_etcd_client::{Client, Error, Update, kv};
use maud::{Html, html};
use tokio::sync::Notify;

use super::value::{Style, Value};
use super::{breadcrumbs, describe_lease};
use crate::problem::Result;
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

const REVISIONS_MAX: usize = 10;

/// The revision that the page is about; 0 for the current one.
fn wanted(view: &View) -> i64 {
    view.get("revision").parse().unwrap_or(0).max(0)
}

/// The key's last deletion up to the page's revision. Only a watch tells it, which makes the store read its whole history, so that
/// starts once the key is found missing.
#[derive(Default)]
pub(super) struct Deletion {
    is_wanted: Notify,
    /// 0 until one is found.
    revision: AtomicI64,
}

impl Deletion {
    /// Never returns.
    pub(super) async fn follow(&self, view: &View, key: Bytes) {
        loop {
            self.is_wanted.notified().await;
            // The page reports a store that fails, and asks again.
            if self.watch(view, key.clone()).await.is_err() {
                tokio::time::sleep(REFRESH).await;
            }
        }
    }

    async fn watch(&self, view: &View, key: Bytes) -> Result<()> {
        let (client, _) = view.store()?.reachable().await?;
        let options = kv::watch_key(key).without(FilterType::Noput).without_leader();
        let mut watch = client.watch(options.clone().from(1));
        loop {
            match watch.next().await {
                Ok(Update::Events { events, .. }) => {
                    let deleted = events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
                    let last = deleted.filter(|at| wanted(view) == 0 || *at <= wanted(view)).max();
                    self.revision.fetch_max(last.unwrap_or(0), Ordering::Relaxed);
                }
                Ok(Update::Progress { .. }) => {}
                Err(Error::Compacted { compact_revision }) => {
                    watch = client.watch(options.clone().from(compact_revision));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Why the list of revisions ends.
enum End {
    Missing,
    Compacted,
    Created(i64),
    More(i64),
}

/// The revisions up to `revision`, the newest first, with one more than are shown.
async fn history(client: &Client, key: &Bytes, revision: i64) -> Result<(Vec<KeyValue>, End)> {
    let mut request = RangeRequest { serializable: true, revision, ..kv::key(key.clone()) };
    let mut found = Vec::new();
    loop {
        let stored = match client.range(request.clone()).await {
            Ok(mut response) => response.kvs.pop(),
            Err(Error::Refused { message, .. }) if message.contains("compacted") => return Ok((found, End::Compacted)),
            Err(error) => return Err(error.into()),
        };
        let Some(stored) = stored else { return Ok((found, End::Missing)) };
        let (revision, version) = (stored.mod_revision, stored.version);
        found.push(stored);
        if found.len() > REVISIONS_MAX {
            return Ok((found, End::More(revision)));
        } else if version == 1 {
            return Ok((found, End::Created(revision)));
        }
        request.revision = revision - 1;
    }
}

pub(super) async fn render(view: &View, client: &Client, key: Bytes, deletion: &Deletion) -> Result<Html> {
    let (mut found, mut end) = history(client, &key, wanted(view)).await?;
    let mut state = html! {};
    if matches!(end, End::Missing) {
        deletion.is_wanted.notify_one();
        let title = if wanted(view) == 0 { "The key does not exist" } else { "The key did not exist then" };
        state = match deletion.revision.load(Ordering::Relaxed) {
            0 => ui::notice(Tone::Soft, title, "So far, no deletion was found in the history that is not compacted."),
            deleted => {
                (found, end) = history(client, &key, deleted - 1).await?;
                ui::notice(
                    Tone::Warn,
                    title,
                    &format!("It was deleted at revision {deleted}. This is its earlier history."),
                )
            }
        };
    }
    let lease = match found.first().filter(|stored| stored.lease != 0) {
        Some(stored) => Some(describe_lease(client, stored.lease).await),
        None => None,
    };
    let at = |revision: i64| view.with(&[("revision", &revision.to_string())]);
    let end = html! {
        @match end {
            End::Missing => {},
            End::Compacted => "Earlier revisions have been compacted.",
            End::Created(revision) => {
                "The key was created at revision " (revision) ". " a href=(at(revision - 1)) { "Look for an earlier key of this name" }
            },
            End::More(revision) => { a.button href=(at(revision)) { "Earlier revisions" } },
        }
    };
    Ok(html! {
        @if wanted(view) != 0 {
            div.notice.warn {
                strong { "An earlier revision" } " " span { "This is the key as of revision " (wanted(view)) ". " }
                a href=(view.with(&[("revision", "")])) { "Show the current value" }
            }
        }
        (state)
        (columns(view, &key, &found, lease, end))
    })
}

fn columns(view: &View, key: &[u8], found: &[KeyValue], lease: Option<String>, end: Html) -> Html {
    let style = Style { reveals: view.has("reveal"), is_raw: view.has("raw") };
    let values: Vec<_> = found.iter().map(|stored| Value::new(stored, style)).collect();
    html! {
        div.columns.uneven {
            section.card {
                h2 {
                    (breadcrumbs(key, "key"))
                    span.tools {
                        @if values.iter().any(Value::is_object) { (ui::toggle(view, "raw", "Show as stored", "Show decoded")) }
                        @if values.iter().any(|value| value.is_secret) { (ui::reveal(view)) }
                    }
                }
                @if let Some(value) = values.first() { (value.show()) }
                @if let Some(lease) = lease { footer { "Lease " (lease) } }
            }
            div {
                @for (index, (stored, value)) in found.iter().zip(&values).take(REVISIONS_MAX).enumerate() {
                    details.card data-key=(stored.mod_revision) open[index == 0 && found.len() > 1] {
                        summary {
                            b { "Revision " (stored.mod_revision) } time {
                                "version " (stored.version) " · " (ui::bytes(stored.value.len() as f64))
                            }
                        }
                        @match values.get(index + 1) {
                            Some(older) => (value.diff_from(older)),
                            None => (value.show()),
                        }
                    }
                }
                p.soft { (end) }
            }
        }
    }
}
