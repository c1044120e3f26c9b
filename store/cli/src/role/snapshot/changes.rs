//! `fairlead snapshot changes SOURCE`: the puts and deletes under a prefix, with their times. It prints no values.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use anyhow::{Result, ensure};
use fairlead_store::archive::{Change, Keys};
use fairlead_store::base::time::Time;
use serde_json::json;

use super::Form;
use super::deletions::Deletion;
use super::source::{self, Scratch, Source};

#[derive(Debug, clap::Args)]
pub(crate) struct Changes {
    /// An archive or a snapshot: a path or an s3:// URL.
    source: PathBuf,
    /// Only keys that begin with this.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Only deletes, with one line for each revision: the number of keys, and their common prefix.
    #[arg(long)]
    deletions: bool,
    /// Only changes from this time on, such as 2026-05-04T13:00:00Z or 10m. Less of the archive is read then.
    #[arg(long, value_name = "TIME")]
    since: Option<Time>,
    /// Only changes up to this time.
    #[arg(long, value_name = "TIME")]
    until: Option<Time>,
    /// The archive's timeline, if it has several.
    #[arg(long)]
    timeline: Option<String>,
}

pub(super) fn run(flags: &Changes, form: Form, keys: &Keys, out: &mut impl Write) -> Result<()> {
    ensure!(flags.until.is_none() || flags.since <= flags.until, "--since is after --until");
    let (mut scratch, mut out, mut is_empty) = (Scratch::new(None), BufWriter::new(out), true);
    let mut deletion: Option<Deletion> = None;
    let mut visit = |change: Change| {
        if !change.key.starts_with(flags.prefix.as_encoded_bytes()) || (flags.deletions && !change.is_delete) {
            return Ok(());
        }
        is_empty = false;
        if flags.deletions {
            return Deletion::add(&mut deletion, change).map_or(Ok(()), |it| writeln!(out, "{}", it.line(form)));
        }
        writeln!(out, "{}", line(&change, form))
    };
    let timeline = flags.timeline.as_deref();
    let warnings = match Source::open(&flags.source, keys, &mut scratch)? {
        Source::File(path) => {
            let backup = source::backup(&path, timeline, false, scratch.path()?)?;
            ensure!(
                flags.since.or(flags.until).is_none(),
                "a snapshot has no times; --since and --until need an archive"
            );
            backup.changes(&mut visit).map(|()| Vec::new())
        }
        Source::Directory(directory) => source::archive(&directory, timeline, keys)?.changes(
            (flags.since, flags.until),
            scratch.path()?,
            &mut visit,
        ),
    };
    // After an error, the last deletion may be incomplete.
    let last = deletion.filter(|_| warnings.is_ok()).map_or(Ok(()), |it| writeln!(out, "{}", it.line(form)));
    match last.and_then(|()| out.flush()).and(warnings) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe && !is_empty => {}
        warnings => source::warn(&warnings?),
    }
    if is_empty {
        eprintln!("no change matches; `snapshot ls` shows what the source covers");
    }
    Ok(())
}

/// The key itself, or with escapes if it is not text.
pub(super) fn printable(key: &[u8], form: Form) -> String {
    let text = str::from_utf8(key).ok().filter(|key| form == Form::Json || !key.contains(char::is_control));
    text.map_or_else(|| key.escape_ascii().to_string(), str::to_owned)
}

fn line(change: &Change, form: Form) -> String {
    let (time, kind) = (change.time.map(|time| time.to_string()), if change.is_delete { "DELETE" } else { "PUT" });
    let key = printable(&change.key, form);
    match form {
        Form::Json => json!({"time": time, "revision": change.revision, "type": kind, "key": key}).to_string(),
        _ => format!("{} {} {kind} {key}", time.as_deref().unwrap_or("-"), change.revision),
    }
}
