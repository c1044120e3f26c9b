"""The rows of each generated section of docs/performance.md. The targets of the failover and the envelope repeat those of their benchmarks."""

from reports import Figure
from tables import MISSING, Section, count, line, millis, number, seconds, unit

RATE = unit("/s")
RATIOS = "rate", "p50", "p99", "CPU"


def columns(other):
    return "figure", "Fairlead", other, "ratio", "target"


def scaled(section, step):
    """Returns a function that formats a full size as that of the step."""
    scale = float(section.run.steps[step].flag("--scale"))
    return lambda full: count(max(full * scale, 2))


def length(section, step):
    return float(section.run.steps[step].flag("--seconds"))


def failover(it):
    it.table(*columns("upstream"))
    for fault, what, gap in [
        ("store-kill", "the store's leader is killed", ("at_most", 0.1)),
        ("store-pause", "the store's leader is paused", ("at_most", 1)),
        ("store-restart", "the store's leader is restarted with SIGTERM", None),
        ("api-store-kill", "the store's leader is killed under an apiserver", None),
    ]:
        if fault == "api-store-kill":
            it.compare("failover", fault, "slowest", f"{what}: slowest write", millis, bound=("ours_at_most", 500))
        else:
            it.compare("failover", fault, "gap", f"{what}: median gap between writes", millis, bound=gap)
        it.compare("failover", fault, "failed", f"{what}: failed writes", count, bound=("ours_at_most", 0), has_ratio=False)
        it.compare("failover", fault, "watch", f"{what}: median watch delay", millis)
    for fault, what, bound in ("controllers-kill", "killed", 2000), ("controllers-stop", "stopped with SIGTERM", 300):
        it.compare("controllers", fault, "gap", f"the leading controller manager is {what}: median gap", millis, bound=("ours_at_most", bound))
    # A quick run leaves it out.
    if "power-loss" in it.run.steps:
        for route, what in [
            ("service", "requests to a Service fail for"),
            ("ingress", "requests to an Ingress fail for"),
            ("load-balancer", "a load balancer's address is dead for"),
            ("api", "pods' calls to the API fail for"),
            ("udp", "a UDP client with a fixed port gets no response for"),
            ("two-nodes", "in a cluster of two, requests fail for"),
            ("keep-alive", "a client on a kept-alive connection waits for"),
        ]:
            bound = None if route == "keep-alive" else ("ours_at_most", 5000)
            it.alone("power-loss", "server-power-loss", route, f"the leading server loses power: {what}", millis, bound)
    return "{etcd} and {kubernetes}"


STORE = [
    ("put-1", "puts", "one client puts at the leader"),
    ("put-1-follower", "puts", "one client puts at a follower"),
    ("put-64", "puts", "64 clients put"),
    ("put-256", "puts", "256 clients put"),
    ("get-1", "gets", "one client reads at the leader"),
    ("get-1-follower", "gets", "one client reads at a follower"),
    ("get-64", "gets", "64 clients read"),
    ("get-256", "gets", "256 clients read"),
    ("get-serializable-64", "gets", "64 clients' serializable reads"),
    ("txn-1", "txns", "one client's conditional updates"),
    ("txn-64", "txns", "64 clients' conditional updates"),
    ("range-reply-1", "keys", "one client lists in one response"),
    ("range-reply-8", "keys", "8 clients list in one response"),
    ("range-pages-1", "keys", "one client lists in pages"),
    ("range-pages-8", "keys", "8 clients list in pages"),
    ("watch-100-paced", "events", "100 watchers of 50 puts a second"),
    ("watch-100-flat", "events", "100 watchers of puts at full speed"),
    ("watch-1000-paced", "events", "1,000 watchers of 50 puts a second"),
    ("watch-1000-flat", "events", "1,000 watchers of puts at full speed"),
    ("keep-alive-1000", "renewals", "1,000 clients renew leases"),
    ("kube-mix-64", "requests", "64 clients with a mix like Kubernetes'"),
    ("get-under-puts", "gets", "4 clients read while 40 put"),
    ("put-slow-disk", "puts", "256 clients put, and a sync takes 10 ms"),
]


