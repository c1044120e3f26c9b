#!/usr/bin/python3 -B
"""Measures the dashboard at two numbers of pods, and fails if a target is missed: bench.py [SMALL LARGE], by default 1000 and 10000."""

import contextlib
import json
import os
import re
import statistics
import sys
import time
from urllib.parse import urlsplit

from harness import Browser, Process, manifest, pod_spec, run, until

PAGE_BYTES_MAX = 100_000
# A figure has not grown if it stays within this factor while the pods grow tenfold.
FLAT = 1.5
TABS = 20
STALLED_TAB_KB_MAX = 2048
# Long enough to fill the kernel's socket buffers, which take the first megabytes.
STALL_SECONDS = 45
# From the start of a dashboard until its user has opened the URL.
OPENING_SECONDS = 3
STARTS = 9
POD = "/r/pods/default/storefront-7d9c6b5f4-{:05}"
SORTED = "/r/pods?sort=Age"


def open_page(dashboard, path, region, whole=True):
    """Returns the open response, and the seconds and bytes until the region has arrived, `whole` or as a preview."""
    started, size, response = time.monotonic(), 0, dashboard.request(path)
    for line in response:
        size += len(line)
        if line.startswith(b"data: ") and (event := json.loads(line[6:]))["id"] == region:
            is_preview = "Still reading" in event["html"]
            assert event["do"] == "set" and (is_preview or "notice" not in event["html"]), event
            if not (whole and is_preview):
                return response, time.monotonic() - started, size
    raise AssertionError(f"{path} ended early")


def compare(dashboards, path="/r/pods", region="list", rounds=61, last=None):
    """The median milliseconds of each dashboard until `region`. They take turns, so that other load affects them alike.

    `path` may have a place for the number of the round."""

    def visit(dashboard, number):
        response, seconds, _ = open_page(dashboard, path.format(number), region)
        # The requests for the page's last region must not slow the next visit.
        assert not last or any(f'"id":"{last}"'.encode() in line for line in response)
        return 1000 * seconds

    return [statistics.median(times) for times in zip(*([visit(each, number) for each in dashboards] for number in range(rounds)))]


def memory_kb(process):
    with open(f"/proc/{process.child.pid}/status") as status:
        return int(re.search(r"RssAnon:\s+(\d+)", status.read())[1])


def is_idle(process):
    def ticks():
        with open(f"/proc/{process.child.pid}/stat") as stat:
            return stat.read().split()[13:15]

    before = ticks()
    time.sleep(1)
    return ticks() == before


def dashboard_of(cluster):
    return Process("dashboard", "--kubeconfig", cluster.kubeconfig)


def page_bytes(dashboard):
    assets = ["/", "/dashboard.css", "/dashboard.js", "/icon.svg"]
    return sum(len(dashboard.request(path, Accept="*/*").read()) for path in assets) + open_page(dashboard, "/r/pods", "list")[2]


def measure(*dashboards):
    """The figures of running dashboards: those that must not grow, and the cost of the index of Events, which does."""
    compare(dashboards, "/", "tiles", 1)
    flat = {"first page with its assets, bytes": [page_bytes(each) for each in dashboards], "list, ms": compare(dashboards)}
    tabs = [open_page(each, "/r/pods", "list") for each in dashboards * TABS]
    flat[f"memory with {TABS} lists, kB"] = [memory_kb(each) for each in dashboards]
    tabs.clear()
    flat["sorted list, ms"] = compare(dashboards, SORTED)
    tabs = [open_page(each, SORTED, "list") for each in dashboards * TABS]
    flat[f"memory with {TABS} sorted lists, kB"] = [memory_kb(each) for each in dashboards]
    tabs.clear()
    flat["later overview, ms"] = compare(dashboards, "/", "tiles")
    once = {"once: the first Events of a namespace, ms": compare(dashboards, POD, "events", 1)}
    for each in dashboards:
        until("the index of Events", lambda: is_idle(each))
    once["shared: memory with the index of Events, kB"] = [memory_kb(each) for each in dashboards]
    flat["object, ms"] = compare(dashboards, POD, "details", 31, last="events")
    flat["object's Events, ms"] = compare(dashboards, POD, "events", 31)
    return flat, once


