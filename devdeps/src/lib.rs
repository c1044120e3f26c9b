//! A development dependency of the workspace's crates. It gives their tests the same features of every library, and [`skip!`].
//!
//! Cargo chooses a library's features from the packages on its command line, so `cargo test -p NAME` would otherwise compile
//! libraries again. This crate is no member of the workspace, so that `cargo build --workspace` gets none of its features.

use std::fmt::Arguments;
use std::io::Write as _;

/// Reports that the current test lacks something, and checks less or nothing. Takes the reason as `format!` does.
#[macro_export]
macro_rules! skip {
    ($($reason:tt)+) => {
        $crate::report_skip(format_args!($($reason)+))
    };
}

#[doc(hidden)]
pub fn report_skip(reason: Arguments<'_>) {
    // `make test` counts these lines.
    println!("skipped: {reason}");
    // libtest counts the test as passed and hides what it prints, but not a direct write.
    let thread = std::thread::current();
    let line = format!("SKIPPED, though counted as passed: {}: {reason}\n", thread.name().unwrap_or("a test"));
    drop(std::io::stderr().write_all(line.as_bytes()));
}
