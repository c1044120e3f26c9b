//! Finds the first key and revision at which the state differs from one member, in one pass over what a hash covers: the keys at
//! the compact revision, and then every change. The result names what differs, but never a value.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use fairlead_etcd_client::mvccpb::{Event, KeyValue};
use fairlead_etcd_client::{Update, WatchOptions, pb};
use tokio::time::timeout;

use crate::applier::Applier;
use crate::cluster::Member;

/// As a key, the first one; as the end of a range, no end.
pub(super) const ALL: &[u8] = b"\0";
const PAGE_KEYS: i64 = 200;
/// Searches that are begun, since a compaction ends one.
const ATTEMPTS_MAX: usize = 3;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(900);
const KEY_BYTES_SHOWN_MAX: usize = 512;

pub(super) fn page(key: Bytes, revision: i64, limit: i64) -> pb::RangeRequest {
    pb::RangeRequest { key, range_end: ALL.into(), revision, limit, serializable: true, ..Default::default() }
}

/// The first difference up to `revision`, or why none was found.
pub(super) async fn describe(applier: &Applier, member: &Member, revision: i64) -> String {
    let mut last = String::new();
    for _ in 0..ATTEMPTS_MAX {
        match first_difference(applier, member, revision).await {
            Ok(Some(difference)) => return difference,
            Ok(None) => return format!("the versions that member {} can still serve equal Fairlead's", member.label),
            Err(error) => last = error,
        }
    }
    format!("the first difference could not be located: {last}")
}

pub(super) async fn first_difference(
    applier: &Applier,
    member: &Member,
    revision: i64,
) -> Result<Option<String>, String> {
    let search = async {
        let compacted = applier.with(|machine| Ok(machine.state()?.revisions())).await?.1;
        match if compacted > 0 { in_keys(applier, member, compacted).await? } else { None } {
            Some(found) => Ok(Some((found, format!(", and the history before revision {compacted} is compacted")))),
            None => Ok::<_, String>(
                in_changes(applier, member, compacted.max(1) + 1, revision).await?.map(|it| (it, String::new())),
            ),
        }
    };
    let found = timeout(SEARCH_TIMEOUT, search).await.map_err(|_| "the search has timed out")??;
    Ok(found.map(|(Found { revision, key, what }, remark)| {
        let (shown, cut) =
            (&key[..key.len().min(KEY_BYTES_SHOWN_MAX)], if key.len() > KEY_BYTES_SHOWN_MAX { "..." } else { "" });
        let (key, label) = (shown.escape_ascii(), &member.label);
        format!("the first difference from member {label} is key \"{key}\"{cut} at revision {revision}: {what}{remark}")
    }))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    revision: i64,
    key: Bytes,
    what: String,
}

/// Compares two versions that stand at the same place. A deletion has the version 0.
fn differ(ours: Option<&KeyValue>, theirs: Option<&KeyValue>) -> Option<Found> {
    let found = |kv: &KeyValue, what: String| Some(Found { revision: kv.mod_revision, key: kv.key.clone(), what });
    let verb = |kv: &KeyValue| if kv.version == 0 { "deletes" } else { "writes" };
    let (ours, theirs) = match (ours, theirs) {
        (None, None) => return None,
        (Some(ours), Some(theirs)) if (ours.mod_revision, &ours.key) == (theirs.mod_revision, &theirs.key) => {
            (ours, theirs)
        }
        (Some(ours), theirs) if theirs.is_none_or(|theirs| ours.mod_revision < theirs.mod_revision) => {
            return found(ours, format!("Fairlead {} it, and etcd does not", verb(ours)));
        }
        (Some(ours), Some(theirs)) if ours.mod_revision == theirs.mod_revision => {
            let key = ours.key[..ours.key.len().min(256)].escape_ascii();
            return found(theirs, format!("etcd {} it, and Fairlead {} \"{key}\" instead", verb(theirs), verb(ours)));
        }
        (_, theirs) => {
            return theirs.and_then(|theirs| found(theirs, format!("etcd {} it, and Fairlead does not", verb(theirs))));
        }
    };
    if verb(ours) != verb(theirs) {
        return found(ours, format!("Fairlead {} it, and etcd {} it", verb(ours), verb(theirs)));
    }
    let numbers = [
        ("version", ours.version, theirs.version),
        ("create revision", ours.create_revision, theirs.create_revision),
        ("lease", ours.lease, theirs.lease),
    ];
    match numbers.into_iter().find(|(_, ours, theirs)| ours != theirs) {
        Some((name, our, their)) => found(ours, format!("its {name} is {our} in Fairlead and {their} in etcd")),
        None if ours.value != theirs.value => found(ours, "the values differ".to_owned()),
        None => None,
    }
}

