//! Watches one Lease. What it reports only makes a candidate or a leader look sooner; neither decides by it.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_errors::chain;
use tokio::time::{Instant, sleep};

use super::Election;
use super::record::Record;
use super::takeover::TERM_PARAMETER;
use crate::rest::{Api, Error, Event, FENCED_MEDIA_TYPE, Selection, WatchOptions};

/// A watch that lasted this long is reopened at once.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The pause after any other. It doubles, up to the retry period.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The right to watch is not needed to take part in an election.
const PAUSE_IF_FORBIDDEN: Duration = Duration::from_secs(60);

pub(super) enum Notice {
    /// The Lease's state, at the start of each watch and after each change.
    Changed(Record),
    /// The watch has ended, or could not be opened.
    Broken,
    /// The apiserver takes no part in takeovers.
    Unsupported,
}

/// With a `term`, this is the watch that its leader holds open.
pub(super) async fn watch(
    leases: &Api,
    election: &Election,
    term: Option<i64>,
    notify: &(dyn Fn(Notice) + Sync),
) -> Infallible {
    let mut pause = Duration::ZERO;
    loop {
        let opened = Instant::now();
        if let Err(error) = follow(leases, election, term, notify).await {
            tracing::debug!(lease = election.name, error = chain(&error), "failed to watch the leader lease");
            if error.is_not_acceptable() {
                notify(Notice::Unsupported);
                std::future::pending::<!>().await;
            }
            if error.status().is_some_and(|status| status.code == 403) {
                sleep(PAUSE_IF_FORBIDDEN).await;
                continue;
            }
        }
        notify(Notice::Broken);
        pause = match opened.elapsed() < STABLE_AFTER {
            true => (pause * 2).max(PAUSE_MIN).min(election.retry_period),
            false => Duration::ZERO,
        };
        sleep(pause).await;
    }
}

async fn follow(
    leases: &Api,
    election: &Election,
    term: Option<i64>,
    notify: &(dyn Fn(Notice) + Sync),
) -> Result<(), Error> {
    let selection = Selection { fields: format!("metadata.name={}", election.name), ..Selection::default() };
    let options = WatchOptions { selection, after: String::new(), initial: None, seconds_max: 0 };
    let mut events = match term {
        Some(term) => leases.watch_with(&options, &format!("{TERM_PARAMETER}={term}"), FENCED_MEDIA_TYPE).await?,
        None => leases.watch(&options).await?,
    };
    while let Some(event) = events.next().await {
        if let Event::Added(lease) | Event::Modified(lease) = event? {
            notify(Notice::Changed(Record::of(&lease)));
        }
    }
    Ok(())
}
