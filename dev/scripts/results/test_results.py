"""Tests `make proof`'s bookkeeping, in a repository of its own with stand-ins for the programs. e2e/proof.rs runs it."""

import fcntl
import os
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

TOP = Path(__file__).resolve().parents[3]
PROGRAMS = "cluster-tests cli-tests simulation-tests mutation-tests history fairlead-dev fairlead-plane-sim".split()
ROWS = """
from step import Row, Step
def table():
    step = lambda name, command: Step(name, f"echo {name} >>$PROOF_DIR/ran; {command}", r"^(?P<n>\\d+) writes", %d, alone=True, is_timed=%r)
    return [Row(name, "{n} writes", [step(name, command)]) for name, command in %r.items()]
"""
PASS = "echo 5 writes"
# Stops the run, the first time only.
STOP = "mkdir $OUT/stopped && kill $PPID && exec sleep 600; "


class Proof(unittest.TestCase):
    def setUp(self):
        scratch = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, scratch)
        self.tree, self.out, self.binary = scratch / "tree", scratch / "out", scratch / "fairlead"
        self.page = self.tree / "docs/reliability.md"
        shutil.copytree(TOP / "dev/scripts", self.tree / "dev/scripts")
        self.page.parent.mkdir()
        (self.out / "bin").mkdir(parents=True)
        for name in PROGRAMS:
            (self.out / "bin" / name).touch()
        self.git("init")

    def git(self, *arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@localhost"]
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.run(["git", *identity, *arguments], cwd=self.tree, env=environment, capture_output=True, check=True).stdout

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--message=change")
        return self.git("rev-parse", "HEAD").decode().strip()

    def build(self):
        self.built = self.commit()
        version = f"""echo '  "commit": "{self.built}",'"""
        self.binary.write_text(f'#!/bin/sh\n[ "$1" = version ] || exec "$REAL_FAIRLEAD" "$@"\n{version}\n')
        self.binary.chmod(0o755)

    def given(self, seeds=0, is_timed=False, **commands):
        (self.tree / "dev/scripts/results/rows.py").write_text(ROWS % (seeds, is_timed, commands))
        self.page.write_text("They ran on paper.\n" + "".join(f"| `{name}` | test | old | 0 |\n" for name in commands))
        self.build()

    def prove(self, status, **variables):
        environment = {"PATH": os.environ["PATH"], "PROOF_DIR": self.out, "FROM": self.binary} | variables
        done = subprocess.run(["dev/scripts/proof.sh"], cwd=self.tree, env=environment, capture_output=True, text=True, timeout=300)
        self.assertEqual(done.returncode, status, done.stderr)
        self.assertNotIn("Traceback", done.stderr)
        return done.stderr

    def results(self):
        return [line.split(" | ")[2] for line in self.page.read_text().splitlines() if line.endswith(f"| {self.built[:8]} |")]

    def ran(self):
        return "".join((self.out / "ran").read_text().split())

    def test_only_a_step_that_succeeds_and_prints_its_figures_passes(self):
        self.given(a=PASS, b=f"{PASS}; exit 1", c="true", d="exit 3", e="exit 4", f=f"{PASS}; echo skipped: no root")
        self.assertIn("did not pass: b, c, d, e, f", self.prove(1))
        expected = ["5 writes", "**failed**: `b`", "**failed**: `c`", "**inconclusive**: `d`", "**not run**", "**not run**"]
        self.assertEqual(self.results(), expected)
        self.prove(1)
        self.assertEqual((self.results(), self.ran()), (expected, "abcdefef"))

    def test_a_stopped_run_resumes_even_after_the_page_is_committed(self):
        self.given(a=PASS, b=STOP + PASS, c=PASS)
        self.prove(1)
        self.assertEqual(self.results(), ["5 writes", "**not run**", "**not run**"])
        self.commit()
        self.prove(0)
        self.assertEqual((self.results(), self.ran()), (["5 writes"] * 3, "abbc"))

    def test_a_stop_keeps_a_violation(self):
        self.given(a="echo VIOLATED; " + STOP)
        self.prove(1)
        self.assertEqual(self.results(), ["**failed**: `a`"])

    def test_a_stop_keeps_a_failure_that_is_printed_meanwhile(self):
        self.given(a="trap 'echo test a ... FAILED; exit' TERM; kill $PPID; while :; do sleep 1; done")
        self.prove(1)
        self.assertEqual(self.results(), ["**failed**: `a`"])

    def test_a_killed_run_resumes_after_its_step_and_keeps_the_violation(self):
        os.mkfifo(self.out / "end")
        self.given(a="echo VIOLATED; kill -KILL $PPID; timeout 300 cat $PROOF_DIR/end")
        self.prove(-signal.SIGKILL)
        self.assertIn("a step of a killed one", self.prove(1))
        (self.out / "end").write_text("")
        with (self.out / "lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
        self.prove(1)
        self.assertEqual((self.results(), self.ran()), (["**failed**: `a`"], "a"))

    def test_a_signal_to_all_processes_fails_no_step(self):
        self.given(a="mkdir $OUT/stopped && kill $PPID $$; " + PASS)
        self.prove(1)
        self.prove(0)
        self.assertEqual((self.results(), self.ran()), (["5 writes"], "aa"))

    def test_further_seeds_without_a_result_are_named(self):
        self.given(seeds=1, a="[ $SEED = 1 ] || exit 4; " + PASS)
        self.prove(0)
        self.assertEqual(self.results(), ["5 writes. Unfinished: `a` (seed 2)"])

    def test_further_seeds_that_hang_fail(self):
        main = self.tree / "dev/scripts/results/main.py"
        main.write_text(main.read_text().replace("HANG_SECONDS = 300", "HANG_SECONDS = 0"))
        self.given(seeds=1, a="[ $SEED = 1 ] || exec sleep 600; " + PASS)
        self.prove(1)
        self.assertEqual(self.results(), ["**failed**: `a` (seed 2). The rest: 5 writes"])

    def test_rounds_take_new_seeds_until_one_fails(self):
        self.given(seeds=10, a="echo $SEED writes; [ $SEED_RANGE != 21..31 ]")
        self.prove(1)
        self.assertEqual(self.results(), ["**failed**: `a` (seeds 21 to 30). The rest: 12 writes"])

    def test_a_timed_step_claims_no_last_seed(self):
        self.given(seeds=100, is_timed=True, a="exit 1")
        self.prove(1)
        self.assertEqual(self.results(), ["**failed**: `a` (seeds from 1 on)"])

    def test_the_time_limit_stops_a_step_and_holds_across_starts(self):
        self.given(a="exec sleep 600", b=PASS)
        for _ in range(2):
            self.prove(1, PROOF_MINUTES="0.51")
        self.assertEqual(self.results(), ["**not run**"] * 2)
        (self.out / "ran").touch()
        self.assertIn(self.ran(), ["", "a"])

    def test_results_and_binaries_of_other_code_are_refused(self):
        self.given(a=PASS)
        self.prove(0)
        (self.tree / "new.rs").touch()
        self.assertIn("uncommitted changes", self.prove(1))
        self.commit()
        self.assertIn("is not a build of", self.prove(1))
        self.assertIn("is not a build of", self.prove(1, PROOF_DIR=self.out / "new"))
        self.assertEqual((self.results(), self.ran()), (["5 writes"], "a"))

    def test_a_new_chart_is_no_change_of_the_code(self):
        self.given(a=PASS)
        (self.tree / "docs/images").mkdir()
        (self.tree / "docs/images/performance.svg").touch()
        self.prove(0)
        self.commit()
        self.prove(0)
        self.assertEqual((self.results(), self.ran()), (["5 writes"], "a"))

    def test_the_real_rows_renew_the_whole_page_except_those_that_run_apart(self):
        shutil.copy(TOP / "docs/reliability.md", self.page)
        self.build()
        self.prove(1, PROOF_MINUTES="0", REAL_FAIRLEAD=os.environ["FAIRLEAD_BIN"])
        lines = [line for line in self.page.read_text().splitlines() if line.startswith(("| `", "| |"))]
        kept = [line.split()[1] for line in lines if "**not run**" not in line]
        self.assertEqual(kept, ["`damage`", "`endurance`", "`fuzz`"])


if __name__ == "__main__":
    unittest.main()
