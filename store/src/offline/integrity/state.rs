//! Reads the current generation of the state, and attributes RocksDB's errors to a file.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Kind, Part, Problem};
use crate::raft::{self, seed};
use crate::state::data_dir::is_present;
use crate::state::member::version;
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::rocks::{DAMAGE_NOTE, RocksEngine, table_that_fails_with};
use crate::storage::engine::{self, Engine, Family, schema};
use crate::storage::log::LogId;
use crate::storage::meta;

/// What the log and the identity are compared with.
pub(super) struct State {
    /// The file that determines which flush the state is at.
    pub(super) manifest: PathBuf,
    pub(super) applied: Option<LogId>,
    pub(super) incarnations: HashMap<u64, u64>,
}

/// The directory of the generation that `root/CURRENT` names.
pub(super) fn generation(root: &Path) -> Result<PathBuf, Problem> {
    named_by_current(root, |name| raft::parse_generation(name.trim()).is_some())
}

fn named_by_current(directory: &Path, is_valid: fn(&str) -> bool) -> Result<PathBuf, Problem> {
    let current = directory.join("CURRENT");
    directory.metadata().map_err(|error| Problem::io(Part::State, directory, &error))?;
    match String::from_utf8(fs::read(&current).map_err(|error| Problem::io(Part::State, &current, &error))?) {
        Ok(name) if is_valid(&name) => Ok(directory.join(name.trim())),
        _ => Err(Problem::new(Part::State, Kind::Corrupt, &current, "it does not name a part of the database").at(0)),
    }
}

/// Either of the two files may be the damaged one, so the problem names both.
fn require_named(path: &Path) -> Result<(), Problem> {
    path.metadata().map(drop).map_err(|error| {
        let (problem, current) = (Problem::io(Part::State, path, &error), path.with_file_name("CURRENT"));
        Problem { reason: format!("{} names it, but {}", current.display(), problem.reason), ..problem }
    })
}

pub(super) fn read_rocks(generation: &Path, is_quick: bool) -> Result<State, Problem> {
    require_named(generation)?;
    let manifest = named_by_current(generation, |text| {
        let number = text.strip_circumfix("MANIFEST-", '\n');
        number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
    })?;
    require_named(&manifest)?;
    let failed = |error| attribute(&manifest, error);
    let engine = RocksEngine::open_read_only(generation).map_err(failed).map_err(|mut problem| {
        if problem.path == manifest
            && let Some(table) = table_that_fails_with(generation, &problem.reason)
        {
            problem.path = table;
        }
        problem
    })?;
    let Some(format) = engine.get(Family::Meta, schema::META_FORMAT).map_err(failed)? else {
        let reason = "the database has lost its tables; this file may be cut short";
        return Err(Problem::new(Part::State, Kind::Corrupt, &manifest, reason));
    };
    if !schema::is_known_format(&format) {
        let reason = format!("it has format \"{}\", which this binary does not support", format.escape_ascii());
        return Err(Problem::new(Part::State, Kind::NewerFormat, generation, reason));
    }
    engine.verify(is_quick && !is_present(&generation.join(DAMAGE_NOTE))).map_err(failed)?;
    read(&engine, &manifest)
}

/// Opening may create the generation. An engine in memory need not have a directory, but then no generation has one.
pub(super) fn read_custom(generation: &Path, open: &OpenEngine) -> Result<State, Problem> {
    let root = generation.with_file_name("");
    let mut entries = fs::read_dir(&root).map_err(|error| Problem::io(Part::State, &root, &error))?;
    if entries.any(|entry| entry.map_or(true, |entry| entry.path().is_dir())) {
        require_named(generation)?;
    }
    read(&*open(generation).map_err(|error| attribute(generation, error))?, generation)
}

fn read(engine: &dyn Engine, manifest: &Path) -> Result<State, Problem> {
    let (snapshot, failed) = (engine.snapshot(), |error| attribute(manifest, error));
    if let Some(found) = meta::cluster_version(&*snapshot).map_err(failed)?.filter(|found| *found > version::CURRENT) {
        let reason = format!("it has cluster version {found}, but this binary supports up to {}", version::CURRENT);
        return Err(Problem::new(Part::State, Kind::NewerFormat, manifest, reason));
    }
    let members = meta::membership(&*snapshot).map_err(failed)?.map(seed::nodes).transpose();
    members.map_err(|error| Problem::new(Part::State, Kind::Corrupt, manifest, error))?;
    Ok(State {
        manifest: manifest.to_owned(),
        applied: meta::applied(&*snapshot).map_err(failed)?.map(|(term, index)| LogId { term, index }),
        incarnations: meta::incarnations(&*snapshot).map_err(failed)?,
    })
}

/// RocksDB reports the table and the offset only in its message. An error without a table is about the manifest.
fn attribute(manifest: &Path, error: engine::Error) -> Problem {
    let message = match error {
        engine::Error::Open { reason, .. } | engine::Error::Io { reason, .. } => reason,
        other => other.to_string(),
    };
    // Whatever fails at opening, RocksDB adds that the manifest may be corrupted.
    let message = message.split_once("  The file ").map_or(message.as_str(), |(cause, _)| cause);
    let is_no_digit = |character: char| !character.is_ascii_digit();
    let table = message.split_once(".sst").and_then(|(before, _)| before.rsplit(is_no_digit).next());
    let path = table.map_or_else(|| manifest.to_owned(), |number| manifest.with_file_name(format!("{number}.sst")));
    let offset = message.split_once(" offset ").and_then(|(_, after)| after.split(is_no_digit).next()?.parse().ok());
    let kind = if message.contains("No such file") {
        Kind::Missing
    } else if message.contains("IO error") {
        Kind::Unreadable
    } else {
        Kind::Corrupt
    };
    let mut reason = format!("cannot read the database: {message}");
    // A manifest that has lost its last records lists tables that a compaction has since removed.
    if kind == Kind::Missing && table.is_some() {
        reason += &format!("; either this table is lost, or {} is cut short", manifest.display());
    }
    Problem { offset, ..Problem::new(Part::State, kind, &path, reason) }
}
