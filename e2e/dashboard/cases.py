"""The dashboard's pages in a browser, on real clusters. Links and buttons are used by keyboard, and a console error fails a case."""

import base64
import json
import os
import re
import socket
import tempfile
import time
import unittest

from harness import KUBECTL, Browser, Process, manifest, pod_spec, run, until, workload
from selenium.webdriver import Keys
from selenium.webdriver.support.select import Select

# It has no slash, so it is also a valid name of a Role.
MARKUP = "\"><img id=injected src=x><a href=javascript:0>&amp;"
PATIENT_STORE = f"--store-binary={os.path.dirname(os.path.abspath(__file__))}/../patient-store.sh"
SECRET = f"hunter|{base64.b64encode(b'hunter').decode()}"
RBAC = "rbac.authorization.k8s.io"
NAMES = "#list tbody a:not([href^='/r/nodes'])"


class Case(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.directory = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.page = cls.enterClassContext(Browser())

    def tearDown(self):
        errors = self.page.errors()
        self.page.driver.get("about:blank")
        self.assertEqual(errors, [])

    def act(self, label, done, prepare=lambda: None):
        self.page.press(label, "#state a")
        prepare()
        self.page.press(label, "dialog[open] button")
        self.page.find("#toast", done)

    def dashboard(self, *arguments):
        return self.enterContext(Process("dashboard", *arguments))


def definition():
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    columns = [{"name": MARKUP, "type": "string", "jsonPath": ".note"}]
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "additionalPrinterColumns": columns}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"}, "versions": [version]}
    return manifest("CustomResourceDefinition", "widgets.example.com", "apiextensions.k8s.io/v1", spec=spec)


def service(name):
    return manifest("Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]})


def ingress(name, backend):
    path = {"path": "/cart", "pathType": "Prefix", "backend": {"service": {"name": backend, "port": {"number": 80}}}}
    return manifest("Ingress", name, "networking.k8s.io/v1", spec={"rules": [{"host": f"{name}.example", "http": {"paths": [path]}}]})


def described():
    template = {"metadata": {"annotations": {"note": MARKUP}}, "spec": pod_spec(restartPolicy="Never", hostNetwork=True)}
    claim = {"storageClassName": "absent", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    scope = {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "Exists"}]}
    return [
        manifest("CronJob", "nightly", "batch/v1", spec={"schedule": "@daily", "suspend": True, "jobTemplate": {"spec": {"parallelism": 3, "template": template}}}),
        *(manifest("PersistentVolumeClaim", name, spec=claim) for name in ("files", "spare")),
        workload("writer", 1, pod_spec(volumes=[{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}])),
        manifest("ConfigMap", "binary", binaryData={"logo": "/w=="}),
        manifest("NetworkPolicy", "closed", "networking.k8s.io/v1", spec={"podSelector": {}}),
        manifest("ResourceQuota", "urgent", spec={"hard": {"pods": "1"}, "scopeSelector": scope}),
    ]


