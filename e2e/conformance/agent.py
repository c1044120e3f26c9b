#!/usr/bin/python3 -S
"""The servers and clients that run in pods, where busybox does not suffice.

    agent serve [tls:|udp:]PORT...    web pages, webhooks and an aggregated API; over UDP, the host name
    agent udp HOST PORT               prints the reply to a datagram, or `silence`
    agent from SOURCE HOST PORT       gets a page from this source address
    agent api HOST PORT PATH          gets a path from the apiserver, as the pod's service account
    agent files                       lists the files that this program needs
"""
import base64
import encodings.idna  # noqa: F401 (`socket` would load it too late for `files`)
import http.client
import http.server
import json
import os
import signal
import socket
import socketserver
import ssl
import sys
import threading
import time

ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount'
widgets = {}


def admit(action, request):
    """`check` goes by the label `verdict`, `echo` denies with the request, and `add-N` adds a key if the one before it is there."""
    subject = request.get('object') or request.get('oldObject')
    verdict = subject.get('metadata', {}).get('labels', {}).get('verdict') if action == 'check' else action
    time.sleep({'slow': 5, 'hang': 60}.get(verdict, 0))
    if verdict == 'echo':
        return {'allowed': False, 'status': {'metadata': {}, 'message': json.dumps(request)}}
    if verdict == 'deny' or (verdict, request['operation']) == ('keep', 'DELETE'):
        return {'allowed': False, 'status': {'reason': f"unwanted {request['operation']} of {subject['kind']}"}}
    additions = {
        'label': ('/metadata/labels/added', 'yes'),
        'init': ('/spec/initContainers', [{'name': 'added', 'image': '127.0.0.1:5000/box:1'}]),
        **{f'add-{n}': (f'/data/k{n}', 'v') for n in (1, 2) if f'k{n - 1}' in subject.get('data', {})},
    }
    if action not in additions:
        return {'allowed': True}
    patch = json.dumps([{'op': 'add', 'path': additions[action][0], 'value': additions[action][1]}])
    return {'allowed': True, 'patchType': 'JSONPatch', 'patch': base64.b64encode(patch.encode()).decode()}


def convert(request):
    """v1 has `hostPort`, and v2 has `host` and `port`."""
    for each in request['objects']:
        each['apiVersion'] = request['desiredAPIVersion']
        if 'hostPort' in each:
            each['host'], each['port'] = each.pop('hostPort').split(':')
        elif 'host' in each:
            each['hostPort'] = each.pop('host') + ':' + each.pop('port', '')
    return {'result': {'status': 'Success'}, 'convertedObjects': request['objects']}


class Web(http.server.BaseHTTPRequestHandler):
    def aggregated(self, path, body):
        version = '/'.join(path[1:3])
        if not self.connection.getpeercert():
            return 401, {}
        if len(path) == 3:
            resource = {'name': 'widgets', 'singularName': 'widget', 'kind': 'Widget', 'namespaced': True, 'verbs': ['create', 'list']}
            return 200, {'apiVersion': 'v1', 'kind': 'APIResourceList', 'groupVersion': version, 'resources': [resource]}
        if self.command == 'POST':
            return 201, widgets.setdefault(body['metadata']['name'], {**body, 'groups': self.headers.get_all('X-Remote-Group')})
        if self.command == 'DELETE':
            return 200, widgets.pop(path[-1])
        return 200, {'apiVersion': version, 'kind': 'WidgetList', 'metadata': {}, 'items': list(widgets.values())}

    def route(self, path, body):
        if path[0] == 'hook':
            request = body.pop('request')
            response = convert(request) if path[1] == 'convert' else admit(path[1], request)
            return 200, {**body, 'response': {'uid': request['uid'], **response}}
        if path[0] in ('apis', 'openapi'):
            return self.aggregated(path, body) if path[0] == 'apis' and len(path) > 2 else (404, {})
        if path[0] == 'link':
            return 200, '<a href="/target">link</a>'
        return 200, f'{socket.gethostname()} {self.server.server_address[1]} {self.command} {self.path}'

    def respond(self):
        body = self.rfile.read(int(self.headers.get('Content-Length', 0)))
        code, reply = self.route(self.path.split('?')[0].split('/')[1:], body and json.loads(body))
        kind, text = ('text/html; charset=utf-8', reply) if isinstance(reply, str) else ('application/json', json.dumps(reply))
        self.send_response(code)
        self.send_header('Content-Type', kind)
        self.send_header('Content-Length', len(text))
        self.end_headers()
        if self.command != 'HEAD':
            self.wfile.write(text.encode())

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = respond


class Datagram(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(socket.gethostname().encode())


def serve(*ports):
    socketserver.TCPServer.request_queue_size = 128
    for kind, _, port in (each.rpartition(':') for each in ports):
        address = ('', int(port))
        server = socketserver.UDPServer(address, Datagram) if kind == 'udp' else socketserver.ThreadingTCPServer(address, Web)
        if kind == 'tls':
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain('/tls/pair')
            context.load_verify_locations('/tls/clients')
            context.verify_mode = ssl.CERT_OPTIONAL
            server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=[None]).start()
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    print('listening', flush=True)
    signal.pause()


def udp(host, port):
    client = socket.socket(type=socket.SOCK_DGRAM)
    client.settimeout(3)
    try:
        client.sendto(b'name', (host, int(port)))
        print(client.recv(100).decode())
    except OSError:
        print('silence')


def get_from(source, host, port):
    connection = http.client.HTTPConnection(host, port, timeout=5, source_address=(source, 0))
    connection.request('GET', '/')
    print(connection.getresponse().read().decode())


def api(host, port, path):
    connection = http.client.HTTPSConnection(host, port, timeout=30, context=ssl.create_default_context(cafile=f'{ACCOUNT}/ca.crt'))
    connection.request('GET', path, headers={'Authorization': 'Bearer ' + open(f'{ACCOUNT}/token').read()})
    print(connection.getresponse().read().decode())


def files():
    paths = {getattr(module, key, None) for module in sys.modules.values() for key in ('__file__', '__cached__')} - {None, __file__}
    paths |= {line.split()[-1] for line in open('/proc/self/maps') if '.so' in line}
    print(*filter(os.path.isfile, paths), sep='\n')


{'serve': serve, 'udp': udp, 'from': get_from, 'api': api, 'files': files}[sys.argv[1]](*sys.argv[2:])
