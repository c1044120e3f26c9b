//! The program under test, and the rule that each of its starts must follow.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::cases::{Damage, Tree};
use crate::wait::eventually;

pub struct Subject {
    pub directory: TempDir,
    /// The command line without `--data-dir`.
    pub args: Vec<String>,
    /// The log message after which it serves.
    pub ready: &'static str,
}

impl Subject {
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns the process once it serves, or its error once it has exited with status 1.
    pub async fn start(&self) -> Result<Child, String> {
        let path = self.directory.path().join("stderr");
        let log = || String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        let mut command = Command::new(crate::settings::ours().program());
        command.args(&self.args).arg("--data-dir").arg(self.data()).stderr(File::create(&path).unwrap());
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let is_settled = eventually(async || process.try_wait().unwrap().is_some() || log().contains(self.ready));
        assert!(is_settled.await, "it neither serves nor exits: {}", log());
        let Some(status) = process.try_wait().unwrap() else { return Ok(process) };
        assert_eq!(status.code(), Some(1), "{}", log());
        Err(log().lines().skip_while(|line| !line.starts_with("error: ")).collect())
    }

    pub async fn stop(&self, mut process: Child, signal: Signal) {
        kill_process(Pid::from_raw(process.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
        process.wait().await.unwrap();
        // The store of a killed server exits a moment later.
        if let Ok(lock) = File::open(self.data().join("store/member/LOCK")) {
            lock.lock().unwrap();
            lock.unlock().unwrap();
        }
    }

    /// Runs one case on a copy of `intact`, and returns the refusal, if any. `verify` asserts that all data is served.
    pub async fn run(&self, intact: &Tree, path: &Path, damage: Damage, verify: &impl AsyncFn()) -> Option<String> {
        eprintln!("{}: {damage:?}", path.display());
        fs::remove_dir_all(self.data()).unwrap();
        fs::create_dir(self.data()).unwrap();
        intact.put_back(&self.data());
        damage.apply(path);
        // A server logs its refusal.
        let without_logs = || {
            let mut tree = Tree::read(&self.data());
            tree.0.retain(|path, _| !path.starts_with(self.data().join("logs")));
            tree
        };
        let damaged = without_logs();
        let refusal = async || match self.start().await {
            Ok(process) => {
                verify().await;
                self.stop(process, Signal::KILL).await;
                None
            }
            Err(error) => Some(error),
        };
        let first = refusal().await;
        for _ in 0..2 {
            assert_eq!(refusal().await, first, "the starts differ");
        }
        if let Some(error) = &first {
            eprintln!("    {error}");
            assert!(without_logs() == damaged, "a refusal has changed the directory");
            assert!(error.contains(path.file_name().unwrap().to_str().unwrap()), "the file is not named");
        }
        // After a start that served, the old file would be new damage: the segment has been appended to, and the number of an
        // unused table may be in use again.
        if first.is_some() || path.extension().is_none_or(|extension| extension != "sst" && extension != "log") {
            intact.put_back(path);
        }
        assert_eq!(refusal().await, None, "after the file was put back");
        first
    }

    pub async fn run_all(&self, intact: &Tree, cases: &[(PathBuf, Damage)], verify: &impl AsyncFn()) {
        let mut refused = 0;
        for (path, damage) in cases {
            refused += usize::from(self.run(intact, path, *damage, verify).await.is_some());
        }
        println!("damage: {} cases, {refused} refused", cases.len());
        assert!(0 < refused && refused < cases.len(), "the cases must have both outcomes");
    }
}
