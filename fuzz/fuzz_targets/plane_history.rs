//! The history of a control-plane chaos run: the reader, all checkers and the reports.
#![no_main]

use fairlead_plane_check::{check, report};
use fairlead_plane_history::History;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(history) = History::read(data) else { return };
    let mut written = Vec::new();
    history.write(&mut written).expect("a history that was read can be written");
    assert_eq!(History::read(written.as_slice()).expect("a written history can be read").records, history.records);
    let checked = check(&history);
    for document in [report::html(&history, &checked), report::junit(&history, &checked)] {
        assert!(!document.contains("<script"));
    }
});