def store(it):
    it.table("workload", "Fairlead", *RATIOS)
    for name, counted, about in STORE:
        cpu = "" if name in ("get-under-puts", "put-slow-disk") else "cpu"
        it.ratios("store", name, about, "rate", unit(f" {counted}/s"), ["rate", "p50", "p99", cpu])
    keys = scaled(it, "footprint")(100_000)
    it.table(*columns("etcd"))
    it.compare("store", "watch-1000-flat", "put_p50", "the p50 of the puts in `watch-1000-flat`", millis)
    for workload, name, label, show in [
        ("footprint", "memory", f"three members' memory for each of {keys} keys of 1 KiB", unit(" B")),
        ("footprint", "disk", "a member's disk space, as a multiple of the payload", unit(" ×")),
        ("footprint", "restart", "a follower's restart after a kill", millis),
        ("restart-one", "restart", "an only member's restart after a kill", millis),
        ("footprint", "written", "bytes written for a put, with keys in order", unit(" B")),
        ("written-create", "written", "bytes written for a create, with scattered keys", unit(" B")),
        ("written-update", "written", "bytes written for each of ten updates of a key", unit(" B")),
        ("written-first-update", "written", "bytes written for a key's first update", unit(" B")),
    ]:
        it.compare("footprint", workload, name, label, show)
    return "{etcd}"


def aged(it):
    n = scaled(it, "aged")
    it.table(*columns("etcd"))
    for workload, name, label in [
        ("aged-lock", "p50", f"find the oldest key of a prefix with {n(100_000)} deleted keys"),
        ("aged-lock-compacted", "p50", "find it after a compaction"),
        ("aged-list-first", "p50", f"the first nine lists of 1,000 keys that were each written {n(300)} times"),
        ("aged-list", "p50", "later lists of those keys"),
        ("aged-list-old", "p50", f"list those keys {n(150)} versions back"),
        ("aged-create", "p50", f"create {n(150_000)} keys of 4 KiB"),
        ("aged-update", "rate", f"{n(200_000)} conditional updates of keys of 4 KiB"),
        ("aged-update-p999", "p50", "the p99.9 of those updates"),
        ("aged-count", "p50", "the first count of the updated keys"),
        ("aged-page-old", "p50", "their first page at the revision before the updates"),
        ("aged-delete", "p50", "delete their prefix"),
        ("aged-delete-wait", "p50", "the longest other put during that delete"),
        ("delay-put-leader", "p50", "members 10 ms apart: the median put at the leader"),
        ("delay-put-leader", "p99", "members 10 ms apart: the p99 of those puts"),
        ("delay-put-follower", "p50", "members 10 ms apart: the median put at a follower"),
        ("delay-get-leader", "p50", "members 10 ms apart: the median read at the leader"),
        ("delay-get-follower", "p50", "members 10 ms apart: the median read at a follower"),
        ("delay-put-32-leader", "rate", "members 10 ms apart: 32 clients' puts at the leader"),
        ("delay-put-32-follower", "rate", "members 10 ms apart: 32 clients' puts at a follower"),
        ("queue-new", "rate", "a new queue's items"),
        ("queue-used", "rate", f"a queue's items after {n(100_000)} others"),
        ("expiry-all", "p50", f"{n(10_000)} leases expire"),
        ("expiry-wait", "p50", "the longest other put while they expire"),
        ("cold-start", "p50", f"without the page cache: a start with {n(150_000)} keys of 4 KiB"),
        ("cold-get", "rate", "without the page cache: reads"),
        ("cold-page", "rate", "without the page cache: listed keys"),
        ("cold-list", "p50", "without the page cache: that start and a list of all keys together"),
        ("pods-mix-rate", "rate", f"requests in {60 * length(it, 'pods-mix'):g} s of a Kubernetes mix with real objects"),
        ("pods-mix-worst", "rate", "the worst second of that mix"),
        ("pods-mix-p999", "p50", "the p99.9 of that mix"),
    ]:
        it.compare("pods-mix" if workload.startswith("pods-mix") else "aged", workload, name, label, RATE if name == "rate" else millis)
    return "{etcd}"


