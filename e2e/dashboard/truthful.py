"""The dashboard is green only for what it has just checked, shows values as they are stored, and loses nothing that was typed."""

import base64
import itertools
import json
import os
import re
import subprocess
import unittest
import urllib.request
from pathlib import Path

from cases import PATIENT_STORE, SECRET, Case, definition
from harness import ENVIRONMENT, FAIRLEAD, PATIENCE, Process, manifest, pod_spec, run, until, workload

HISTORIES = Path(__file__).resolve().parents[2] / "chaos-tests/histories"


class DemoCase(Case):
    @classmethod
    def start(cls, *arguments):
        cls.demo = cls.enterClassContext(Process("demo", *arguments))
        cls.endpoints = cls.demo.printed(r"ETCDCTL_ENDPOINTS=(\S+)\n")

    def tearDown(self):
        """Starts what a case has left killed, so that its failure is not the next one's."""
        last = {name: verb for verb, name in re.findall(r"ok (kill|restart) (\w+)", self.demo.output())}
        if killed := [name for name, verb in last.items() if verb == "kill"]:
            self.command(f"restart {' '.join(killed)}", f"ok restart {killed[-1]}")
        super().tearDown()

    def etcdctl(self, *arguments, input=None):
        return run("etcdctl", "--endpoints", self.endpoints, *arguments, input=input)

    def command(self, line, said=None):
        start = len(self.demo.output())
        self.demo.request("/demo", "POST", f"command={line}").read()
        until(self.demo.output, lambda: (said or f"ok {line}") in self.demo.output()[start:])

    def visible(self, selector):
        return self.page.script("return document.querySelector(arguments[0]).innerText", selector)

    def leader(self):
        self.page.enter(self.demo, "/demo")
        self.page.find(".topology g.lead", "store")
        return self.page.texts(".topology g.lead .name")[0]

    def why(self):
        command = [FAIRLEAD, "why", "--kubeconfig", self.demo.kubeconfig]
        done = subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=5 * PATIENCE)
        return done.returncode, done.stdout + done.stderr


