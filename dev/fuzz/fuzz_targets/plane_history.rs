//! The history of a control-plane chaos run: the reader, all checkers and the reports.
#![no_main]

use fairlead_plane_check::{check_recording, report};
use fairlead_plane_history::Recording;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(recording) = Recording::read(data) else { return };
    let mut written = Vec::new();
    recording.write(&mut written).expect("a history that was read can be written");
    let again = Recording::read(written.as_slice()).expect("a written history can be read");
    assert_eq!((&again.history.records, &again.contents), (&recording.history.records, &recording.contents));
    let (checked, history) = (check_recording(&recording), recording.history);
    for document in [report::html(&history, &checked, None), report::junit(&history, &checked)] {
        assert!(!document.contains("<script"));
    }
});