def upkeep(it):
    n, bulk = scaled(it, "upkeep"), scaled(it, "bulk")

    def timed(step, workload, label):
        longest = it.get(step, workload, "p99")
        cell = "; ".join(MISSING if value is None else millis(value) for value in (longest.ours, longest.theirs))
        it.compare(step, workload, "p50", label, millis, f"**{cell}**" if longest.misses_target() else cell)

    it.table(*columns("etcd"), "longest put: ours; etcd's")
    timed("upkeep", "upkeep-catch-up", f"a member that missed {n(100_000)} puts of 3 kB catches up")
    it.compare("upkeep", "upkeep-catch-up", "put_p99", "the p99 of other puts while a member catches up", millis, "")
    for workload, label in [
        ("upkeep-list", f"list {n(100_000)} keys of 3 kB in pages of 10,000"),
        ("upkeep-snapshot", f"stream a backup of {n(500)} MB"),
        ("upkeep-hash", f"Hash of {n(500)} MB"),
        ("upkeep-hash-kv", f"HashKV of {n(500)} MB"),
        ("upkeep-compact", f"compact three members, with {n(300)} MB of live values"),
        ("upkeep-defragment", "Defragment"),
        ("upkeep-move-leader", "MoveLeader"),
    ]:
        timed("upkeep", workload, label)
    for workload, label in ("upkeep-status", "Status"), ("upkeep-alarm", "list the alarms"), ("upkeep-downgrade", "validate a downgrade"):
        it.compare("upkeep", workload, "p50", label, millis, "")
    it.compare("upkeep", "upkeep-idle", "cpu", f"CPU time of three idle members in {4 * length(it, 'upkeep'):g} s", millis, "")
    it.compare("bulk", "updated-watch", "p50", f"a quiet watch resumes over {bulk(350_000)} writes", millis, "")
    for workload, label in [
        ("updated-compact", f"compact a history of {bulk(350_000)} writes"),
        ("big-compact", f"the first compaction of {bulk(2000)} MB"),
        ("big-delete-half", f"delete half of {bulk(500_000)} keys of 4 kB"),
        ("mass-delete", f"delete {bulk(1_000_000)} watched keys"),
        ("mass-revoke", f"revoke the lease of {bulk(1_000_000)} watched keys"),
    ]:
        timed("bulk", workload, label)
    it.table(*columns("etcd"))
    for workload, label in [
        ("cost-count-restart", f"the first count of {n(80_000)} keys after a restart"),
        ("cost-start-count", "that restart and that count together"),
        ("cost-count-old", f"a count of {n(80_000)} keys at an old revision"),
        ("cost-hash-kv", f"HashKV of {n(160_000)} keys"),
        ("cost-compact-live", f"a compaction of {n(80_000)} live values of 3 kB"),
        ("cost-delete-compacted", f"a delete of {n(80_000)} compacted values of 800 B"),
        ("cost-revoke-restart", f"revoking a lease of {n(80_000)} keys after a restart"),
    ]:
        it.compare("upkeep", workload, "cpu", f"CPU time for {label}", millis)
    for workload, label in [
        ("wide-count", "a count of 100 keys"),
        ("wide-txn-counts", "a Txn of 128 such counts"),
        ("wide-txn-put-count", "a Txn of a put and a count of 10,000 keys"),
        ("wide-lease-keys-few", "TimeToLive with 10 keys"),
        ("wide-lease-keys-many", "TimeToLive with 1,000 keys"),
        ("wide-resume-few", "each of 100 watches that resume on one stream"),
        ("wide-resume-many", "each of 1,000 watches that resume on one stream"),
        ("wide-progress", "a put and a progress request beside 10,000 watches"),
    ]:
        it.compare("wide", workload, "cpu", f"CPU time for {label}", unit(" µs"))
    for command in "status", "restore":
        for size, keys in ("small", "100"), ("large", "50,000"):
            it.compare("wide", f"file-{command}-{size}", "p50", f"`snapshot {command}` of {keys} keys", millis)
    pods = scaled(it, "stored-pods")(100_000)
    for workload, name, label, show in [
        ("stored-pods-disk", "disk", f"the state on disk after a compaction, per live byte of {pods} pods", number),
        ("stored-pods-compact-live", "p50", f"compact {pods} live pods, until the disk is free", millis),
        ("stored-pods-compact-load", "p50", f"compact {pods} versions of pods under updates, until the disk is free", millis),
        ("stored-pods-list", "p50", f"list {pods} pods in pages of 10,000", millis),
        ("stored-pods-get", "rate", "64 clients get random pods", RATE),
    ]:
        it.compare("stored-pods", workload, name, label, show)
    label = "the update rate during a compaction of pods, divided by the rate before"
    it.compare("stored-pods", "stored-pods-rate-ratio", "rate", label, number, has_ratio=False)
    return "{etcd}"


