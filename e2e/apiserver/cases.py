"""Faults that the apiserver of 0.6.0 has. See harness.py for the variables."""

import base64
import contextlib
import http.client
import http.server
import itertools
import json
import os
import resource
import shutil
import subprocess
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from harness import (
    CLIENT,
    CRDS,
    ENVIRONMENT,
    FAIRLEAD,
    MEMORY_MAX,
    PATIENCE,
    PROXY,
    Case,
    begin,
    connect,
    cpu_ticks,
    define,
    etcdctl,
    foo,
    ours_only,
    peak_memory,
    send,
    stored_version,
    succeed,
    until,
    versions,
)

ANYTHING = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
MAPS = "/api/v1/namespaces/default/configmaps"
KUBE_APISERVER = shutil.which("kube-apiserver", path=os.environ.get("FAIRLEAD_KUBERNETES_BIN", ""))
# About 1 MB of JSON, and 40 MB once it is decoded.
SMALL_VALUES = [[[[0]]]] * 125_000
MIGRATIONS = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations"


def deployment(containers):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"initContainers": [{}] * containers}}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    whole = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": spec}
    return json.dumps(whole, separators=(",", ":"))


def field(number, value):
    """A field of protobuf with a length."""
    length, prefix = len(value), [number << 3 | 2] if number < 16 else [(number << 3 | 2) & 127 | 128, number >> 4]
    while length > 127:
        prefix, length = [*prefix, length & 127 | 128], length >> 7
    return bytes([*prefix, length]) + value


def store_status():
    return json.loads(etcdctl("endpoint", "status", "-wjson").stdout)[0]["Status"]


def fill_store(is_full):
    while not is_full(etcdctl("put", "ballast", input=base64.b64encode(os.urandom(150_000)).decode())):
        pass


def use_up_reserve():
    """Writes under many first segments, after which no new key fits anywhere."""
    keys = (f"/filler-{number}/key" for number in itertools.count())
    for size in 50_000, 5_000, 500, 1:
        while "space exceeded" not in etcdctl("put", next(keys), input="x" * size).stderr:
            pass


def converted_by(url, certificate):
    client = {"url": url, "caBundle": base64.b64encode(certificate).decode()}
    return {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}}


