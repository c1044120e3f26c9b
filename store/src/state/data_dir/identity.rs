//! The IDENTITY file: JSON with a checksum of its values, which older releases neither write nor read.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::problem::{Kind, Part, Problem};
use super::{Error, FORMAT, Identity, RESTORING, has_files, is_present};

pub(crate) const NAME: &str = "IDENTITY";

#[derive(Serialize, Deserialize)]
struct Content {
    #[serde(flatten)]
    identity: Identity,
    checksum: Option<u32>,
}

/// An identity that was read from its file.
pub(crate) struct Stored {
    pub(crate) identity: Identity,
    pub(crate) has_checksum: bool,
}

fn checksum(identity: &Identity) -> u32 {
    let Identity { format, cluster, member, incarnation, name, token } = identity;
    crc32c::crc32c(format!("{format} {cluster} {member} {incarnation} {name} {token}").as_bytes())
}

pub(super) fn encode(identity: &Identity) -> Vec<u8> {
    let content = Content { identity: identity.clone(), checksum: Some(checksum(identity)) };
    serde_json::to_vec_pretty(&content).expect("numbers and strings are JSON")
}

/// Replaces the file in `member` atomically and durably.
pub(crate) fn write(member: &Path, identity: &Identity) -> Result<(), Error> {
    let (path, text) = (member.join(NAME), encode(identity));
    crate::base::files::replace_file(&path, &text).map_err(|source| Error::Io { operation: "write", path, source })
}

/// Returns `None` only if there is no member: no identity, no log and no state.
pub(crate) fn read(member: &Path, log: &Path) -> Result<Option<Stored>, Problem> {
    let (path, restoring) = (member.join(NAME), member.join(RESTORING));
    let problem = |kind, reason: String| Problem::new(Part::Identity, kind, &path, reason);
    let text = match fs::read(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(Problem::io(Part::Identity, &path, &error));
        }
        _ if is_present(&restoring) => {
            let reason = "a restore into this directory has not finished; empty the directory and restore again";
            return Err(Problem::new(Part::Identity, Kind::Mismatch, &restoring, reason));
        }
        Ok(text) => text,
        Err(_) if is_present(&path) || is_present(&member.join("state")) => {
            return Err(problem(Kind::Missing, "there is a raft log or a database but no IDENTITY file".to_owned()));
        }
        Err(_) if has_files(log)? => {
            let reason = format!("there is no IDENTITY file, but the raft log's directory {} has files", log.display());
            return Err(problem(Kind::Missing, reason));
        }
        Err(_) => return Ok(None),
    };
    parse(&path, &text).map(Some)
}

pub(super) fn parse(path: &Path, text: &[u8]) -> Result<Stored, Problem> {
    let problem = |kind, reason: String| Problem::new(Part::Identity, kind, path, reason);
    let content: Content = serde_json::from_slice(text)
        .map_err(|error| problem(Kind::Corrupt, format!("the file is corrupt ({error})")))?;
    let matches = |identity: &Identity| content.checksum.map(|stored| stored == checksum(identity));
    let format = content.identity.format;
    // A newer format may have another checksum. If ours matches, only the format's number is damaged.
    if format > FORMAT && matches(&Identity { format: FORMAT, ..content.identity.clone() }) != Some(true) {
        return Err(problem(
            Kind::NewerFormat,
            format!("it has format version {format}, but this binary supports {FORMAT}"),
        ));
    }
    if matches(&content.identity) == Some(false) {
        return Err(problem(Kind::Corrupt, "the file does not match its checksum".to_owned()));
    }
    Ok(Stored { identity: content.identity, has_checksum: content.checksum.is_some() })
}
