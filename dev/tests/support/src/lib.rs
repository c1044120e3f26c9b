//! Processes for the tests in `store/cli/tests` and `e2e`. It links no Kubernetes crate, so the store's tests build without one.

#![allow(clippy::unwrap_used, clippy::new_without_default, missing_docs, reason = "these helpers are part of tests")]

pub mod apiserver;
pub mod chaos;
pub mod damage;
pub mod demo;
pub mod endpoints;
pub mod manual;
pub mod member;
pub mod migration;
pub mod node;
pub mod settings;
pub mod wait;

use std::path::PathBuf;

/// The binary of the package whose tests run: `etcd` for `store/cli`, and otherwise `fairlead`.
///
/// Cargo tells its path only to that package's tests, of which one compares the two.
pub fn binary() -> PathBuf {
    let name = if std::env::current_dir().unwrap().ends_with("store/cli") { "etcd" } else { "fairlead" };
    let test = std::env::current_exe().unwrap();
    test.ancestors().find(|path| path.ends_with("build")).unwrap_or(&test).with_file_name(name)
}

/// The top of the tree.
fn top() -> PathBuf {
    let package = std::env::current_dir().unwrap();
    package.ancestors().find(|path| path.join("Cargo.lock").exists()).unwrap().to_owned()
}
