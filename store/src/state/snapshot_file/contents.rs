//! Verifies the contents of a snapshot file: that it holds a complete state, which checksums alone do not show.
//!
//! Reads the file twice, because the records that describe the state come last in it. `mvcc::Consistency` checks the rows.
//! Does not: write anything, except a temporary copy of a file that cannot be read twice.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use bytes::Bytes;

use super::load::refuse_other_form;
use super::{Error, Reader, Summary};
use crate::state::mvcc::Consistency;
use crate::storage::engine::{Family, schema};
use crate::storage::meta;

/// The optional parts of a snapshot file that a verification or a load takes into account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    /// The SHA-256 at the end of the file.
    pub digest: bool,
    /// The families that only past revisions need.
    pub history: bool,
}

impl Scope {
    pub(crate) const ALL: Scope = Scope { digest: true, history: true };

    pub(super) fn covers(self, family: Family) -> bool {
        self.history || !matches!(family, Family::History | Family::Graves | Family::Base)
    }
}

/// A snapshot file with a complete state.
#[derive(Debug)]
pub(crate) struct Verified {
    pub summary: Summary,
    /// Whether the members of its cluster compress their large values.
    pub is_compressed: bool,
}

/// Checks the checksums of the snapshot at `path`, and that its history, keys, leases and sizes are complete and agree.
///
/// # Errors
/// As [`verify`](super::verify); [`Error::StateForm`]; for an incomplete state, [`Error::File`] whose source has the kind
/// [`io::ErrorKind::InvalidData`] and lists what is missing.
pub fn verify_contents(path: &Path) -> Result<Summary, Error> {
    Ok(verify_scope(path, Scope::ALL)?.summary)
}

/// Like [`verify_contents`], for the parts in `scope`.
pub(crate) fn verify_scope(path: &Path, scope: Scope) -> Result<Verified, Error> {
    let mut file = File::open(path).map_err(failed("open", path))?;
    if file.rewind().is_err() {
        let mut copy = tempfile::tempfile().map_err(failed("copy", path))?;
        io::copy(&mut file, &mut copy).map_err(failed("copy", path))?;
        file = copy;
    }
    verify_input(path, file, scope)
}

/// Verifies the bytes of `input`; `path` names them in errors.
pub(crate) fn verify_input(path: &Path, mut input: impl Read + Seek, scope: Scope) -> Result<Verified, Error> {
    let mut records: HashMap<&[u8], Bytes> = HashMap::new();
    let summary = reader(path, &mut input, scope)?.drain(|block| {
        refuse_other_form(path, &block)?;
        for (key, value) in block.records.iter().filter(|_| block.family == Family::Meta) {
            let mut names = Consistency::RECORDS.into_iter().chain([meta::APPLIED, meta::CLUSTER_VERSION]);
            if let Some(name) = names.find(|name| key[..] == **name) {
                records.insert(name, value.clone());
            }
        }
        Ok(())
    })?;
    let incomplete = |problems: String| {
        let message = format!("its checksums match, but the state in it is incomplete: {problems}");
        failed("use", path)(io::Error::new(io::ErrorKind::InvalidData, message))
    };
    if summary.header.applied.map(|id| meta::encode_applied(id.term, id.index)).as_ref() != records.get(meta::APPLIED) {
        return Err(incomplete("the header and the state have different applied log ids".to_owned()));
    }
    let record = |name: &[u8]| records.get(name).cloned();
    let mut check = Consistency::new(summary.header.revision, record, scope.history).map_err(incomplete)?;
    reader(path, &mut input, scope)?.drain(|block| {
        block.records.iter().for_each(|(key, value)| check.row(block.family, key, value));
        Ok(())
    })?;
    check.finish().map_err(incomplete)?;
    let is_compressed = records.get(meta::CLUSTER_VERSION).is_some_and(|version| schema::has_format_4(version));
    Ok(Verified { summary, is_compressed })
}

fn reader<R: Read + Seek>(path: &Path, mut input: R, scope: Scope) -> Result<Reader<R>, Error> {
    input.rewind().map_err(failed("read", path))?;
    Ok(Reader::new(path.display().to_string(), input)?.checking_digest(scope.digest))
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let file = path.display().to_string();
    move |source| Error::File { operation, file, source }
}
