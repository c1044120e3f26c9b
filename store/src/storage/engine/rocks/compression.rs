//! The switch of `base` from LZ4 to zstd, which state format 4 allows.
//!
//! Earlier releases cannot read zstd, and tell so only by the format record. So no such table is written before that record is
//! durable, and the record never falls again. Each table names its own compression, so a state may have both.
//!
//! After the switch, the [`Mode`] follows the values and the disk. It is not recorded, and changes only speed and size.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use rocksdb::{DB, Options, properties};

use super::handle;
use super::samples::{Samples, shrinks};
use crate::storage::engine::{Batch, Family, Op, schema};

/// When large values get zstd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// When level 0 is merged. That delays no flush, which apply may be waiting for, and gives tables that are large enough for a
    /// dictionary each. Until then the values are not compressed at all: LZ4 would have to use a dictionary too, which is slow.
    AtMerge,
    /// At once, because the disk has no room for an uncompressed level 0.
    AtFlush,
    /// Never, nor LZ4, because they do not shrink, as in a cluster that encrypts all its objects.
    Suspended,
}

/// The free space that [`Mode::AtMerge`] needs: level 0 has at most 36 tables of 16 MiB, and its merge takes room too.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Each option of `base`, its value for zstd, and that of [`family_options`](super::options::family_options).
const OPTIONS: [(&str, &str, &str); 6] = [
    // A block holds about one large value, so what values share is found only through the dictionary that each table trains.
    (
        "compression_opts",
        "{level=3;max_dict_bytes=65536;zstd_max_train_bytes=2097152;max_dict_buffer_bytes=16777216}",
        "{level=32767;max_dict_bytes=0;zstd_max_train_bytes=0;max_dict_buffer_bytes=0}",
    ),
    // Level 0 is merged at this size, with a level of at most this size.
    ("max_bytes_for_level_base", "134217728", "268435456"),
    ("level0_file_num_compaction_trigger", "16", "8"),
    // Equal to the number that stops writes: a restore waits for the merge instead of being throttled far below its speed.
    ("level0_slowdown_writes_trigger", "36", "20"),
    // These count compressed bytes. The defaults would make one merge take a minute.
    ("target_file_size_base", "25165824", "67108864"),
    ("max_compaction_bytes", "50331648", "1677721600"),
];

/// Is deleted with each batch of large values. That makes their tables in level 0 overlap, so RocksDB merges them together.
pub(super) const LAST_KEY: &[u8] = &[u8::MAX];

/// Level 0 is merged early if it has this many bytes, and more than an eighth of all the bytes of `base`.
const UNCOMPRESSED_BYTES_MIN: usize = 1 << 20;
const UNCOMPRESSED_SHARE_DIVISOR: usize = 8;

impl Mode {
    fn options(self) -> Vec<(&'static str, &'static str)> {
        let levels = match self {
            Mode::AtMerge => "kNoCompression:kZSTD",
            Mode::AtFlush => "kZSTD",
            // `compression` then applies. Only with an empty list does RocksDB prefer moving tables of level 0 to merging them.
            Mode::Suspended => "",
        };
        let others = OPTIONS.map(|(name, zstd, lz4)| (name, if self == Mode::Suspended { lz4 } else { zstd }));
        let fallback = if self == Mode::Suspended { "kNoCompression" } else { "kLZ4Compression" };
        others.into_iter().chain([("compression_per_level", levels), ("compression", fallback)]).collect()
    }
}

pub(super) fn with_zstd(mut options: Options) -> Options {
    let text: String = Mode::AtMerge.options().iter().map(|(name, value)| format!("{name}={value};")).collect();
    options.get_options_from_string(text).expect("RocksDB knows these options")
}

pub(super) struct Compression {
    /// Whether format 4 has been written.
    is_allowed: AtomicBool,
    is_on: AtomicBool,
    mode: Mutex<Mode>,
    /// Whether a request to adapt it is waiting.
    is_asked: AtomicBool,
    samples: Samples,
}

impl Compression {
    /// That of the closed database in `directory`. One that cannot be read is left to the real opening, which reports why.
    pub(super) fn of(directory: &Path) -> Compression {
        let mut options = Options::default();
        options.set_max_file_opening_threads(1);
        let is_on = DB::open_cf_for_read_only(&options, directory, [Family::Meta.name()], false).is_ok_and(|db| {
            db.get_cf(handle(&db, Family::Meta), schema::META_FORMAT)
                .is_ok_and(|it| it.as_deref() == Some(schema::FORMAT_4))
        });
        Compression::new(is_on)
    }

