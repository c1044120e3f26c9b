//! `fairlead snapshot extract SOURCE FILE`: one point of an archive or a backup, as an ordinary snapshot.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fairlead_store::archive::Keys;
use serde_json::json;

use super::Form;
use super::save::PartialFile;
use super::source::{PointFlags, Scratch, Source, describe, url};

#[derive(Debug, clap::Args)]
pub(crate) struct Extract {
    /// An archive or a snapshot: a path or an s3:// URL.
    source: PathBuf,
    /// The snapshot file to create.
    file: PathBuf,
    #[command(flatten)]
    point: PointFlags,
}

pub(super) fn run(flags: &Extract, form: Form, keys: &Keys, out: &mut impl Write) -> Result<()> {
    let (path, shown) = (&flags.file, flags.file.display());
    ensure!(url(path).is_none() && path.as_os_str() != "-", "the snapshot to create must be a local file");
    ensure!(
        !path.try_exists().with_context(|| format!("cannot access {shown}"))?,
        "{shown} exists; choose another name"
    );
    let (mut partial, mut scratch) = (PartialFile::create(path)?, Scratch::new(Some(path)));
    let source = Source::open(&flags.source, keys, &mut scratch)?;
    let extracted = source.extract(&flags.point, false, keys, scratch.path()?, &mut partial.file);
    let extracted = extracted.map_err(|error| scratch.explain(error))?;
    partial.finish(path, false)?;
    let bump = extracted.bump();
    if form == Form::Json {
        let time = extracted.time.map(|time| time.to_string());
        let json = json!({"revision": extracted.revision, "time": time, "timeline": extracted.timeline, "bump": bump,
            "point": extracted.point().map(|it| it.to_string()), "newestRevision": extracted.newest_revision});
        return Ok(writeln!(out, "{json}")?);
    }
    writeln!(out, "{shown} has {}", describe(&extracted))?;
    Ok(writeln!(out, "if you restore it into etcd, add --bump-revision {bump} --mark-compacted")?)
}
