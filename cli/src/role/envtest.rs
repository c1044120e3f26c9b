//! `fairlead envtest`: a directory of links that controller-runtime's envtest takes as `KUBEBUILDER_ASSETS`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use super::report;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example: KUBEBUILDER_ASSETS=$(fairlead envtest bin/envtest) go test ./...")]
pub(crate) struct Args {
    /// Gets the links etcd and kube-apiserver to this program, and kubectl to the one on PATH. Only links are replaced.
    directory: PathBuf,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    report::run("envtest", async {
        println!("{}", populate(&args.directory)?.display());
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns the absolute path, since `go test` runs each package in its own directory.
fn populate(directory: &Path) -> Result<PathBuf> {
    let created = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
    let directory = created.with_context(|| format!("cannot create the directory {}", directory.display()))?;
    let program = env::current_exe().context("cannot find this program")?;
    let mut links = vec![("etcd", program.clone()), ("kube-apiserver", program)];
    for path in links.iter().map(|(name, _)| directory.join(name)) {
        ensure!(
            path.is_symlink() || !path.exists(),
            "{} exists and is not a link; use another directory",
            path.display()
        );
    }
    if !directory.join("kubectl").exists() {
        match kubectl() {
            Some(kubectl) => links.push(("kubectl", kubectl)),
            None => eprintln!("warning: kubectl is not on PATH; tests that run it will fail"),
        }
    }
    // Renamed into place, because other tests may be using the directory.
    let staging =
        tempfile::tempdir_in(&directory).with_context(|| format!("cannot write to {}", directory.display()))?;
    for (name, target) in links {
        let (staged, link) = (staging.path().join(name), directory.join(name));
        let linked = symlink(target, &staged).and_then(|()| fs::rename(&staged, &link));
        linked.with_context(|| format!("cannot create the link {}", link.display()))?;
    }
    Ok(directory)
}

fn kubectl() -> Option<PathBuf> {
    std::path::absolute(fairlead_files::programs_on_path("kubectl").first()?).ok()
}
