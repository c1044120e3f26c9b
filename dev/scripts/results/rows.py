"""The rows of docs/reliability.md that one run renews. Steps start in this order, so the long ones come first."""

import os
import re
import subprocess

import page
from step import Row, Step

STORE_RUN = r"^pass .* seed .* (?P<operations>\d+) operations, \d+ unknown, (?P<faults>\d+) faults"
STORE_RUNS = "{count:,} runs, {operations:,} operations, {faults:,} faults, no violation"
PLANE_RUN = r"^pass .* seed .* (?P<writes>\d+) writes, (?P<faults>\d+) faults"
PLANE_RUNS = "{count:,} runs, {writes:,} writes, {faults:,} faults, no violation"
ANY_RUN = r"^(pass|VIOLATED) .* seed "
NONE_LOST = r" (?P<rounds>\d+) rounds.* (?P<changes>\d+) acknowledged changes, none lost"
ROUNDS = "{rounds} rounds, {changes:,} acknowledged changes, none lost"
PLANTED = r"(?P<found>[1-9]\d*) of (?P<planted>\d+) planted bugs found"
FOUND = "{found} of {planted} found"
BESIDE_KUBERNETES = ["withheld-pod-events-long", "paused-leader", "stale-scheduler-cache"]
# They would change what a step runs.
OVERRIDES = ("FAIRLEAD_PLANTED", "FAIRLEAD_QUICK", "FAIRLEAD_SEED", "SIMULATION_")


def chaos(name, pattern, arguments=None, seeds=1, **options):
    command = f'"$FAIRLEAD_BIN" chaos run --out "$OUT" --seed $SEED {arguments or name}'
    return Step(name, command, pattern, seeds, **options)


def proof(name, summary, pattern, details=None, **options):
    """A row whose one step is that of dev/scripts/proof.sh."""
    seeds = "FAIRLEAD_SEEDS=$SEED_RANGE SIMULATION_SEED=$SEED SIMULATION_SEEDS=$SEEDS " if "seeds" in options else ""
    return Row(name, summary, [Step(name, f"{seeds}dev/scripts/proof.sh --step {name}", pattern, **options)], details)


def beside_kubernetes():
    for name in BESIDE_KUBERNETES:
        arguments = f'{name} --target "kubernetes=$FAIRLEAD_KUBERNETES_BIN" || exit $(($? == 1 ? 0 : $?))'
        yield chaos(f"{name}-upstream", ANY_RUN, arguments, seeds=0, expects_violations=True)
        yield chaos(name, ANY_RUN, seeds=0)


def control(target):
    return chaos(target, r"^expected \S+: all violations are known", f"control --target {target}", seeds=0, expects_violations=True)


def table():
    for name in [name for name in os.environ if name.startswith(OVERRIDES)]:
        del os.environ[name]
    listing = subprocess.check_output([os.environ["FAIRLEAD_BIN"], "chaos", "list"], text=True)

    def scenarios(pattern, *profiles, **options):
        names = [name for profile in profiles for name in re.search(rf"^  {profile} .*: (.*)", listing, re.M)[1].split()]
        # Two have rows of their own, and the last of `smoke` is not the store's.
        return [chaos(name, pattern, **options) for name in dict.fromkeys(names) if name not in ("archive", "overload", "plane-short")]

    return [
        proof("failover", "no acknowledged put lost, and no gap of 4 s", r"failover fairlead +Mute ", page.failover, alone=True),
        proof(
            "informers",
            "all reach the live state, and list again only after a compaction",
            r"informers: \d+ differences told",
            alone=True,
        ),
        proof(
            "simulation",
            "{seeds:,} seeds, {operations:,} operations, {faults:,} faults, no violation",
            r"every_seed: (?P<seeds>\d+) seeds, 0 failed, (?P<operations>\d+) operations, (?P<faults>\d+) faults",
            seeds=20,
            alone=True,
        ),
        proof(
            "plane-simulation",
            "{count:,} seeds, {writes:,} writes, {faults:,} faults, no violation",
            r"^seed \d+: passed; .* (?P<writes>\d+) writes, (?P<faults>\d+) faults",
            seeds=40,
            alone=True,
        ),
        proof("federation-faults", "{count:,} seeds, no violation", r"^seed \d+: passed", seeds=10, alone=True),
        proof("federation-edits", "{count:,} seeds, no violation", r"^seed \d+: passed", seeds=10, alone=True),
        proof(
            "differential",
            "{seeds:,} seeds agree after each of {steps:,} steps",
            r"differential: (?P<seeds>\d+) seeds, 0 differ; .* (?P<steps>\d+) steps",
            seeds=30,
            alone=True,
        ),
        proof("plane-planted", FOUND, PLANTED),
        Row("beside-kubernetes", "{count} runs, none with a violation by Fairlead", [*beside_kubernetes()], page.beside_kubernetes),
        proof(
            "mutation",
            "{violations:,} violations, {doubts:,} inconclusive, {legal:,} pass within a listed class; none passes outside",
            r"mutation \w+: (?P<violations>\d+) violations, (?P<doubts>\d+) inconclusive, (?P<legal>\d+) legal, .* 0 misjudged",
        ),
        proof("durability", ROUNDS, "durability" + NONE_LOST),
        Row("control", "their known bugs are found in {count} runs, and nothing else", [control("etcd"), control("etcd-3.5.1")]),
        proof("upstream", "{tests} of {tests} tests pass", r"^test result: ok\. (?P<tests>[1-9]\d*) passed.*\s*\Z"),
        proof("planted", FOUND, PLANTED),
        Row("200-elections", PLANE_RUNS, [chaos("200-elections", PLANE_RUN, seeds=0)]),
        proof("power", ROUNDS, "power" + NONE_LOST),
        Row("matrix", PLANE_RUNS, scenarios(PLANE_RUN, "matrix")),
        Row("plane-soak", PLANE_RUNS, [chaos("plane-soak", PLANE_RUN, "plane --for 5m", seeds=100, is_timed=True)]),
        proof("federation-planted", "{count} of {count} found", r"^found "),
        Row("soak", STORE_RUNS, [chaos("soak", STORE_RUN, "soak --for 5m", seeds=100, is_timed=True)]),
        Row("archive", STORE_RUNS, [chaos("archive", STORE_RUN)]),
        proof("checkers", "{cpu:.1f} s of CPU for {count} seeds together", r"\((?P<cpu>[\d.]+) s of CPU\)"),
        Row("overload", PLANE_RUNS, [chaos("overload", PLANE_RUN, alone=True)]),
        # Their guarantees have deadlines, or count elections.
        Row("sick-members", STORE_RUNS, scenarios(STORE_RUN, "sick-members", alone=True)),
        Row("kernel-faults", STORE_RUNS, scenarios(STORE_RUN, "kernel-faults", alone=True)),
        Row("neighbours", STORE_RUNS, scenarios(STORE_RUN, "neighbours", alone=True)),
        Row("incidents", STORE_RUNS, scenarios(STORE_RUN, "incidents")),
        Row("chaos", STORE_RUNS, scenarios(STORE_RUN, "smoke", "pr", "operator", "rest")),
        Row("plane", PLANE_RUNS, scenarios(PLANE_RUN, "listwatch", "election", "plane", "containers")),
    ]
