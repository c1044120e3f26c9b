//! A development dependency of the workspace's crates. It gives their tests the same features of every library, [`skip!`],
//! and the [`previous_release`].
//!
//! Cargo chooses a library's features from the packages on its command line, so `cargo test -p NAME` would otherwise compile
//! libraries again. This crate is no member of the workspace, so that `cargo build --workspace` gets none of its features.

use std::fmt::Arguments;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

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

/// The `fairlead` that an upgrade starts from. `top` is the path of the tree, and `own_version` its version.
///
/// # Panics
/// If there is none, or it has that version too: the test would then compare a binary with itself.
pub fn previous_release(top: &str, own_version: &str) -> PathBuf {
    let mut script = Command::new(format!("{top}/dev/scripts/previous-release.sh"));
    let found = script.arg("--no-build").output().expect("the script runs");
    assert!(found.status.success(), "{}", String::from_utf8_lossy(&found.stderr));
    let binary = PathBuf::from(String::from_utf8_lossy(&found.stdout).trim_end());
    let output = Command::new(&binary).arg("version").output().expect("the previous release runs");
    let about = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && about.starts_with("Fairlead:"), "{binary:?} is no fairlead: {output:?}");
    assert!(
        !about.contains(own_version),
        "{binary:?} is no previous release: it has this tree's version {own_version}"
    );
    binary
}
