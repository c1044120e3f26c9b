//! Backups: verifying and loading a file, and writing them on a schedule.

pub(crate) mod directory;
pub(crate) mod early;
pub mod either_form;
mod file;
mod own_backups;

pub use file::{Status, load, status, verify};
pub(crate) use own_backups::{OwnBackups, Written};

pub(crate) use crate::offline::migration::backup_file::unusable;