    pub(super) fn new(is_on: bool) -> Compression {
        let (is_allowed, is_on) = (is_on.into(), is_on.into());
        Compression {
            is_allowed,
            is_on,
            mode: Mode::AtMerge.into(),
            is_asked: false.into(),
            samples: Samples::default(),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    fn mode(&self) -> Mode {
        *self.mode.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether merges use zstd now.
    pub(super) fn is_active(&self) -> bool {
        self.is_on() && self.mode() != Mode::Suspended
    }

    /// Whether new large values are worth a [`LAST_KEY`].
    pub(super) fn needs_last_key(&self) -> bool {
        self.is_on() && self.mode() == Mode::AtMerge && self.samples.shrink()
    }

    /// The format record that has to end `batch`, if any.
    pub(super) fn format_after(&self, batch: &Batch) -> Option<&'static [u8]> {
        let needed = schema::format_needed_by(&batch.ops);
        let sets_format = |op: &Op| matches!(op, Op::Put(Family::Meta, key, _) if key == schema::META_FORMAT);
        let must_stay =
            self.is_allowed.load(Ordering::Acquire) && (needed.is_some() || batch.ops.iter().any(sets_format));
        if must_stay { Some(schema::FORMAT_4) } else { needed }
    }

    /// Notes that format 4 has been written, and returns whether that is new.
    pub(super) fn allow(&self) -> bool {
        !self.is_allowed.swap(true, Ordering::AcqRel)
    }

    /// Whether a flush that begins now is to be followed by [`Compression::turn_on`].
    pub(super) fn is_due(&self) -> bool {
        self.is_allowed.load(Ordering::Acquire) && !self.is_on()
    }

    pub(super) fn turn_on(&self, db: &DB) {
        fail::fail_point!("compression::allowed");
        if let Err(error) = db.set_options_cf(handle(db, Family::Base), &Mode::AtMerge.options()) {
            tracing::warn!(%error, "engine: failed to turn on compression; the next flush tries again");
            return;
        }
        fail::fail_point!("compression::on");
        self.is_on.store(true, Ordering::Release);
    }

    /// Takes the large values that a batch puts into `base`, and returns whether to ask for [`Compression::adapt`].
    pub(super) fn observe(&self, values: &[&[u8]]) -> bool {
        self.is_on() && self.samples.add(values) && !self.is_asked.swap(true, Ordering::AcqRel)
    }

    /// Notes that the request for [`Compression::adapt`] has been dropped, so that the next sample asks again.
    pub(super) fn forget_request(&self) {
        self.is_asked.store(false, Ordering::Release);
    }

    /// Chooses the mode.
    pub(super) fn adapt(&self, db: &DB) {
        let device = rustix::fs::statvfs(db.path()).ok().filter(|device| device.f_blocks > 0);
        self.adapt_to(db, device.map_or(u64::MAX, |device| device.f_bavail.saturating_mul(device.f_frsize)));
    }

    fn adapt_to(&self, db: &DB, free_bytes: u64) {
        self.forget_request();
        if !self.is_on() {
            return;
        }
        // Stored values that have shrunk keep zstd, because a merge would inflate them.
        let mode = match self.samples.shrink() || have_tables_shrunk(db).unwrap_or(true) {
            true if free_bytes >= FREE_BYTES_MIN => Mode::AtMerge,
            true => Mode::AtFlush,
            false => Mode::Suspended,
        };
        if mode == self.mode() {
            return;
        }
        // RocksDB takes the options even if it then fails to write their file, which no start reads.
        if let Err(error) = db.set_options_cf(handle(db, Family::Base), &mode.options()) {
            tracing::warn!(%error, "engine: failed to record a change of compression");
        }
        *self.mode.lock().unwrap_or_else(PoisonError::into_inner) = mode;
        tracing::info!(?mode, "engine: changed the compression of large values");
    }

    /// Whether level 0 takes enough of the disk to be merged before it is full.
    pub(super) fn is_merge_due(&self, db: &DB) -> bool {
        if !self.is_active() {
            return false;
        }
        let files = db.live_files().unwrap_or_default();
        let tables = || files.iter().filter(|file| file.column_family_name == Family::Base.name());
        let waiting = tables().filter(|file| file.level == 0 && file.end_key.as_deref() == Some(LAST_KEY));
        let (waiting, all): (usize, usize) = (waiting.map(|it| it.size).sum(), tables().map(|it| it.size).sum());
        waiting >= UNCOMPRESSED_BYTES_MIN && waiting > all / UNCOMPRESSED_SHARE_DIVISOR
    }
}

fn have_tables_shrunk(db: &DB) -> Option<bool> {
    let text = db.property_value_cf(handle(db, Family::Base), properties::AGGREGATED_TABLE_PROPERTIES).ok()??;
    let number = |name| text.split("; ").find_map(|field| field.strip_prefix(name)?.parse().ok());
    Some(shrinks(number("raw value size=")?, number("data block size=")?))
}

#[cfg(test)]
#[path = "compression_test.rs"]
mod tests;