/// Among the keys at `revision`, the difference with the lowest revision.
async fn in_keys(applier: &Applier, member: &Member, revision: i64) -> Result<Option<Found>, String> {
    let (mut start, mut first) = (Bytes::from(ALL), None::<Found>);
    loop {
        let request = page(start.clone(), revision, PAGE_KEYS);
        let ours = applier.with(move |machine| machine.state()?.range(&request)).await?;
        // etcd counts all keys of a range whatever its limit, so its range ends where the page does.
        let end = ours.last().map_or(ALL.into(), |last| Bytes::from([&last.key[..], ALL].concat()));
        let request = pb::RangeRequest { range_end: end.clone(), ..page(start, revision, 2 * PAGE_KEYS) };
        let theirs = member.client.range(request).await.map_err(|error| member.failed("Range", &error))?;
        let cut = theirs.kvs.last().filter(|_| theirs.more).map(|last| Bytes::from([&last.key[..], ALL].concat()));
        let mut pairs: BTreeMap<&Bytes, [Option<&KeyValue>; 2]> = BTreeMap::new();
        for (side, kvs) in [&ours, &theirs.kvs].into_iter().enumerate() {
            for kv in kvs.iter().filter(|kv| cut.as_ref().is_none_or(|cut| kv.key < *cut)) {
                pairs.entry(&kv.key).or_default()[side] = Some(kv);
            }
        }
        first = pairs.into_values().filter_map(|[ours, theirs]| differ(ours, theirs)).chain(first).min();
        match cut {
            None if ours.is_empty() => return Ok(first),
            cut => start = cut.unwrap_or(end),
        }
    }
}

/// The first difference among the changes of the revisions `from` to `to`.
async fn in_changes(applier: &Applier, member: &Member, from: i64, to: i64) -> Result<Option<Found>, String> {
    let their_last = member.current_status().await?.header.map_or(0, |header| header.revision).min(to);
    let all = pb::WatchCreateRequest { key: ALL.into(), range_end: ALL.into(), ..Default::default() };
    let mut watch = member.client.watch(WatchOptions::new(all).from(from));
    let (mut ours, mut theirs) = (VecDeque::<KeyValue>::new(), VecDeque::<KeyValue>::new());
    let (mut our_next, mut their_next) = (from, from);
    loop {
        if ours.is_empty() && our_next <= to {
            ours = applier.with(move |machine| machine.state()?.changes(our_next, to)).await?.into();
            our_next = ours.back().map_or(to, |last| last.mod_revision) + 1;
        }
        while theirs.is_empty() && their_next <= their_last {
            if let Update::Events { events, .. } = watch.next().await.map_err(|error| member.failed("Watch", &error))? {
                theirs = events.into_iter().filter_map(|Event { kv, .. }| kv).collect();
                their_next = theirs.back().map_or(their_next, |last| last.mod_revision + 1);
                theirs.retain(|kv| kv.mod_revision <= to);
            }
        }
        match (ours.pop_front(), theirs.pop_front()) {
            (None, None) => return Ok(None),
            (ours, theirs) => {
                if let Some(found) = differ(ours.as_ref(), theirs.as_ref()) {
                    return Ok(Some(found));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differ_names_the_earlier_version_and_never_a_value() {
        let kv = |key: &'static str, mod_revision, version, value: &'static str| {
            Some(KeyValue { key: key.into(), mod_revision, version, value: value.into(), ..Default::default() })
        };
        assert_eq!(differ(kv("a", 5, 1, "x").as_ref(), kv("a", 5, 1, "x").as_ref()), None);
        for (ours, theirs, key, what) in [
            (kv("a", 5, 1, "secret"), kv("a", 5, 1, "other"), "a", "the values differ"),
            (kv("a", 5, 1, ""), kv("a", 5, 2, ""), "a", "its version is 1 in Fairlead and 2 in etcd"),
            (kv("a", 5, 0, ""), kv("a", 5, 2, ""), "a", "Fairlead deletes it, and etcd writes it"),
            (kv("a", 5, 1, ""), kv("b", 6, 1, ""), "a", "Fairlead writes it, and etcd does not"),
            (kv("a", 6, 1, ""), kv("b", 5, 0, ""), "b", "etcd deletes it, and Fairlead does not"),
            (kv("a", 5, 1, ""), kv("b", 5, 1, ""), "b", "etcd writes it, and Fairlead writes \"a\" instead"),
            (None, kv("b", 5, 1, ""), "b", "etcd writes it, and Fairlead does not"),
        ] {
            let expected = Found { revision: 5, key: key.into(), what: what.to_owned() };
            assert_eq!(differ(ours.as_ref(), theirs.as_ref()), Some(expected));
        }
    }
}
