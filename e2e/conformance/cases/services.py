"""Services and their endpoints."""
import time

from namespace import NODES, web
from notation import case, eventually, has, same, table

SERVICE, SLICES = 'services/web', 'endpointslices?labelSelector=kubernetes.io/service-name=web'
PORTS = 'selector: {app: web}, ports: [{name: http, port: 80, targetPort: 9376}]'


def fetch(address):
    return f'timeout 5 wget -qO- http://{address}'


def addresses(t, index=0):
    """All ways to one port of the Service."""
    spec = t.get(SERVICE)['spec']
    port, hosts = spec['ports'][index], [spec['clusterIP']] + ['web'] * ('dns' not in t.cluster.without)
    return [f"{host}:{port['port']}" for host in hosts] + [f"{host}:{port['nodePort']}" for host in NODES.values() if spec['type'] == 'NodePort']


def reaches(t, pods, index=0):
    for address in addresses(t, index):
        eventually(lambda: has(t.exec('client', fetch(address)), f"^({'|'.join(pods)})$"))


def backends(t, count):
    t.workload('deployments/web', f'replicas: {count}', '', web(9376))
    t.start('client')
    return t.ready(count)


def endpoints(t, wanted, service='web'):
    """Both APIs must have exactly these pairs of a pod and a port."""
    def check():
        subsets, slices = t.get(f'endpoints/{service}').get('subsets', []), t.items(SLICES.replace('web', service))
        same({(each['targetRef']['name'], port['port']) for subset in subsets for each in subset.get('addresses', []) for port in subset['ports']}, wanted)
        same({(each['targetRef']['name'], port['port']) for part in slices for each in part.get('endpoints') or [] for port in part.get('ports') or []}, wanted)
    eventually(check)


@case('apiserver', 'secure master service', 'Endpoints and EndpointSlices')
@case('service', 'listing all namespaces')
def _(t):
    t.get('/api/v1/services', 'items.kubernetes: {metadata: {namespace: default}, spec: {ports: [{name: https, port: 443}]}}')
    t.get('/api/v1/namespaces/default/endpoints/kubernetes', 'subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 6443}]}]')
    t.get('/apis/discovery.k8s.io/v1/namespaces/default/' + SLICES.replace('web', 'kubernetes'),
          'items: [{endpoints: [{addresses: [10.0.0.1]}], ports: [{port: 6443}]}]')


@case('endpointslice', 'matches no pods')
@case('endpoints', 'matches no pods')
def _(t):
    t.create(SERVICE, f'spec: {{{PORTS}}}')
    t.until('endpoints/web', 'subsets: null')
    t.until(SLICES, 'items: [{endpoints: null, metadata: {labels: {endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io}}}]')
    t.delete(SERVICE)
    t.gone('endpoints/web')
    t.until(SLICES, 'items: 0')


@case('endpointslice', 'Pods matching')
@case('endpoints', 'Pods matching')
def _(t):
    t.pod('a', 'metadata.labels: {app: web, only: a}, main.ports: [{name: named, containerPort: 3000}]')
    t.pod('b', 'metadata.labels.app: web, main.ports: [{name: named, containerPort: 3001}, {name: other, containerPort: 3002}]')
    for name, selector, target, wanted in (('number', 'only: a', 3000, {('a', 3000)}), ('none', 'only: c', 8080, set()),
                                           ('web', 'app: web', 'named', {('a', 3000), ('b', 3001)})):
        t.create(f'services/{name}', f'spec: {{publishNotReadyAddresses: true, selector: {{{selector}}}, ports: [{{port: 80, targetPort: {target}}}]}}')
        endpoints(t, wanted, name)
    t.delete(SLICES)
    endpoints(t, wanted)


@table('endpointslice', {'multiple ports specified': 'aa', 'multiple endpoint IPs': 'ab'})
def _(t, pods):
    t.create(SERVICE, 'spec.ports: [{name: p0, port: 80}, {name: p1, port: 81}]')
    ips = {name: t.start(name, '', f'httpd -p 8091 -h /www; {web(8090)}')['status']['podIP'] for name in set(pods)}
    for n, name in enumerate(pods):
        t.create(f'endpointslices/s{n}', f'''metadata.labels: {{kubernetes.io/service-name: web, endpointslice.kubernetes.io/managed-by: tester}},
            addressType: IPv4, endpoints: [{{addresses: [{ips[name]}], conditions: {{ready: true}}}}], ports: [{{name: p{n}, port: 809{n}}}]''')
    t.start('client')
    for n, name in enumerate(pods):
        reaches(t, name, n)


@case('endpointslicemirroring', 'mirror a custom')
def _(t):
    t.create(SERVICE, 'spec.ports: [{name: http, port: 80}]')
    for write, ip in (t.create, '10.1.2.3'), (t.update, '10.2.3.4'):
        write('endpoints/web', 'subsets: [{addresses: [{ip: <ip>}], ports: [{port: 80}]}]', ip=ip)
        t.until(SLICES, 'items: [{ports: [{port: 80}], endpoints: [{addresses: [<ip>]}]}]', ip=ip)
    t.delete('endpoints/web')
    t.until(SLICES, 'items: 0')