def fixtures():
    annotated = {"annotations": {"note": MARKUP}}
    line = json.dumps({"level": "error", "msg": MARKUP, MARKUP: 7})
    condition = {"type": MARKUP, "status": MARKUP, "reason": MARKUP, "message": MARKUP}
    about = {"kind": MARKUP, "name": MARKUP, "namespace": "team", "apiVersion": "javascript:0/v1"}
    stuck = pod_spec(nodeSelector={"disk": "none"})
    stuck["containers"][0]["image"] = MARKUP
    return [
        manifest("Role", MARKUP, f"{RBAC}/v1", rules=[{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]),
        manifest("RoleBinding", "user", f"{RBAC}/v1", roleRef={"kind": "Role", "name": MARKUP}, subjects=[{"kind": "User", "name": MARKUP}]),
        workload("web", 2, pod_spec(f"echo '{line}'; echo plain $HOSTNAME")),
        workload("stuck", 1, stuck),
        manifest("Widget", "gadget", "example.com/v1", annotated, note=MARKUP, status={"conditions": [condition]}),
        manifest("ConfigMap", "settings", metadata=annotated, data={"note": MARKUP}),
        manifest("Secret", "password", stringData={"password": "hunter2"}),
        manifest("Event", "warning", type="Warning", reason=MARKUP, message=MARKUP, involvedObject=about),
        manifest("Lease", "election", "coordination.k8s.io/v1", spec={"holderIdentity": MARKUP}),
    ]


class Cluster(Case):
    @classmethod
    def setUpClass(cls):
        cls.demo = cls.enterClassContext(Process("demo", "--nodes=2", PATIENT_STORE))
        super().setUpClass()
        cls.demo.apply(manifest("Namespace", "team"), definition())
        cls.demo.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
        cls.demo.apply(*fixtures(), namespace="team")
        config = json.loads(cls.demo.kubectl("config", "view", "--flatten", "-ojson"))
        config["users"][0]["user"]["as"] = MARKUP
        config["contexts"][0]["context"]["namespace"] = "team"
        with open(f"{cls.directory}/kubeconfig", "w") as file:
            json.dump(config, file)
        cls.user = cls.enterClassContext(Process("dashboard", "--kubeconfig", file.name))
        cls.kubectl("rollout", "status", "deployment/web")

    @classmethod
    def kubectl(cls, *arguments):
        return cls.demo.kubectl("-n", "team", *arguments)

    def field(self, name, path):
        return self.kubectl("get", name, f"-ojsonpath={{{path}}}")

    def both(self, path):
        for name, process in ("admin", self.demo), ("user", self.user):
            self.page.enter(process, path)
            yield name

    def test_overview(self):
        page = self.page
        for name in self.both("/"):
            page.find("#problems li", "stuck", "no node fits")
            page.find("#warnings", MARKUP)
            page.find("#changes li")
            page.find("#usage path.line")
            page.find("#nodes", "w2" if name == "admin" else "Not permitted")
            page.go("/r/deployments.apps/team/stuck?tab=why")
            # The user may not read the nodes.
            page.find("#content", "Root cause" if name == "admin" else "Symptom", "no node fits")
            page.go("/plane")
            page.find("#leases", MARKUP, *["kube-scheduler"] * (name == "admin"))
            page.shows("#caches .pill", ["Current"] * (6 if name == "admin" else 3))
            for path, text in ("/store", "3 responding"), ("/demo", "writes succeed"):
                page.go(path)
                page.find("#main", text if name == "admin" else "Not connected")

    def test_lists_filter_sort_and_search(self):
        page = self.page
        for name in self.both("/r/deployments.apps"):
            page.keys("n", "kube-system\n")
            page.find("#list", "No Deployments" if name == "admin" else "Not permitted")
            page.keys("n", "team\n")
            page.find("#list", "web")
            self.assertEqual([each.upper() for each in page.texts("#list th")], self.kubectl("get", "deploy").split("\n")[0].split())
            page.press("Available", "th a")
            page.press("Available", "th[aria-sort=ascending] a")
            page.shows(NAMES, ["web", "stuck"])
            page.keys("f", "STU\n")
            page.shows(NAMES, ["stuck"])
            page.driver.refresh()
            page.shows(NAMES, ["stuck"])
            page.keys("j\n")
            page.find("#details", MARKUP)
            page.keys("/", "dget\n")
            page.find("#found", "gadget")
            page.press("Widgets")
            page.find("#list th", MARKUP)
            page.find("#list td", MARKUP)
            page.press("gadget")
            page.find("#details section", "Conditions", MARKUP)
            page.go(f"/r/roles.{RBAC}?ns=team")
            page.press(MARKUP)
            page.find("#details", "Created")
            page.find("h1", MARKUP)

    def test_an_objects_tabs(self):
        page = self.page
        for _ in self.both("/r/deployments.apps/team/web"):
            page.find("#tree li li li", "Pod", "Running")
            page.find("#events", "ScalingReplicaSet")
            for tab, selector, text in [
                ("Pods", "#list", "1–2 of 2"),
                ("YAML", ".code", "id=injected"),
                ("History", "#content summary", "created"),
                ("Trace", ".waterfall tr:has(rect)", "web-"),
            ]:
                page.press(tab, ".tabs a")
                page.find(selector, text)

    def test_logs_and_terminal(self):
        if "with containers" not in self.demo.output():
            self.skipTest("logs and terminals need containers, and so root")
        page, pods = self.page, self.kubectl("get", "pods", "-lapp=web", "-ojsonpath={.items[*].metadata.name}").split()
        for name in self.both("/r/deployments.apps/team/web?tab=logs"):
            for source in "", "&current=1":
                page.go(f"?tab=logs{source}")
                page.find("#lines", f"ERROR {MARKUP} {MARKUP}=7", *pods)
                word = f"{name}{len(source)}["
                page.fill("[name=grep]", word)
                page.shows("#lines p", [])
                self.kubectl("exec", pods[0], "--", "sh", "-c", f"echo 'later {word}' >/proc/1/fd/1")
                page.shows("#lines mark", [word])
            page.go(f"/r/pods/team/{pods[0]}?tab=terminal")
            page.press("Connect")
            page.find("#screen", "#")
            page.keys("echo $((6*8", Keys.BACKSPACE, "7)) '<i id=injected>'; stty size\n")
            page.find("#screen", "42 <i id=injected>", f"{len(page.texts('#screen p'))} 1")
            page.driver.refresh()
            page.find("#screen", "42 <i")
            page.keys("exit 3\n")
            page.find("#end", "code 3")
        page.go("?tab=terminal")
        page.fill("[name=command]", 'sh -c "echo')
        page.press("Connect")
        page.find("#result", "missing closing quote")
        page.fill("[name=command]", """sh -c "echo a b [$1] [$2]; read x" sh '' 'c d'""")
        page.press("Connect")
        page.find("#screen", "a b [] [c d]")
        self.kubectl("delete", "pod", pods[0])
        page.go("?tab=logs")
        page.find("#main", "Does not exist", f"plain {pods[0]}")
        self.kubectl("rollout", "status", "deployment/web")

    def test_pods_show_cpu_and_memory(self):
        page = self.page
        page.enter(self.user, "/r/pods.metrics.k8s.io?labels=app=web")
        page.find("#list footer", "1–2 of 2")
        page.shows(NAMES, self.kubectl("get", "pods.metrics.k8s.io", "-lapp=web", "-ojsonpath={.items[*].metadata.name}").split())
        for order in "", "?sort=-Memory":
            page.go(f"/r/pods{order}")
            page.find("#list tbody tr" + (order and ":first-child"), "web-", "Mi")
        self.assertRegex(" ".join(page.texts("#list tbody tr:first-child td")), r" \d+m \d+Mi$")
        page.press("web-")
        page.find("#details section", "In use", "cpu", "memory")

    def test_workload_actions(self):
        page = self.page
        for name in self.both("/create?ns=team"):
            kind = {"admin": "Deployment", "user": "StatefulSet"}[name]
            page.fill("textarea", json.dumps(workload(name, 1, pod_spec(), kind)))
            page.press("Preview")
            page.find("#result ins", "revisionHistoryLimit")
            self.assertEqual(self.kubectl("get", kind, name, "--ignore-not-found"), "")
            page.press("Create", "#result button")
            page.find("#state", "1/1 ready")
            self.act("Scale", "Scaled", lambda: page.fill("[name=replicas]", "0"))
            page.find("#state", "0/0 ready")
            page.find("#events", {"admin": "Scaled down", "user": "SuccessfulDelete"}[name])
            self.act("Restart", "Restarting")
            self.assertIn("restartedAt", self.field(f"{kind}/{name}", ".spec.template"))
            until("the second revision", lambda: "\n2 " in self.kubectl("rollout", "history", kind, name))
            self.act("Roll back", "Rolling back")
            self.assertNotIn("restartedAt", self.field(f"{kind}/{name}", ".spec.template"))
            page.press("Delete", "#state a")
            page.find("dialog[open]")
            page.keys(Keys.ESCAPE)
            page.shows("dialog", [])
            self.act("Delete", "Delet")
            page.find("#list :is(table, .empty)")
            self.assertEqual(self.kubectl("get", kind, name, "--ignore-not-found"), "")

    def test_cordon_and_drain(self):
        page = self.page
        guarded = manifest("Pod", "guarded", metadata={"labels": {"app": "guarded"}}, spec=pod_spec(nodeName="w2"))
        budget = manifest("PodDisruptionBudget", "guarded", "policy/v1", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}})
        self.demo.apply(guarded, budget, namespace="team")
        self.kubectl("wait", "--for=condition=Ready", "pod/guarded")
        page.enter(self.user, "/r/nodes/w2?action=drain")
        page.find("dialog", "Not permitted")
        page.enter(self.demo, "/r/nodes/w2")
        self.act("Cordon", "Cordoned")
        page.find("#state", "Cordoned")
        page.press("Drain", "#state a")
        page.press("Drain", "dialog button")
        page.find("#outcome", "team/guarded has no controller")
        page.find("[name=unmanaged]").send_keys(" ")
        page.press("Drain", "dialog button")
        page.find("#outcome", "disruption budget")
        self.kubectl("delete", "pdb/guarded")
        page.find("#toast", "Drained")
        self.assertNotIn("w2", self.field("pods", "..nodeName"))
        self.act("Uncordon", "Uncordoned")
        self.assertEqual(self.field("node/w2", ".spec.unschedulable"), "")
        self.kubectl("rollout", "status", "deployment/web")

    def test_editing_shows_errors_and_conflicts(self):
        page = self.page
        for name in self.both("/r/configmaps/team/settings?tab=edit"):
            text = page.find("textarea").get_property("value").replace("\ndata:\n", f"\ndata:\n  {name}: mine\n")
            page.fill("textarea", text + "dta: 1\n")
            page.press("Preview")
            page.find("#result", "unknown field")
            page.fill("textarea", text)
            page.press("Preview")
            page.shows("#result ins", [f"  {name}: mine"])
            self.kubectl("label", "configmap/settings", f"{name}=theirs")
            # Consent covers only the value that was shown.
            for value in "first", "second":
                self.kubectl("patch", "configmap/settings", "-p", json.dumps({"data": {name: value}}))
                page.press("Save")
                page.find("#result", "Conflict", f".data.{name}", value)
                self.assertEqual(self.field("configmap/settings", f".data.{name}"), value)
                page.press("with my values")
                page.shows("#result section del", [f"  {name}: {value}"])
            page.press("Save")
            page.find("#content", f"{name}: mine", f"{name}: theirs", MARKUP)
        page.press("History")
        page.find("#content summary", MARKUP)
        page.find("#content ins", "user: mine")

    def test_secrets_are_masked_until_revealed(self):
        page, path = self.page, "/r/secrets/team/password"
        self.demo.apply(manifest("Secret", "password", metadata={"annotations": {"copy": "hunter3"}}, stringData={"password": "hunter3"}), namespace="team")
        page.enter(self.demo, path)
        for url, selector in [
            (path, "#details pre"),
            (f"{path}?tab=yaml", ".code"),
            (f"{path}?tab=edit", ".notice"),
            (f"{path}?tab=history", "#content details"),
            ("/keys?key=/registry/secrets/team/password", "#keys del"),
        ]:
            page.go(url)
            page.find(selector)
            self.assertNotRegex(page.driver.page_source, SECRET)
            if "history" not in url:
                page.press("Reveal")
                page.find("#main", "hunter3")

    def test_read_only(self):
        dashboard, path = self.dashboard("--read-only", "--kubeconfig", self.demo.kubeconfig), "/r/deployments.apps/team/web"
        self.page.enter(dashboard, path)
        self.page.find("#state", "ready")
        self.assertEqual(self.page.texts("#state a, #bar a"), [])
        with dashboard.request(path, "POST", f"do=delete&uid={self.field('deploy/web', '.metadata.uid')}") as response:
            self.assertEqual(response.status, 403)
        with self.demo.request(path, "POST", "do=delete&uid=earlier") as response:
            self.assertIn(b"Conflict", response.read())


