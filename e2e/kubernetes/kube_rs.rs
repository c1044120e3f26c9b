//! Builds and runs the program on the `kube` crate: a package of its own, whose dependencies are no others' business.

use anyhow::Context as _;
use tokio::process::Command;

use super::conversation::{self, install};
use super::stage::Stage;

const MANIFEST: &str = "../e2e/kubernetes/kube-rs/Cargo.toml";
/// Not the workspace's, which is locked while other tests compile.
const TARGET_DIR: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/kube-rs");

/// Builds it, where that has not been done.
pub(crate) async fn build() -> anyhow::Result<()> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--jobs=1", "--quiet", "--locked", "--manifest-path", MANIFEST, "--target-dir", TARGET_DIR]);
    install(&mut cargo).await.map(drop).context("cargo build")
}

/// Plays the program.
pub(crate) async fn play(stage: &Stage) -> anyhow::Result<()> {
    conversation::play(&mut Command::new(format!("{TARGET_DIR}/debug/kube-rs-program")), stage).await
}