@table('service', {
    'basic endpoint': ('[{port: 80}]', {'a': (80, 0), 'b': (80, 0)}),
    'multiport endpoints': ('[{name: one, port: 80, targetPort: a}, {name: two, port: 81, targetPort: b}]', {'a': (100, 0), 'b': (101, 1)}),
})
def _(t, ports, pods):
    t.create(SERVICE, f'spec: {{selector: {{app: web}}, ports: {ports}}}')
    t.start('client')
    present = set()
    endpoints(t, present)
    for name in 'abab':
        if name in present:
            t.delete(f'pods/{name}')
        else:
            t.pod(name, f'metadata.labels.app: web, main.ports: [{{name: {name}, containerPort: {pods[name][0]}}}]', web(pods[name][0]))
        present ^= {name}
        endpoints(t, {(each, pods[each][0]) for each in present})
        for each in present:
            reaches(t, each, pods[each][1])


@case('service', 'functioning NodePort')
def _(t):
    t.create(SERVICE, f'spec: {{type: NodePort, {PORTS}}}')
    reaches(t, backends(t, 2))


@table('service', {f'from ExternalName to {kind}': kind for kind in ('ClusterIP', 'NodePort')})
def _(t, kind):
    t.create(SERVICE, 'spec: {type: ExternalName, externalName: a.example.com}')
    t.get(SERVICE, 'spec.clusterIP: null')
    t.update(SERVICE, f'spec: {{type: {kind}, externalName: null, {PORTS}}}')
    reaches(t, backends(t, 2))


@table('service', {f'from {kind} to ExternalName': kind for kind in ('ClusterIP', 'NodePort')}, needs='dns')
def _(t, kind):
    t.create(SERVICE, f'spec: {{type: {kind}, ports: [{{port: 80}}]}}')
    target = t.create('services/target', f'spec: {{{PORTS}}}')['spec']['clusterIP']
    t.update(SERVICE, f'spec: {{type: ExternalName, externalName: target.{t.ns}.svc.cluster.local}}')
    t.get(SERVICE, 'spec: {clusterIP: null, ports: [{nodePort: null}]}')
    pods = backends(t, 1)
    eventually(lambda: has(t.exec('client', f'nslookup -type=a web.{t.ns}.svc.cluster.local'), f'{target}$'))
    t.prints('client', fetch('web'), min(pods))


@table('service', {('affinity work for NodePort', 'switch session affinity for NodePort'): 'NodePort',
                   ('affinity work for service', 'switch session affinity for service'): 'ClusterIP'})
def _(t, kind):
    t.create(SERVICE, f'spec: {{type: {kind}, sessionAffinity: ClientIP, {PORTS}}}')
    pods = backends(t, 3)
    endpoints(t, {(name, 9376) for name in pods})
    reaches(t, pods)
    script = f"for n in `seq 16`; do {fetch(addresses(t)[-1 if kind == 'NodePort' else 0])}; done"
    for affinity in 'ClientIP', 'None', 'ClientIP':
        t.update(SERVICE, f'spec.sessionAffinity: {affinity}')
        eventually(lambda: same(len(set(t.exec('client', script).split())) == 1, affinity == 'ClientIP'))


@case('service', 'different protocols')
def _(t):
    tcp, udp = ({'name': each.lower(), 'port': 80, 'protocol': each} for each in ('TCP', 'UDP'))
    ip = t.create(SERVICE, {'spec': {'selector': {'app': 'web'}, 'ports': [tcp, udp]}})['spec']['clusterIP']
    t.agent('web', '80 udp:80', 'main.ports: [{containerPort: 80}, {containerPort: 80, protocol: UDP}]')
    t.start('client', 'main.image: <TOOLS>')
    for ports in [tcp, udp], [tcp], [udp]:
        t.update(SERVICE, {'spec': {'ports': ports}})
        t.prints('client', f'{fetch(ip)} || echo silence', 'web 80 GET /' if tcp in ports else 'silence')
        t.prints('client', f'agent udp {ip} 80', 'web' if udp in ports else 'silence')


@case('service_latency', 'not be very high')
def _(t):
    t.start('a', 'metadata.labels.app: web')
    watch, seconds = t.watch('endpointslices'), []
    for n in range(200):
        started = time.monotonic()
        t.create(f'services/s{n}', f'spec: {{{PORTS}}}')
        watch.until(f'object.metadata.labels: {{kubernetes.io/service-name: s{n}}}, object.endpoints: 1')
        seconds.append(time.monotonic() - started)
    assert sorted(seconds)[100] < 20 and sorted(seconds)[198] < 50, seconds