class Values(DemoCase):
    @classmethod
    def setUpClass(cls):
        cls.start("--store-only", PATIENT_STORE)
        super().setUpClass()

    def put(self, key, *values):
        """Through the JSON gateway, which takes any bytes."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for value in values:
            body = json.dumps({"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()})
            opener.open(f"http://{self.endpoints.split(',')[0]}/v3/kv/put", body.encode(), PATIENCE).close()

    def test_a_key_has_its_lease_and_ttl(self):
        lease = self.etcdctl("lease", "grant", "900").split()[1]
        self.etcdctl("put", "leases/held", "a", f"--lease={lease}")
        self.etcdctl("put", "leases/free", "a")
        self.page.enter(self.demo, "/keys")
        self.page.press("leases/")
        self.page.find("#keys tr", "held", lease, "of 900 s left")
        self.page.find("#keys tr", "free", "–")
        self.page.press("held")
        self.page.find("#keys footer", lease, "of 900 s left")

    def test_keys_and_values_that_differ_look_different(self):
        page = self.page
        for key in b"sp", b"sp ", b" ":
            self.put(b"/odd/" + key, (1).to_bytes(8, "big"), (2).to_bytes(8, "big"))
        page.enter(self.demo, "/keys")
        page.go("/keys?prefix=/odd/")
        page.shows("#keys tbody a", [r"\x20", "sp", r"sp\x20"])
        page.press(r"sp\x20")
        page.shows("#keys :is(del, ins)", [r"\x00" * 7 + r"\x01", r"\x00" * 7 + r"\x02"])
        self.put(b"long", b"\xff" * 5000 + b"a", b"\xff" * 5000 + b"b")
        page.go("/keys?key=long")
        page.find("#keys ins", r"\xffb")

    def test_json_is_shown_as_it_is_stored(self):
        old = '{"kind":"job","id":12345678901234567890123,"price":1.10,"metadata":{"managedFields":"mine"}}'
        new = old.replace("123,", "124,")
        self.put(b"job", old.encode(), new.encode())
        self.page.enter(self.demo, "/keys")
        self.page.go("/keys?key=job")
        self.page.shows("#keys section .code, #keys del, #keys ins", [new, old, new])

    def test_the_stored_form_of_a_secret_is_masked_and_history_keeps_it_so(self):
        page = self.page
        secret = manifest("Secret", "a", metadata={"uid": "u"}, stringData={"word": "hunter2"})
        self.put(b"copy", json.dumps(secret).encode(), json.dumps(secret, indent=1).encode())
        page.enter(self.demo, "/keys")
        page.go("/keys?key=copy")
        page.press("Show as stored")
        page.find("#keys footer", "Masked")
        self.assertNotRegex(page.driver.page_source, SECRET)
        page.press("Reveal")
        page.find("#keys section", '"word": "hunter2"')
        page.press("Hide")
        page.find("#keys footer", "Masked")
        for step in page.driver.back, page.driver.forward, lambda: page.go("/keys?key=copy&reveal=1"):
            step()
            page.find("#main[aria-busy=false] #keys", "Reveal")
            self.assertNotRegex(page.driver.page_source, SECRET)

    def test_old_and_deleted_values_are_labelled(self):
        page = self.page
        self.put(b"story", *(f"v{index}".encode() for index in range(13)))
        page.enter(self.demo, "/keys")
        page.go("/keys?key=story")
        page.press("Earlier revisions")
        page.find("#keys .notice", "An earlier revision")
        page.shows("#keys section .code", ["v2"])
        page.press("Show the current value")
        page.shows("#keys section .code, #keys .notice", ["v12"])
        self.etcdctl("del", "story")
        page.find("#keys .notice", "does not exist", "deleted at revision")
        page.shows("#keys section .code", ["v12"])
        self.put(b"story", b"again")
        page.shows("#keys section .code, #keys .notice", ["again"])
        page.press("an earlier key of this name")
        page.shows("#keys section .code", ["v12"])

    def test_the_total_stays_on_later_pages(self):
        page = self.page
        puts = "".join(f"put many/{index:03} a\n" for index in range(120))
        self.etcdctl("txn", input=f"\n{puts}\n\n")
        page.enter(self.demo, "/keys")
        page.go("/keys?prefix=many/")
        for button, first in ("Next", "100"), ("First page", "000"):
            page.press(button)
            page.shows("#keys tbody tr:first-child a, #keys footer span", [first, "Keys: 120"])


class Members(DemoCase):
    @classmethod
    def setUpClass(cls):
        cls.start("--store-only", PATIENT_STORE)
        super().setUpClass()

    def tearDown(self):
        self.command("heal")
        super().tearDown()

    def test_a_paused_leader_is_replaced_on_the_page(self):
        leader = self.leader()
        self.page.go("/store")
        self.page.find(".tiles > div", "Leader", leader)
        note_contradictions = """
            window.contradictions = 0;
            new MutationObserver(() => {
              const named = document.querySelector('.tiles strong')?.textContent;
              const row = [...document.querySelectorAll('#store tr')].find(it => it.querySelector('b')?.textContent == named);
              if (row?.textContent.includes('Unreachable')) window.contradictions++;
            }).observe(document.body, {subtree: true, childList: true, characterData: true})"""
        self.page.script(note_contradictions)
        self.command(f"pause {leader}")
        self.page.find("#store tr", leader, "Unreachable")
        self.page.wait("another leader", lambda: re.fullmatch(f"(?!{leader})n.", self.page.texts(".tiles strong")[0]))
        self.assertEqual(self.page.script("return window.contradictions"), 0, "the page named an unreachable leader")
        self.command(f"resume {leader}")
        self.page.find(".tiles", "3 responding", "Accepted")

    def test_all_members_are_killed_and_restarted_one_by_one(self):
        self.page.enter(self.demo, "/demo")
        self.command("kill n1 n2 n3", "ok kill n3")
        self.command("kill leader", "fail kill leader the store has no leader")
        for name in "n1", "n2", "n3":
            self.page.press("", f"button[value='restart {name}']")
        self.page.find("#demo .notice", "3 of 3 members: writes succeed")
        self.page.find("#demo li", "restart n1", "waits for a majority")
        self.assertNotIn("fail restart", self.demo.output())

    def test_a_double_click_kills_one_member(self):
        leader, start = self.leader(), len(self.demo.output())
        button = self.page.find("button[value='kill leader']")
        click = "arguments[0].dispatchEvent(new MouseEvent('click', {bubbles: true, cancelable: true, detail: arguments[1]}))"
        for count in 1, 2:
            self.page.script(click, button, count)
            self.page.shows("[aria-busy=true]", [])
        self.command("status")
        self.assertEqual(re.findall(r"ok kill (\w+)", self.demo.output()[start:]), [leader])

    def test_a_second_partition_says_that_the_first_has_ended(self):
        self.page.enter(self.demo, "/demo")
        self.command("partition n1", "ok partition n1\n")
        self.command("partition n2")
        self.page.find("#demo li", "n2; the earlier partition has ended")


class StoreHealth(DemoCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        with open(f"{cls.directory}/store", "w") as script:
            script.write(f'#!/bin/sh\nexec {PATIENT_STORE.split("=")[1]} "$@" --quota-backend-bytes={16 << 20}')
        os.chmod(script.name, 0o700)
        cls.start("--nodes=0", "--store-binary", script.name)

    def test_an_exceeded_quota_shows_everywhere_until_it_is_cleared(self):
        page, without_store = self.page, self.dashboard("--kubeconfig", self.demo.kubeconfig)
        page.enter(self.demo, "/")
        page.find("#problems", "All clear")
        self.assertEqual(self.why()[0], 0)
        with self.assertRaisesRegex(AssertionError, "space exceeded"):
            for _ in range(200):
                self.etcdctl("put", "ballast", input=base64.b64encode(os.urandom(750_000)).decode())
        # Writers under many first segments use up the reserve, so that no new key fits anywhere.
        for size in 50_000, 5_000, 500, 1:
            with self.assertRaisesRegex(AssertionError, "space exceeded"):
                for number in range(200):
                    self.etcdctl("put", f"filler-{size}-{number}/key", input="x" * size)
        page.enter(self.demo, "/clients?written=1&space=1")
        page.find("#flows tbody tr:first-child", "127.0.0.1", "(no prefix)", "MiB")
        page.find("#space", "Space when this page was opened", "/registry/namespaces/")
        refusal = "refuses writes", "quota is reached", "top --written", "slow-or-full.md"
        for process, path in (self.demo, "/demo"), (self.demo, "/store"), (self.demo, "/plane"), (self.demo, "/"):
            page.enter(process, path)
            page.find(".notice.bad", *refusal)
            self.assertNotIn("writes succeed", self.visible("body").split("What happened")[0])
        for process in self.demo, without_store:
            page.enter(process, "/")
            page.find("#alert", *refusal)
            page.find("#problems", "no status can change")
            page.go("/r/namespaces/default?tab=why")
            page.find("#content .notice.bad", "Root cause", "quota is reached")
        page.go("/create")
        page.fill("textarea", json.dumps(manifest("ConfigMap", "refused")))
        page.press("Preview")
        page.press("Create", "#result button")
        page.find("#result", "0 of 1 objects were created", "database space exceeded")
        page.fill("textarea", "")
        status, report = self.why()
        self.assertEqual(status, 1)
        self.assertRegex(report, "^Root cause: The store refuses writes.*quota is reached")
        page.go("/")
        revision = json.loads(self.etcdctl("del", "ballast", "-wjson"))["header"]["revision"]
        self.etcdctl("--command-timeout=60s", "compaction", "--physical", str(revision))
        page.find("#problems", "All clear")
        page.shows("#alert", [""])

    def test_a_lost_quorum_is_named(self):
        page = self.page
        for process in self.demo, self.dashboard("--kubeconfig", self.demo.kubeconfig):
            page.enter(process, "/")
            page.find("#problems", "All clear")
            self.command("kill n1 n2", "ok kill n2")
            page.find("#alert", "No quorum", "lost-quorum.md")
            page.find("#stale", "no quorum")
            self.assertNotIn("All clear", self.visible("#main"))
            self.command("restart n1 n2", "ok restart n2")
            page.shows("#alert, #connection", ["Live", ""])

    def test_a_store_that_the_user_may_not_ask_about_is_not_checked(self):
        self.demo.kubectl("create", "clusterrole", "reader", "--verb=get,list,watch", "--resource=pods,namespaces")
        self.demo.kubectl("create", "clusterrolebinding", "reader", "--clusterrole=reader", "--user=bob")
        self.page.enter(self.dashboard("--kubeconfig", self.demo.kubeconfig, "--as=bob"), "/")
        self.page.find("#problems footer", "The store is not checked", "you may not get /readyz/")


class Objects(DemoCase):
    @classmethod
    def setUpClass(cls):
        cls.start("--nodes=1", "--runtime=fake", PATIENT_STORE)
        super().setUpClass()

    def open(self, path):
        self.page.enter(self.demo, "/kinds")
        self.page.go(path)

    def preview(self, *objects):
        self.page.fill("textarea", "\n---\n".join(map(json.dumps, objects)))
        self.page.press("Preview")

    def field(self, name, path):
        return self.demo.kubectl("get", name, f"-ojsonpath={{{path}}}")

    def test_back_asks_before_it_discards_text(self):
        page = self.page
        page.enter(self.demo, "/kinds")
        page.press("Create", "#bar a")
        page.fill("textarea", "typed")
        page.script("window.asked = 0; window.confirm = () => ++window.asked > 1")
        page.script("history.back()")
        page.wait("the question", lambda: page.script("return window.asked == 1 && location.pathname == '/create'"))
        self.assertEqual(page.find("textarea").get_property("value"), "typed")
        page.script("history.back()")
        page.find("h1", "All kinds")

    def test_back_does_not_show_a_secret_that_was_hidden_again(self):
        page = self.page
        self.demo.apply(manifest("Secret", "word", stringData={"word": "hunter2"}))
        self.open("/r/secrets/default/word")
        page.press("Reveal")
        page.find("#main", "hunter2")
        page.press("Hide")
        page.find("#main[aria-busy=false]", "Reveal")
        page.script("window.isBack = false; addEventListener('popstate', () => window.isBack = true); history.back()")
        page.wait("the earlier page", lambda: page.script("return window.isBack"))
        page.find("#main[aria-busy=false]")
        self.assertNotRegex(page.driver.page_source, SECRET)

    def test_objects_may_need_earlier_ones_of_the_same_text(self):
        account = (
            manifest("ServiceAccount", "runner"),
            manifest("Pod", "run", spec=pod_spec(serviceAccountName="runner")),
        )
        custom = definition(), manifest("Widget", "first", "example.com/v1")
        for objects in account, custom:
            self.open("/create")
            self.preview(*objects)
            self.page.find("#result", "1 of 2 objects could not be checked")
            self.page.press("Create", "#result button")
            self.page.find("#toast", f"Created {objects[1]['kind']}", "and 1 more")
        self.open("/create")
        self.preview(
            manifest("ServiceAccount", "one"), manifest("Pod", "one", spec=pod_spec(serviceAccountName="other"))
        )
        self.page.find("#result", '"other" not found')
        self.assertEqual(self.page.texts("#result button"), [])
        self.page.fill("textarea", "")

    def test_the_rest_is_created_after_a_correction(self):
        page, inside = self.page, {"namespace": "fresh"}
        first = manifest("Namespace", "fresh"), manifest("ConfigMap", "a", metadata=inside)
        self.open("/create")
        self.preview(*first, manifest("Service", "a", metadata=inside, spec={"ports": [{"port": 80000}]}))
        page.find("#result", "2 of 3 objects could not be checked")
        page.press("Create", "#result button")
        page.find("#result", "2 of 3 objects were created", "80000")
        self.preview(*first, manifest("Service", "a", metadata=inside, spec={"ports": [{"port": 80}]}))
        page.find("#result", "Left out as existing: 2 of 3")
        page.press("Create", "#result button")
        page.find("#toast", "Created Service a")

    def test_a_search_follows_a_deletion(self):
        self.demo.apply(manifest("ConfigMap", "fleeting"))
        self.open("/search?q=fleeting")
        self.page.find("#found li", "fleeting")
        self.page.wait("the search's end", lambda: "Searching" not in self.visible("#found"))
        self.demo.kubectl("delete", "configmap", "fleeting")
        self.page.find("#found", "No object's name")

    def test_no_page_is_live_while_the_apiservers_hang(self):
        for path, text in ("/search?q=default", "Namespace"), ("/?ns=kube-public", "All clear"):
            self.open(path)
            self.page.find("#main .card", text)
            self.command("pause a1 a2", "ok pause a2")
            try:
                self.page.find("#main.stale")
                self.page.find("#stale", "no response from the apiserver")
                self.assertNotIn("All clear", self.visible("#main"))
            finally:
                self.command("resume a1 a2", "ok resume a2")
            self.page.find("#connection", "Live")

    def test_a_page_moves_from_a_hung_apiserver_to_a_healthy_one(self):
        self.open("/r/configmaps?ns=kube-node-lease")
        self.page.find("#list", "kube-root-ca.crt")
        self.command("pause a1")
        self.addCleanup(self.command, "resume a1")
        other = self.demo.kubeconfig.replace("a1.", "a2.")
        self.demo.kubectl("--kubeconfig", other, "-n", "kube-node-lease", "create", "configmap", "meanwhile")
        self.page.find("#list", "meanwhile")
        self.page.find("#connection", "Live")

    def test_a_misspelt_namespace_is_not_all_clear(self):
        for path in "/r/pods?ns=defualt", "/?ns=defualt":
            self.open(path)
            self.page.find("#missing", "No such namespace", "defualt")
        self.page.find("#problems", "this namespace does not exist")
        self.page.go("/?ns=kube-public")
        self.page.find("#problems", "All clear")
        self.page.shows("#missing", [""])

    def test_each_workload_is_listed_once(self):
        spec = pod_spec(nodeSelector={"disk": "none"})
        template = {"spec": spec | {"restartPolicy": "Never"}}
        jobs = [manifest("Job", name, "batch/v1", spec={"template": template}) for name in ("big", "other")]
        self.demo.apply(manifest("Namespace", "twins"), workload("big", 1, spec), *jobs, namespace="twins")
        self.open("/?ns=twins")
        self.page.shows(
            "#problems li .kind, #problems li .kind + a", ["Deployment", "big", "Job", "big", "Job", "other"]
        )

    def test_a_drain_and_a_dialog_outlast_the_apiservers(self):
        page, labels = self.page, {"app": "guarded"}
        guarded = manifest("Pod", "guarded", metadata={"labels": labels}, spec=pod_spec(nodeName="w1"))
        budget = {"minAvailable": 1, "selector": {"matchLabels": labels}}
        self.demo.apply(
            guarded,
            manifest("PodDisruptionBudget", "guarded", "policy/v1", spec=budget),
            workload("idle", 0, pod_spec()),
        )
        self.demo.kubectl("wait", "--for=condition=Ready", "pod/guarded")
        self.open("/r/nodes/w1?action=drain")
        page.find("[name=unmanaged]").send_keys(" ")
        page.press("Drain", "dialog button")
        page.find("#outcome", "disruption budget")
        self.command("kill a1 a2", "ok kill a2")
        page.find("#outcome", "The drain goes on")
        self.command("restart a1 a2", "ok restart a2")
        self.demo.kubectl("delete", "pdb/guarded")
        page.find("#toast", "Drained")
        self.demo.kubectl("uncordon", "w1")
        page.go("/r/deploy/default/idle")
        page.find("#state", "Scale")
        self.command("kill a1 a2", "ok kill a2")
        page.press("Scale", "#state a")
        page.find("#main[aria-busy=false]")
        self.command("restart a1 a2", "ok restart a2")
        page.find("dialog[open] [name=replicas]")

    def test_a_rollback_shows_what_it_changes_and_a_pause_can_end(self):
        self.demo.apply(workload("rolled", 0, pod_spec()))
        for colour in "red", "blue":
            self.demo.kubectl("rollout", "status", "deployment/rolled")
            self.demo.kubectl("set", "env", "deployment/rolled", f"COLOUR={colour}")
        self.demo.kubectl("rollout", "status", "deployment/rolled")
        self.open("/r/deploy/default/rolled?action=rollback")
        self.page.shows("dialog details[open] :is(del, ins)", ["      value: blue", "      value: red"])
        self.demo.kubectl("rollout", "pause", "deployment/rolled")
        self.page.go("/r/deploy/default/rolled")
        self.act("Resume", "Resumed")
        self.assertEqual(self.field("deploy/rolled", ".spec.paused"), "")

    def test_scaling_from_the_editor_renews_it_and_keeps_what_was_typed(self):
        page = self.page
        self.demo.apply(workload("scaled", 0, pod_spec(nodeSelector={"disk": "none"})))
        self.open("/r/deploy/default/scaled?tab=edit")
        self.act("Scale", "Scaled", lambda: page.fill("[name=replicas]", "2"))
        text = page.find("textarea", "\n  replicas: 2\n").get_property("value").replace("busybox:1", "busybox:2")
        page.fill("textarea", text)
        self.act("Scale", "Scaled", lambda: page.fill("[name=replicas]", "0"))
        page.shows("dialog", [])
        page.press("Preview")
        page.press("Save")
        page.find("#toast", "Saved")
        self.assertEqual(
            [self.field("deploy/scaled", path) for path in (".spec.replicas", "..image")], ["0", "busybox:2"]
        )
        form = f"do=scale&replicas=2147483648&uid={self.field('deploy/scaled', '.metadata.uid')}"
        with self.demo.request("/r/deploy/default/scaled", "POST", form) as response:
            self.assertIn(b"from 0 to 2147483647", response.read())

    def test_an_emptied_last_page_does_not_deny_the_others(self):
        maps = [manifest("ConfigMap", f"many-{index:03}") for index in range(101)]
        self.demo.apply(manifest("Namespace", "paged"), *maps, namespace="paged", verb="create")
        self.open("/r/configmaps?ns=paged&q=many")
        self.page.press("Next")
        self.page.find("#list", "many-100")
        self.demo.kubectl("-n", "paged", "delete", "configmap", "many-100")
        self.page.find("#list", "This page of the list is empty", "First page")

    def test_leaders_have_the_demos_names_and_tiles_keep_their_words(self):
        page = self.page
        self.open("/plane")
        for lease, names in ("kube-controller-manager", "c[12]"), ("kube-scheduler", "s[12]"):
            self.assertRegex(page.find("#leases tr:has(b)", lease).text, rf"\b{names}\b")
        page.go("/")
        page.find("#tiles", "StatefulSets")
        lines = """
            document.querySelector('#tiles').querySelectorAll('a').forEach(tile => tile.style.fontSize = '200%');
            return [...document.querySelectorAll('#tiles span')].map(label => {
              const range = new Range();
              range.selectNodeContents(label);
              return range.getClientRects().length;
            })"""
        self.assertEqual(set(page.script(lines)), {1})


class Report(Case):
    def open(self, name, change=lambda records: records):
        """Shows the report of a recorded history."""
        history = Path(self.directory, name)
        history.write_text("".join(change((HISTORIES / name).read_text().splitlines(keepends=True))))
        run(FAIRLEAD, "chaos", "report", history)
        self.page.driver.get(history.with_suffix(".html").as_uri())
        self.text = self.page.script("return document.body.innerText")

    def setUp(self):
        self.open("released.jsonl")

    def test_the_timeline_has_a_leader_at_the_end(self):
        ends = "return [...document.querySelectorAll('svg[aria-label^=member] .f-lead')].map(it => it.getBBox())"
        self.assertGreater(max(box["x"] + box["width"] for box in self.page.script(ends)), 999)

    def test_the_faults_come_before_the_guarantees_and_in_words(self):
        order = self.page.script("return [...document.querySelectorAll('#faults, #verdicts')].map(it => it.id)")
        self.assertEqual(order, ["faults", "verdicts"])
        self.assertNotRegex(self.text, r"(held|passed bytes) \d")

    def test_the_target_is_not_given_etcds_version(self):
        self.assertRegex(self.page.texts("h1")[0], r"fairlead \(etcd API 3")

    def test_an_overlap_of_locks_is_explained(self):
        self.open("mixed.jsonl")
        (row,) = (row for row in self.page.texts("tr") if "lock overlap" in row)
        self.assertRegex(row, "measured.*no violation")

    def test_operations_are_counted_in_one_way(self):
        # The last put stays in flight.
        self.open("released.jsonl", lambda records: [it for it in records if '"return":{"op":41,' not in it])
        (head,) = (fact for fact in self.page.texts("dl.facts div") if fact.startswith("Operations"))
        covered = re.search(r"faults, (\d+) operations", self.text)[1]
        self.assertEqual(re.search(r"\d+", head.replace(",", ""))[0], covered)

    def test_the_names_of_phases_do_not_overlap(self):
        boxes = "return [...document.querySelectorAll('.strip span')].map(it => it.getBoundingClientRect())"
        overlaps = [box["right"] - following["left"] for box, following in itertools.pairwise(self.page.script(boxes))]
        # The border of a phase that takes no time has a width of its own.
        self.assertLess(max(overlaps), 2)


if __name__ == "__main__":
    unittest.main()
