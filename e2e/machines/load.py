"""Sends requests until the file `stop-load` exists, and repeats none. Exits with 1 if any has failed.

Usage: load.py CA-FILE TOKEN LOG-PATH. Like a pod, it reads the CA once.
"""
import base64
import http.client
import itertools
import json
import os
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

TLS = ssl.create_default_context(cafile=sys.argv[1])
HEADERS = {"Authorization": f"Bearer {sys.argv[2]}", "Content-Type": "application/apply-patch+yaml"}


def send(connection, path, headers, body=None):
    connection.request("PATCH" if body else "GET", path, body, headers)
    response = connection.getresponse()
    content = response.read()
    assert response.status in (200, 201), f"{connection.host} {path}: {response.status} {content}"
    return content


def apiserver(number):
    return http.client.HTTPSConnection(f"10.0.0.{number}", 6443, context=TLS, timeout=30)


def secrets(number):
    """Writes through one server and reads through the next, over lasting connections."""
    writer, reader, name = apiserver(number), apiserver(number % 3 + 1), f"load-{number}"
    path = f"/api/v1/namespaces/default/secrets/{name}"

    def step(turn):
        data = {"turn": base64.b64encode(str(turn).encode()).decode()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}
        send(writer, f"{path}?fieldManager=load", HEADERS, json.dumps(secret))
        assert json.loads(send(reader, path, HEADERS))["data"] == data

    return step


def proxied(turn):
    """Over new connections, to a node and to an aggregated API."""
    for path in sys.argv[3], "/apis/extra.test/v1/things":
        send(apiserver(turn % 3 + 1), path, HEADERS)


def application(turn):
    for port, path in (8080, "/"), (80, "/app/index.html"):
        connection = http.client.HTTPConnection(f"10.0.0.{turn % 5 + 1}", port, timeout=30)
        assert send(connection, path, {"Host": "web.test"}).startswith(b"web-")


def repeat(step):
    failures = 0
    for turn in itertools.count():
        if os.path.exists("stop-load"):
            return turn, failures
        try:
            step(turn)
        except Exception as error:
            failures += 1
            print(time.strftime("%T"), repr(error), flush=True)
        time.sleep(0.1)


turns, failures = zip(*ThreadPoolExecutor(5).map(repeat, [*map(secrets, (1, 2, 3)), proxied, application]))
print(f"{2 * sum(turns)} requests, {sum(failures)} failed")
sys.exit(any(failures) or min(turns) < 50)
