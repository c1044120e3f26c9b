//! The backups of a young store, which come sooner than the interval.

use std::time::Duration;

/// From the backup of an empty store to that of its first keys.
const FIRST_DATA_GAP: Duration = Duration::from_secs(5);
/// The shortest time between later backups that come before their interval.
const EARLY_GAP_MIN: Duration = Duration::from_secs(60);

/// How soon a change is saved after a backup of this revision and size, made when the data was `data_age` seconds old.
pub(crate) fn early_gap(revision: i64, bytes: u64, data_age: u64) -> Duration {
    if revision <= 1 { FIRST_DATA_GAP } else { Duration::from_secs(data_age.max(bytes >> 20)).max(EARLY_GAP_MIN) }
}