def archive(it):
    it.text += "\n| figure | Fairlead | target |\n|---|---:|---:|\n"
    for workload, name, label, show in [
        ("archive-put-ratio", "rate", "the rate of puts with an archive in a directory, divided by the rate without", number),
        ("archive-restore-small", "p50", f"a restore of {scaled(it, 'archive')(164)} MB of changes", millis),
        ("archive-restore-small", "loaded", "the peak memory of that restore", unit(" MB")),
    ]:
        figure = it.get("archive", workload, name, False)
        ours = MISSING if figure.ours is None else show(figure.ours)
        it.text += line(label, f"**{ours}**" if figure.misses_target() else ours, f"≥ {figure.target[1]:g}" if figure.target else "")


APISERVER = [
    ("api-lease-64", "renewals", "64 clients renew Leases"),
    ("api-get-pod", "gets", "16 clients get a pod"),
    ("api-list-json", "lists", "all pods as JSON"),
    ("api-list-protobuf", "lists", "all pods as protobuf"),
    ("api-list-table", "lists", "all pods as a Table"),
    ("api-list-stream", "lists", "all pods as events"),
    ("api-create-pod", "creates", "16 clients create pods"),
    ("api-watch-100", "events", "100 watchers"),
    ("api-watch-1000", "events", "1,000 watchers"),
]


def apiserver(it):
    it.table("workload", "Fairlead", *RATIOS)
    for name, counted, about in APISERVER:
        it.ratios("apiserver", name, about, "rate", unit(f" {counted}/s"), ["rate", "p50", "p99", "cpu"])
    it.table(*columns("kube-apiserver"))
    it.compare("apiserver", "api-footprint", "start", "from the apiserver's start until it is ready", millis)
    it.compare("apiserver", "api-footprint", "idle", "the idle apiserver's memory", unit(" MB"))
    it.compare("apiserver", "api-footprint", "loaded", f"the apiserver's memory with {scaled(it, 'apiserver')(10_000)} pods", unit(" MB"))
    return "{kubernetes}"


def cluster(it):
    n = scaled(it, "scheduler")
    it.table("workload", "Fairlead", "rate", "time", "CPU", "memory", "growth")
    costs = ["cpu_us_per_pod", "rss_mib", "growth"]
    for name, about in [
        ("schedule-plain", f"schedule {n(10_000)} pods on {n(5000)} nodes"),
        ("schedule-spread", "spread them over zones"),
        ("schedule-anti-affinity", "keep them apart"),
    ]:
        it.ratios("scheduler", name, about, "pods_per_second", unit(" pods/s"), ["pods_per_second", "", *costs])
    it.ratios("scheduler", "deployment", f"scale up to {n(5000)} pods", "scale_up_seconds", seconds, ["", "scale_up_seconds", *costs])
    it.ratios("node", "pod-start", "a pod's start", "millis", millis, ["", "millis", "", "", ""])
    it.ratios("node", "idle", "an idle cluster of one node", "pss_mib", unit(" MiB"), ["", "", "millicores", "pss_mib", ""])
    it.ratios("node", "start", "the start of a cluster of one node", "millis", millis, ["", "millis", "", "", ""])
    return "{kubernetes}, {etcd} and {containerd}"