class SlowFailure(http.server.BaseHTTPRequestHandler):
    """A webhook that keeps each call for longer than a request waits for memory."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(12)
        with contextlib.suppress(OSError):
            self.send_error(500)


class Requests(Case):
    def setUp(self):
        super().setUp()
        self.start_store()
        self.start_apiserver()

    def assert_refused(self, codes, *request, count=1):
        try:
            with ThreadPoolExecutor(count) as pool:
                responses = list(pool.map(lambda _: send(*request), range(count)))
        finally:
            self.assertTrue(0 < peak_memory(self.apiserver) <= MEMORY_MAX, "the apiserver was killed for its memory")
        found, peak = sorted(each.status for each in responses), peak_memory(self.apiserver)
        print(f"{found}, {peak >> 20} MiB at the peak ", end="", file=sys.stderr)
        self.assertTrue(codes[0] in found and set(found) <= set(codes), responses[0].text[:500])
        self.assertLess(max(len(each.text) for each in responses), 4 << 20)
        succeed("POST", MAPS, {"metadata": {"name": "afterwards"}})

    @ours_only
    def test_many_wrong_items_of_a_long_enum(self):
        foos = define({"type": "array", "items": {"type": "string", "enum": [f"v{at}" for at in range(3000)]}})
        self.assert_refused([422], "POST", foos, foo("a", ["x"] * 3000))

    @ours_only
    def test_a_million_empty_containers(self):
        self.assert_refused([422], "POST", DEPLOYMENTS, deployment(1_000_000))

    @ours_only
    def test_a_million_empty_containers_twenty_times_at_once(self):
        self.assert_refused([422, 429], "POST", DEPLOYMENTS, deployment(1_000_000), count=20)

    @ours_only
    def test_a_million_empty_containers_in_protobuf(self):
        raw = field(1, field(1, b"a")) + field(2, field(3, field(2, field(2, b"") * 1_500_000)))
        body = b"k8s\0" + field(1, field(1, b"apps/v1") + field(2, b"Deployment")) + field(2, raw)
        self.assert_refused([422, 429], "POST", DEPLOYMENTS, body, "application/vnd.kubernetes.protobuf", count=4)

    @ours_only
    def test_a_million_empty_containers_in_yaml(self):
        body = "# YAML\n" + deployment(1_000_000)
        self.assert_refused([422, 429], "POST", DEPLOYMENTS, body, "application/yaml", count=4)

    @ours_only
    def test_a_million_empty_containers_in_a_patch(self):
        valid = json.loads(deployment(0))
        valid["spec"]["template"]["spec"] = {"containers": [{"name": "a", "image": "a"}]}
        succeed("POST", DEPLOYMENTS, valid)
        self.assert_refused([422, 429], "PATCH", f"{DEPLOYMENTS}/a", deployment(1_000_000), count=4)

    @ours_only
    def test_a_long_default_for_many_items(self):
        item = {"type": "object", "properties": {"a": {"type": "string", "default": "x" * 100_000}}}
        self.assert_refused([400], "POST", define({"type": "array", "items": item}), foo("a", [{}] * 20_000))

    @ours_only
    def test_many_unknown_fields_below_a_long_key(self):
        foos = define({"type": "object", "additionalProperties": {"type": "object"}})
        spec = {"k" * 100_000: dict.fromkeys(range(20_000), 1)}
        self.assert_refused([400], "POST", f"{foos}?fieldValidation=Strict", foo("a", spec))

    def large_object_behind_a_slow_webhook(self):
        foos = define({"x-kubernetes-preserve-unknown-fields": True})
        succeed("POST", foos, foo("a", SMALL_VALUES))
        succeed("PATCH", f"{foos}/a", {"metadata": {"labels": {"a": "b"}}})
        client = converted_by(*self.serve(SlowFailure))["webhook"]["clientConfig"]
        rule = {"apiGroups": ["a.b"], "apiVersions": ["*"], "resources": ["foos"], "operations": ["*"]}
        hook = {"name": "slow.a.b", "admissionReviewVersions": ["v1"], "sideEffects": "None", "timeoutSeconds": 30}
        hooks = {"metadata": {"name": "a"}, "webhooks": [hook | {"clientConfig": client, "rules": [rule]}]}
        succeed("POST", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", hooks)
        return f"{foos}/a?dryRun=All"

    @ours_only
    def test_small_patches_of_a_large_object(self):
        path = self.large_object_behind_a_slow_webhook()
        self.assert_refused([429, 500, 200], "PATCH", path, {"metadata": {"labels": {"a": "c"}}}, count=60)

    @ours_only
    def test_reads_of_a_large_object_that_a_slow_webhook_converts(self):
        schema = {"x-kubernetes-preserve-unknown-fields": True}
        succeed("POST", define(schema, conversion=converted_by(*self.serve(SlowFailure))), foo("a", SMALL_VALUES))
        self.assert_refused([500], "GET", "/apis/a.b/v2/foos/a", count=60)

    def test_a_repeated_key_costs_no_more_than_distinct_ones(self):
        foos = define(ANYTHING)

        def cost(name, keys):
            head = f"apiVersion: a.b/v1\nkind: Foo\nmetadata: {{name: {name}}}\nspec:\n"
            before = cpu_ticks(self.apiserver)
            succeed("POST", f"{foos}?dryRun=All", head + "".join(f" {key}: 1\n" for key in keys), "application/yaml")
            return cpu_ticks(self.apiserver) - before

        distinct = cost("distinct", [f"k{at}" for at in range(40_000)])
        self.assertLess(cost("repeated", ["k"] * 40_000), 3 * distinct)

    def test_an_object_that_the_store_cannot_take_names_its_size(self):
        foos = define({"type": "string"})
        for size in 1_800_000, 2_500_000:
            refused = send("POST", foos, foo("a", "x" * size))
            self.assertEqual(("large" in refused.text, refused.getheader("Retry-After")), (True, None), refused.text)

    def test_watchers_of_idle_namespaces_cost_events_little(self):
        resource.setrlimit(resource.RLIMIT_NOFILE, (4096, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        writer = self.enterContext(contextlib.closing(connect()))

        def cost():
            event = {"metadata": {"generateName": "e"}, "involvedObject": {"namespace": "default"}}
            before = cpu_ticks(self.apiserver)
            for _ in range(600):
                headers = {"Authorization": "Bearer admin", "Content-Type": "application/json"}
                writer.request("POST", "/api/v1/namespaces/default/events", json.dumps(event), headers)
                self.assertIn(b'"uid"', writer.getresponse().read())
            return cpu_ticks(self.apiserver) - before

        def watch(names):
            now = succeed("GET", "/api/v1/namespaces/none/events")["metadata"]["resourceVersion"]
            for name in names:
                response = begin("GET", f"/api/v1/namespaces/idle-{name}/events?watch=1&resourceVersion={now}")
                self.addCleanup(response.connection.close)
                self.assertEqual(response.status, 200)

        watch([0])
        alone = cost()
        watch(range(1, 1500))
        self.assertLess(cost(), 2 * alone)


class Stores(Case):
    def test_a_full_store_is_named(self):
        self.start_store(f"--quota-backend-bytes={8 << 20}")
        self.start_apiserver()
        fill_store(lambda put: "space exceeded" in put.stderr)
        succeed("POST", MAPS, {"metadata": {"name": "in-the-reserve"}})
        use_up_reserve()
        event = {"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}}
        for path, body in (MAPS, {"metadata": {"name": "a"}}), ("/api/v1/namespaces/default/events", event):
            refused = send("POST", path, body)
            self.assertEqual((refused.status, "database space exceeded" in refused.text), (500, True), refused.text)

    def test_get_decodes_what_the_apiserver_has_stored_and_masks_a_secret(self):
        self.start_store()
        self.start_apiserver()
        secret = {"metadata": {"name": "a", "labels": {"owner": "ann"}}, "data": {"password": "aHVudGVyMg=="}}
        succeed("POST", "/api/v1/namespaces/default/secrets", secret)

        def get(key, *flags):
            command = [FAIRLEAD, "get", key, f"--endpoints=127.0.0.1:{CLIENT}", "--command-timeout=60s", *flags]
            return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)

        masked = get("/registry/secrets/default/a").stdout
        self.assertEqual(("owner: ann" in masked, "password" in masked, "aHVudGVyMg" in masked), (True, True, False))
        self.assertIn("password: aHVudGVyMg==", get("/registry/secrets/default/a", "--reveal").stdout)
        missing = get("/registry/secrets/default/b")
        self.assertEqual((missing.returncode, "there is no key" in missing.stderr), (1, True))

    def assert_silence_is_noticed(self, port):
        relay = self.start_relay(port)
        self.start_apiserver(store=relay.port)
        created = succeed("POST", MAPS, {"metadata": {"name": "marked"}})["metadata"]["resourceVersion"]
        until("the cache", lambda: "marked" in send("GET", f"{MAPS}?resourceVersion=0").text)
        events = begin("GET", f"{MAPS}?watch=1&timeoutSeconds=60&resourceVersion={created}")
        self.addCleanup(events.connection.close)
        relay.marker = b"default/marked"
        etcdctl("del", "/registry/configmaps/default/marked")
        self.assertIn(b'"DELETED"', events.readline())
        self.assertIsNone(relay.marker)

    @ours_only
    def test_a_silent_watch_of_an_old_etcd_is_noticed(self):
        self.start_store(program=["etcd"])
        self.assert_silence_is_noticed(CLIENT)

    @ours_only
    def test_a_silent_watch_behind_etcds_proxy_is_noticed(self):
        self.start_store()
        address = f"127.0.0.1:{PROXY}"
        self.start(
            "etcd",
            "grpc-proxy",
            "start",
            f"--endpoints=127.0.0.1:{CLIENT}",
            f"--listen-addr={address}",
            f"--advertise-client-url={address}",
        )
        until("the proxy", lambda: etcdctl(f"--endpoints={address}", "endpoint", "health").returncode == 0)
        self.assert_silence_is_noticed(PROXY)


@ours_only
class Versions(Case):
    def migrate(self):
        succeed("PATCH", f"{CRDS}/foos.a.b", {"spec": {"versions": versions({"type": "string"}, "v2")}})
        wanted = {"resource": {"group": "a.b", "resource": "foos"}}
        kind = {"apiVersion": "storagemigration.k8s.io/v1beta1", "kind": "StorageVersionMigration"}
        succeed("POST", MIGRATIONS, kind | {"metadata": {"name": "m"}, "spec": wanted})

    def await_condition(self, name, reason, patience=PATIENCE):
        def has_it():
            conditions = succeed("GET", f"{MIGRATIONS}/m").get("status", {}).get("conditions", [])
            reasons = {it["type"]: it["reason"] for it in conditions if it["status"] == "True"}
            self.assertLessEqual(reasons.keys(), {name, "Running"}, f"it has ended before {reason}")
            return reasons.get(name) == reason

        until(reason, has_it, patience)

    def start_migrator(self, store=CLIENT):
        self.start_apiserver("--runtime-config=storagemigration.k8s.io/v1beta1=true", store=store)
        self.start_controllers("*")

    def assert_no_old_version_is_stored(self, headers=()):
        self.start_store()
        relay = self.start_relay()
        self.start_apiserver(store=relay.port)
        foos = define({"type": "string"})
        lease = {"metadata": {"name": "boss"}, "spec": {"leaseTransitions": 1}}
        succeed("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", lease)
        relay.marker = b"marked"
        change = {"metadata": {"labels": {"marked": ""}}, "spec": {"versions": versions({"type": "string"}, "v2")}}
        succeed("PATCH", f"{CRDS}/foos.a.b", change)
        until("the silence", lambda: relay.marker is None)
        until("the create", lambda: send("POST", foos, foo("a", ""), None, headers).status != 429)
        self.assertEqual(stored_version("a"), "a.b/v2")

    def test_an_apiserver_that_lags_stores_no_old_version(self):
        self.assert_no_old_version_is_stored()

    def test_an_apiserver_that_lags_stores_no_old_version_for_a_leader(self):
        self.assert_no_old_version_is_stored({"fairlead-lease-epoch": "default/boss/1"})

    def test_a_migration_through_an_apiserver_that_lags_leaves_no_old_version(self):
        self.start_store()
        relay = self.start_relay()
        self.start_migrator(relay.port)
        succeed("POST", define({"type": "string"}), foo("a", ""))
        relay.marker = b'"storedVersions":["v1","v2"]'
        self.migrate()
        self.await_condition("Succeeded", "StorageVersionMigrationSucceeded")
        self.assertEqual((stored_version("a"), relay.marker), ("a.b/v2", None))

    @unittest.skipUnless(KUBE_APISERVER, "needs FAIRLEAD_KUBERNETES_BIN")
    def test_a_migration_waits_for_a_kube_apiserver_that_lags(self):
        self.start_store()
        relay = self.start_relay()
        self.start_apiserver(store=relay.port, upstream=KUBE_APISERVER)
        # That release lacks this version of the API, so a CRD stands in for it.
        version = {"name": "v1beta1", "served": True, "storage": True, "schema": {"openAPIV3Schema": ANYTHING}}
        names = {"plural": "storageversionmigrations", "kind": "StorageVersionMigration"}
        spec = {"group": "storagemigration.k8s.io", "scope": "Cluster", "names": names}
        metadata = {
            "name": "storageversionmigrations.storagemigration.k8s.io",
            "annotations": {"api-approved.kubernetes.io": "unapproved"},
        }
        spec["versions"] = [version | {"subresources": {"status": {}}}]
        succeed("POST", CRDS, {"metadata": metadata, "spec": spec})
        succeed("POST", define({"type": "string"}), foo("a", ""))
        until("the migrations", lambda: send("GET", MIGRATIONS).status == 200)
        self.start_controllers("storage-version-migrator")
        relay.marker = b'"storedVersions":["v1","v2"]'
        self.migrate()
        self.await_condition("Running", "ApiserverBehind")
        succeed("POST", "/apis/a.b/v1/foos", foo("later", ""))
        self.assertEqual([stored_version(name) for name in ("a", "later")], ["a.b/v1"] * 2)
        self.apiserver.kill()
        self.apiserver.wait()
        self.start_apiserver(upstream=KUBE_APISERVER)
        # The controller retries within a minute, and then waits for one.
        self.await_condition("Succeeded", "StorageVersionMigrationSucceeded", 120 + PATIENCE)
        self.assertEqual([stored_version(name) for name in ("a", "later")], ["a.b/v2"] * 2)

    def test_a_migration_pauses_before_the_store_is_full(self):
        self.start_store(f"--quota-backend-bytes={16 << 20}")
        self.start_migrator()
        succeed("POST", define({"type": "string"}), foo("a", ""))
        fill_store(lambda _: store_status()["dbSizeInUse"] > 15 << 20)
        self.migrate()
        self.await_condition("Running", "StoreNearlyFull")
        self.assertEqual(stored_version("a"), "a.b/v1")
        etcdctl("compaction", "--physical", str(store_status()["header"]["revision"]))
        self.await_condition("Succeeded", "StorageVersionMigrationSucceeded")
        self.assertEqual(stored_version("a"), "a.b/v2")

    def test_lists_forget_the_conversions_of_a_webhook_that_was_repaired(self):
        result = ["wrong"]

        class Converter(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                request = review.pop("request")
                objects = [
                    it | {"apiVersion": request["desiredAPIVersion"], "spec": result[0]} for it in request["objects"]
                ]
                review["response"] = {
                    "uid": request["uid"],
                    "result": {"status": "Success"},
                    "convertedObjects": objects,
                }
                body = json.dumps(review).encode()
                self.wfile.write(
                    b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                    % (len(body), body)
                )

        self.start_store()
        self.start_apiserver()
        conversion = converted_by(*self.serve(Converter))
        succeed("POST", define({"type": "string"}, conversion=conversion), foo("a", ""))
        self.assertEqual(succeed("GET", "/apis/a.b/v2/foos")["items"][0]["spec"], "wrong")
        result[0] = "right"
        # A conversion is reused for up to five minutes.
        until("the repair", lambda: succeed("GET", "/apis/a.b/v2/foos")["items"][0]["spec"] == "right", 330)


@ours_only
class Why(Case):
    def create(self, path, name, spec, status=None):
        succeed("POST", path, {"metadata": {"name": name, "labels": {"app": "web"}}, "spec": spec})
        if status:
            succeed("PATCH", f"{path}/{name}/status", {"status": status})

    def test_an_ip_block_for_the_ingress_is_judged_by_the_network_backend(self):
        self.start_store()
        self.start_apiserver("--disable-admission-plugins=ServiceAccount")
        core, networking = "/api/v1/namespaces/default", "/apis/networking.k8s.io/v1/namespaces/default"
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        for at in range(2):
            addresses = {"addresses": [{"type": "InternalIP", "address": f"198.51.100.1{at}"}]}
            self.create("/api/v1/nodes", f"n{at}", {"podCIDR": f"10.42.{at}.0/24"}, ready | addresses)
        pod = {"nodeName": "n0", "containers": [{"name": "a", "image": "a", "ports": [{"containerPort": 80}]}]}
        self.create(f"{core}/pods", "web", pod, ready | {"phase": "Running", "podIP": "10.42.0.2"})
        self.create(f"{core}/services", "web", {"selector": {"app": "web"}, "ports": [{"port": 80}]})
        self.start_controllers("endpointslice")
        until("the endpoint", lambda: "10.42.0.2" in send("GET", "/apis/discovery.k8s.io/v1/endpointslices").text)
        ingress = {
            "ingressClassName": "fairlead",
            "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
        }
        self.create(f"{networking}/ingresses", "web", ingress, {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}})
        rule = {"from": [{"ipBlock": {"cidr": "198.51.100.0/24"}}]}
        self.create(f"{networking}/networkpolicies", "guard", {"podSelector": {}, "ingress": [rule]})
        maps = "/api/v1/namespaces/kube-system/configmaps"
        succeed("POST", maps, {"metadata": {"name": "fairlead-settings"}})
        for backend, is_blamed in ("vxlan", True), ("host-gw", False):
            succeed("PATCH", f"{maps}/fairlead-settings", {"data": {"network-backend": backend}})
            command = [FAIRLEAD, "why", self.write_kubeconfig(), "ingress/web"]
            report = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True).stdout
            self.assertEqual("networkpolicy/guard admits" in report, is_blamed, f"{backend}: {report}")


class Chaos(Case):
    def run_behind_proxy(self, drops_preconditions):
        class Proxy(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle(self):
                errors = OSError, http.client.HTTPException
                with contextlib.suppress(*errors), contextlib.closing(connect()) as self.apiserver:
                    super().handle()

            def forward(self):
                body = self.rfile.read(int(self.headers["Content-Length"] or 0))
                headers = {key: value for key, value in self.headers.items() if key.lower() != "content-length"}
                is_dropped = drops_preconditions and self.command == "DELETE"
                self.apiserver.request(self.command, self.path, None if is_dropped else body, headers)
                response = self.apiserver.getresponse()
                self.send_response(response.status)
                for name in "Content-Type", "Content-Encoding", "Retry-After":
                    if value := response.getheader(name):
                        self.send_header(name, value)
                self.send_header("Transfer-Encoding", "chunked")
                self.end_headers()
                while data := response.read1():
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
                response.close()
                self.wfile.write(b"0\r\n\r\n")

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward

        kubeconfig = self.write_kubeconfig(self.serve(Proxy)[0])
        command = [FAIRLEAD, "chaos", "run", "listwatch", kubeconfig, "--for=30s", "--rate=50", "--out=runs"]
        done = subprocess.run(command, cwd=self.directory, env=ENVIRONMENT, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    @ours_only
    def test_a_proxy_that_drops_the_preconditions_of_deletes_is_noticed(self):
        self.start_store()
        self.start_apiserver()
        self.start_controllers("*")
        status, output = self.run_behind_proxy(drops_preconditions=False)
        self.assertEqual(status, 0, output)
        status, output = self.run_behind_proxy(drops_preconditions=True)
        self.assertEqual((status, "precondition" in output), (1, True), output)


if __name__ == "__main__":
    unittest.main()
