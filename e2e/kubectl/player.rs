//! Plays transcripts, as an administrator whose namespace and home folder are its own.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::level::level;
use super::transcript::Transcript;

/// For every command: `until_said WORDS COMMAND…` runs one that does not end by itself until it says a line with these words,
/// and shows that line.
const FUNCTIONS: &str = r#"
until_said() {
    local words=$1 line
    shift
    coproc SAYS { exec "$@" 2>&1; }
    local pid=$SAYS_PID
    while IFS= read -t 60 -r line <&"${SAYS[0]}"; do
        [[ $line != *"$words"* ]] || { printf '%s\n' "$line"; break; }
    done
    kill "$pid" 2>/dev/null
    wait "$pid" 2>/dev/null
    true
}
"#;

/// How long a step marked `~$` is repeated.
const REPEAT_TIME_MAX: Duration = Duration::from_secs(60);

/// See above.
pub(crate) struct Player {
    home: tempfile::TempDir,
}

impl Player {
    /// Waits for the server, and makes the namespace with what controllers put into it. Programs are first looked for in `programs`.
    pub(crate) fn new(namespace: &str, kubeconfig: &Path, programs: Option<&Path>) -> Player {
        let player = Player { home: tempfile::tempdir().unwrap() };
        std::fs::copy(kubeconfig, player.home.path().join("config")).unwrap();
        let programs = programs.map(|folder| format!("PATH={}:$PATH\n", folder.display())).unwrap_or_default();
        std::fs::write(player.home.path().join("functions"), programs + FUNCTIONS).unwrap();
        for command in [
            "for _ in $(seq 300); do kubectl get --raw /readyz >/dev/null && exit; sleep 0.1; done; exit 1".to_owned(),
            format!("kubectl config set-context --current --namespace={namespace}"),
            format!("kubectl create namespace {namespace}"),
            "until_said configmap/kube-root-ca.crt kubectl get configmaps -o name -w | grep .".to_owned(),
            "until_said serviceaccount/default kubectl get serviceaccounts -o name -w | grep .".to_owned(),
        ] {
            let output = player.shell(&command).output().unwrap();
            assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stdout));
        }
        player
    }

    fn shell(&self, command: &str) -> Command {
        let home = self.home.path();
        let mut shell = Command::new("bash");
        shell.args(["-c", &format!("exec 2>&1\n{command}")]).current_dir(home).env("KUBECONFIG", home.join("config"));
        shell.env("HOME", home).env("TMPDIR", home).env("LC_ALL", "C.UTF-8").env("BASH_ENV", home.join("functions"));
        shell
    }

    /// Plays a transcript; tells the steps that said something else, or writes them down.
    pub(crate) fn play(&self, file: &Path, update: bool) -> Vec<String> {
        let mut transcript = Transcript::parse(&std::fs::read_to_string(file).unwrap());
        let (mut wrong, version, name) = (Vec::new(), self.version(), file.display());
        for step in transcript.steps().filter(|step| step.since <= version) {
            let deadline = Instant::now() + REPEAT_TIME_MAX;
            let mut said = self.run(&step.command);
            while step.repeats && said != step.said && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(200));
                said = self.run(&step.command);
            }
            if said != step.said {
                wrong.push(format!("$ {}\n--- {name}\n{}\n--- now\n{said}\n", step.command, step.said));
                step.said = said;
            }
        }
        if update {
            std::fs::write(file, transcript.to_string()).unwrap();
            wrong.clear();
        }
        wrong
    }

    /// The minor version of kubectl.
    fn version(&self) -> u32 {
        let output = self.shell("kubectl version --client -o json").output().unwrap();
        let version: Value = serde_json::from_slice(&output.stdout).unwrap();
        let minor = version["clientVersion"]["minor"].as_str().unwrap();
        minor.trim_end_matches('+').parse().unwrap()
    }

    /// What a command says, levelled, and its exit status unless it is 0.
    fn run(&self, command: &str) -> String {
        let output = self.shell(command).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap().replace(self.home.path().to_str().unwrap(), "HOME");
        match output.status.code() {
            Some(0) => level(&said),
            code => level(&said) + &format!("[{}]\n", code.unwrap()),
        }
    }
}
