//! Reports encryption that has ended or gone stale. It changes nothing.
//!
//! A changed key file is not adopted, because one that is cut after a line is valid too. Nor are the keys of other timelines,
//! which may be a stranger's.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use fairlead_destination::Destination;
use tokio::time::Instant;

use super::Keys;
use super::catalog::{TIMELINE_PREFIX, Timeline};
use super::envelope::{AGE_MAGIC, is_post_quantum};
use super::record::{Published, Record};
use super::record_cache::RecordCache;
use super::segment::SegmentFile;
use super::task::{Member, POLL, detached};

const KEY_FILE_EVERY: Duration = Duration::from_secs(10);
const RECORD_EVERY: Duration = Duration::from_secs(1);

/// How often the leader of a plain timeline looks at the others, and how often while that fails.
const OTHERS_EVERY: Duration = Duration::from_secs(10 * 60);
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// The other timelines whose records are read.
const OTHERS_MAX: usize = 256;
/// The largest backup that is read of a timeline without a record.
const SAMPLE_BYTES_MAX: u64 = 64 << 20;

/// Never returns.
pub(super) async fn run(member: &Member) {
    tokio::join!(watch_key_file(member), watch_record(member));
}

/// Logs `warning` if it is new, and keeps it in `slot`.
fn raise(slot: &mut Option<String>, warning: Option<String>) {
    if let Some(warning) = warning.as_ref().filter(|_| *slot != warning) {
        tracing::warn!(target: "archive", "{warning}");
    }
    *slot = warning;
}

async fn watch_key_file(member: &Member) {
    let Some(path) = &member.key_file else { return };
    loop {
        let (check, path, loaded) = (member.health.wanted_check(), path.clone(), member.wishes.recipients.clone());
        let warning = detached(move || Ok(key_file_warning(&path, &loaded))).await.unwrap_or_default();
        member.health.update(|it| {
            raise(&mut it.key_file_warning, warning);
            it.key_file_check = Some(check);
        });
        let next = Instant::now() + KEY_FILE_EVERY;
        while Instant::now() < next && member.health.wanted_check() == check {
            tokio::time::sleep(2 * POLL).await;
        }
    }
}

fn key_file_warning(path: &Path, loaded: &[String]) -> Option<String> {
    match Keys::read(path) {
        Ok(keys) if BTreeSet::from_iter(keys.recipients()) == BTreeSet::from_iter(loaded) => None,
        Ok(_) => Some(format!(
            "the key file {} has changed, and this member uses the former keys until it restarts",
            path.display()
        )),
        Err(error) => Some(format!("this member uses the keys that it started with, and cannot start again: {error}")),
    }
}

async fn watch_record(member: &Member) {
    // The plain timeline and the check for which the others were last read, and until when that holds.
    let (mut record_cache, mut read) = (RecordCache::new(), None::<((String, u64), Instant)>);
    loop {
        tokio::time::sleep(RECORD_EVERY).await;
        record_cache.refresh(&*member.host);
        let Some(record) = record_cache.agreed() else { continue };
        if !record.recipients.is_empty() || member.host.status().leading.is_none() {
            read = None;
            member.health.update(|it| raise(&mut it.record_warning, unused_keys(record, &member.wishes.recipients)));
            continue;
        }
        let wanted = (record.timeline.clone(), member.health.wanted_check());
        if read.as_ref().is_some_and(|(last, until)| *last == wanted && Instant::now() < *until) {
            continue;
        }
        let (destination, own) = (member.target.destination.clone(), record.timeline.clone());
        let found = detached(move || encrypted_timeline(&destination, &own)).await;
        read = Some((wanted, Instant::now() + if found.is_ok() { OTHERS_EVERY } else { RETRY_EVERY }));
        // The probe reports a destination that fails.
        let Ok(found) = found else { continue };
        let warning = found.map(|name| {
            format!(
                "this cluster's files are not encrypted, unlike those of {name} at the same destination; set \
                 --archive-key-file, or use a destination of its own"
            )
        });
        member.health.update(|it| raise(&mut it.record_warning, warning));
    }
}

fn unused_keys(record: &Record, own: &[String]) -> Option<String> {
    let kinds = record.recipients.first().zip(own.first()).map(|(a, b)| [a, b].map(|key| is_post_quantum(key)));
    let text = "this member's keys are not in use until every voter has responded with keys of their kind, because post-quantum \
                keys cannot be used together with others";
    kinds.filter(|[used, own]| used != own).map(|_| text.to_owned())
}

/// One other than `own`. A record that this cluster may not read is passed over. Blocks.
fn encrypted_timeline(destination: &Destination, own: &str) -> io::Result<Option<String>> {
    let others = destination.directories()?.into_iter().filter(|it| it.starts_with(TIMELINE_PREFIX) && it != own);
    let is_encrypted = |name: &String| match Published::fetch(destination, name) {
        Ok(Some(published)) => !published.record.recipients.is_empty(),
        _ => has_encrypted_file(destination, name).unwrap_or(false),
    };
    Ok(others.take(OTHERS_MAX).find(is_encrypted))
}

/// Reads the newest changes, or else the newest backup.
fn has_encrypted_file(destination: &Destination, name: &str) -> io::Result<bool> {
    let timeline = Timeline::list_recent(destination, name.to_owned())?;
    match (timeline.segments.iter().rfind(|it| !it.is_empty()), timeline.backups.last()) {
        (Some(segment), _) => Ok(SegmentFile::fetch(destination, name, segment)?.is_encrypted()),
        (None, Some(backup)) => Ok(destination.get(&backup.path(name), SAMPLE_BYTES_MAX)?.starts_with(AGE_MAGIC)),
        (None, None) => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::super::envelope::tests::new_keys;
    use super::*;

    #[test]
    fn only_other_keys_or_an_unusable_file_count_as_a_change() {
        let (file, keys) = (tempfile::NamedTempFile::new().unwrap(), [new_keys(), new_keys()]);
        let [a, b] = keys.map(|it| it.recipients()[0].clone());
        let warning = |text: &str| {
            std::fs::write(&file, text).unwrap();
            key_file_warning(file.path(), &[a.clone(), b.clone()])
        };
        assert_eq!(warning(&format!("# renewed\n{b}\n{a}\n")), None);
        assert!(warning(&a).unwrap().contains("until it restarts"));
        assert!(warning("").unwrap().contains("cannot start again"));
    }
}
