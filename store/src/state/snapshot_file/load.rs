//! Loading: a snapshot file into an empty engine.

use std::ops::ControlFlow;
use std::path::Path;

use super::{Block, Error, Reader, Scope, Summary};
use crate::state::mvcc;
use crate::storage::engine::schema::{FORMAT_4, META_FORMAT, is_known_format};
use crate::storage::engine::{Batch, Direction, Engine, Family};

/// Loads the parts in `scope` of the snapshot at `path` into `engine`, and returns once they are durable.
pub(crate) fn load_scope(path: &Path, engine: &dyn Engine, scope: Scope) -> Result<Summary, Error> {
    let reader = Reader::open(path)?.checking_digest(scope.digest);
    refuse_keys(engine)?;
    let summary = reader.drain(|block| {
        refuse_other_form(path, &block)?;
        let mut batch = Batch::default();
        for (key, value) in block.records {
            let latest = |row: &[u8]| engine.get(Family::Latest, row);
            if scope.covers(block.family) {
                batch.put(block.family, key, value);
            } else if let Some(record) = mvcc::live_record(block.family, (&key, &value), latest)? {
                // Without history, a live key's large value belongs where a compaction would put it.
                batch.put(Family::Base, key, value.slice_ref(record));
            }
        }
        engine.write(batch)?;
        fail::fail_point!("snapshot_file::block_loaded");
        Ok(())
    })?;
    engine.flush()?;
    engine.compress_soon();
    Ok(summary)
}

fn refuse_keys(engine: &dyn Engine) -> Result<(), Error> {
    let snapshot = engine.snapshot();
    for family in Family::ALL {
        let mut empty = true;
        snapshot.scan(family, b"", None, Direction::Ascending, &mut |key, _| {
            // An engine stamps itself when it is made.
            empty = family == Family::Meta && key == META_FORMAT;
            if empty { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !empty {
            return Err(Error::NotEmpty { family: family.name() });
        }
    }
    Ok(())
}

/// Rows of another form must not pass under this form's stamp.
pub(super) fn refuse_other_form(path: &Path, block: &Block) -> Result<(), Error> {
    if block.family != Family::Meta {
        return Ok(());
    }
    match block.records.iter().find(|(key, _)| key == META_FORMAT) {
        Some((_, form)) if !is_known_format(form) => Err(Error::StateForm {
            file: path.display().to_string(),
            found: String::from_utf8_lossy(form).into_owned(),
            known: String::from_utf8_lossy(FORMAT_4).into_owned(),
        }),
        _ => Ok(()),
    }
}
