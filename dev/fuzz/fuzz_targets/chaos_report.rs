//! The lines that a program reports to `fairlead chaos run program`. How the file is split into reads changes nothing, and a
//! line that is accepted is accepted again as it is printed.
#![no_main]

#[path = "../../../chaos-tests/program/src/line.rs"]
mod line;

use line::Parser;

libfuzzer_sys::fuzz_target!(|file: &[u8]| {
    let whole = Parser::default().feed(file);
    let mut parser = Parser::default();
    let pieces: Result<Vec<_>, _> = file.chunks(1 + file.len() % 7).map(|piece| parser.feed(piece)).collect();
    assert_eq!(whole, pieces.map(|pieces| pieces.concat()));
    for line in whole.unwrap_or_default() {
        assert_eq!(Parser::default().feed(format!("{line}\n").as_bytes()), Ok(vec![line]));
    }
});
