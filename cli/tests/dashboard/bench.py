#!/usr/bin/python3 -B
"""Measures the dashboard at two numbers of pods, and fails if a target is missed: bench.py [SMALL LARGE], by default 1000 and 10000."""

import json
import os
import re
import statistics
import sys
import time
from urllib.parse import urlsplit

from harness import Browser, Process, manifest, pod_spec, run

PAGE_BYTES_MAX = 100_000
# A figure has not grown if it stays within this factor while the pods grow tenfold.
FLAT = 1.5
TABS = 20
STALLED_TAB_KB_MAX = 2048
STALL_SECONDS = 20


def open_page(dashboard, path, region):
    """Returns the open response, and the seconds and bytes until the region has arrived."""
    started, size, response = time.monotonic(), 0, dashboard.request(path)
    for line in response:
        size += len(line)
        if line.startswith(b"data: ") and (event := json.loads(line[6:]))["id"] == region:
            assert event["do"] == "set" and "<a " in event["html"], event
            return response, time.monotonic() - started, size
    raise AssertionError(f"{path} ended early")


def milliseconds(dashboard, path="/r/pods", region="list", rounds=41):
    return 1000 * statistics.median(open_page(dashboard, path, region)[1] for _ in range(rounds))


def memory_kb(process):
    with open(f"/proc/{process.child.pid}/status") as status:
        return int(re.search(r"RssAnon:\s+(\d+)", status.read())[1])


def measure(cluster):
    with Process("dashboard", "--kubeconfig", cluster.kubeconfig) as dashboard:
        frame = sum(len(dashboard.request(path, Accept="*/*").read()) for path in ["/", "/dashboard.css", "/dashboard.js", "/icon.svg"])
        figures = {"first page with its assets, bytes": frame + open_page(dashboard, "/r/pods", "list")[2], "list, ms": milliseconds(dashboard)}
        tabs = [open_page(dashboard, "/r/pods", "list") for _ in range(TABS)]
        figures[f"memory with {len(tabs)} lists, kB"] = memory_kb(dashboard)
        tabs.clear()
        figures["object, ms"] = milliseconds(dashboard, "/r/pods/default/storefront-7d9c6b5f4-00001", "details")
        scans = {"sorted list, ms": milliseconds(dashboard, "/r/pods?sort=Age", rounds=3), "first overview, ms": milliseconds(dashboard, "/", "tiles", 1)}
        figures["later overview, ms"] = milliseconds(dashboard, "/", "tiles")
        return figures, scans


def stall(cluster):
    """Tabs that never read show an object of 900 kB, which keeps changing. Returns what is missed."""

    def churn():
        deadline = time.monotonic() + STALL_SECONDS
        while time.monotonic() < deadline:
            cluster.apply(manifest("ConfigMap", "large", data={"text": os.urandom(450_000).hex()}), verb="replace")
            time.sleep(1)
        return memory_kb(dashboard)

    cluster.apply(manifest("ConfigMap", "large"))
    with Process("dashboard", "--kubeconfig", cluster.kubeconfig) as dashboard:
        alone = milliseconds(dashboard)
        tabs = [dashboard.request("/r/configmaps/default/large?tab=yaml") for _ in range(4)]
        filled, beside, later = churn(), milliseconds(dashboard), churn()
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


def main(small=1000, large=10_000):
    with Process("dev", "--runtime=fake", f"--nodes={max(large // 100, 11)}") as cluster:
        results, labels = [], {"labels": {"app": "storefront"}}
        for indexes in range(small), range(small, large):
            cluster.apply(*(manifest("Pod", f"storefront-7d9c6b5f4-{index:05}", metadata=labels, spec=pod_spec()) for index in indexes), verb="create")
            while cluster.kubectl("get", "pods", "--field-selector=status.phase!=Running", "--no-headers"):
                time.sleep(2)
            results.append(measure(cluster))
        (few, few_scans), (many, many_scans) = results
        print(f"| | {small} pods | {large} pods |\n|---|--:|--:|")
        for name, value in (few | few_scans).items():
            print(f"| {name} | {value:.1f} | {(many | many_scans)[name]:.1f} |")
        missed = [name for name in few if many[name] > FLAT * few[name] or ("bytes" in name and many[name] > PAGE_BYTES_MAX)] + stall(cluster)
        print(f"streams of one tab: {(streams := streams_of_one_tab(cluster))}")
        missed += ["one stream"] * (streams != 1)
    sys.exit(f"missed: {missed}" if missed else 0)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
