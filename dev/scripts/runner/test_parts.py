"""Checks the tree's own parts.toml, and the meter."""

import os
import subprocess
import sys
import unittest
from fnmatch import fnmatch
from pathlib import Path

from runner import costs, meter, parts

ROOT = Path(__file__).resolve().parents[3]
PART_MINUTES_MAX = 25
CORES = 2


def files():
    for directory, directories, names in os.walk(ROOT):
        directories[:] = set(directories) - {".git", "target"}
        yield from (str(Path(directory, name).relative_to(ROOT)) for name in names)


class Parts(unittest.TestCase):
    def setUp(self):
        self.parts = parts.Parts(ROOT).by_name

    def test_whatever_takes_a_sample_runs_in_full_in_a_part(self):
        sources = [
            path for path in files() if path.endswith((".rs", ".sh", ".py")) and not path.startswith("dev/scripts/")
        ]
        sampling = {path for path in sources if b"FAIRLEAD_QUICK" in (ROOT / path).read_bytes()}
        self.assertEqual(sampling, {path for part in self.parts.values() for path in part.sampled.values()})

    def test_every_path_matches_a_file(self):
        paths = list(files())
        for pattern in (pattern for part in self.parts.values() for pattern in part.paths):
            self.assertTrue(any(fnmatch(path, pattern) for path in paths), pattern)

    def test_the_recorded_costs_of_each_part_fit_its_time(self):
        recorded = costs.Costs(ROOT / costs.FILE)
        for name in self.parts:
            jobs = recorded.of(name).values()
            self.assertTrue(jobs, f"run `make test-all PARTS={name} ARGS=--record`")
            seconds = max(sum(job.cpu for job in jobs) / CORES, *(job.wall for job in jobs))
            self.assertLess(seconds, PART_MINUTES_MAX * 60, name)


class Meter(unittest.TestCase):
    def test_it_counts_a_process_that_nobody_waits_for_and_no_other_command(self):
        burn = "import os, time\nif os.fork() == 0:\n    while time.process_time() < 0.3: pass"
        idle, busy = meter.Meter(), meter.Meter()
        cat = idle.start(lambda: subprocess.Popen(["cat"], stdin=subprocess.PIPE))
        # The output ends when the orphan does.
        busy.start(lambda: subprocess.Popen([sys.executable, "-c", burn], stdout=subprocess.PIPE)).communicate()
        cat.communicate()
        if meter.is_available():
            self.assertGreater(busy.stop(), 0.25)
            self.assertLess(idle.stop(), 0.25)
        else:
            self.assertIsNone(busy.stop())