class Contexts(Case):
    """Two clusters in one kubeconfig. Its current context is prod, and the dashboard starts with staging."""

    @classmethod
    def setUpClass(cls):
        cls.prod, cls.staging = (cls.enterClassContext(Process("dev", "--runtime=fake", f"--nodes={nodes}")) for nodes in (0, 1))
        super().setUpClass()
        cls.file = cls.kubeconfig("both", prod=cls.prod, staging=cls.staging)
        cls.board = cls.enterClassContext(Process("dashboard", "--kubeconfig", cls.file, "--context=staging", "--all-contexts"))
        cls.kubectl = cls.staging.kubectl

    @classmethod
    def kubeconfig(cls, file, user=None, **clusters):
        config = {"apiVersion": "v1", "kind": "Config", "current-context": next(iter(clusters)), "clusters": [], "users": [], "contexts": []}
        for name, process in clusters.items():
            own = json.loads(process.kubectl("config", "view", "--flatten", "--minify", "-ojson"))
            config["clusters"].append(own["clusters"][0] | {"name": name})
            config["users"].append({"name": name, "user": user or own["users"][0]["user"]})
            config["contexts"].append({"name": name, "context": {"cluster": name, "user": name}})
        with open(f"{cls.directory}/{file}", "w") as out:
            json.dump(config, out)
        return out.name

    def field(self, name, path):
        return self.kubectl("get", name, f"-ojsonpath={{{path}}}")

    def token(self, account):
        self.kubectl("create", "serviceaccount", account)
        self.kubectl("create", "clusterrolebinding", account, "--clusterrole=cluster-admin", f"--serviceaccount=default:{account}")
        return self.kubectl("create", "token", account).strip()

    def preview(self, name):
        self.page.fill("textarea", json.dumps(manifest("ConfigMap", name)))
        self.page.press("Preview")
        self.page.find("#result", "dry run passed")

    def holders(self, name):
        return [each for each in ("prod", "staging") if getattr(self, each).kubectl("get", "configmap", name, "--ignore-not-found")]

    def test_a_switch_affects_only_its_tab(self):
        page, driver = self.page, self.page.driver
        user = self.kubectl("auth", "whoami", "-ojsonpath={.status.userInfo.username}")
        page.enter(self.board, "/create")
        self.preview("first")
        page.find(".destination", "staging", user)
        driver.switch_to.new_window()
        page.enter(self.board, "/r/namespaces/default")
        page.find("#context", user)
        Select(page.find("#context select")).select_by_value("prod")
        page.shows("#context option[selected], h1", ["prod", "Namespaces"])
        page.find("#list", "default")
        self.assertEqual(page.texts("a:not([href*='context=prod'])"), [])
        page.press("Create", "#bar a")
        self.preview("second")
        for handle, name, context in zip(driver.window_handles, ["first", "second"], ["staging", "prod"]):
            driver.switch_to.window(handle)
            page.press("Create", "#result button")
            page.find("#toast", "Created")
            self.assertEqual(self.holders(name), [context])
            driver.refresh()
            self.act("Delete", "Deleted", lambda: page.find("dialog .destination", context, user, "default"))
        driver.close()
        driver.switch_to.window(driver.window_handles[0])
        with self.board.request("/create?context=absent", "POST") as response:
            self.assertEqual(response.status, 404)

    def test_by_default_the_token_opens_one_context(self):
        for flags, own, other in ([], "prod", "staging"), (["--context=staging"], "staging", "prod"):
            board = self.dashboard("--kubeconfig", self.file, *flags)
            board.printed("(add --all-contexts)")
            for method in "GET", "POST":
                with board.request(f"/create?context={other}", method) as response:
                    self.assertEqual(response.status, 404)
                    self.assertIn(b"--all-contexts", response.read())
            self.page.enter(board, f"/create?context={own}")
            self.page.shows("#context b, #context option", [own])

    def test_a_secret_as_yaml_in_a_string_is_masked(self):
        self.staging.apply(manifest("ConfigMap", "bundle", data={"a.yaml": "kind: Secret\nstringData: {word: hunter2}"}))
        self.page.enter(self.board, "/kinds")
        for tab, region in ("summary", "#details"), ("history", "#content"):
            self.page.go(f"/r/configmaps/default/bundle?tab={tab}")
            self.page.find(region, "a.yaml")
            self.assertNotRegex(self.page.driver.page_source, SECRET)
            self.page.press("Reveal")
            self.page.find(region, "hunter2")

    def test_a_tab_does_not_follow_its_contexts_name_to_another_cluster(self):
        page = self.page
        with Process("dashboard", "--kubeconfig", self.kubeconfig("same", default=self.staging)) as first:
            page.enter(first, "/create")
            self.preview("stray")
        second = self.dashboard("--kubeconfig", self.kubeconfig("same", default=self.prod), "--port", page.script("return location.port"))
        # As opening the new URL in another tab does.
        page.script("localStorage.token = arguments[0]", second.url.split("=")[1])
        page.press("Create", "#result button")
        page.find("#toast", "another cluster")
        self.assertEqual(self.holders("stray"), [])
        page.fill("textarea", "")
        page.driver.get("about:blank")
        for error in page.errors():
            self.assertRegex(error, "Failed to load resource|Failed to fetch|network error")

    def test_a_fix_reaches_the_cluster_that_is_shown(self):
        spec = {"storageClassName": "absent", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        for cluster, query in (self.staging, ""), (self.prod, "&context=prod"):
            cluster.apply(manifest("PersistentVolumeClaim", "data", spec=spec))
            self.page.enter(self.board, f"/r/pvc/default/data?tab=why{query}")
            self.page.find("#content pre", "kubectl")
            for command in self.page.texts("#content pre"):
                flags = re.search(r"kubectl((?: --\S+ \S+)*)", command)[1].split()
                read = "get", "pvc/data", "-ojsonpath={.metadata.uid}"
                self.assertEqual(run(KUBECTL, "--cache-dir", self.directory, *flags, *read), cluster.kubectl(*read))
        self.page.enter(self.dashboard("--kubeconfig", self.kubeconfig("moved", default=self.staging)), "/r/pvc/default/data?tab=why")
        self.page.find("#content pre")
        self.kubeconfig("moved", default=self.prod)
        self.page.find("#content", "another server")
        self.assertEqual(self.page.texts("#content pre"), [])

    def test_a_slow_login_runs_once(self):
        page, version, gate = self.page, "client.authentication.k8s.io/v1", f"{self.directory}/gate"
        credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": self.token("slow")}}
        os.mkfifo(gate)
        plugin = {"apiVersion": version, "interactiveMode": "Never", "command": "sh", "args": ["-c", f"echo device code >&2; exec timeout 90 cat {gate}"]}
        dashboard = self.dashboard("--kubeconfig", self.kubeconfig("slow", {"exec": plugin}, staging=self.staging))
        page.driver.get(dashboard.url)
        page.find("#login", "Waiting for your login")
        time.sleep(9)  # longer than a read may take
        self.assertEqual(page.texts("#stale"), [""])
        with open(gate, "w") as out:
            json.dump(credential, out)
        page.find("#nodes", "Ready")
        page.shows("#login", [""])
        page.go("/plane")
        page.find("#caches", "Current")
        page.find("#context", "system:serviceaccount:default:slow")
        self.assertEqual(dashboard.output().count("device code"), 1)

    def test_a_renewed_token_is_picked_up(self):
        self.page.enter(self.dashboard("--kubeconfig", self.kubeconfig("token", {"token": "expired"}, staging=self.staging)), "/r/nodes")
        self.page.find("#main", "Not permitted")
        self.kubeconfig("token", {"token": self.token("renewed")}, staging=self.staging)
        self.page.find("#list", "Ready")

    def test_another_users_token_is_not_picked_up(self):
        self.page.enter(self.dashboard("--kubeconfig", self.kubeconfig("swapped", {"token": self.token("first")}, staging=self.staging)), "/r/nodes")
        self.page.find("#list", "Ready")
        self.kubeconfig("swapped", {"token": self.token("second")}, staging=self.staging)
        # A rejected token is read again at once.
        self.kubectl("delete", "serviceaccount", "first")
        self.page.go("/r/secrets")
        self.page.find("body", 'now those of "system:serviceaccount:default:second"')

    def test_history_leads_with_edits_and_has_further_pages(self):
        page = self.page
        self.staging.apply(workload("busy", 8, pod_spec()))
        self.kubectl("rollout", "status", "deployment/busy")
        self.kubectl("set", "env", "deployment/busy", "COLOUR=blue", "--as=alice", "--as-group=system:masters")
        self.kubectl("rollout", "status", "deployment/busy")
        page.enter(self.board, "/r/deploy/default/busy?tab=history")
        page.find("#content .tools", "Last edited by", "alice")
        page.find("#content details[open]", "alice", "COLOUR")
        page.find("#content .folded summary", "status updates")
        self.staging.apply(manifest("ConfigMap", "counter"))
        self.staging.apply(*(manifest("ConfigMap", "counter", data={"n": f"v{index}"}) for index in range(32)), verb="replace")
        page.go("/r/configmaps/default/counter?tab=history")
        page.find("#content ins", "v31")
        page.press("Older changes")
        page.find("#content summary", "created")
        self.assertEqual(len(page.texts("#content details")), 3)

    def test_an_edit_changes_only_what_the_user_changed(self):
        page, spec, odd = self.page, pod_spec(), "a\u2028b\n"
        spec["containers"][0]["env"] = [{"name": "ODD", "value": odd}]
        self.staging.apply(workload("edited", 0, spec), verb="create")
        self.kubectl("rollout", "status", "deployment/edited")
        page.enter(self.board, "/r/deploy/default/edited?tab=edit")
        page.press("Preview")
        page.find("#result section", "No difference")
        self.kubectl("scale", "deployment/edited", "--replicas=2")
        page.fill("textarea", page.find("textarea").get_property("value").replace("busybox:1", "busybox:2"))
        page.press("Preview")
        page.find("#result details", "replicas: 2")
        self.assertEqual([line.strip() for line in page.texts("#result section :is(del, ins)")], ["image: busybox:1", "image: busybox:2"])
        self.kubectl("set", "env", "deployment/edited", "LATE=yes")
        page.press("Save")
        page.find("#toast", "Saved")
        self.assertEqual([self.field("deploy/edited", path) for path in (".spec.replicas", "..image", "..env[*].value")], ["2", "busybox:2", f"{odd} yes"])

    def test_a_rollback_restores_the_change_cause(self):
        for cause in "good", None, "bad":
            deployment = workload("undone", 0, pod_spec(f"echo {cause}"))
            deployment["metadata"]["annotations"] = {"kubernetes.io/change-cause": cause} if cause else {}
            self.staging.apply(deployment)
            self.kubectl("rollout", "status", "deployment/undone")
        self.page.enter(self.board, "/r/deploy/default/undone")
        for revision, expected in (1, "2 <none> 3 bad 4 good"), (2, "3 bad 4 good 5 <none>"):
            self.act("Roll back", "Rolling back", lambda: self.page.find(f"[name=revision][value='{revision}']").click())
            self.page.shows("dialog", [])
            history = lambda: " ".join(self.kubectl("rollout", "history", "deployment/undone").split())
            until(history, lambda: history().endswith(expected))

    def test_a_forbidden_eviction_ends_a_drain(self):
        self.prod.apply(manifest("Node", "spare"), workload("kept", 1, pod_spec(nodeName="spare", tolerations=[{"operator": "Exists"}])))
        self.prod.kubectl("create", "clusterrole", "drainer", "--verb=get,list,patch", "--resource=nodes,pods")
        self.prod.kubectl("create", "clusterrolebinding", "drainer", "--clusterrole=drainer", "--user=bob")
        until("the pod", lambda: self.prod.kubectl("get", "pods"))
        self.page.enter(self.dashboard("--kubeconfig", self.file, "--as=bob"), "/r/nodes/spare?action=drain")
        self.page.find("dialog", "prod", "bob")
        self.page.press("Drain", "dialog button")
        self.page.find("form[aria-busy=false] #outcome", "Not permitted", "The drain has stopped", "default/kept-")

    def test_the_overview_has_services_ingresses_and_further_pages(self):
        page = self.page
        self.staging.apply(manifest("Namespace", "broken"), ingress("door", "absent"), *(service(f"s{index:02}") for index in range(21)), namespace="broken")
        page.enter(self.board, "/?ns=broken")
        page.find("#problems footer", "1–20 of 22")
        page.find("#tiles a", "Services", "21 unhealthy")
        page.find("#tiles a", "Ingresses", "1 unhealthy")
        first = page.texts("#problems .kind + a")
        page.press("Next")
        page.find("#problems footer", "21–22 of 22")
        self.assertEqual(len(set(first + page.texts("#problems .kind + a"))), 22)
        page.go("/r/namespaces/broken?tab=why")
        page.find("#content li", "Ingress", "door", "absent")

    def test_summaries_have_what_kubectl_describe_has(self):
        spec, node = pod_spec(volumes=[{"name": "keys", "secret": {"secretName": "login"}}]), self.field("nodes", ".items[0].metadata.name")
        spec["containers"][0] |= {
            "env": [{"name": "NOTE", "value": MARKUP}, {"name": "WORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "word"}}}],
            "volumeMounts": [{"name": "keys", "mountPath": "/etc/keys"}],
            "resources": {"requests": {"cpu": "123m"}},
            "livenessProbe": {"httpGet": {"port": 8080, "path": "/live"}, "initialDelaySeconds": 999},
        }
        pod = manifest("Pod", "shop", metadata={"labels": {"app": "shop"}}, spec=spec)
        role = manifest("Role", "reader", f"{RBAC}/v1", rules=[{"apiGroups": [""], "resources": ["pods/log"], "resourceNames": [MARKUP], "verbs": ["get"]}])
        self.staging.apply(manifest("Secret", "login", stringData={"word": "hunter2"}), pod, service("shop"), ingress("shop", "shop"), role, workload("idle", 0, spec))
        self.staging.apply(manifest("Namespace", "described"), definition(), *described(), namespace="described")
        self.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
        self.staging.apply(manifest("Widget", "db", "example.com/v1", spec={"kind": "Postgres", "conditions": ["dry"]}))
        self.kubectl("taint", "node", node, "team=shop:PreferNoSchedule")
        self.kubectl("wait", "--for=condition=Ready", "pod/shop")
        self.page.enter(self.board, "/kinds")
        for path, *texts in [
            ("pods/default/shop", f"NOTE={MARKUP}", "WORD from Secret login key word", "/etc/keys from keys", ":8080/live", "keysSecret login"),
            ("deploy/default/idle", "WORD from", "Pod templateLabelsapp=idle", "rollingUpdate.maxSurge: 25%"),
            (f"nodes/{node}", "team=shop:PreferNoSchedule", "Allocatable", "123m", "LeaseRenewed", f"by {node}"),
            ("cronjobs/described/nightly", f"note: {MARKUP}", "hostNetworktrue", "Job templateparallelism3"),
            ("pvc/described/files", "Used byPod writer-"),
            ("pvc/described/spare", "No pod uses it"),
            ("configmaps/described/binary", "logo(1 bytes"),
            ("networkpolicies/described/closed", "All pods", "IngressDenied", "EgressNot restricted"),
            ("resourcequotas/described/urgent", "scopeName: PriorityClass"),
            ("widgets/default/db", "kindPostgres", "conditionsdry"),
            ("services/default/shop", self.field("pod/shop", ".status.podIP") + "8080ReadyPod shop"),
            ("ingresses/default/shop", "shop.example/cart PrefixService shop port 80"),
            ("roles/default/reader", f"corepods/log{MARKUP}get"),
            ("clusterrolebindings/cluster-admin", "Group system:masters"),
        ]:
            self.page.go(f"/r/{path}")
            self.page.find("#details", *texts)
            self.assertNotRegex(self.page.driver.page_source, SECRET)


class Faults(Case):
    @classmethod
    def setUpClass(cls):
        cls.demo = cls.enterClassContext(Process("demo", "--nodes=0", PATIENT_STORE))
        super().setUpClass()
        cls.endpoints = cls.demo.printed(r"ETCDCTL_ENDPOINTS=(\S+)\n")

    def command(self, line):
        start = len(self.demo.output())
        self.demo.request("/demo", "POST", f"command={line}").read()
        until(self.demo.output, lambda: f"ok {line}" in self.demo.output()[start:])

    def test_an_open_list_equals_kubectl_after_a_restart_and_a_compaction(self):
        page, demo = self.page, self.demo
        listed = lambda: [line.split()[:2] for line in demo.kubectl("get", "configmaps", "--no-headers").splitlines()]
        shown = lambda: page.script("return [...document.querySelectorAll('tbody tr')].map(row => [0, 1].map(at => row.cells[at].textContent))")
        demo.apply(*(manifest("ConfigMap", f"m{index:03}") for index in range(105)), verb="create")
        page.enter(self.dashboard("-n", "default", "--kubeconfig", demo.kubeconfig.replace("a1.", "a2.")), "/r/configmaps")
        for gone, changed, rows in ("m001", "m002", slice(100)), ("m103", "m104", slice(100, None)):
            if rows.start:
                page.press("Next")
            page.find("#list", gone)
            self.command("kill a2")
            page.find("#list[data-stale]", gone)
            page.find("#stale", "not current")
            demo.kubectl("delete", "configmap", gone)
            demo.apply(manifest("ConfigMap", changed, data={"a": "b"}), manifest("ConfigMap", f"{changed}-new"))
            revision = json.loads(run("etcdctl", "--endpoints", self.endpoints, "put", "a", "b", "-wjson"))["header"]["revision"]
            run("etcdctl", "--endpoints", self.endpoints, "compact", str(revision))
            self.command("restart a2")
            page.find("#connection", "Live")
            self.assertEqual(shown(), listed()[rows])

    def test_a_long_sorted_list_is_read_once_and_stays_equal_to_kubectl(self):
        page, demo, path = self.page, self.demo, "/r/secrets?sort=-Name"
        listed = lambda: [line.split()[0] for line in demo.kubectl("get", "secrets", "--no-headers").splitlines()][::-1][:100]
        demo.apply(*(manifest("Secret", f"s{index:03}") for index in range(505)), verb="create")
        dashboard = self.dashboard("-n", "default", "--kubeconfig", demo.kubeconfig.replace("a1.", "a2."))
        for expected in [b"Still reading", b"of 505"], [b"of 505"]:
            with dashboard.request(path) as response:
                for text, event in zip(expected, (line for line in response if b'"id":"list"' in line)):
                    self.assertIn(text, event)
        page.enter(dashboard, path)
        demo.kubectl("delete", "secret", "s000", "s503")
        demo.apply(manifest("Secret", "top"))
        page.shows(NAMES, listed())
        page.find("#list footer", "of 504")
        self.command("kill a2")
        page.find("#list[data-stale]", "top")
        demo.kubectl("delete", "secret", "top")
        self.command("restart a2")
        page.find("#connection", "Live")
        self.assertEqual(page.texts(NAMES), listed())

    def test_an_apiserver_without_the_store_falls_behind(self):
        self.page.enter(self.demo, "/plane")
        self.page.shows("#caches .pill", ["Current"] * 6)
        self.command("partition a2 | n1 n2 n3")
        self.page.find("#caches tr", "a2", "revisions behind")
        self.command("heal")
        self.page.shows("#caches .pill", ["Current"] * 6)

    def test_buttons_timeline_and_the_store_without_quorum(self):
        page = self.page
        click = lambda command: page.press("", f"button[value='{command}']")
        page.enter(self.demo, "/demo")
        page.find(".topology g.lead", "store")
        leader = page.texts(".topology g.lead .name")[0]
        click(f"partition {leader}")
        page.shows(".topology .cut title", [f"{a} – {b}" for a, b in [("n2", "n1"), ("n3", "n1"), ("n3", "n2")] if leader in (a, b)])
        page.wait("another leader", lambda: len(set(page.texts(".timeline > svg:first-of-type text"))) > 1)
        click("heal")
        page.shows(".topology .cut", [])
        for command, state in ("pause c2", "paused"), ("kill c2", "stopped"), ("pause a2", "paused"), ("resume a2", "running"):
            click(command)
            page.find(".topology g", command.split()[1], state)
        self.command("kill n1")
        click("kill n2")
        page.find("#demo", "No quorum")
        click("workload on")
        page.find(".bars.bad path[d^=M]")
        click("workload off")
        page.press("Store", "#navigation a")
        page.find("#store", "No quorum", "1 responding")
        page.find("#store tr", "n3", "of 2.0 GiB")
        page.go("/keys?key=/registry/namespaces/default")
        page.find("#keys", "kind: Namespace")
        page.go("/demo")
        click("restart n1")
        page.find("#demo .notice", "writes succeed")


class Federation(Case):
    def test_a_hub_shows_what_runs_where_and_masks_the_secrets_in_its_work(self):
        page, hub = self.page, self.enterContext(Process("dev", "--clusters=2", "--runtime=fake"))
        resources = [{"apiVersion": "apps/v1", "kind": "Deployment"}, {"apiVersion": "v1", "kind": "Secret"}]
        policy = manifest("PlacementPolicy", "all", "federation.fairlead.io/v1alpha1", spec={"resources": resources, "replicas": {"mode": "Weighted"}})
        hub.apply(workload("web", 4, pod_spec()), manifest("Secret", "password", stringData={"password": "hunter2"}), policy)
        page.enter(hub, "/federation")
        for member in "member-1", "member-2":
            page.find("#content tr", member, "Ready", "1 of 1")
            page.find(".placement tr", member, "Ready", "2/2")
        page.press("web")
        page.find("#details .placement", "policy all", "member-2")
        page.go("/r/works?q=password")
        page.press("password", "#list a")
        for tab, mask in ("History", "manifest: (hidden)"), ("YAML", "Reveal"):
            page.press(tab, ".tabs a")
            page.find("#content", mask)
            self.assertNotRegex(page.driver.page_source, SECRET)
        page.press("Reveal")
        page.find(".code", base64.b64encode(b"hunter2").decode())


class StoreAlone(Case):
    @classmethod
    def setUpClass(cls):
        cls.demo = cls.enterClassContext(Process("demo", "--store-only", "--store-binary=etcd"))
        super().setUpClass()
        cls.endpoint = cls.demo.printed(r"ETCDCTL_ENDPOINTS=([^,]+),")

    def test_members_and_keys_of_etcd(self):
        page = self.page
        for key, value in (f"a/{MARKUP}", "first"), (f"a/{MARKUP}", MARKUP), ("a/b/c", "1"), (b"a/\xff", b"\xfe"):
            run("etcdctl", "--endpoints", self.endpoint, "put", key, value)
        page.enter(self.dashboard("--endpoints", self.endpoint), "/")
        page.find("#store", "3 responding", "Follower", "of 2.0 GiB", " ms")
        page.press("Keys", "#navigation a")
        page.press("a/")
        page.shows("#keys tbody a", [MARKUP, "b/", "\\xff"])
        page.press(MARKUP)
        page.shows("#keys :is(del, ins)", ["first", MARKUP])
        page.driver.back()
        page.press("\\xff")
        page.find(".code", "\\xfe")

    def store(self, flags):
        """Three members with further flags."""
        with open(f"{self.directory}/store", "w") as script:
            script.write(f'#!/bin/sh\nexec "$STORE_PROGRAM" store "$@" --unsafe-no-fsync {flags}')
        os.chmod(script.name, 0o700)
        return self.enterContext(Process("demo", "--store-only", "--store-binary", script.name))

    def add_user_of_one_prefix(self, endpoint):
        for command in [
            "put app/colour blue", "user add root:word", "user grant-role root root", "user add app:word", "role add app",
            "role grant-permission app --prefix read app/", "user grant-role app app", "auth enable",
        ]:
            run("etcdctl", "--endpoints", endpoint, *command.split())

    def test_a_quorum_is_seen_through_one_member_and_a_member_without_a_login(self):
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        page, demo = self.page, self.store(f"--bcrypt-cost=4 --advertise-client-urls=http://127.0.0.1:{closed.getsockname()[1]}")
        endpoint = demo.printed(r"ETCDCTL_ENDPOINTS=([^,]+),")
        self.add_user_of_one_prefix(endpoint)
        page.enter(self.dashboard("--endpoints", endpoint, "--user=app:word"), "/")
        page.find("#store .notice", "has a quorum", "1 of 3")
        self.assertRegex(page.texts(".tiles strong")[0], r"^n\d$")
        for name in "n2", "n3":
            demo.request("/demo", "POST", f"command=kill {name}").read()
        page.find("#store .notice", "No quorum")
        page.enter(self.dashboard("--endpoints", endpoint, "--user=app:word"), "/")
        page.find("#store tr", endpoint, "No leader", "GiB")
        page.find("#store", "No quorum", "1 responding")

    def test_a_user_of_one_prefix_browses_its_keys_on_etcd(self):
        page, demo = self.page, self.enterContext(Process("demo", "--store-only", "--store-binary=etcd"))
        endpoint = demo.printed(r"ETCDCTL_ENDPOINTS=([^,]+),")
        self.add_user_of_one_prefix(endpoint)
        page.enter(self.dashboard("--endpoints", endpoint, "--user=app:word"), "/")
        page.find("#store", "3 responding", "Follower")
        page.shows("#store .notice.bad", [])
        page.go("/keys")
        page.find("#keys", "Enter a key prefix")
        page.fill("[name=prefix]", "app/")
        page.press("colour")
        page.find(".code", "blue")

    def test_an_alarm_is_shown(self):
        demo = self.store("--quota-backend-bytes=100000")
        with self.assertRaisesRegex(AssertionError, "space exceeded"):
            run("etcdctl", "--endpoints", demo.printed(r"ETCDCTL_ENDPOINTS=(\S+)\n"), "put", "a", input="x" * 200000)
        self.page.enter(demo, "/store")
        self.page.find("#store .notice", "refuses writes", "NOSPACE")

    def test_dev_shows_its_store_through_tls(self):
        self.page.enter(self.enterContext(Process("dev", "--runtime=fake", "--nodes=0")), "/store")
        self.page.find("#store tr", "https://", "Leader", "GiB")

    def test_a_page_is_stale_without_its_dashboard_and_needs_the_next_ones_token(self):
        with Process("dashboard", "--endpoints", self.endpoint) as first:
            self.page.enter(first, "/")
            self.page.find("#store", "Leader")
        self.page.find("#main.lost", "Leader")
        second = self.dashboard("--endpoints", self.endpoint, "--port", self.page.script("return location.port"))
        self.page.find("#stale", "access token")
        self.page.enter(second, "/")
        self.page.find("#connection", "Live")
        for error in self.page.errors():
            self.assertRegex(error, "Failed to load resource|Failed to fetch|network error")

    def test_more_tabs_than_a_browser_has_connections(self):
        driver = self.page.driver
        for _ in range(7):
            driver.switch_to.new_window()
            self.page.enter(self.demo, "/keys")
        for handle in driver.window_handles[1:]:
            driver.switch_to.window(handle)
            driver.close()
        driver.switch_to.window(driver.window_handles[0])

    def test_requests_need_the_token_and_the_own_origin(self):
        for headers, status in [
            ({}, 200),
            ({"Host": "localhost:1", "Origin": "http://localhost:1"}, 200),
            ({"Authorization": ""}, 401),
            ({"Authorization": "Bearer " + "0" * 32}, 401),
            ({"Host": "localhost.example"}, 403),
            ({"Origin": "http://127.0.0.1:1"}, 403),
            ({"Origin": "null"}, 403),
        ]:
            for method in "GET", "POST":
                with self.demo.request("/demo", method, **headers) as response:
                    self.assertEqual(response.status, status, (method, headers))
                    self.assertIn("default-src 'none'", response.headers["Content-Security-Policy"])


if __name__ == "__main__":
    unittest.main()
