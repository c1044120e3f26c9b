//! Builds and runs the program on client-go. Go keeps what it has built; there is nothing to do the second time.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::process::Command;

use super::conversation::{self, install};
use super::stage::Stage;

const SOURCE: &str = "../e2e/kubernetes/go";

/// The program; `None` where there is no Go, or one that is too old for client-go.
pub(crate) async fn program() -> anyhow::Result<Option<PathBuf>> {
    // An old one cannot even read `go.mod`.
    let module = Command::new("go").args(["list", "-m"]).current_dir(SOURCE).output().await;
    if !module.is_ok_and(|module| module.status.success()) {
        return Ok(None);
    }
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("client-go-program");
    install(Command::new("../dev/scripts/go-build.sh").arg(SOURCE).arg(&program)).await.context("go build")?;
    Ok(Some(program))
}

/// Plays the program.
pub(crate) async fn play(program: &Path, stage: &Stage) -> anyhow::Result<()> {
    conversation::play(&mut Command::new(program), stage).await
}
