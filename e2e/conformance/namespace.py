"""What a case gets as `t`: a new namespace, and short ways to create pods, workloads and CRDs."""
import base64
import json
import secrets
import subprocess
import tempfile
import threading
import urllib.parse

import notation
from client import Client, Kind
from notation import BOX, Refusal, eventually, expect, has, merge, same, y

NODES = {'n1': '10.0.0.1', 'n2': '10.0.0.2'}
READY = "status.conditions.Ready.status: 'True'"
ANYTHING = 'type: object, x-kubernetes-preserve-unknown-fields: true'
HTTPS_PROBE = 'main.readinessProbe: {httpGet: {scheme: HTTPS, port: <port>, path: /readyz}, periodSeconds: 1, failureThreshold: 30}'


def b64(text):
    return base64.b64encode(text.encode()).decode()


def web(port=80):
    """A script that serves the pod's name."""
    return f'hostname >/www/index.html; httpd -p {port} -h /www; exec pause'


def template(spec='', sh=None, **values):
    """A pod's spec with its `metadata`. `main` is the first container, and `sh` in a container is a script for it."""
    spec = dict(y(spec, **values))

    def container(sh=None, **fields):
        return {'image': BOX, **({'command': ['sh', '-ec', sh]} if sh else {}), **fields}

    spec['containers'] = [{'name': 'main', 'sh': sh, **spec.pop('main', {})}] + spec.get('containers', [])
    for key in {'containers', 'initContainers'} & spec.keys():
        spec[key] = [container(**each) for each in spec[key]]
    return {'metadata': spec.pop('metadata', {}), 'spec': spec}


def workload(path, spec='', pod='', sh=None, **values):
    """The body of a workload whose pods have the label `app=NAME`."""
    resource, name = path.split('/')
    labels = {'metadata': {'labels': {'app': name}}}
    selector = {'jobs': None, 'replicationcontrollers': {'app': name}}.get(resource, {'matchLabels': {'app': name}})
    return {**labels, 'spec': {'selector': selector, 'template': merge(labels, template(pod, sh, **values)), **y(spec, **values)}}


def owner(item):
    return {'apiVersion': item['apiVersion'], 'kind': item['kind'], 'name': item['metadata']['name'], 'uid': item['metadata']['uid']}


def certificates(host):
    """A CA's certificate, and a key with the certificate that the CA issues for it."""
    def issue(name, flags):
        line = f'openssl req -x509 -config /dev/null -newkey rsa:2048 -nodes -keyout - -subj /CN={name} -addext subjectAltName=DNS:{name} {flags}'
        return subprocess.run(line.split(), check=True, capture_output=True, text=True).stdout
    ca = issue('ca', '-addext basicConstraints=critical,CA:TRUE')
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(ca.encode())
        return ca[ca.index('-----BEGIN CERT'):], issue(host, f'-CA {file.name} -CAkey {file.name} -addext extendedKeyUsage=serverAuth')