def envelope(it):
    cpu, memory = "CPU per pod, ms", "memory per pod, kB"
    nodes = int(it.run.steps["envelope"].flag("--nodes"))
    middle, small = (it.run.steps["envelope-small"].flag(name) for name in ("--nodes", "--small-nodes"))
    it.table(*columns("upstream"))
    for name, label, show, bound in [
        ("all pods Ready, s", f"{30 * nodes:,} pods on {nodes:,} fake nodes are Ready after", seconds, 900),
        ("p99 of calls meanwhile, ms", "the p99 of single calls meanwhile", millis, 1000),
        (cpu, "CPU time for each of those pods", millis, None),
        (memory, "memory for each of those pods", unit(" kB"), 40),
        ("slowest start of a further pod, s", "the slowest start of 20 further pods", seconds, 5),
        ("update of a tenth, s", "a rolling update of a tenth of the pods", seconds, None),
        ("deletion, s", "the deletion of all pods", seconds, None),
        ("failed calls", "failed calls", count, 0),
        ("nodes lost", "nodes lost", count, 0),
    ]:
        it.alone("envelope", "full", name, label, show, None if bound is None else ("ours_at_most", bound))
    growth = Figure(it.get("envelope", "full", cpu, False).ours, it.get("envelope-small", "full", cpu, False).ours).ratio()
    it.row(f"the growth of CPU time per pod from {middle} nodes", unit(" ×"), Figure(growth), bound=("ours_at_most", 1.3), is_compared=False)
    for name, what, show in (cpu, "CPU time", millis), (memory, "memory", unit(" kB")):
        label = f"the control plane's {what} per pod at {small} nodes"
        it.compare("envelope-small", "small", f"{name}: control plane", label, show, bound=("at_most", 0.15))
    it.table("per pod", "store", "apiserver", "controllers", "scheduler", "fake nodes")
    for name, label in (cpu, "CPU time, ms"), (memory, "memory, kB"):
        parts = (it.get("envelope", "full", f"{name}: {part}", False).ours for part in ("store", "apiserver", "controllers", "scheduler", "nodeagent"))
        it.text += line(label, *(MISSING if value is None else number(value) for value in parts))
    return "{etcd} and {kubernetes}"


def network(it):
    services = count(int(it.run.steps["network"].flag("--services")))
    it.table(*columns("the other program"))
    it.compare("network", "services", "CPU ms, full sync", f"CPU time for a full sync of {services} Services, beside kube-proxy", millis)
    it.compare("network", "services", "CPU ms, one change", "CPU time for a change of one endpoint, beside kube-proxy", millis)
    connect = it.get("network", "services", "median connect us")
    bound = connect.target and ("ours_at_most", connect.target[1])
    it.row("the time of a connect, divided by that with 10 Services", unit(" ×"), Figure(connect.ratio()), bound=bound, is_compared=False)
    it.compare("network", "dns", "queries/s", "DNS queries, beside dnsmasq", RATE)
    it.compare("network", "dns", "CPU us per query", "CPU time for a DNS query, beside dnsmasq", unit(" µs"))
    it.compare("network", "ingress", "requests/s", "requests through an ingress, beside nginx", RATE)
    it.compare("network", "ingress", "CPU us per request", "CPU time for a request through an ingress, beside nginx", unit(" µs"))
    return "{kubernetes}, {dnsmasq} and {nginx}"


# By the anchor of the section's heading. Each function returns the programs that it compares with.
SECTIONS = {
    "failover": failover,
    "store": store,
    "an-aged-store-and-distant-members": aged,
    "upkeep": upkeep,
    "the-archive": archive,
    "apiserver": apiserver,
    "scheduler-controllers-and-node-agent": cluster,
    "5000-nodes-and-150000-pods": envelope,
    "network": network,
}


def render(run):
    """Returns the text of each section, and the anchors of those that lack a figure."""
    texts, incomplete = {}, []
    for anchor, fill in SECTIONS.items():
        section = Section(run)
        others = fill(section)
        texts[anchor] = section.markdown(others and others.format_map(run.versions)).lstrip("\n")
        if not section.is_complete:
            incomplete.append(anchor)
    return texts, incomplete
