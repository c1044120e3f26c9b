"""Processes, kubectl and a browser for the dashboard's tests, screenshots and benchmark. FAIRLEAD_BIN names the binary."""

import http.client
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from urllib.parse import urlsplit

FAIRLEAD = os.environ.get("FAIRLEAD_BIN", "bin/fairlead")
KUBECTL = shutil.which("kubectl", path=os.environ.get("FAIRLEAD_KUBERNETES_BIN")) or "kubectl"
PATIENCE = 60
# The caller's own cluster and store stay out of reach.
ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith("ETCD")} | {"KUBECONFIG": os.devnull}


def until(what, probe):
    """Returns the first true result of `probe`. `what` describes the failure, and may be a function."""
    deadline = time.monotonic() + PATIENCE
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out: {what() if callable(what) else what}"
        time.sleep(0.15)
    return result


def run(*command, input=None):
    done = subprocess.run(command, input=input, capture_output=True, text=True, env=ENVIRONMENT, timeout=10 * PATIENCE)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


class Process:
    def __init__(self, *arguments, program=FAIRLEAD):
        self.log = tempfile.TemporaryFile()
        environment = ENVIRONMENT | {"STORE_PROGRAM": FAIRLEAD, "STORE_ROLE": "store"}
        self.child = subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log, env=environment)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.child.terminate()
        self.child.wait(PATIENCE)
        self.log.close()

    def output(self):
        return os.pread(self.log.fileno(), 1 << 20, 0).decode()

    def printed(self, pattern):
        return until(self.output, lambda: re.search(pattern, self.output()))[1]

    @property
    def url(self):
        return self.printed(r"(http://\S+#token=\w+)\n")

    @property
    def kubeconfig(self):
        return self.printed(r"KUBECONFIG=(\S+)\n")

    def kubectl(self, *arguments, input=None):
        cache = os.path.dirname(self.kubeconfig)
        return run(KUBECTL, "--kubeconfig", self.kubeconfig, "--cache-dir", cache, *arguments, input=input)

    def apply(self, *objects, namespace="default", verb="apply"):
        assert "no busybox:1" not in self.output(), "install busybox-static: the tests pull no image"
        self.kubectl(verb, "-n", namespace, "--validate=false", "-f-", input="".join(map(json.dumps, objects)))

    def request(self, path, method="GET", body=None, **headers):
        """Sends a request to the dashboard as its script does."""
        url = urlsplit(self.url)
        connection = http.client.HTTPConnection(url.netloc, timeout=PATIENCE)
        usual = {"Accept": "text/event-stream", "Authorization": url.fragment.replace("token=", "Bearer "), "Connection": "close"}
        connection.request(method, path, body, usual | headers)
        return connection.getresponse()


def manifest(kind, name, version="v1", metadata={}, **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name} | metadata} | fields


def pod_spec(script="", **fields):
    container = {"name": "main", "image": "busybox:1", "command": ["sh", "-c", f"{script}\nexec sleep 9999"]}
    return {"containers": [container], "terminationGracePeriodSeconds": 1} | fields


def workload(name, replicas, spec, kind="Deployment"):
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    return manifest(kind, name, "apps/v1", spec={"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template})


class Browser:
    def __init__(self):
        from selenium import webdriver
        from selenium.webdriver.chrome.service import Service

        options = webdriver.ChromeOptions()
        flags = "--headless --no-sandbox --disable-gpu --disable-dev-shm-usage --disable-component-update --no-proxy-server --window-size=1440,1000"
        for flag in [*flags.split(), "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "WARNING"})
        self.driver = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
        self.script = self.driver.execute_script
        self.chain = lambda: webdriver.ActionChains(self.driver)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.quit()

    def enter(self, process, path):
        """Loads a path of the process's dashboard, with its token."""
        self.driver.get(urlsplit(process.url)._replace(path=path).geturl())
        self.find("#main[aria-busy=false]")

    def go(self, path):
        """Goes to a URL as the browser's history does, which is cheaper than a load."""
        self.script("history.pushState(null, '', arguments[0]); dispatchEvent(new Event('popstate'))", path)
        self.find("#main[aria-busy=false]")

    def texts(self, selector):
        return self.script("return [...document.querySelectorAll(arguments[0])].map(each => each.textContent)", selector)

    def wait(self, what, probe):
        return until(lambda: f"{what} at {self.driver.current_url}:\n{self.texts('#stale, #main, #toast')}"[:3000], probe)

    def find(self, selector, *texts):
        """Waits for an element that contains all the texts."""
        search = "return [...document.querySelectorAll(arguments[0])].find(each => arguments[1].every(text => each.textContent.includes(text)))"
        found = self.wait(f"{selector} with {texts}", lambda: self.script(search, selector, texts))
        assert not self.texts("#injected, a:not([href^='/'], [href^='?'])"), f"a value became markup at {self.driver.current_url}"
        return found

    def shows(self, selector, texts):
        self.wait(f"{selector} to be {texts}", lambda: self.texts(selector) == texts)

    def keys(self, *keys):
        self.chain().send_keys(*keys).perform()

    def press(self, text, selector="#main :is(a, button)"):
        """Activates a link or a button by keyboard."""
        self.wait("no request in flight", lambda: not self.texts("[aria-busy=true]"))
        self.find(selector, text).send_keys("\n")

    def fill(self, selector, text):
        change = "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new InputEvent('input', {bubbles: true, inputType: 'insertText'}))"
        self.script(change, self.find(selector), text)

    def errors(self):
        return [entry["message"] for entry in self.driver.get_log("browser")]
