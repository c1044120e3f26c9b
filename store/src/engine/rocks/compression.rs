//! The switch of `base` from LZ4 to zstd, which state format 4 allows.
//!
//! Earlier releases cannot read zstd, and tell so only by the format record. So no such table is written before that record is
//! durable, and the record never falls again. Each table names its own compression, so a state may have both.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{DB, Options};

use super::handle;
use crate::engine::{Batch, Family, Op, schema};

/// A block holds about one large value, so what values share is found only through the dictionary that each table trains.
const ZSTD_OPTIONS: [(&str, &str); 3] = [
    ("compression", "kZSTD"),
    ("compression_opts", "{level=3;max_dict_bytes=65536;zstd_max_train_bytes=1048576;max_dict_buffer_bytes=16777216}"),
    // Levels are sized in compressed bytes. With the default, each merge of level 0 would compress gigabytes of values again.
    ("max_bytes_for_level_base", "67108864"),
];

pub(super) fn with_zstd(mut options: Options) -> Options {
    let text = ZSTD_OPTIONS.map(|(name, value)| format!("{name}={value}")).join(";");
    options.get_options_from_string(text).expect("RocksDB knows these options")
}

pub(super) struct Compression {
    /// Whether format 4 has been written.
    is_allowed: AtomicBool,
    is_on: AtomicBool,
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
        Compression { is_allowed: is_on.into(), is_on: is_on.into() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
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
        if let Err(error) = db.set_options_cf(handle(db, Family::Base), &ZSTD_OPTIONS) {
            tracing::warn!(%error, "engine: failed to turn on compression; the next flush tries again");
            return;
        }
        fail::fail_point!("compression::on");
        self.is_on.store(true, Ordering::Release);
    }
}

#[cfg(test)]
#[path = "compression_test.rs"]
mod tests;
