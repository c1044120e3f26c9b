//! Cron schedules and sets of completion indexes: any text is parsed or rejected, time moves forward, and a set survives printing.

#![no_main]

use fairlead_batch::{Indexes, Schedule};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Some((time, text)) = bytes.split_first_chunk::<4>() else { return };
    let (time, text) = (i64::from(u32::from_le_bytes(*time)), String::from_utf8_lossy(text));
    if let Some(next) = Schedule::parse(&text, "America/New_York").ok().and_then(|schedule| schedule.next(time)) {
        assert!(next > time);
    }
    let indexes = Indexes::parse(&text, time);
    assert_eq!(Indexes::parse(&indexes.to_string(), time), indexes);
});
