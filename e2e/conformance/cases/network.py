"""Traffic between pods and nodes, host ports, the apiserver's proxy, and DNS."""
from namespace import NODES, web
from notation import case, eventually, has, refused, same

QUERIER = 'metadata.labels.app: web, hostname: one, subdomain: headless, main.image: <TOOLS>'


@case('networking', *(f'{source}-pod communication: {protocol}' for source in ('intra', 'node') for protocol in ('http', 'udp')))
def _(t):
    spec = 'nodeSelector: {kubernetes.io/hostname: <node>}, main.ports: [{containerPort: 8083}, {containerPort: 8081, protocol: UDP}]'
    for kind in 'liveness', 'readiness':
        spec += f', main.{kind}Probe: {{httpGet: {{path: /healthz, port: 8083}}, initialDelaySeconds: 10, timeoutSeconds: 30}}'
    servers = {node: t.agent(f'on-{node}', '8083 udp:8081', spec, node=node)['status']['podIP'] for node in NODES}
    for client in 'pod', 'host':
        t.start(client, 'hostNetwork: <host>, main.image: <TOOLS>', host=client == 'host')
        for node, ip in servers.items():
            t.prints(client, f'timeout 5 wget -qO- http://{ip}:8083', f'on-{node} 8083 GET /')
            t.prints(client, f'agent udp {ip} 8081', f'on-{node}')


@case('hostport', 'no conflict')
def _(t):
    for name, ip, protocol in ('a', '127.0.0.1', 'TCP'), ('b', '10.0.0.2', 'TCP'), ('c', '10.0.0.2', 'UDP'):
        t.agent(name, '8080 udp:8080', '''nodeSelector: {kubernetes.io/hostname: n2}, main.readinessProbe.httpGet.port: 8080,
            main.ports: [{containerPort: 8080, hostPort: 54323, hostIP: <ip>, protocol: <protocol>}]''', ip=ip, protocol=protocol)
    t.start('host', 'nodeName: n2, hostNetwork: true, main.image: <TOOLS>')
    t.prints('host', 'agent from 10.0.0.2 127.0.0.1 54323', 'a 8080 GET /')
    t.prints('host', 'agent from 10.0.0.2 10.0.0.2 54323', 'b 8080 GET /')
    t.prints('host', 'agent udp 10.0.0.2 54323', 'c')


@case('proxy', 'service Proxy', 'ProxyWithPath')
def _(t):
    t.agent('web', '80', 'restartPolicy: Never')
    t.create('services/web', 'spec: {selector: {app: web}, ports: [{port: 80}]}')
    eventually(lambda: t.get('services/web/proxy/'))
    for proxy in 'pods/web/proxy', 'services/web/proxy':
        for method in 'DELETE', 'GET', 'HEAD', 'OPTIONS', 'PATCH', 'POST', 'PUT':
            same(t.request(method, f'{proxy}/a/b'), '' if method == 'HEAD' else f'web 80 {method} /a/b')
            if method in ('GET', 'HEAD'):
                refused(301, '', lambda: t.request(method, f'{proxy}?a=b'))
            else:
                same(t.request(method, f'{proxy}?a=b'), f'web 80 {method} /?a=b')


@case('proxy', 'through a service and a pod')
def _(t):
    t.agent('web', '80 160 162 tls:460 tls:462', 'main.ports: [{containerPort: 80}, {name: plain, containerPort: 160}, {name: secure, containerPort: 460}]')
    t.create('services/web', '''spec: {selector: {app: web}, ports: [{name: a, port: 80, targetPort: plain}, {name: b, port: 81, targetPort: 162},
        {name: c, port: 443, targetPort: secure}, {name: d, port: 444, targetPort: 462}]}''')
    eventually(lambda: t.get('services/web:a/proxy/'))
    for target, port in {'services/web:a': 160, 'services/http:web:a': 160, 'services/web:b': 162, 'services/https:web:c': 460, 'services/https:web:d': 462,
                         'pods/web': 80, 'pods/web:160': 160, 'pods/http:web:162': 162, 'pods/https:web:462': 462}.items():
        same(t.get(f'{target}/proxy/'), f'web {port} GET /')
        same(t.get(f'{target}/proxy/link'), f'<a href="{t.url(target)}/proxy/target">link</a>')


def resolves(t, query, answer):
    for transport in '+notcp', '+tcp':
        eventually(lambda: has(t.exec('a', f'dig +short +search {transport} {query}'), rf'(^| ){answer}\.?$'))


@case('dns', 'DNS for the cluster', 'DNS for services', 'partial qualified names', 'for Subdomain', needs='dns')
def _(t):
    ports, zone = 'selector: {app: web}, ports: [{name: http, port: 80}]', f'{t.ns}.svc.cluster.local'
    t.create('services/headless', f'spec: {{clusterIP: None, {ports}}}')
    service = t.create('services/web', f'spec: {{{ports}}}')['spec']['clusterIP']
    pod = t.start('a', QUERIER)['status']['podIP']
    resolves(t, 'kubernetes.default.svc.cluster.local', t.get('/api/v1/namespaces/default/services/kubernetes')['spec']['clusterIP'])
    resolves(t, f'-x {service}', f'web.{zone}')
    for suffix in '', f'.{t.ns}', f'.{t.ns}.svc', f'.{zone}':
        for name, answer in ('headless', pod), ('one.headless', pod), ('web', service):
            resolves(t, name + suffix, answer)
        resolves(t, f'_http._tcp.headless{suffix} SRV', f'80 one.headless.{zone}')
        resolves(t, f'_http._tcp.web{suffix} SRV', f'80 web.{zone}')


@case('dns', '/etc/hosts entries', 'for Hostname')
def _(t):
    # As in all the originals for DNS, the script escapes `$`, and another container serves its results through the apiserver's proxy.
    names = 'one', f'one.headless.{t.ns}.svc.cluster.local'
    script = ''.join(f'found="$$(getent -s files hosts {name})"; echo "$$found" >/www/hosts@{name}; ' for name in names) + 'exec pause'
    spec = QUERIER + ', volumes: [{name: v, emptyDir: {}}], main.volumeMounts: <mounts>, containers: [{name: web, sh: <web>, volumeMounts: <mounts>}]'
    ip = t.start('a', spec, script, web=web(), mounts=[{'name': 'v', 'mountPath': '/www'}])['status']['podIP']
    for name in names:
        eventually(lambda: has(t.get(f'pods/a/proxy/hosts@{name}'), f'^{ip} '))


@case('dns', 'ExternalName', needs='dns')
def _(t):
    t.start('a', QUERIER)
    for write, name in (t.create, 'a.example.com'), (t.update, 'b.example.com'):
        write('services/web', f'spec: {{type: ExternalName, externalName: {name}}}')
        resolves(t, f'web.{t.ns}.svc.cluster.local CNAME', name)
    resolves(t, 'web', t.update('services/web', 'spec: {type: ClusterIP, ports: [{port: 80}]}')['spec']['clusterIP'])


@case('dns', 'configurable pod DNS')
def _(t):
    lines = t.output('cat /etc/resolv.conf', 'dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.53], searches: [example.com]}').splitlines()
    same(sorted(lines), ['nameserver 192.0.2.53', 'search example.com'])
