//! Work on the data directory of a stopped member that may be damaged. All calls block, and none deletes or changes its data.
//!
//! ```text
//! Stopped ─▶ report, members, position
//!         ─▶ salvage:   a base (the state, a backup, or nothing) + the log after it ─▶ a new backup
//!         ─▶ set_aside: the directory of an empty successor takes its place
//!         ─▶ replace:   a restored backup takes its place
//! ```

mod base;
mod past;
mod position;
mod replace;
mod replay;
mod salvage;
mod set_aside;
mod stopped;
mod switch;

pub use past::Past;
pub use position::{POSITION_PATH, Position};
pub use salvage::{Salvage, Salvaged};
pub use stopped::Stopped;
pub use switch::{switch_to_etcd, undo_switch};

use crate::base::files::failed;
