//! The API of the change journal: queries, entries and gaps. No I/O.
//!
//! Times are microseconds since 1970 by the clock of the apiserver that recorded them, unless a field names another clock.
//! Every string may come from a client and hold control characters.

mod cause;
mod entry;
mod page;
mod query;

pub use cause::{Cause, Trigger};
pub use entry::{Effect, Entry, Step};
pub use page::{Gap, GapReason, Page};
pub use query::{ENTRIES_MAX, PATH, Query, is_routine};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
