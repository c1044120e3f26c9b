"""Runs scripts/test.py on a small workspace, whose tests note in a file that they have run."""

import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

RUNNER = Path(__file__).resolve().parent.parent / "test.py"
TEST = """
#[test]
fn NAME() {
    use std::io::Write;
    let outside = std::path::PathBuf::from(std::env::var("OUTSIDE").unwrap());
    let mut log = std::fs::File::options().append(true).open(outside.join("ran")).unwrap();
    log.write_all(b"NAME ").unwrap();
    let order = || std::fs::read_to_string(outside.join("NAME")).unwrap_or_default();
    while order() == "hang" {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert_ne!(order(), "fail");
    if order() == "skip" {
        println!("skipped: as ordered");
    }
}
"""
ALL = ["alpha", "beta", "gamma"]


class Runner(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.outside = Path(directory.name)
        self.tree = self.outside / "tree"
        manifest = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n[lib]\ndoctest = false\n'
        files = {
            "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["a", "b"]\n',
            "a/Cargo.toml": manifest.format("a"),
            "a/src/lib.rs": TEST.replace("NAME", "alpha"),
            "a/src/main.rs": "fn main() {}\n",
            "a/tests/long.rs": TEST.replace("NAME", "gamma"),
            "b/Cargo.toml": manifest.format("b"),
            "b/src/lib.rs": TEST.replace("NAME", "beta"),
        }
        for name, text in files.items():
            (self.tree / name).parent.mkdir(parents=True, exist_ok=True)
            (self.tree / name).write_text(text)
        subprocess.check_call(["cargo", "generate-lockfile", "--quiet", "--offline"], cwd=self.tree)
        self.environment = dict(os.environ, OUTSIDE=str(self.outside), CARGO_TARGET_DIR=str(self.outside / "target"))

    def start(self, *arguments):
        (self.outside / "ran").write_text("")
        command = [sys.executable, "-B", RUNNER, "--jobs=1", *arguments]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, cwd=self.tree, env=self.environment, text=True, **pipes)

    def ran(self):
        return (self.outside / "ran").read_text().split()

    def check(self, arguments, status, ran, text=""):
        process = self.start(*arguments)
        output = process.communicate()[0]
        self.assertEqual((process.returncode, sorted(self.ran())), (status, ran), output)
        self.assertIn(text, output)

    def append(self, name, text):
        with (self.tree / name).open("a") as file:
            file.write(text)

    def test_an_interrupted_run_resumes_after_its_unit_tests(self):
        (self.outside / "gamma").write_text("hang")
        process = self.start()
        while "gamma" not in self.ran() and process.poll() is None:
            time.sleep(0.02)
        process.send_signal(signal.SIGINT)
        self.assertIn("--resume", process.communicate()[0])
        self.assertEqual((process.returncode, self.ran()[2:]), (130, ["gamma"]))
        (self.outside / "gamma").unlink()
        self.check(["--resume"], 0, ["gamma"], "tests: 3 passed, 0 failed, 0 skipped")
        self.check([], 0, ALL, "; 0 left]")
        self.check(["--units-last"], 0, ALL)
        self.assertEqual(self.ran()[0], "gamma")

    def test_a_pass_counts_only_for_the_same_binaries_files_and_selection(self):
        self.check(["--", "alpha"], 0, ["alpha"])
        self.check(["--resume"], 0, ALL)
        self.check(["--resume"], 0, [])
        self.append("b/src/lib.rs", "pub fn new() {}\n")
        self.check(["--resume"], 0, ["beta"])
        self.append("a/src/main.rs", "pub fn new() {}\n")
        self.check(["--resume"], 0, ["gamma"])
        self.append("script.sh", "echo $ROW\n")
        self.check(["--resume"], 0, ALL)
        self.environment["NAMED_NOWHERE"] = "1"
        self.check(["--resume"], 0, [])
        self.environment["ROW"] = "1"
        self.check(["--resume"], 0, ALL)

    def test_no_failure_or_skip_hides_behind_an_earlier_pass(self):
        self.check([], 0, ALL)
        (self.outside / "alpha").write_text("fail")
        (self.outside / "beta").write_text("skip")
        self.check([], 1, ALL)
        self.check(["--resume"], 1, ["alpha", "beta"], "tests: 1 passed, 1 failed, 1 skipped")

    def test_only_the_selected_binaries_are_built(self):
        self.append("b/src/lib.rs", "does not compile\n")
        self.check(["--only=a:lib"], 0, ["alpha"])
        self.check(["--package=a"], 0, ["alpha", "gamma"])
        self.check(["--", "amm"], 0, ["gamma"])
        self.check(["--", "beta::"], 1, [], "no test matches")
        self.check(["--", "nothing_has_this_name"], 1, [], "no test matches")
        self.check(["--", "beta"], 1, [], "not built: b:lib")
