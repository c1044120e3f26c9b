#!/usr/bin/python3 -B
"""Takes the manual's two screenshots: screenshots.py docs/images. With --all, every page: empty and full, light and dark, wide and narrow.

Run it as root, for real containers. These pictures use the font Inter (Debian: fonts-inter)."""

import json
import sys
import time

from harness import Browser, Process, manifest, pod_spec, workload

WEB = "/r/deployments.apps/shop/storefront"
GENERAL = {"overview": "/", "pods": "/r/pods", "events": "/r/events", "search": "/search?q=store", "create": "/create"}
SYSTEM = {name: f"/{name}" for name in ["kinds", "store", "plane", "federation", "demo"]} | {"keys": "/keys?prefix=/registry/"}
OBJECTS = {tab: f"{WEB}?tab={tab}" for tab in ["summary", "logs", "yaml", "history", "trace", "edit"]} | {
    "why": "/r/deployments.apps/shop/payments?tab=why",
    "secret": "/r/secrets/shop/database",
    "drain": "/r/nodes/w1?action=drain",
    "key": "/keys?key=/registry/deployments/shop/storefront",
    "pod": "/r/pods/shop/database-0",
}


def populate(demo):
    lines = [{"level": "info", "msg": "served", "path": "/cart", "status": 200}, {"level": "warn", "msg": "slow query", "ms": 840}]
    script = "while true; do " + "".join(f"echo '{json.dumps(line)}'; sleep 3; " for line in lines) + "done"
    demo.apply(
        manifest("Namespace", "shop"),
        manifest("Secret", "database", stringData={"user": "shop", "password": "example"}),
        workload("storefront", 3, pod_spec(script)),
        workload("catalog", 2, pod_spec()),
        workload("payments", 1, pod_spec("echo 'DATABASE_URL is not set'; exit 1")),
        workload("recommender", 1, pod_spec(nodeSelector={"gpu": "true"})),
        workload("database", 2, pod_spec(), "StatefulSet"),
        namespace="shop",
    )
    demo.kubectl("-n", "shop", "rollout", "status", "deployment/storefront")
    demo.kubectl("-n", "shop", "scale", "deployment/storefront", "--replicas=4")


def shoot(page, file, scheme, width):
    page.shows("[data-region]:empty:not(#source, #end, #scrollback)", [])
    page.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
    page.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": width, "height": 920, "deviceScaleFactor": 1, "mobile": False})
    page.driver.save_screenshot(file)
    assert page.script("return document.documentElement.scrollWidth") <= width, f"{file} is wider than the window"


def shoot_all(page, prefix, paths):
    for name, path in paths.items():
        page.go(path)
        for width in 400, 1440:
            for scheme in "light", "dark":
                shoot(page, f"{prefix}-{name}-{scheme}-{width}.png", scheme, width)


def main(directory, wants_all):
    with Process("demo") as demo, Browser() as page:
        page.driver.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})
        page.enter(demo, "/")
        if wants_all:
            shoot_all(page, f"{directory}/empty", GENERAL)
        populate(demo)
        time.sleep(40)  # for the charts
        page.go("/")
        shoot(page, f"{directory}/overview.png", "light", 1440)
        if wants_all:
            demo.kubectl("-n", "shop", "scale", "deployment/storefront", "--replicas=5")
            shoot_all(page, f"{directory}/full", GENERAL | SYSTEM | OBJECTS)
            page.go("?tab=terminal")
            page.press("Connect")
            page.find("#screen", "#")
            page.keys("ls --color /; top -bn1\n")
            page.find("#screen", "PID")
            shoot_all(page, f"{directory}/full", {"terminal": page.driver.current_url})
        page.go("/demo")
        for command in "workload on", "kill leader", "partition w3", "pause s2":
            page.press("", f"button[value='{command}']")
            time.sleep(12)
        page.script("document.activeElement.blur()")
        shoot(page, f"{directory}/demo.png", "dark", 1440)
        assert not (errors := page.errors()), errors


if __name__ == "__main__":
    main(sys.argv[1], "--all" in sys.argv)
