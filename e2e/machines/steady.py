"""Steady requests, and what became of them.

    steady.py send ROUTE...            sends five requests a second on each route, each on a new connection, and prints their results
    steady.py check BEGIN END BOUND PATTERN FILE...

A route is NAME,URL,HOST,EXPECTED. EXPECTED is how the body begins, or `-` if no request may succeed. An https URL is called with
the administrator's certificate in steady-pki/.

`check` fails if any request has reached the wrong application or passed a protection. Of the requests between the times BEGIN and
END on the routes that match PATTERN, it prints the failures, and fails if one was sent later than BOUND seconds after BEGIN.
"""
import collections
import http.client
import os
import re
import ssl
import sys
import threading
import time
import urllib.parse

INTERVAL, TIMEOUT = 0.2, 5


def request(name, url, host, expected, tls):
    sent = time.time()
    if tls:
        connection = http.client.HTTPSConnection(url.netloc, timeout=TIMEOUT, context=tls)
    else:
        connection = http.client.HTTPConnection(url.netloc, timeout=TIMEOUT)
    try:
        connection.request("GET", url.path or "/", headers={"Host": host})
        response = connection.getresponse()
        status, detail = response.status, "".join(response.read().decode().split())[:30]
    except (OSError, http.client.HTTPException) as error:
        status, detail = 0, type(error).__name__
    finally:
        connection.close()
    if expected == "-":
        result = "unprotected" if status == 200 else "ok"
    elif status == 200 and detail:
        result = "ok" if detail.startswith(expected) else "wrong"
    else:
        result = "failed"
    os.write(1, f"{sent:.2f} {name} {result} {status} {detail}\n".encode())


def send(texts):
    tls = ssl.create_default_context(cafile="steady-pki/ca.crt")
    tls.load_cert_chain("steady-pki/admin.crt", "steady-pki/admin.key")
    routes = []
    for name, url, host, expected in (text.split(",") for text in texts):
        routes.append((name, urllib.parse.urlsplit(url), host, expected, tls if url.startswith("https") else None))
    while True:
        for route in routes:
            threading.Thread(target=request, args=route, daemon=True).start()
            time.sleep(INTERVAL / len(routes))


def check(begin, end, bound, pattern, files):
    problems, counts, failures = [], collections.Counter(), collections.defaultdict(list)
    causes = collections.defaultdict(collections.Counter)
    for line in (line for file in files for line in open(file) if line.endswith("\n")):
        sent, name, result = line.split()[:3]
        if result in ("wrong", "unprotected"):
            problems.append(line.strip())
        elif begin <= float(sent) <= end and re.fullmatch(pattern, name):
            counts[name] += 1
            if result == "failed":
                failures[name].append(float(sent) - begin)
                causes[name][" ".join(line.split()[3:])] += 1
                if float(sent) - begin >= bound:
                    problems.append(line.strip())
    for name, times in sorted(failures.items()):
        print(f"    {name}: {len(times)} of {counts[name]} failed, from {min(times):.1f} s to {max(times):.1f} s")
        print(f"        by status and cause: {dict(causes[name])}")
    if not counts or min(counts.values()) < end - begin:
        problems.append(f"too few requests were sent: {dict(counts)}")
    sys.exit("\n".join(problems[:20]) or 0)


if sys.argv[1] == "send":
    send(sys.argv[2:])
else:
    check(*map(float, sys.argv[2:5]), sys.argv[5], sys.argv[6:])
