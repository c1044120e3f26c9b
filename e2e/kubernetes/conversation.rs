//! Programs on client libraries: started with a kubeconfig, they say when the next apiserver may be restarted, and how it went.
//!
//! ```text
//! program: restart the next apiserver      harness: does, while the program writes
//! harness: restarted                       program: once more, or writes the end and compares
//! program: all passed
//! ```

use std::fs::File;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::stage::Stage;

/// How long packages may take to come, and to be built.
const INSTALLED_WITHIN: Duration = Duration::from_secs(1_800);
/// How long a program may take.
const PLAYED_WITHIN: Duration = Duration::from_secs(60);

/// Runs what installs or builds something.
pub(crate) async fn install(command: &mut Command) -> anyhow::Result<Output> {
    let output =
        timeout(INSTALLED_WITHIN, command.kill_on_drop(true).output()).await.context("it takes too long")??;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{}: {said}", output.status);
    Ok(output)
}

/// Plays a program; the kubeconfig is its last word.
pub(crate) async fn play(command: &mut Command, stage: &Stage) -> anyhow::Result<()> {
    let complaints = stage.cluster.dir().join("client.log");
    let played = timeout(PLAYED_WITHIN, converse(command, stage, &complaints)).await.context("it takes too long");
    played.and_then(|played| played).with_context(|| std::fs::read_to_string(&complaints).unwrap_or_default())
}

async fn converse(command: &mut Command, stage: &Stage, complaints: &Path) -> anyhow::Result<()> {
    command
        .arg(stage.plane.kubeconfig())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(complaints)?);
    let mut program = command.kill_on_drop(true).spawn()?;
    let (mut input, output) =
        program.stdin.take().zip(program.stdout.take()).context("both were asked for as pipes")?;
    let (mut lines, mut said) = (BufReader::new(output).lines(), Vec::new());
    let mut turn = 0;
    while let Some(line) = lines.next_line().await? {
        if line == "restart the next apiserver" {
            stage.restart(turn).await?;
            turn += 1;
            input.write_all(b"restarted\n").await?;
        }
        said.push(line);
    }
    let status = program.wait().await?;
    ensure!(status.success() && said.last().is_some_and(|line| line == "all passed"), "{status}; said: {said:#?}");
    println!("{}", said.join("\n"));
    Ok(())
}
