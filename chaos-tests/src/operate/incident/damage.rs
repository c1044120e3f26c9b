//! F-66: a member is started on a damaged file, again and again as by a service manager, and then gets the file back.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

use super::{LARGE_VALUE_BYTES, PURGE_ENTRIES, Script, Start, until_ok};
use crate::fault::{DataFile, FileDamage, figures};
use crate::history::incident::{KEYS, KEYS_END};
use crate::history::{Figures, Put, Range, Request};

/// A first start may destroy what only a later one misses.
const STARTS: usize = 3;
/// Until an idle log has marked its last records as durable, damage in them cannot be told from a torn write.
const MARK_TAKES: Duration = Duration::from_millis(300);
/// Large values that are written to fill a segment, at most.
const FILL_PUTS_MAX: usize = 256;

pub(super) async fn play(script: &Script<'_>, file: DataFile, damage: FileDamage) -> Result<Figures> {
    let (hosts, member) = (script.hosts, script.any_voter()?);
    let marker = format!("flushed by fault {}.", script.fault);
    prepare(script, member, file, &marker).await?;
    let (path, whole, offset) = choose(script, member, file, &marker).await?;
    let (damaged, what) = spoil(&whole, damage, offset);
    hosts.write(member, &path, damaged.clone()).await?;

    let (when, mut starts) = (format!("with {} {what}", path.display()), Vec::new());
    while starts.len() < STARTS && !starts.contains(&Start::Stalled) {
        let start = script.try_start(member, &when).await?;
        if start == Start::Served {
            script.session(member)?.ask(read_all()).await;
        }
        hosts.take_down(member, false).await?;
        starts.push(start);
    }
    // A member that served may have written to the file, and then the old content would be new damage.
    if !starts.contains(&Start::Served) || hosts.read(member, &path).await? == damaged {
        hosts.write(member, &path, Some(whole)).await?;
    }
    script.recover(&[member], &format!("after {} was {what} and then put back", path.display())).await?;
    until_ok(&mut script.session(member)?, read_all).await;
    let refused = starts.iter().filter(|start| **start == Start::Exited).count();
    Ok(figures([("member", member as u64 + 1), ("starts", starts.len() as u64), ("refused", refused as u64)]))
}

fn read_all() -> Request {
    Request::Range(Range { key: KEYS.to_owned(), end: Some(KEYS_END.to_owned()), ..Range::default() })
}

/// Makes the file one that the member needs, and kills the member.
async fn prepare(script: &Script<'_>, member: usize, file: DataFile, marker: &str) -> Result<()> {
    let is_state = !matches!(file, DataFile::FlushedSegment | DataFile::NewestSegment | DataFile::Identity);
    if is_state && script.voters.len() == 1 {
        // Once the log is purged, the state is the only copy of the data.
        script.write_until(PURGE_ENTRIES).await?;
    }
    // There are no table files before the first flush.
    while candidates(script, member, file).await?.is_empty() {
        until_ok(&mut script.session(member)?, || script.put(0)).await;
    }
    let (_suspended, mut session) = (script.operator.lull.suspend(), script.session(member)?);
    until_ok(&mut session, || script.put(0)).await;
    if file == DataFile::FlushedSegment {
        sleep(MARK_TAKES).await;
        let put = || {
            let key = script.unique();
            Request::Put(Put { value: format!("{marker}{key}"), key, ..Put::default() })
        };
        until_ok(&mut session, put).await;
        // A clean stop flushes the state.
        script.hosts.take_down(member, true).await?;
        script.recover(&[member], "after a clean restart").await?;
        let (flushed, mut puts) = (candidates(script, member, file).await?.pop(), 0);
        while candidates(script, member, file).await?.pop() == flushed {
            ensure!(puts < FILL_PUTS_MAX, "{puts} puts did not fill a log segment; lower --log-segment-bytes");
            until_ok(&mut session, || script.put(LARGE_VALUE_BYTES)).await;
            puts += 1;
        }
    }
    sleep(MARK_TAKES).await;
    script.hosts.take_down(member, false).await
}

/// The member's files of a kind, oldest first.
async fn candidates(script: &Script<'_>, member: usize, file: DataFile) -> Result<Vec<PathBuf>> {
    Ok(script.hosts.files(member).await?.into_iter().filter(|path| is_kind(path, file)).collect())
}

fn is_kind(path: &Path, file: DataFile) -> bool {
    let path = path.to_string_lossy();
    match file {
        DataFile::FlushedSegment | DataFile::NewestSegment => path.starts_with("member/log/") && path.ends_with(".log"),
        DataFile::Identity => path == "member/IDENTITY",
        DataFile::Generation => path == "member/state/CURRENT",
        DataFile::EngineCurrent => path.starts_with("member/state/gen-") && path.ends_with("/CURRENT"),
        DataFile::Manifest => path.contains("/MANIFEST-"),
        DataFile::Table => path.ends_with(".sst"),
    }
}

/// The file to damage, its content, and the offset of the damage.
async fn choose(script: &Script<'_>, member: usize, file: DataFile, marker: &str) -> Result<(PathBuf, Vec<u8>, usize)> {
    let (paths, mut random) = (candidates(script, member, file).await?, script.random());
    for path in paths.iter().filter(|_| file == DataFile::FlushedSegment) {
        let content = script.hosts.read(member, path).await?.unwrap_or_default();
        if let Some(offset) = content.windows(marker.len()).rposition(|bytes| bytes == marker.as_bytes()) {
            return Ok((path.clone(), content, offset));
        }
    }
    let path = match file {
        // The marker was purged after a later flush.
        DataFile::FlushedSegment => paths.first(),
        DataFile::Table => random.pick(&paths),
        _ => paths.last(),
    };
    let path = path.with_context(|| format!("the member has no file of the kind {file:?}"))?;
    let content = script.hosts.read(member, path).await?.unwrap_or_default();
    // Segments are preallocated with zeros.
    let last = content.iter().rposition(|byte| *byte != 0).with_context(|| format!("{} is empty", path.display()))?;
    Ok((path.clone(), content, random.between(0, last as u64) as usize))
}

/// The damaged content, and a description.
fn spoil(whole: &[u8], damage: FileDamage, offset: usize) -> (Option<Vec<u8>>, String) {
    match damage {
        FileDamage::Missing => (None, "missing".to_owned()),
        FileDamage::Empty => (Some(Vec::new()), "empty".to_owned()),
        FileDamage::Cut => (Some(whole[..offset].to_vec()), format!("cut to {offset} bytes")),
        FileDamage::ChangedByte => {
            let mut changed = whole.to_vec();
            // The lowest bit, so that a digit stays a digit.
            changed[offset] ^= 1;
            (Some(changed), format!("changed at offset {offset}"))
        }
    }
}