def first_visits(*clusters):
    """The figures of new dashboards: those that must not grow, and the single reads of a whole list, which do."""

    def visit(cluster):
        with dashboard_of(cluster) as dashboard:
            started = time.monotonic()
            open_page(dashboard, "/", "tiles")
            loaded = time.monotonic() - started
        with dashboard_of(cluster) as dashboard:
            time.sleep(OPENING_SECONDS)
            overview = open_page(dashboard, "/", "tiles")[1]
            open_page(dashboard, "/r/pods", "list")
            whole = open_page(dashboard, SORTED, "list")[1]
            return overview, open_page(dashboard, "/r/pods?sort=-Age", "list", whole=False)[1], loaded, whole

    by_cluster = zip(*([visit(each) for each in clusters] for _ in range(STARTS)))
    overview, preview, loaded, whole = zip(*([1000 * statistics.median(times) for times in zip(*visits)] for visits in by_cluster))
    flat = {f"first overview, {OPENING_SECONDS} s after the start, ms": overview, "preview of a new order, ms": preview}
    return flat, {"once: from the start to a whole overview, ms": loaded, "once: reading a new order, ms": whole}


def stall(cluster):
    """Tabs that never read show an object of 900 kB, which keeps changing. Returns what is missed."""

    def churn():
        deadline = time.monotonic() + STALL_SECONDS
        while time.monotonic() < deadline:
            cluster.apply(manifest("ConfigMap", "large", data={"text": os.urandom(450_000).hex()}), verb="replace")
            time.sleep(1)
        return memory_kb(dashboard)

    cluster.apply(manifest("ConfigMap", "large"))
    with dashboard_of(cluster) as dashboard, dashboard_of(cluster) as idle:
        tabs = [dashboard.request("/r/configmaps/default/large?tab=yaml") for _ in range(4)]
        filled, (beside, alone), later = churn(), compare([dashboard, idle]), churn()
    print(f"{len(tabs)} stalled tabs: {filled} kB, and {later} kB after as many changes again; a list takes {beside:.1f} ms, and {alone:.1f} ms alone")
    return ["memory of stalled tabs"] * (later - filled > len(tabs) * STALLED_TAB_KB_MAX) + ["delay by stalled tabs"] * (beside > FLAT * alone)


def streams_of_one_tab(cluster):
    """Counts the connections on which the dashboard still sends, after a tab has visited several pages."""
    sent = lambda: set(re.findall(r"(\S+)\s*\n.*bytes_sent:(\d+)", run("ss", "-Htin", "state", "established", f"sport = :{urlsplit(cluster.url).port}")))
    with Browser() as page:
        page.enter(cluster, "/r/pods")
        for path in "/store", "/r/nodes", "/r/pods":
            page.go(path)
        page.find("#list tr")
        before = sent()
        time.sleep(7)  # longer than a heartbeat
        return len(sent() - before)


@contextlib.contextmanager
def cluster_with(pods):
    with Process("dev", "--runtime=fake", f"--nodes={max(pods // 100, 11)}") as cluster:
        names, labels = (f"storefront-7d9c6b5f4-{index:05}" for index in range(pods)), {"labels": {"app": "storefront"}}
        cluster.apply(*(manifest("Pod", name, metadata=labels, spec=pod_spec()) for name in names), verb="create")
        waiting = lambda: cluster.kubectl("get", "pods", "--field-selector=status.phase!=Running", "--no-headers").count("\n")
        while count := waiting():
            until("more pods to run", lambda: waiting() < count)
            time.sleep(2)
        yield cluster


def main(few=1000, many=10_000):
    with cluster_with(few) as small, cluster_with(many) as large:
        with dashboard_of(small) as first, dashboard_of(large) as second:
            flat, once = measure(first, second)
        firsts, scans = first_visits(small, large)
        flat |= firsts
        print(f"| | {few} pods | {many} pods |\n|---|--:|--:|")
        for name, (before, after) in (flat | once | scans).items():
            print(f"| {name} | {round(before, 1)} | {round(after, 1)} |")
        missed = [name for name, (before, after) in flat.items() if after > (PAGE_BYTES_MAX if "bytes" in name else FLAT * before)]
        missed += stall(large)
        print(f"streams of one tab: {(streams := streams_of_one_tab(large))}")
        missed += ["one stream"] * (streams != 1)
    sys.exit(f"missed: {missed}" if missed else 0)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
