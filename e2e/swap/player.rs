//! Plays transcripts against a cluster, or records them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::kubectl::level::level;
use crate::kubectl::transcript::{Step, Transcript};
use crate::upstream::layout::Layout;

/// How long a step marked `~$` may keep the same wrong output.
const PATIENCE: Duration = Duration::from_secs(180);
/// The same once the test has failed anyway. It is also how long output must be stable to be recorded.
const SHORT_PATIENCE: Duration = Duration::from_secs(12);
/// Pauses between attempts grow to this, because starting kubectl takes more CPU than the work that it waits for.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Whether the transcripts are written instead of checked.
pub(crate) fn is_recording() -> bool {
    std::env::var_os("UPDATE").is_some()
}

/// An administrator of one cluster.
pub(crate) struct Player {
    sources: PathBuf,
    directory: PathBuf,
    kubeconfig: PathBuf,
    path: String,
}

impl Player {
    /// Each transcript gets a home in `directory`.
    pub(crate) fn new(layout: &Layout, directory: &Path) -> Player {
        Player {
            sources: std::env::current_dir().unwrap().join("../e2e/swap"),
            directory: directory.to_owned(),
            kubeconfig: layout.admin(),
            path: format!("{}:{}", layout.programs().display(), std::env::var("PATH").unwrap()),
        }
    }

    /// Plays a transcript in the namespace of its name. Prints the steps that differ and returns their number.
    pub(crate) fn play(&self, name: &str) -> usize {
        let (file, started) = (self.sources.join(format!("{name}.txt")), Instant::now());
        let mut transcript = Transcript::parse(&fs::read_to_string(&file).unwrap());
        fs::create_dir_all(self.home(name)).unwrap();
        let chosen =
            std::env::var("FAIRLEAD_PATIENCE").ok().map(|seconds| Duration::from_secs(seconds.parse().unwrap()));
        let mut patience = chosen.unwrap_or(if is_recording() { SHORT_PATIENCE } else { PATIENCE });
        let mut differences = 0;
        for step in transcript.steps() {
            let output = self.settle(name, step, patience);
            if output != step.said {
                if !is_recording() {
                    println!("{name}.txt: $ {}\n{}", step.command, difference(&step.said, &output));
                    patience = patience.min(SHORT_PATIENCE);
                    differences += 1;
                }
                step.said = output;
            }
        }
        if is_recording() {
            fs::write(file, transcript.to_string()).unwrap();
        }
        println!("{name}.txt: {differences} steps differ, after {:.0?}", started.elapsed());
        differences
    }

    /// Runs a step. One that repeats does so until its output is right, or has stopped changing, or keeps changing for too long.
    fn settle(&self, name: &str, step: &Step, patience: Duration) -> String {
        let (started, mut pause) = (Instant::now(), Duration::from_millis(400));
        let mut output = self.run(name, &step.command);
        let mut changed = Instant::now();
        let is_right = |output: &str| !step.said.is_empty() && output == step.said;
        while step.repeats && !is_right(&output) && changed.elapsed() < patience && started.elapsed() < PATIENCE * 2 {
            std::thread::sleep(pause);
            pause = PAUSE_MAX.min(pause * 3 / 2);
            let next = self.run(name, &step.command);
            if next != output {
                (output, changed) = (next, Instant::now());
            }
        }
        output
    }

    fn home(&self, name: &str) -> PathBuf {
        self.directory.join("homes").join(name)
    }

    /// The levelled output of a command, and its exit status unless that is 0.
    fn run(&self, name: &str, command: &str) -> String {
        let output = Command::new("timeout")
            .args(["400", "bash", "-c", &format!("exec 2>&1; . \"$0\"\n{command}")])
            .arg(self.sources.join("functions.sh"))
            .current_dir(self.home(name))
            .env("HOME", self.home(name))
            .env("PATH", &self.path)
            .env("LC_ALL", "C")
            .env("NAMESPACE", name)
            .env("CLUSTER", &self.directory)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("KUBECACHEDIR", self.directory.join("cache"))
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let text = level(&String::from_utf8_lossy(&output.stdout));
        match output.status.code() {
            Some(0) => text,
            code => format!("{text}[{}]\n", code.unwrap_or(-1)),
        }
    }
}

/// The lines that only one of the two has, or both in full if they differ only in order or number.
fn difference(expected: &str, actual: &str) -> String {
    let only = |sign: char, one: &str, other: &str| -> String {
        let lines = one.lines().filter(|line| !other.lines().any(|each| each == *line));
        lines.map(|line| format!("{sign} {line}\n")).collect()
    };
    let lines = only('-', expected, actual) + &only('+', actual, expected);
    if lines.is_empty() { only('-', expected, "") + &only('+', actual, "") } else { lines }
}
