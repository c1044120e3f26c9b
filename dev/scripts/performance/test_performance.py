"""Tests of `make performance`, with made-up reports and a stand-in for the binary. tidy runs them."""

import contextlib
import io
import json
import re
import signal
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

import main
import page
import reports
import sections
import steps
import tables

VERSIONS = {name: f"{name} 1.0" for name in ("etcd", "kubernetes", "containerd", "dnsmasq", "nginx")}


def sample(invalid=None, **figures):
    return {"measured": {"figures": figures, "errors": 0, "first_error": None, "invalid": invalid}}


def puts(ours, theirs):
    """The report's own medians are wrong on purpose, as they are beside an invalid sample."""
    row = {"figure": "rate", "medians": [777, 777], "aim": [{"at_least": 2.3}, "met"]}
    return {"measured": [{"workload": "put-64", "rows": [row], "outcomes": [ours, theirs]}]}


def written(**data):
    """The files after a run in which these steps have left these reports."""
    run = main.Run(steps.plan(), VERSIONS)
    run.reports = {name: reports.read(run.steps[name].kind(), report) for name, report in data.items()}
    return page.files(main.ROOT, sections.render(run)[0])


def row(text, start):
    [found] = [line for line in text.splitlines() if line.startswith(f"| {start}")]
    return found.split("|", 2)[2].strip()


class Rendering(unittest.TestCase):
    def test_medians_reach_the_page_the_readme_and_the_chart(self):
        files = written(store=puts([sample(rate=it) for it in (9000, 2000, 1000)], [sample(rate=4000)] * 3))
        self.assertEqual(row(files[page.PAGE], "`put-64`"), "2,000 puts/s | **0.50** (≥ 2.3) |" + " not measured |" * 3)
        self.assertEqual(row(files[page.README], "[`put-64`"), "2,000 puts/s | 0.50 × the rate | etcd 1.0 |")
        self.assertIn("**The worst ratio:** [`put-64`", files[page.README])
        [dot] = ElementTree.fromstring(files[page.CHART]).findall("{*}circle")
        self.assertEqual(dot.get("class"), "worse")

    def test_no_figure_of_an_earlier_run_stays(self):
        files = written()
        self.assertEqual({(cell.ours, cell.ratio) for cell in page.cells(files[page.PAGE])}, {(tables.MISSING, "")})
        self.assertIn("The step `envelope` did not run", files[page.PAGE])

    def test_one_bad_sample_leaves_its_side_without_a_figure(self):
        good = [sample(rate=10)] * 2
        for bad in sample("cannot read /srv/x/y](z)", rate=10), {"not_measured": "cannot read /srv/x/y](z)"}:
            text = written(store=puts(good + [bad], good))[page.PAGE]
            self.assertEqual(row(text, "`put-64`"), ("not measured | " * 5).strip())
            self.assertIn("- `put-64`: Fairlead has no valid sample: `cannot read PATH`.", text)
            text = written(store=puts(good, good + [bad]))[page.PAGE]
            self.assertEqual(row(text, "`put-64`"), "10.0 puts/s |" + " not measured |" * 4)

    def test_failover_has_medians_and_sums_of_valid_runs(self):
        def run(*gaps, error=None):
            rounds = [{"gap_seconds": gap, "slowest_seconds": 9, "watch_delay_seconds": 9, "errors": {"late": 2}} for gap in gaps]
            return {"rounds": rounds, "error": error}

        kill = {"fault": "store-kill", "fairlead": run(0.05, 3, 0.04), "upstream": run(1, 2, 3)}
        pause = {"fault": "store-pause", "fairlead": run(error="a write was lost"), "upstream": run(1)}
        text = written(failover={"rows": [kill, pause]})[page.PAGE]
        self.assertEqual(row(text, "the store's leader is killed: median gap"), "50.0 ms | 2.00 s | 0.025 | ≤ 0.1 × |")
        self.assertEqual(row(text, "the store's leader is killed: failed"), "**6** | 6 | | 0 |")
        self.assertEqual(row(text, "the store's leader is paused: failed"), "not measured | 2 | | 0 |")

    def test_an_unfinished_envelope_keeps_its_first_phase_only_if_time_ran_out(self):
        def shown(error):
            unused = {"figures": [], "error": None}
            full = {"figures": [["all pods Ready, s", 901], ["p99 of calls meanwhile, ms", 5]], "error": error}
            text = written(envelope={"runs": [unused, unused, full]})[page.PAGE]
            return [row(text, start).split(" |")[0] for start in ("150,000 pods", "the p99 of single calls")]

        self.assertEqual(shown(None), ["**901 s**", "5.00 ms"])
        self.assertEqual(shown("timed out after 1800s while deleting the Deployments"), ["**901 s**", "not measured"])
        self.assertEqual(shown("apiserver has exited"), ["not measured"] * 2)

    def test_the_chart_and_the_headlines_are_those_of_the_page(self):
        for name, text in page.files(main.ROOT, {}).items():
            self.assertTrue(text == (main.ROOT / name).read_text(), f"{name} is outdated: run make performance ARGS=--derive")


