"""`fairlead trace` and `fairlead history` on running clusters. Needs kubectl, and a development build in FAIRLEAD_BIN.

`Containers` also needs root, and an OCI archive with busybox in IMAGE_ARCHIVE.
"""

import base64
import json
import os
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

import servers

BINARY = os.path.abspath(os.environ["FAIRLEAD_BIN"])
# What is injected into a hop, in seconds.
DELAY = 1.0


def words(line):
    return [BINARY if word == "fairlead" else word for word in line.split()]


def run(line, code=0, stdin=""):
    """Returns the standard output, or both outputs of a command that need not succeed."""
    done = subprocess.run(words(line), input=stdin, capture_output=True, text=True, timeout=200)
    assert code in (None, done.returncode), f"{line}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout if code == 0 else done.stdout + done.stderr


def until(holds):
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)


def traced(arguments):
    return json.loads(run(f"fairlead trace -o json {arguments}"))


def seconds(trace, label):
    """The time of the critical path's hops whose label contains this text."""
    hops = [hop for hop in trace["criticalPath"] if label in "{component}: {name} {detail}".format(**hop)]
    return sum(hop["end"] - hop["start"] for hop in hops) / 1e6


class Cluster(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        directory = cls.enterClassContext(tempfile.TemporaryDirectory())
        os.chdir(directory)
        os.environ.update(HOME=directory, KUBECONFIG=f"{directory}/pki/admin.kubeconfig")
        os.mkdir("pki")

    @classmethod
    def start(cls, line, stop=signal.SIGKILL, **environment):
        process = subprocess.Popen(words(line), env=os.environ | environment, stderr=subprocess.STDOUT)
        cls.addClassCleanup(lambda: (process.send_signal(stop), process.wait()))
        return process

    def shows(self, text, *parts):
        for part in parts:
            self.assertIn(part, text)


class Containers(Cluster):
    @classmethod
    def setUpClass(cls):
        cls.registry = servers.registry(os.environ["IMAGE_ARCHIVE"], DELAY)
        super().setUpClass()
        cls.start("fairlead dev --runtime=containers --kubeconfig=pki/admin.kubeconfig", signal.SIGTERM)
        until(Path(os.environ["KUBECONFIG"]).exists)

    def test_every_hop_leads_to_three_ready_pods(self):
        run("kubectl create service clusterip web --tcp=80")
        began = time.time()
        print(text := run(f"fairlead trace -- kubectl create deployment web --image={self.registry}/web:1 --replicas=3 -- sleep 600"))
        self.shows(text, "Ready=True", "decision (node-0)", "endpointslice/web-")
        trace = traced("deploy/web")
        self.assertEqual(trace["notes"], [])
        self.assertEqual(sum("Ready=True" in write["entry"].get("conditions", []) for write in trace["writes"]), 3)
        hops = """apiserver: authentication, apiserver: authorization, admission ServiceAccount, admission PodSecurity, store: Raft commit,
            deployment controller: pass, replicaset controller: pass, scheduler: decision node-0, watch delivery, controller: queue,
            node agent: volumes, node agent: sandbox, node agent: network, node agent: image pull, node agent: container start"""
        every = {"criticalPath": [hop for write in trace["writes"] for hop in write["hops"]]}
        self.assertEqual([hop for hop in hops.split(",") if not seconds(every, hop.strip())], [])
        first, last = trace["writes"][0]["entry"]["received"] / 1e6, max(write["entry"]["time"] for write in trace["writes"]) / 1e6
        self.assertTrue(began < first < last < time.time())
        named = seconds(trace, "") - seconds(trace, ": other") - seconds(trace, ": gap")
        print(f"named hops: {named:.3f} s of {last - first:.3f} s")
        self.assertAlmostEqual(named, last - first, delta=(last - first) / 10)
        print(text := run("fairlead trace -- kubectl delete deployment web"))
        self.shows(text, "container stop", "deleted by node agent")

    def test_slow_pull(self):
        trace = traced(f"-- kubectl run slow --image={self.registry}/slow:1 -- sleep 600")
        self.assertGreaterEqual(seconds(trace, "node agent: image pull"), DELAY)


class Processes(Cluster):
    @classmethod
    def reserve(cls):
        """A bound socket that does not listen keeps others from being given its port."""
        held = cls.enterClassContext(socket.socket())
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{held.getsockname()[1]}"

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        store, peer, cls.failpoints, cls.apiserver = (cls.reserve() for _ in range(4))
        cls.store_spans, cls.apiserver_spans = bytearray(), bytearray()
        cls.start(
            f"""fairlead store --listen-client-urls=http://{store} --advertise-client-urls=http://{store} --listen-peer-urls=http://{peer}
            --enable-distributed-tracing --distributed-tracing-address={servers.collector(cls.store_spans)}""",
            GOFAIL_HTTP=cls.failpoints,
            OTEL_BSP_SCHEDULE_DELAY="100",
        )
        endpoint = servers.collector(cls.apiserver_spans)
        Path("tracing").write_text(f"apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\nendpoint: {endpoint}")
        Path("tokens").write_text("root,root,1,system:masters\njoe,joe,2\n")
        cls.start(f"""fairlead apiserver --etcd-servers=http://{store} --bind-address=127.0.0.1 --secure-port={cls.apiserver[10:]}
            --cert-dir=pki --token-auth-file=tokens --authorization-mode=RBAC --tracing-config-file=tracing""")
        until(lambda: Path(os.environ["KUBECONFIG"]).exists() and run("kubectl get --raw /readyz", None) == "ok")
        common = "--kubeconfig=pki/admin.kubeconfig --leader-elect=false --secure-port=0"
        cls.start(f"fairlead controllers {common} --controllers=*,-replicaset")
        cls.replica_sets = cls.start(f"fairlead controllers {common} --controllers=replicaset")
        cls.start(f"fairlead scheduler {common}")
        cls.start(f"""fairlead nodeagent --kubeconfig=pki/admin.kubeconfig --runtime=fake --hostname-override=node-0
            --root-dir={os.getcwd()}/agent --pod-logs-dir={os.getcwd()}/logs --address=127.0.0.1 --port=0 --healthz-port=0 --fail-swap-on=false""")
        traced("-- kubectl create deployment first --image=web")

    def create(self, name, token, headers):
        headers = headers | {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        url, body = f"https://{self.apiserver}/api/v1/namespaces/default/configmaps", json.dumps({"metadata": {"name": name}})
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations("pki/ca.crt")
        with urllib.request.urlopen(urllib.request.Request(url, body.encode(), headers), context=tls) as response:
            return json.load(response)["metadata"]["resourceVersion"]

    def test_slow_webhook(self):
        address = servers.webhook("pki/apiserver.crt", "pki/apiserver.key", DELAY)
        run("kubectl create -f -", stdin=f"""
            apiVersion: admissionregistration.k8s.io/v1
            kind: ValidatingWebhookConfiguration
            metadata: {{name: slow}}
            webhooks:
            - name: slow.example.com
              clientConfig: {{url: "https://{address}", caBundle: {base64.b64encode(Path("pki/ca.crt").read_bytes()).decode()}}}
              rules: [{{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}}]
              objectSelector: {{matchLabels: {{app: hooked}}}}
              admissionReviewVersions: [v1]
              sideEffects: None""")
        until(lambda: "reviewed" in run("kubectl run probe --image=web --labels=app=hooked --dry-run=server", None))
        trace = traced("-- kubectl create deployment hooked --image=web --replicas=3")
        print(run("fairlead trace deploy/hooked"))
        # The controller creates one pod, and then two at once.
        self.assertGreaterEqual(seconds(trace, "apiserver: webhook slow.example.com"), 2 * DELAY)

    def test_paused_controller(self):
        self.replica_sets.send_signal(signal.SIGSTOP)
        try:
            self.shows(run("fairlead trace --timeout=1s -- kubectl create deployment paused --image=web", 1), "has not been handled")
            until(lambda: "paused" in run("kubectl get replicasets"))
            time.sleep(DELAY)
        finally:
            self.replica_sets.send_signal(signal.SIGCONT)
        run("kubectl rollout status deployment/paused")
        print(run("fairlead trace deploy/paused"))
        self.assertGreaterEqual(seconds(traced("deployment paused"), "replicaset controller: watch delivery"), DELAY)

    def test_slow_disk(self):
        url = f"http://{self.failpoints}/walBeforeSync"
        urllib.request.urlopen(urllib.request.Request(url, b"sleep(200)", method="PUT")).close()
        try:
            trace = traced("-- kubectl create deployment disk --image=web")
        finally:
            urllib.request.urlopen(urllib.request.Request(url, method="DELETE")).close()
        print(run("fairlead trace deploy/disk"))
        # Deployment, ReplicaSet, pod, binding and status.
        self.assertGreaterEqual(seconds(trace, "store: Raft commit"), 5 * 0.2)

    def test_spans_reach_collectors(self):
        self.create("traced", "root", {"traceparent": f"00-{'54' * 16}-{'01' * 8}-01"})
        until(lambda: b"T" * 16 in self.apiserver_spans and b"T" * 16 in self.store_spans)
        spans = bytearray()
        trace_id = run(f"fairlead trace deploy/first --otlp={servers.collector(spans)}", None).split()[-1]
        self.shows(spans, bytes.fromhex(trace_id), b"deployment/first created", b"scheduler: decision")
        self.shows(run(f"fairlead trace deploy/first --otlp={self.reserve()}", 2), "deployment/first created", "cannot export")
        partial_success = b"\x0a\x09\x08\x02\x12\x05quota"
        self.shows(run(f"fairlead trace deploy/first --otlp={servers.collector(spans, partial_success)}", 2), "rejected 2 of", "quota")

    def test_history_leads_with_the_edit_and_has_pages(self):
        run("kubectl create deployment busy --image=web --replicas=4")
        run("kubectl set env deployment/busy MODE=safe --as=ann --as-group=system:masters")
        run("kubectl rollout status deployment/busy")
        print(text := run("fairlead history deploy/busy --limit=3"))
        self.assertRegex(text, r"\Alast edit: .* as ann \(kubectl set env\)")
        self.shows(text, "status updates by", "value: safe")
        pages = [run("fairlead history deploy/busy --limit=1")]
        while (last := pages[-1].split()[-1]).startswith("--before"):
            pages.append(run(f"fairlead history deploy/busy --limit=1 {last}"))
        self.assertEqual(["".join(pages).count(part) for part in ("value: safe", "created by", "gap")], [1, 1, 0])

    def test_a_new_tenant_sees_nothing_of_the_former(self):
        for line in ("create namespace flat", "create configmap old", "create configmap both", "delete namespace flat"):
            run(f"kubectl -n flat {line} --as=former --as-group=system:masters")
        for line in ("namespace flat", "role new --verb=* --resource=configmaps,namespaces", "rolebinding new --role=new --user=new"):
            run(f"kubectl -n flat create {line}")
        until(lambda: run("kubectl -n flat auth can-i get configmaps --as=new", None) == "yes\n")
        self.shows(run("fairlead trace -n flat --as=new --settle=0s -- kubectl create configmap both"), "both created by")
        self.shows(run("fairlead history -n flat cm/old --as=new", 2), "no change of")
        for name in ("cm/both", "ns/flat"):
            self.shows(text := run(f"fairlead history -n flat {name} --as=new"), "created by")
            self.assertNotRegex(text, "former|deleted|gap")
            self.shows(run(f"fairlead history -n flat {name}"), "as former")
        self.assertNotIn("former", run("kubectl get --raw /apis/journal.fairlead.io/v1 --as=new"))

    def test_history_of_a_deleted_object(self):
        run("kubectl create secret generic key --from-literal=password=hunter2")
        run('kubectl patch secret key --as=ann --as-group=system:masters -p {"stringData":{"password":"hunter3"}}')
        run("kubectl label secret key team=blue")
        run("kubectl delete secret key")
        print(text := run("fairlead history secret/key --verbose"))
        self.shows(text, "as ann (kubectl patch)", "data.password", "(hidden, changed)", "+    team: blue", "deleted by")
        self.assertNotRegex(text + run("fairlead history secret/key -o json"), "hunter|aHVudGVy|gap")
        self.shows(run("fairlead history secret/key --limit=1"), "deleted by", "older changes")

    def test_forged_headers_and_a_user_with_few_rights(self):
        run("kubectl create role joe --verb=get,create --resource=configmaps")
        run("kubectl create rolebinding joe --role=joe --user=joe")
        run("kubectl config set-credentials joe --token=joe")
        run("kubectl config set-context joe --user=joe --cluster=" + run("kubectl config get-clusters").split()[-1])
        revision = self.create("cause", "root", {})
        self.create("claim", "joe", {"Fairlead-Cause": f"scheduler;9;{revision}:1;"})
        self.create("garbage", "joe", {"Fairlead-Cause": "x", "User-Agent": "\u009b2J".encode()})
        self.shows(run("fairlead trace cm/cause --context=joe"), "configmap/claim created by joe", "the client claims")
        self.shows(text := run("fairlead history cm/garbage --context=joe"), "header was ignored", "cannot list")
        self.assertNotIn("\u009b", text + run("fairlead trace cm/garbage") + run("fairlead history cm/garbage -o json"))
        self.shows(run("fairlead trace --context=joe -- kubectl create configmap own"), "configmap/own created by joe")
        direct = f"--kubeconfig=/dev/null -s https://{self.apiserver} --certificate-authority=pki/ca.crt --token joe"
        for name, flags in (("user", "--user=joe"), ("token", direct)):
            self.shows(run(f"fairlead trace --settle=0s -- kubectl {flags} create configmap {name}"), f"{name} created by joe")
        for command in ("trace", "history"):
            self.shows(run(f"fairlead {command} deploy/first --context=joe", 2), "forbidden")

    def test_bad_input(self):
        Path("dead").write_text(run("kubectl config view --flatten").replace(self.apiserver[9:], self.reserve()[9:]))
        for command in ("trace", "history"):
            self.shows(run(f"fairlead {command} deploymnet/first", 2), "did you mean deployment")
            self.shows(run(f"fairlead {command} deploy/absent", 2), "no change of deployment/absent")
            self.shows(run(f"fairlead {command} deploy/first --kubeconfig=dead", 2), "refused")
        self.shows(run("fairlead trace deploy/first --revision=1", 2), "no recorded change at revision 1")
        self.shows(run("fairlead trace -- ./absent", 2), "cannot run ./absent")
        self.shows(run("fairlead trace -- kubectl delete pod absent", 1), "No change")


unittest.main()
