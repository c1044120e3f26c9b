//! Events, as a feed.

use fairlead_api::object::Object;
use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_typed::core_v1::Event;
use fairlead_typed::{Instant, Kind as _};
use maud::{Markup, html};

use crate::cluster::by_fields;
use crate::health::status_tone;
use crate::problem::Result;
use crate::{Cluster, ui};

const EVENTS_READ_MAX: u32 = 1000;
const EVENTS_SHOWN_MAX: usize = 20;

pub(crate) fn last_seen(object: &Object) -> Option<Instant> {
    let event = Event::from_ref(object);
    let repeated = event.series().and_then(|series| series.last_observed_time());
    repeated.or(event.last_timestamp()).or(event.event_time()).or(object.creation_timestamp())
}

pub(super) fn subject(event: &Event) -> Markup {
    let about = event.involved_object();
    let group = about.api_version().split_once('/').map_or("", |(group, _)| group);
    html! {
        span.kind { (about.kind()) } " " a href=(ui::url(about.kind(), group, about.namespace(), about.name())) { (about.name()) }
    }
}

pub(super) fn feed(events: &[Object], names_subjects: bool, otherwise: &str) -> Markup {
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

pub(super) async fn of(cluster: &Cluster, target: &Target) -> Result<Markup> {
    let name = target.name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    let selection = by_fields(format!("involvedObject.kind={},involvedObject.name={name}", target.resource.kind));
    let mut events = cluster.first(&resource::<Event>(), &target.namespace, selection, EVENTS_READ_MAX).await?.items;
    events.sort_by_cached_key(last_seen);
    events.reverse();
    events.truncate(EVENTS_SHOWN_MAX);
    Ok(feed(&events, false, "No recent Events."))
}
