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


def open_page(dashboard, path, region):
    """Returns the open response, and the seconds and bytes until the region has arrived."""
    started, size, response = time.monotonic(), 0, dashboard.request(path)
    for line in response:
        size += len(line)
        if line.startswith(b"data: ") and (event := json.loads(line[6:]))["id"] == region:
            assert event["do"] == "set" and "notice" not in event["html"], event
            return response, time.monotonic() - started, size
    raise AssertionError(f"{path} ended early")


def compare(dashboards, path="/r/pods", region="list", rounds=61, last=None):
    """The median milliseconds of each dashboard until `region`. They take turns, so that other load affects them alike."""

    def visit(dashboard):
        response, seconds, _ = open_page(dashboard, path, region)
        # The requests for the page's last region must not slow the next visit.
        assert not last or any(f'"id":"{last}"'.encode() in line for line in response)
        return 1000 * seconds

    return [statistics.median(times) for times in zip(*([visit(each) for each in dashboards] for _ in range(rounds)))]


def memory_kb(process):
    with open(f"/proc/{process.child.pid}/status") as status:
        return int(re.search(r"RssAnon:\s+(\d+)", status.read())[1])


def dashboard_of(cluster):
    return Process("dashboard", "--kubeconfig", cluster.kubeconfig)


def page_bytes(dashboard):
    assets = ["/", "/dashboard.css", "/dashboard.js", "/icon.svg"]
    return sum(len(dashboard.request(path, Accept="*/*").read()) for path in assets) + open_page(dashboard, "/r/pods", "list")[2]


def measure(*dashboards):
    """The figures that must not grow, and those that need a whole list."""
    pod = "/r/pods/default/storefront-7d9c6b5f4-00001"
    flat = {"first page with its assets, bytes": [page_bytes(each) for each in dashboards], "list, ms": compare(dashboards)}
    tabs = [open_page(each, "/r/pods", "list") for each in dashboards * TABS]
    flat[f"memory with {TABS} lists, kB"] = [memory_kb(each) for each in dashboards]
    tabs.clear()
    flat["object, ms"] = compare(dashboards, pod, "details", 31, last="events")
    scans = {
        "object's Events, ms": compare(dashboards, pod, "events", 3),
        "sorted list, ms": compare(dashboards, "/r/pods?sort=Age", rounds=3),
        "first overview, ms": compare(dashboards, "/", "tiles", 1),
    }
    flat["later overview, ms"] = compare(dashboards, "/", "tiles")
    return flat, scans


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
            flat, scans = measure(first, second)
        print(f"| | {few} pods | {many} pods |\n|---|--:|--:|")
        for name, (before, after) in (flat | scans).items():
            print(f"| {name} | {round(before, 1)} | {round(after, 1)} |")
        missed = [name for name, (before, after) in flat.items() if after > (PAGE_BYTES_MAX if "bytes" in name else FLAT * before)]
        missed += stall(large)
        print(f"streams of one tab: {(streams := streams_of_one_tab(large))}")
        missed += ["one stream"] * (streams != 1)
    sys.exit(f"missed: {missed}" if missed else 0)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
