"""What each job cost when it was last recorded. The runner starts long jobs first, and compares a run with the budget."""

from dataclasses import dataclass
from pathlib import Path

FILE = "dev/scripts/runner/costs.tsv"
HEADER = "run\tCPU seconds\twall seconds\tjob"
# The name of the run without a part.
QUICK = "test"
REPORTED_JOBS = 10


@dataclass(frozen=True)
class Cost:
    cpu: float
    wall: float


class Costs:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.by_run: dict[str, dict[str, Cost]] = {}
        for line in path.read_text().splitlines()[1:] if path.exists() else []:
            run, cpu, wall, job = line.split("\t")
            self.of(run)[job] = Cost(float(cpu), float(wall))

    def of(self, run: str) -> dict[str, Cost]:
        return self.by_run.setdefault(run, {})

    def record(self, run: str, measured: dict[str, Cost], is_whole: bool) -> None:
        """Writes the file. Only a whole run forgets the jobs that it did not have."""
        self.by_run[run] = measured if is_whole else self.of(run) | measured
        rows = [
            f"{name}\t{cost.cpu:.1f}\t{cost.wall:.1f}\t{job}"
            for name, jobs in sorted(self.by_run.items())
            for job, cost in sorted(jobs.items())
        ]
        self.path.write_text("\n".join([HEADER, *rows, ""]))

    def compare_with_budget(self, measured: dict[str, Cost], budget: float) -> list[str]:
        """Lines for the report of a whole `make test`. Beyond the budget they name the jobs that grew most."""
        total, recorded = sum(cost.cpu for cost in measured.values()), self.of(QUICK)
        if total <= budget:
            return [f"the tests used {total:.0f} of their {budget:.0f} CPU seconds"]
        growth = {job: cost.cpu - recorded.get(job, Cost(0, 0)).cpu for job, cost in measured.items()}
        grown = sorted((job for job in growth if growth[job] > 0), key=lambda job: -growth[job])
        return [
            f"warning: the tests used {total:.0f} CPU seconds, more than their budget of {budget:.0f}",
            *(f"  {growth[job]:+6.1f} s against {FILE}: {job}" for job in grown[:REPORTED_JOBS]),
        ]
