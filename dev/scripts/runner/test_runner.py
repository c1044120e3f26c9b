"""Runs dev/scripts/test.py on a small workspace, whose tests note in a file that they have run."""

import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

from runner import meter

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
PARTS = """
budget_cpu_seconds = {budget}
[part.slow]
about = "the slow ones"
paths = ["a/tests/*"]
moved = {{ "{moved}" = "{substitute}" }}
sampled = {{ "b:lib beta" = "b/src/lib.rs" }}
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

    def define_part(self, moved="a:long gam", substitute="a:lib alpha", budget=1000):
        (self.tree / "dev/scripts/runner").mkdir(parents=True, exist_ok=True)
        (self.tree / "dev/scripts/runner/parts.toml").write_text(PARTS.format(moved=moved, substitute=substitute, budget=budget))

    def test_a_part_has_the_moved_and_the_sampled_tests_and_resumes(self):
        self.define_part()
        self.check([], 0, ["alpha", "beta"], "further seeds and 1 more tests")
        self.check(["--part=slow"], 0, ["beta", "gamma"])
        self.check(["--part=slow", "--resume"], 0, [])
        self.check(["--resume"], 0, [])
        self.check(["--all"], 0, ALL)
        self.check(["--part=fast"], 1, [], "the parts are: slow")

    def test_a_test_cannot_leave_without_a_substitute_that_stays(self):
        for substitute in "a:lib gone", "a:long gamma", "c:lib alpha":
            self.define_part(substitute=substitute)
            self.check([], 1, ["alpha", "beta"], "FAILED dev/scripts/runner/parts.toml")
        self.define_part(moved="a:long renamed")
        self.check([], 1, ALL, "`a:long renamed` matches no test")

    def test_changed_files_call_for_parts(self):
        self.define_part()
        for command in "init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm first":
            subprocess.check_call(["git", *command.split()], cwd=self.tree)
        self.append("a/src/lib.rs", "\n")
        self.check(["--list-parts"], 0, [], "call for no part")
        self.append("a/tests/new file.txt", "")
        self.check(["--list-parts"], 0, [], "a/tests/new file.txt calls for the part slow")
        self.check(["--list-parts", "--since=nothing"], 0, [], "git does not know nothing")

    def test_costs_change_only_on_request_and_order_the_jobs_and_the_budget_only_warns(self):
        self.define_part(budget=0.0001)
        costs = self.tree / "dev/scripts/runner/costs.tsv"
        self.check([], 0, ["alpha", "beta"], "warning: the tests used")
        self.assertFalse(costs.exists())
        if not meter.is_available():
            return self.check(["--record"], 2, [], "perf_event_open")
        self.check(["--record"], 0, ["alpha", "beta"])
        self.check(["--record", "--part=slow"], 0, ["beta", "gamma"])
        rows = [line.split("\t") for line in costs.read_text().splitlines()[1:]]
        self.assertLessEqual({("slow", "a:long gamma"), ("test", "a:lib")}, {(row[0], row[3]) for row in rows})
        self.check(["--resume"], 0, [])
        self.append("a/tests/long.rs", TEST.replace("NAME", "gamut"))
        for first, wall in ("gamma", 0), ("gamut", 9):
            costs.write_text(f"header\nslow\t0\t5\ta:long gamma\nslow\t0\t{wall}\ta:long gamut\n")
            self.check(["--part=slow", "--only=a:long"], 0, ["gamma", "gamut"])
            self.assertEqual(self.ran()[0], first)

    def test_only_the_selected_binaries_are_built(self):
        self.append("b/src/lib.rs", "does not compile\n")
        self.check(["--only=a:lib"], 0, ["alpha"])
        self.check(["--package=a"], 0, ["alpha", "gamma"])
        self.check(["--", "amm"], 0, ["gamma"])
        self.check(["--", "beta::"], 1, [], "no test matches")
        self.check(["--", "nothing_has_this_name"], 1, [], "no test matches")
        self.check(["--", "beta"], 1, [], "not built: b:lib")
