#!/usr/bin/env python3
"""The search server's side of parts/logs.sh.

  serve           A mock on port 9200, with TLS and a password. Its responses are those of OpenSearch 3.5. What it has stored
                  survives a kill, and the file `stall` makes it store without responding.
  count           Prints the number of documents.
  check RUNS N    Requires the lines 1 to N of each of RUNS containers exactly once, and the other expected documents.

`count` and `check` read the real server if OPENSEARCH is set, and otherwise the mock's file.
"""
import base64
import collections
import gzip
import http.server
import json
import os
import ssl
import sys
import threading
import time
import urllib.request
from pathlib import Path

ADDRESS = ("10.0.0.254", 9200)
STORE, TEMPLATE = Path("documents.jsonl"), Path("template.json")


def stored():
    return [json.loads(line) for line in STORE.read_bytes().split(b"\n")[:-1]]


class Mock(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    lock, keys, types = threading.Lock(), set(), {}

    @classmethod
    def index(cls, key, document):
        if key in cls.keys:
            return {"status": 409, "error": {"type": "version_conflict_engine_exception", "reason": "version conflict"}}
        labels = {} if TEMPLATE.exists() else document["kubernetes"].get("labels", {})
        conflicts = [name for name in labels if "." in name and name.split(".")[0] in labels]
        for name, value in document.get("log_processed", {}).items():
            if cls.types.setdefault(name, isinstance(value, dict)) != isinstance(value, dict):
                conflicts.append(name)
        if conflicts:
            return {"status": 400, "error": {"type": "mapper_parsing_exception", "reason": f"failed to parse field {conflicts}"}}
        cls.keys.add(key)
        return {"status": 201}

    def bulk(self, body):
        if not body.endswith(b"\n"):
            return 400, {"error": {"type": "illegal_argument_exception"}}
        lines, items = [json.loads(line) for line in body.decode().split("\n")[:-1]], []
        with self.lock, STORE.open("a") as file:
            for action, document in zip(lines[::2], lines[1::2]):
                key = "{_index} {_id}".format(**action["create"])
                items.append({"create": self.index(key, document)})
                if items[-1]["create"]["status"] == 201:
                    print(json.dumps([key, document]), file=file)
        while os.path.exists("stall"):
            time.sleep(0.1)
        return 200, {"errors": any("error" in item["create"] for item in items), "items": items}

    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        if self.headers["Authorization"] != "Basic " + base64.b64encode(b"fairlead:right").decode():
            status, reply = 401, "Unauthorized"
        elif self.path.startswith("/_bulk"):
            status, reply = self.bulk(body)
        elif b'"flattened"' in body:
            status, reply = 400, {"error": {"type": "illegal_argument_exception"}}
        else:
            if self.command == "PUT":
                with self.lock:
                    Path("template.new").write_bytes(body)
                    os.replace("template.new", TEMPLATE)
            status, reply = 200, {}
            if TEMPLATE.exists() and self.path.startswith("/_index_template?"):
                reply = {"index_templates": [{"name": "fairlead", "index_template": json.loads(TEMPLATE.read_bytes())}]}
        reply = json.dumps(reply).encode()
        self.send_response(status)
        self.send_header("Content-Length", len(reply))
        self.end_headers()
        self.wfile.write(reply)

    do_GET = do_PUT = do_POST = respond


def serve():
    STORE.touch()
    os.truncate(STORE, STORE.read_bytes().rfind(b"\n") + 1)
    for key, document in stored():
        Mock.index(key, document)
    server, tls = http.server.ThreadingHTTPServer(("", ADDRESS[1]), Mock), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("ca.crt", "search.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()


def post(path, body=None):
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request("http://%s:%d/" % ADDRESS + path, data, {"Content-Type": "application/json"}, method="POST")
    return json.load(urllib.request.urlopen(request, timeout=300))


def documents():
    if not os.environ["OPENSEARCH"]:
        yield from (document for _, document in stored())
        return
    post("_refresh")
    page = post("fairlead-*/_search?scroll=5m", {"size": 5000, "sort": "_doc"})
    while page["hits"]["hits"]:
        yield from (hit["_source"] for hit in page["hits"]["hits"])
        page = post("_search/scroll", {"scroll": "5m", "scroll_id": page["_scroll_id"]})


def count():
    print(post("_refresh") and post("fairlead-*/_count")["count"] if os.environ["OPENSEARCH"] else len(stored()))


def check(runs, lines):
    numbers, odd, others = collections.defaultdict(list), collections.defaultdict(list), set()
    for document in documents():
        pod = document["kubernetes"]
        assert pod.get("namespace_name") != "kube-system" and document["cluster"] == "production", document
        if "pod_name" not in pod:
            others.add((pod.get("host"), document.get("component") or document["event"]["reason"]))
        elif pod["container_name"] == "counter":
            assert pod["labels"] == {"app": "counter", "app.kubernetes.io/name": "counter"}, document
            numbers[pod["pod_name"], pod["restart_count"]].append(int(document["log"]))
        elif pod["container_name"] == "odd":
            marks = [mark for mark in ("truncated", "simplified", "log_processed") if mark in document]
            odd[pod["host"]].append((document["@timestamp"], document["log"][:7], len(document["log"]), *marks))
    assert len(numbers) == runs, sorted(numbers)
    for run, found in numbers.items():
        assert sorted(found) == list(range(1, lines + 1)), f"{run}: {len(found)} lines, {len(set(found))} distinct, of {lines}"
    expected = [("bad \ufffd", 5), ("x" * 7, 40_000), ("x" * 7, 250_000, "truncated"), ('{"a":1}', 7, "log_processed"),
                ('{"a":{"', 13, "simplified"), ("the end", 7)]
    for node in "n2", "n3":
        assert [line[1:] for line in sorted(odd[node])] == expected, (node, sorted(odd[node]))
    assert others >= {(None, "Started"), ("n1", "store"), ("n1", "apiserver"), ("n2", "nodeagent")}, others
    print(f"{runs * lines} lines have arrived exactly once")


{"serve": serve, "count": count, "check": check}[sys.argv[1]](*map(int, sys.argv[2:]))
