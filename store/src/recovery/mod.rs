//! Work on the data directory of a stopped member that may be damaged. All calls block, and none deletes or changes its data.
//!
//! ```text
//! Stopped ─▶ report, members, position
//!         ─▶ salvage:   a base (the state, a backup, or nothing) + the log after it ─▶ a new backup
//!         ─▶ set_aside: the directory of an empty successor takes its place
//!         ─▶ replace:   a restored backup takes its place
//! ```

mod base;
mod position;
mod replace;
mod replay;
mod salvage;
mod set_aside;
mod shell;
mod stopped;
mod switch;

use std::io;

pub use position::{POSITION_PATH, Position};
pub(crate) use replay::offline_applier;
pub use salvage::{Salvage, Salvaged};
pub use shell::{directory_flags, quoted, quoted_path};
pub use stopped::Stopped;
pub use switch::{OnStep, switch_to_etcd, undo_switch};

pub(crate) fn failed(error: impl std::error::Error) -> io::Error {
    match crate::migration::with_causes(&error) {
        // So that a full scratch disk is not taken for damage.
        text if text.to_lowercase().contains("no space left") => io::Error::new(io::ErrorKind::StorageFull, text),
        text => io::Error::other(text),
    }
}
