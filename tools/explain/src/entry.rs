//! Words for the journal's entries, gaps and times. The results are not escaped; see [`crate::text::printable`].

use fairlead_api::time::{Instant, Precision};
use fairlead_journal::{Effect, Entry, Gap, GapReason};

/// The object, such as `pod/web-1`.
pub fn object(entry: &Entry) -> String {
    format!("{}/{}", entry.kind.to_lowercase(), entry.name)
}

/// What happened to the object, such as `scaled`.
pub fn action(entry: &Entry) -> String {
    let action = match (entry.effect, &*entry.subresource, &*entry.verb) {
        (Effect::Created, ..) => "created",
        (Effect::Deleted, ..) => "deleted",
        (_, "eviction", _) if entry.resource == "pods" => "evicted",
        (_, _, "delete") => "marked for deletion",
        (_, "binding", _) => "bound",
        (_, "scale", _) => "scaled",
        (_, "status", _) => "status updated",
        (_, _, "apply") => "applied",
        (_, _, "patch") => "patched",
        _ => "updated",
    };
    if entry.revision == 0 { format!("perhaps {action} (the outcome is unknown)") } else { action.to_owned() }
}

/// The program that wrote: a component of the cluster, a kubectl command, or the name in the `User-Agent`.
pub fn program(entry: &Entry) -> &str {
    match entry.cause.as_ref().filter(|cause| cause.trusted) {
        Some(cause) => &cause.component,
        None if entry.command.is_empty() => entry.client.split('/').next().unwrap_or_default(),
        None => &entry.command,
    }
}

/// The user and the program, such as `alice (kubectl apply)`.
pub fn actor(entry: &Entry) -> String {
    let user = match &*entry.impersonator {
        "" => entry.user.clone(),
        impersonator => format!("{impersonator} as {}", entry.user),
    };
    if program(entry).is_empty() { user } else { format!("{user} ({})", program(entry)) }
}

/// What is doubtful about the cause that the client sent.
pub(crate) fn doubt(entry: &Entry) -> Option<String> {
    if !entry.cause_error.is_empty() {
        return Some(format!("its Fairlead-Cause header was ignored: {}", entry.cause_error));
    }
    let cause = entry.cause.as_ref().filter(|cause| !cause.trusted)?;
    let revision = cause.triggers.iter().map(|trigger| trigger.revision).max()?;
    Some(format!("the client claims, as {:?}, that revision {revision} caused this", cause.component))
}

/// A time of the journal in RFC 3339, to the second.
pub fn time(micros: u64) -> String {
    Instant { seconds: (micros / 1_000_000).cast_signed().min(Instant::MAX.seconds), nanos: 0 }
        .format(Precision::Seconds)
}

/// A duration, to about three digits.
pub fn duration(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros}µs"),
        1_000..100_000 => format!("{:.1}ms", micros as f64 / 1e3),
        100_000..1_000_000 => format!("{}ms", micros / 1_000),
        1_000_000..60_000_000 => format!("{:.2}s", micros as f64 / 1e6),
        _ => format!("{}m{:02}s", micros / 60_000_000, micros / 1_000_000 % 60),
    }
}

/// What a gap lacks, and why.
pub fn gap(gap: &Gap) -> String {
    let (apiserver, since, until) = (&gap.apiserver, time(gap.since), time(gap.until));
    match gap.reason {
        GapReason::Expired => format!("the journal of apiserver {apiserver} begins at {until}"),
        GapReason::Unreachable => format!("apiserver {apiserver} cannot be reached, so its entries are missing"),
        _ => format!("apiserver {apiserver} has lost its entries from {since} to {until}, to a crash or a disk error"),
    }
}
