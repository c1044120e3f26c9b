//! The store's keys as directories, and a key's revisions. All ranges are serializable, so they need no quorum.

mod directory;
mod escape;
mod revisions;
pub(crate) mod value;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use fairlead_etcd_client::Client;
use maud::{Html, html};

use crate::problem::{Cause, Result, within};
use crate::store::Role;
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View, query};
use directory::Leases;
use revisions::Deletion;

/// Only a leader knows how long a lease has left.
const TTL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn show(view: &View) -> Result<()> {
    let key = parameter(view, "key");
    let tools = html! { @if key.is_empty() { form data-filter { (ui::field(view, "prefix", "Key prefix")) } } };
    view.layout(html! { (ui::heading("Keys", "The store's keys and their revisions", tools)) (ui::region("keys")) })
        .await;
    let (leases, deletion) = (Leases::default(), Deletion::default());
    tokio::join!(view.live("keys", REFRESH, || render(view, &leases, &deletion)), deletion.follow(view, key));
    Ok(())
}

/// Bytes that are not UTF-8 are in the parameter `NAME64`.
fn parameter(view: &View, name: &str) -> Bytes {
    let binary = || URL_SAFE_NO_PAD.decode(view.get(&format!("{name}64"))).unwrap_or_default();
    view.find(name).map_or_else(binary, Vec::from).into()
}

fn encode(name: &str, key: &[u8]) -> String {
    str::from_utf8(key)
        .map_or_else(|_| format!("{name}64={}", URL_SAFE_NO_PAD.encode(key)), |text| query(&[(name, text)]))
}

fn link(name: &str, key: &[u8], start: usize) -> Html {
    html! { a href={ "/keys?" (encode(name, key)) } { (ui::clip(&escape::name(&key[start..]), 300)) } }
}

fn breadcrumbs(path: &[u8], last: &str) -> Html {
    let ends: Vec<_> =
        (0..=path.len()).filter(|end| *end == 0 || *end == path.len() || (*end > 1 && path[end - 1] == b'/')).collect();
    html! {
        span.crumbs { a href="/keys" { "All keys" } @for part in ends.windows(2) {
            (link(if part[1] == path.len() { last } else { "prefix" }, &path[..part[1]], part[0]))
        } }
    }
}

/// A lease's ID as etcdctl prints it, and its time to live.
async fn describe_lease(client: &Client, id: i64) -> String {
    match within(TTL_TIMEOUT, "the leader", client.lease_time_to_live(id, false)).await {
        Ok(lease) if lease.ttl >= 0 => format!("{id:016x}, {} of {} s left", lease.ttl, lease.granted_ttl),
        Ok(_) => format!("{id:016x}, expired"),
        Err(_) => format!("{id:016x}, TTL not known"),
    }
}

async fn render(view: &View, leases: &Leases, deletion: &Deletion) -> Result<Html> {
    let ((client, state), key) = (view.store()?.reachable().await?, parameter(view, "key"));
    let content = match key.is_empty() {
        true => directory::render(view, &client, leases).await,
        false => revisions::render(view, &client, key, deletion).await,
    };
    let content = content.map_err(|problem| match problem.cause {
        Cause::Forbidden => {
            Cause::Forbidden.with("Your roles do not cover all of these keys. Enter a key prefix that you may read.")
        }
        _ => problem,
    })?;
    Ok(html! {
        @if state.is_some_and(|state| state.role == Role::Leaderless) { (ui::notice(Tone::Warn, "No leader", "This is one member's copy, which may be behind.")) }
        (content)
    })
}
