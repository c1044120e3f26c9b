"""Requests to the apiserver. A path is absolute, or `RESOURCE/NAME/SUBRESOURCE?QUERY` in the client's namespace."""
import base64
import collections
import contextlib
import http.client
import json
import ssl
import subprocess
import tempfile
import time

import notation
import websocket
from notation import Refusal, eventually, expect, merge, refused, y

Kind = collections.namedtuple('Kind', 'version plural kind namespaced')
PATCHES = {'strategic': 'strategic-merge-patch+json', 'merge': 'merge-patch+json', 'json': 'json-patch+json', 'apply': 'apply-patch+yaml'}
# For a watch that names no version, and so starts with the present objects.
UNSET = {'metadata': {'resourceVersion': ''}}


def root(version):
    return '/api/v1' if version == 'v1' else f'/apis/{version}'


class Cluster:
    """The cluster of kubectl's context. Its resources go by `PLURAL` and by `PLURAL.GROUP`."""

    def __init__(self, without):
        config = json.loads(subprocess.check_output('kubectl config view --flatten --minify -o json'.split()))
        server, user = config['clusters'][0]['cluster'], config['users'][0]['user']
        self.host, self.without, self.kinds = server['server'].removeprefix('https://'), without, {}
        self.tls = ssl.create_default_context(cadata=base64.b64decode(server['certificate-authority-data']).decode())
        with tempfile.NamedTemporaryFile(buffering=0) as pair:
            pair.write(b'\n'.join(base64.b64decode(user[f'client-{part}-data']) for part in ('certificate', 'key')))
            self.tls.load_cert_chain(pair.name)
        client = Client(self, 'default')
        for version in ['v1'] + [each['groupVersion'] for group in client.get('/apis')['groups'] for each in group['versions']]:
            for each in client.get(root(version))['resources']:
                for key in each['name'], f"{each['name']}.{version.split('/')[0]}":
                    self.kinds.setdefault(key, Kind(version, each['name'], each['kind'], each['namespaced']))

    def connect(self):
        return http.client.HTTPSConnection(self.host, context=self.tls, timeout=notation.PATIENCE)


class Watch:
    def __init__(self, response):
        assert response.status == 200, response.read()
        self.response = response

    def next(self, pattern='', **values):
        return expect(json.loads(self.response.readline()), pattern, **values)

    def until(self, pattern, **values):
        """The events up to the first that matches."""
        events, deadline = [], time.monotonic() + notation.PATIENCE
        while time.monotonic() < deadline:
            events.append(self.next())
            with contextlib.suppress(AssertionError):
                expect(events[-1], pattern, **values)
                return events
        raise AssertionError(f'no event has {pattern}')


class Client:
    """Bodies and patterns are in the notation of `y`, where `<ns>` is the namespace. `cleanup` undoes what it has created."""

    def __init__(self, cluster, ns):
        self.cluster, self.ns, self.kinds = cluster, ns, dict(cluster.kinds)
        self.connection, self.used, self.cleanup = cluster.connect(), 0, contextlib.ExitStack()
        self.cleanup.callback(self.connection.close)

    def url(self, path, everywhere=False):
        if path.startswith('/'):
            return path
        resource = path.split('?')[0].split('/')[0]
        kind = self.kinds[resource]
        scope = f'/namespaces/{self.ns}' if kind.namespaced and not everywhere else ''
        return f'{root(kind.version)}{scope}/{kind.plural}{path[len(resource):]}'

    def request(self, method, path, body=None, headers=None):
        """Like client-go, it makes up to ten attempts while the server sends `Retry-After`. A header that is `None` is left out."""
        headers = {key: value for key, value in {'Content-Type': 'application/json', 'User-Agent': 'cases', **(headers or {})}.items() if value}
        # Without spaces, as in Go: upstream compares a ControllerRevision's data byte by byte.
        body = body if body is None or isinstance(body, bytes) else json.dumps(body, separators=(',', ':')).encode()
        # The server may have closed an idle connection.
        if time.monotonic() - self.used > 20:
            self.connection.close()
        for _ in range(10):
            self.connection.request(method, self.url(path), body, headers)
            response = self.response = self.connection.getresponse()
            text, self.used = response.read().decode(), time.monotonic()
            if not response.getheader('Retry-After'):
                break
            time.sleep(int(response.getheader('Retry-After')))
        reply = json.loads(text) if text and 'json' in response.getheader('Content-Type', '') else text
        if response.status >= 300:
            raise Refusal(response.status, reply)
        return reply

    def get(self, path, pattern=None, **values):
        reply = self.request('GET', path)
        return reply if pattern is None else expect(reply, pattern, ns=self.ns, **values)

    def items(self, path):
        return self.get(path)['items']

    def names(self, path):
        return [each['metadata']['name'] for each in self.items(path)]

    def until(self, path, pattern, **values):
        return eventually(lambda: self.get(path, pattern, **values))

    def gone(self, path):
        eventually(lambda: refused(404, '', lambda: self.get(path)))

    def object(self, path, body='', **values):
        resource, _, name = path.partition('/')
        head = {'apiVersion': self.kinds[resource].version, 'kind': self.kinds[resource].kind, 'metadata': {'name': name} if name else {}}
        return merge(head, y(body, ns=self.ns, **values))

    def create(self, path, body='', dry=False, **values):
        query = '?fieldValidation=Strict' + '&dryRun=All' * dry
        created = self.request('POST', path.split('/')[0] + query, self.object(path, body, **values))
        if '/' in path and not dry:
            self.cleanup.callback(self.discard, self.url(path))
        return created

    def patch(self, path, body, kind='strategic', **values):
        return self.request('PATCH', path, y(body, ns=self.ns, **values), {'Content-Type': f'application/{PATCHES[kind]}'})

    def update(self, path, change, **values):
        """Reads, merges and replaces, again after a conflict. The change may be a function of the object."""
        for attempts_left in reversed(range(20)):
            current = self.get(path)
            try:
                return self.request('PUT', path, merge(current, y(change(current) if callable(change) else change, ns=self.ns, **values)))
            except Refusal as refusal:
                if refusal.code != 409 or not attempts_left:
                    raise

    def delete(self, path, options=''):
        return self.request('DELETE', path, {'apiVersion': 'v1', 'kind': 'DeleteOptions', **y(options)})

    def discard(self, path):
        try:
            self.delete(path, 'propagationPolicy: Background, gracePeriodSeconds: 1')
        except Refusal as refusal:
            if refusal.code != 404:
                raise

    def watch(self, path, since=None):
        """Watches from the version of the object `since`, or from now."""
        version, connection = (since or self.get(path))['metadata']['resourceVersion'], self.cluster.connect()
        self.cleanup.callback(connection.close)
        connection.request('GET', f"{self.url(path)}{'&' if '?' in path else '?'}watch=1&resourceVersion={version}")
        return Watch(connection.getresponse())

    def messages(self, path, protocol):
        """All that the server sends over a WebSocket."""
        url = f'wss://{self.cluster.host}{self.url(path)}'
        stream = websocket.create_connection(url, notation.PATIENCE, sslopt={'context': self.cluster.tls}, subprotocols=[protocol])
        with contextlib.closing(stream.sock), contextlib.suppress(websocket.WebSocketConnectionClosedException):
            while (frame := stream.recv_frame()).opcode != websocket.ABNF.OPCODE_CLOSE:
                if frame.opcode == websocket.ABNF.OPCODE_BINARY and frame.data:
                    yield frame.data
