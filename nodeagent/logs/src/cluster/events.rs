//! Writes each new or changed Event as a line of a component log.
//!
//! A server that takes over writes the existing Events again. Their IDs and times come from the Events, so the bulk API and Loki
//! recognize them.

use std::path::Path;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Change, Reflector};
use fairlead_client::rest::{self, Client, Selection};
use fairlead_client::typed::resource;
use fairlead_typed::core_v1::Event;
use fairlead_typed::{Instant, Kind as _};
use serde::{Deserialize, Serialize};

use super::RETRY_DELAY;
use crate::archive::EVENTS;
use crate::{ComponentLog, SECOND};

const MESSAGE_BYTES_MAX: usize = 16 << 10;
const FIELD_BYTES_MAX: usize = 512;
/// At most so many bytes are written between pauses, so that the file is not rotated faster than it is collected.
const BURST_BYTES: usize = 100 << 10;
const BURST_PAUSE: Duration = Duration::from_millis(100);
/// A client's time that is further outside the Event's life is not used: it would choose the index.
const CLOCK_SKEW_SECONDS: i64 = 3600;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EventRecord {
    pub(crate) id: String,
    pub(crate) time: i64,
    pub(crate) namespace: String,
    pub(crate) message: String,
    #[serde(rename = "event")]
    pub(crate) details: Details,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Details {
    r#type: String,
    reason: String,
    kind: String,
    name: String,
    source: String,
    count: i64,
}

fn line(object: &Object) -> String {
    let event = Event::from_ref(object);
    let cut = |text: &str, limit| text[..text.floor_char_boundary(limit)].to_owned();
    let field = |text: &str| cut(text, FIELD_BYTES_MAX);
    let created = event.meta().creation_timestamp().unwrap_or(Instant::ZERO);
    let latest =
        event.series().and_then(|series| series.last_observed_time()).or(event.last_timestamp()).or(event.event_time());
    let is_plausible = |time: &Instant| {
        (created.seconds - CLOCK_SKEW_SECONDS..crate::now() / SECOND + CLOCK_SKEW_SECONDS).contains(&time.seconds)
    };
    let time = latest.filter(is_plausible).unwrap_or(created);
    let source =
        Some(event.source().component()).filter(|name| !name.is_empty()).unwrap_or(event.reporting_component());
    let record = EventRecord {
        id: format!("{}.{}", event.uid(), event.meta().resource_version()),
        time: time.seconds.saturating_mul(SECOND).saturating_add(time.nanos.into()),
        namespace: event.namespace().to_owned(),
        message: cut(event.message(), MESSAGE_BYTES_MAX),
        details: Details {
            r#type: field(event.type_()),
            reason: field(event.reason()),
            kind: field(event.involved_object().kind()),
            name: field(event.involved_object().name()),
            source: field(source),
            count: event.series().map_or(event.count(), |series| series.count()).max(1),
        },
    };
    serde_json::json!(record).to_string()
}

/// Never returns.
pub(super) async fn record(admin: &Client, directory: &Path) {
    let mut reflector = Reflector::new(admin.api(&resource::<Event>()), Selection::default());
    let (mut log, mut burst) = (ComponentLog::new(directory, EVENTS), 0);
    loop {
        let events = match reflector.next().await {
            Change::Replaced(all) => all,
            Change::Event(rest::Event::Added(event) | rest::Event::Modified(event)) => vec![event],
            Change::Event(_) => continue,
        };
        for event in events {
            let line = line(&event);
            while !log.write(&line) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            burst += line.len();
            if burst >= BURST_BYTES {
                burst = 0;
                tokio::time::sleep(BURST_PAUSE).await;
            }
        }
    }
}
