//! Runs the Python script in an environment of its own, made once in the target folder.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::process::Command;

use super::conversation::{self, install};
use super::stage::Stage;

/// The client of the API's level that we serve.
const PACKAGE: &str = "kubernetes==36.0.3";
const SCRIPT: &str = "../e2e/kubernetes/python_script.py";

/// The interpreter of a virtual environment that has the client.
pub(crate) async fn environment() -> anyhow::Result<PathBuf> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("python-{PACKAGE}"));
    let (python, finished) = (dir.join("bin/python"), dir.join("finished"));
    if !finished.exists() {
        install(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&dir))
            .await
            .context("python3 -m venv (Debian: python3-venv)")?;
        let mut pip = Command::new(&python);
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", PACKAGE]);
        install(&mut pip).await.context("pip install")?;
        std::fs::write(&finished, "")?;
    }
    Ok(python)
}

/// Plays the script.
pub(crate) async fn play(python: &Path, stage: &Stage) -> anyhow::Result<()> {
    conversation::play(Command::new(python).arg(SCRIPT), stage).await
}