class Namespace(Client):
    _lock, _server = threading.Lock(), None

    def __init__(self, cluster):
        super().__init__(cluster, f'c{secrets.token_hex(4)}')
        self.create('namespaces', 'metadata: {name: <ns>, labels: {case: <ns>}}')
        self.until('serviceaccounts/default', '')
        self.until('configmaps/kube-root-ca.crt', '')

    def another(self):
        other = Namespace(self.cluster)
        self.cleanup.push(other.cleanup)
        return other

    def within(self, ns):
        """A client for an existing namespace."""
        client = Client(self.cluster, ns)
        self.cleanup.push(client.cleanup)
        return client

    def enforce(self, level):
        """Sets the namespace's Pod Security level."""
        self.patch(f'namespaces/{self.ns}', {'metadata': {'labels': {f'pod-security.kubernetes.io/{mode}': level for mode in ('enforce', 'warn', 'audit')}}})

    def pod(self, name, spec='', sh=None, **values):
        return self.create(f'pods/{name}', template(spec, sh, ns=self.ns, **values))

    def settled(self, name, pattern):
        """Waits for a state of a pod, but not once the pod has failed."""
        def check():
            pod = self.get(f'pods/{name}')
            if pod['status']['phase'] == 'Failed':
                raise RuntimeError(f"the pod has failed: {pod['status'].get('message') or pod['status'].get('containerStatuses')}")
            return expect(pod, pattern)
        return eventually(check)

    def start(self, name, spec='', sh=None, **values):
        self.pod(name, spec, sh, **values)
        return self.settled(name, READY)

    def output(self, sh, spec='', **values):
        """Runs the pod `once` to success, and returns its log."""
        self.pod('once', {'restartPolicy': 'Never', **y(spec, ns=self.ns, **values)}, sh)
        self.settled('once', 'status.phase: Succeeded')
        return self.log('once').strip()

    def log(self, pod, container='main'):
        return self.get(f'pods/{pod}/log?container={container}')

    def logs(self, pod, expression, container='main'):
        eventually(lambda: has(self.log(pod, container), expression))

    def exec(self, pod, script, container='main'):
        query = urllib.parse.urlencode({'container': container, 'stdout': 1, 'stderr': 1, 'command': ['sh', '-ec', script]}, True)
        messages = list(self.messages(f'pods/{pod}/exec?{query}', 'v4.channel.k8s.io'))
        out, errors, status = (b''.join(each[1:] for each in messages if each[0] == channel).decode() for channel in (1, 2, 3))
        assert '"Success"' in status, f'{script}: {out} {errors} {status}'
        return out.strip()

    def prints(self, pod, script, expected, container='main'):
        eventually(lambda: same(self.exec(pod, script, container), expected))

    def workload(self, path, spec='', pod='', sh=None, **values):
        return self.create(path, workload(path, spec, pod, sh, ns=self.ns, **values))

    def ready(self, count, pattern='', app='web', **values):
        """Waits until a workload has exactly this many pods, all ready, and returns them by name."""
        each = merge(y(f'{READY}, metadata.deletionTimestamp: null'), y(pattern, **values))
        return {pod['metadata']['name']: pod for pod in self.until(f'pods?labelSelector=app={app}', {'items': [each] * count})['items']}

    def set_image(self, path, image):
        return self.patch(path, 'spec.template.spec.containers: [{name: main, image: <image>}]', image=image)

    def evict(self, pod):
        self.request('POST', f'pods/{pod}/eviction', y('apiVersion: policy/v1, kind: Eviction, metadata.name: <pod>', pod=pod))

    def kubectl(self, line, stdin=None):
        done = subprocess.run(f'exec kubectl -n {self.ns} {line}', shell=True, text=True, capture_output=True,
                              input=json.dumps(stdin), timeout=notation.PATIENCE)
        if done.returncode:
            raise Refusal(done.returncode, done.stdout + done.stderr)
        return done.stdout

    def agent(self, name, ports, spec='', **values):
        """Starts `agent serve`. With a TLS port, `self.ca` is the bundle for a Service of the same name."""
        base = y('metadata.labels.app: <name>, main.image: <TOOLS>', name=name)
        if 'tls' in ports:
            ca, pair = certificates(f'{name}.{self.ns}.svc')
            self.ca = b64(ca)
            clients = self.get('/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication')['data']
            self.create('secrets/tls', {'stringData': {'pair': pair, 'clients': clients['requestheader-client-ca-file']}})
            base = merge(base, y('volumes: [{name: v, secret: {secretName: tls}}], main.volumeMounts: [{name: v, mountPath: /tls, readOnly: true}]'))
        pod = self.start(name, merge(base, y(spec, **values)), f'exec agent serve {ports}')
        self.logs(name, 'listening')
        return pod

    def webhook(self, action):
        """The `clientConfig` of one of the agent's webhooks. All cases share one pod, on the node without the apiserver."""
        with self._lock:
            if not Namespace._server:
                server = Namespace(self.cluster)
                server.agent('hooks', 'tls:8444', 'nodeName: n2, tolerations: [{operator: Exists}], ' + HTTPS_PROBE, port=8444)
                service = server.create('services/hooks', 'spec: {selector: {app: hooks}, ports: [{port: 8443, targetPort: 8444}]}')
                eventually(lambda: same(subprocess.call(['curl', '-skm2', '-o/dev/null', f"https://{service['spec']['clusterIP']}:8443"]), 0))
                Namespace._server = server
        return {'caBundle': self._server.ca, 'service': {'namespace': self._server.ns, 'name': 'hooks', 'port': 8443, 'path': f'/hook/{action}'}}

    def definition(self, schema=ANYTHING, versions='v1', spec='', kind='Thing'):
        """The path and body of a CRD in the group `NS.example.com`. Its resource goes by `things.VERSION`, and the first by `things`."""
        group, plural = f'{self.ns}.example.com', f'{kind.lower()}s'
        versions = versions if isinstance(versions, dict) else dict.fromkeys(versions.split(), {})
        spec = {'group': group, 'scope': 'Namespaced', 'names': {'plural': plural, 'kind': kind}, **y(spec), 'versions': [
            {'name': name, 'served': True, 'storage': index == 0, 'schema': {'openAPIV3Schema': y(schema)}, **y(fields)}
            for index, (name, fields) in enumerate(versions.items())]}
        for name in reversed(versions):
            self.kinds[plural] = self.kinds[f'{plural}.{name}'] = Kind(f'{group}/{name}', plural, kind, spec['scope'] == 'Namespaced')
        return f'customresourcedefinitions/{plural}.{group}', {'metadata': {'labels': {'case': self.ns}}, 'spec': spec}

    def define(self, *arguments, **options):
        path, body = self.definition(*arguments, **options)
        self.create(path, body)
        self.until(path, "status.conditions.Established.status: 'True'")
        self.until(body['spec']['names']['plural'], 'items: 0')
        return path