class Plan(unittest.TestCase):
    def test_the_budgets_fit(self):
        self.assertLess(sum(step.minutes for step in steps.plan().values()), steps.MINUTES)

    def test_each_row_of_the_store_is_a_workload_that_its_step_runs(self):
        asked, plan = set(), steps.plan()

        class Recording(tables.Section):
            def get(self, step, workload, *rest):
                asked.add((step, workload))
                return super().get(step, workload, *rest)

        for fill in sections.SECTIONS.values():
            fill(Recording(main.Run(plan, VERSIONS)))
        self.assertEqual({step for step, _ in asked}, set(plan))
        source = (main.ROOT / "bench/src/workload/mod.rs").read_text().split("pub const ALL")[1].split("\n];")[0]
        known = re.findall(r'\(\s*"([a-z0-9-]+)",', source)
        for step in (step for step in plan.values() if step.kind() == "store"):
            selected = set()
            for name in step.flag("--only").split(",") if "--only" in step.arguments else ["api-"]:
                matches = [name] if name in known else [it for it in known if it.startswith(name)]
                self.assertTrue(matches, name)
                selected.update(matches)
            self.assertEqual({workload for name, workload in asked if name == step.name} - selected, set())


# Notes its first argument after `bench`. `stop` interrupts the runner once, `absent` lacks a program, and `hung` does not end.
STAND_IN = """\
#!/bin/sh
echo "$2" >>calls
[ "$2" != absent ] || exit 4
[ "$2" != hung ] || exec sleep 30
if [ "$2" = stop ] && [ ! -e stopped ]; then touch stopped; kill -TERM $PPID; exec sleep 30; fi
echo '{"rows": []}' >"$4"
"""


class Resuming(unittest.TestCase):
    def setUp(self):
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (self.directory / "fairlead").write_text(STAND_IN)
        (self.directory / "fairlead").chmod(0o755)
        stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            self.addCleanup(signal.signal, number, signal.signal(number, signal.SIG_DFL))

    def start(self, names, *arguments, conditions="etcd 1"):
        """Returns the steps that this start has begun."""
        (self.directory / "calls").write_text("")
        runner = main.Runner(main.parse(["--quick", str(self.directory), *arguments]), self.directory, conditions)
        with runner.lock:
            runner.run([steps.Step(name, 1, (name,)) for name in names])
        return (self.directory / "calls").read_text().split()

    def test_a_start_goes_on_with_the_step_that_was_stopped(self):
        names = ["store", "stop", "last"]
        self.assertEqual(self.start(names), ["store", "stop"])
        self.assertEqual(self.start(names), ["stop", "last"])
        self.assertEqual(self.start(names), [])
        self.assertEqual(self.start(names, "--again", "store"), ["store"])
        self.assertEqual(json.loads((self.directory / "store.record").read_text())["attempts"], 2)
        self.assertEqual(self.start(names, conditions="etcd 2"), names)

    def test_a_step_that_lacked_a_program_is_tried_again(self):
        self.assertEqual([self.start(["absent"]) for _ in range(2)], [["absent"]] * 2)

    def test_a_stopped_attempt_does_not_inherit_the_report_of_an_earlier_one(self):
        step = steps.Step("hung", 1, ("hung",))
        (self.directory / "hung.json").write_text("{}")
        runner = main.Runner(main.parse(["--quick", str(self.directory)]), self.directory, "")
        with runner.lock:
            runner.measure(step, 0.1)
        run = main.Run({"hung": step}, VERSIONS)
        runner.collect(run)
        self.assertEqual((run.endings, run.reports), ({"hung": "was stopped at its time limit"}, {}))

    def test_the_limit_counts_earlier_starts(self):
        self.start(["first"])
        record = self.directory / "first.record"
        record.write_text(json.dumps(json.loads(record.read_text()) | {"seconds": 89 * 60}))
        self.assertEqual(self.start(["first", "second"]), [])
        self.assertEqual(self.start(["first", "second"], "--minutes", "100"), ["second"])


if __name__ == "__main__":
    unittest.main()
