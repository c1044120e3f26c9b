"""The benchmarks of `make performance`, with their sizes and time budgets. docs/benchmarks.md gives the reasons for the sizes."""

from dataclasses import dataclass

MINUTES = 90
# In a command, these words stand for the etcd to compare with, and for the directory of Kubernetes' programs.
ETCD, KUBERNETES = "PATH", "DIR"
STORES = f"--target fairlead --target etcd={ETCD}"
UPSTREAM = f"--kubernetes {KUBERNETES} --etcd {ETCD}"
TINY = "--repetitions 1 --seconds 0.2 --scale 0.002"


@dataclass(frozen=True)
class Step:
    name: str
    # The time that it should take on two cores of a 2 GHz Xeon.
    minutes: float
    # The arguments of `fairlead bench`.
    arguments: tuple[str, ...]

    def kind(self):
        """The subcommand, which determines the format of the report."""
        return "store" if self.arguments[0].startswith("-") else self.arguments[0]

    def flag(self, name):
        return self.arguments[self.arguments.index(name) + 1]

    def seconds_max(self):
        """After this time it counts as hung."""
        return (2 * self.minutes + 2) * 60


# The name, the budget in minutes, the command, its size, and its size with --quick. The envelope is last, because it keeps the figures
# of its first phase if the time runs out.
TABLE = [
    ("failover", 5, f"failover {UPSTREAM} --only store-kill,store-pause,store-restart,api-store-kill", "--repetitions 5", "--repetitions 1"),
    ("controllers", 3, f"failover {UPSTREAM} --only controllers-kill,controllers-stop", "--repetitions 3", "--repetitions 1"),
    ("power-loss", 4, "failover --only server-power-loss", "--repetitions 1", None),
    (
        "store",
        6.3,
        f"{STORES} --only put,get-1,get-1-follower,get-64,get-256,get-serializable-64,get-under-puts,txn-1,txn-64,range-reply,range-pages,watch,keep-alive,kube-mix",
        "--repetitions 3 --seconds 1.75",
        TINY,
    ),
    ("footprint", 5, f"{STORES} --only footprint,written,restart-one", "--repetitions 1 --scale 0.5", TINY),
    ("upkeep", 4.5, f"{STORES} --only upkeep,cost", "--repetitions 1 --seconds 3 --scale 1", TINY),
    ("wide", 0.7, f"{STORES} --only wide,file", "--repetitions 1 --seconds 1 --scale 1", TINY),
    ("bulk", 3.5, f"{STORES} --only updated,big,mass", "--repetitions 1 --seconds 3 --scale 0.25", TINY),
    ("stored-pods", 1.4, f"{STORES} --only stored-pods", "--repetitions 1 --seconds 2 --scale 0.25", TINY),
    ("aged", 4.5, f"{STORES} --only aged,delay,queue,expiry,cold", "--repetitions 1 --seconds 3 --scale 0.5", TINY),
    ("pods-mix", 2.5, f"{STORES} --only pods-mix", "--repetitions 1 --seconds 1 --scale 1", "--repetitions 1 --seconds 0.1 --scale 0.01"),
    ("archive", 1, "--target fairlead --only archive-put,archive-restore-small", "--repetitions 1 --seconds 3 --scale 1", TINY),
    ("apiserver", 4, f"--target kube --target kube={KUBERNETES}/kube-apiserver", "--repetitions 1 --seconds 3 --scale 1", TINY),
    ("scheduler", 4.5, f"cluster {UPSTREAM} --only schedule,deployment", "--scale 0.3", "--scale 0.01"),
    ("node", 2.5, f"cluster {UPSTREAM} --only pod-start,idle,start", "--scale 1", "--scale 0.01"),
    ("network", 2.5, f"net --kubernetes {KUBERNETES}", "--services 2000 --changes 3 --seconds 3", "--services 20 --changes 3 --seconds 1"),
    ("envelope-small", 5, f"envelope {UPSTREAM}", "--nodes 500 --small-nodes 100", "--nodes 1 --small-nodes 1"),
    ("envelope", 30, "envelope --small-nodes 0", "--nodes 5000", "--nodes 2"),
]


def plan(is_quick=False):
    """The steps by name. One that has no quick size is left out of a quick run."""
    sized = [(name, minutes, command, quick if is_quick else full) for name, minutes, command, full, quick in TABLE]
    return {name: Step(name, minutes, tuple(f"{command} {size}".split())) for name, minutes, command, size in sized if size}
