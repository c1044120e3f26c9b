//! Backups: verifying and loading a file, and writing them on a schedule.

pub(crate) mod directory;
pub(crate) mod early;
pub(crate) mod either_form;
mod file;
mod ledger;

pub use file::{Status, load, status, verify};
pub(crate) use ledger::{Ledger, Written};

pub(crate) use crate::offline::migration::backup_file::unusable;
pub use crate::options::backup::Settings;
