//! Events, as a feed.

use fairlead_api::object::Object;
use fairlead_client::rest::{Event as Change, WatchOptions};
use fairlead_client::typed::resource;
use fairlead_explain::why;
use fairlead_inspect::Target;
use fairlead_typed::core_v1::Event;
use fairlead_typed::{Instant, Kind as _};
use maud::{Html, html};
use tokio::time::{sleep, timeout};

use crate::cluster::{by_fields, escape_field};
use crate::health::status_tone;
use crate::problem::Result;
use crate::ui;
use crate::view::{REFRESH, View};

const EVENTS_READ_MAX: u32 = 1000;
const EVENTS_SHOWN_MAX: usize = 20;
const NO_EVENTS: &str = "No recent Events.";

pub(crate) fn last_seen(object: &Object) -> Option<Instant> {
    why::last_seen(Event::from_ref(object))
}

pub(super) fn subject(event: &Event) -> Html {
    let about = event.involved_object();
    let group = about.api_version().split_once('/').map_or("", |(group, _)| group);
    ui::reference(about.kind(), group, about.namespace(), about.name())
}

pub(super) fn feed(events: &[Object], names_subjects: bool, otherwise: &str) -> Html {
    html! {
        @if events.is_empty() { (ui::empty(otherwise)) }
        ul.feed { @for event in events.iter().map(Event::from_ref) {
            @let count = event.series().map_or(event.count(), |series| series.count());
            li {
                div { @if names_subjects { (subject(event)) " " } (ui::pill(status_tone(event.type_()), event.reason())) }
                time { @if count > 1 { (count) "× · " } (ui::ago(last_seen(event))) }
                p { (ui::clip(event.message(), 500)) }
            }
        } }
    }
}

/// Keeps the region `events` current.
pub(super) async fn follow(view: &View, target: &Target) {
    loop {
        if let Some(events) = indexed(view, target).await {
            view.set("events", Ok(feed(&events, false, NO_EVENTS))).await;
        } else if let Err(problem) = list_and_watch(view, target).await {
            view.set("events", Err(problem)).await;
        }
        sleep(REFRESH).await;
    }
}

/// `None` without an index, or if an Event of it cannot be read.
async fn indexed(view: &View, target: &Target) -> Option<Vec<Object>> {
    let (cluster, mut reads) = (view.cluster().ok()?, Vec::new());
    for key in cluster.events.latest(target, EVENTS_SHOWN_MAX)? {
        let (namespace, name) = key.split_once('/')?;
        let event = Target::new(resource::<Event>(), namespace, name);
        reads.push(async move { cluster.get(&event).await });
    }
    let mut events = futures::future::try_join_all(reads).await.ok()?;
    events.sort_by_key(|event| std::cmp::Reverse(last_seen(event)));
    let is_own = |event: &Object| {
        let about = Event::from_ref(event).involved_object();
        about.kind() == &*target.resource.kind && about.name() == target.name
    };
    events.iter().all(is_own).then_some(events)
}

/// It watches, because each list makes the apiserver read all Events of the namespace. Returns `Ok` when a new list is needed.
async fn list_and_watch(view: &View, target: &Target) -> Result<()> {
    let name = escape_field(&target.name);
    let selection = by_fields(format!("involvedObject.kind={},involvedObject.name={name}", target.resource.kind));
    let (cluster, resource) = (view.cluster()?, resource::<Event>());
    let list = cluster.first(&resource, &target.namespace, selection.clone(), EVENTS_READ_MAX).await?;
    let options = WatchOptions { selection, after: list.resource_version, ..WatchOptions::default() };
    let (mut events, mut watch) = (list.items, cluster.api(&resource, &target.namespace).watch(&options).await);
    if watch.is_ok() {
        cluster.events.start(cluster.api(&resource, &target.namespace), &target.namespace);
    }
    events.reverse();
    loop {
        events.sort_by_cached_key(|event| std::cmp::Reverse(last_seen(event)));
        events.truncate(EVENTS_SHOWN_MAX);
        view.set("events", Ok(feed(&events, false, NO_EVENTS))).await;
        let Ok(watch) = &mut watch else { return Ok(()) };
        match timeout(REFRESH, watch.next()).await {
            Ok(Some(Ok(Change::Added(event) | Change::Modified(event)))) => {
                events.retain(|each| each.uid() != event.uid());
                events.insert(0, event);
            }
            Ok(Some(Ok(Change::Deleted(event)))) => events.retain(|each| each.uid() != event.uid()),
            Ok(Some(Ok(Change::Bookmark { .. }))) | Err(_) => {}
            Ok(Some(Err(_)) | None) => return Ok(()),
        }
    }
}
