"""kubectl's commands."""
import json
import subprocess
import time

from namespace import web, workload
from notation import BOX, BOX2, case, eventually, expect, has, refused, same, table

RC = 'replicationcontrollers/web'


def create(t, path, body):
    t.cleanup.callback(t.discard, path)
    t.kubectl('create -f -', t.object(path, body))


@table('kubectl', {
    'api-versions': ('api-versions', '^v1$'),
    'cluster-info': ('cluster-info', 'Kubernetes control plane.*is running at'),
    'Kubectl version': ('version', r'Client Version: v\d.*Server Version: v\d\.\d+\.[\w.+-]+$'),
})
def _(t, command, output):
    has(t.kubectl(command), output)


@case('kubectl', 'Kubectl describe', 'Kubectl expose', 'Kubectl patch')
def _(t):
    create(t, RC, workload(RC, '', 'main.ports: [{name: server, containerPort: 6379}]'))
    (name, pod), = t.ready(1).items()
    for source, service, port in ('rc web', 'one', 1234), ('service one', 'two', 2345):
        t.kubectl(f'expose {source} --name={service} --port={port} --target-port=6379')
        t.get(f'services/{service}', f'spec.ports: [{{port: {port}, targetPort: 6379}}]')
        t.until(f'endpoints/{service}', 'subsets: [{addresses: 1, ports: [{port: 6379}]}]')
        t.until(f'endpointslices?labelSelector=kubernetes.io/service-name={service}',
                'items: [{endpoints: [{targetRef: {uid: <uid>}}], ports: [{port: 6379}]}]', uid=pod['metadata']['uid'])
    t.until('events?fieldSelector=involvedObject.name=web,reason=SuccessfulCreate', 'items: 1')
    for subject, lines in {
        f'pod {name}': [f'Namespace: +{t.ns}', 'Node: +n', 'app=web', 'Status: +Running', 'By: +ReplicationController/web', BOX, 'State: +Running', 'BestEffort'],
        'rc web': ['Selector: +app=web', '1 current / 1 desired', '1 Running / 0 Waiting / 0 Succeeded / 0 Failed', BOX, 'Events:.*SuccessfulCreate'],
        'service one': ['Type: +ClusterIP', '1234/TCP', f"Endpoints: +{pod['status']['podIP']}:6379", 'Session Affinity: +None'],
        'node n1': ['Conditions:', 'Addresses:', 'Capacity:', r'Kernel Version: +\d', r'OS Image: +\w', r'Runtime Version: +\w', 'Kubelet Version: +v', 'Pods:'],
        f'namespace {t.ns}': ['Labels:', 'Status: +Active'],
    }.items():
        has(t.kubectl(f'describe {subject}'), *lines)
    t.kubectl(f'patch pod {name} -p \'{{"metadata":{{"annotations":{{"a":"b"}}}}}}\'')
    t.get(f'pods/{name}', 'metadata.annotations.a: b')


@case('kubectl', 'create and stop a replication', 'scale a replication')
def _(t):
    create(t, RC, workload(RC, 'replicas: 2', 'main.ports: [{containerPort: 80}]', web()))
    t.ready(2)
    for count in 1, 2:
        t.kubectl(f'scale rc web --replicas={count} --timeout=5m')
        for name in t.ready(count):
            eventually(lambda: same(t.get(f'pods/{name}/proxy/index.html').strip(), name))
    t.kubectl('delete rc web --grace-period=0 --force')
    t.ready(0)


@case('kubectl', 'Kubectl diff')
def _(t):
    path = 'deployments/web'
    create(t, path, workload(path))
    refused(1, rf'^- [ -]*image: {BOX}.*^\+ [ -]*image: {BOX2}', lambda: t.kubectl('diff -f -', t.object(path, workload(path, '', 'main.image: <BOX2>'))))


@case('kubectl', 'Kubectl run pod', 'Kubectl label', 'server-side dry-run', 'Kubectl replace')
def _(t):
    t.cleanup.callback(t.discard, 'pods')
    t.kubectl(f'run a --image={BOX} --restart=Never --labels=app=web')
    t.ready(1, 'spec: {restartPolicy: Never, containers: [{image: <BOX>}]}')
    for change, is_shown in ('colour=blue', True), ('colour-', False):
        t.kubectl(f'label pod a {change}')
        same('blue' in t.kubectl('get pod a -L colour'), is_shown)
    patch = json.dumps({'spec': {'containers': [{'name': 'a', 'image': BOX2}]}})
    has(t.kubectl(f"patch pod a --dry-run=server -o yaml -p '{patch}'"), BOX2)
    pod = expect(json.loads(t.kubectl('get pod a -o json')), 'spec.containers.a.image: <BOX>')
    pod['spec']['containers'][0]['image'] = BOX2
    t.kubectl('replace -f -', pod)
    t.get('pods/a', 'spec.containers.a.image: <BOX2>')
    t.kubectl('delete pod a')
    t.get('pods', 'items: 0')


@table('kubectl', {'--unix-socket': ('--unix-socket=proxy.sock', '--unix-socket {} http://localhost/api'), '--port 0': ('--port=0', 'http://{}/api/')})
def _(t, flag, target):
    proxy = t.cleanup.enter_context(subprocess.Popen(['kubectl', 'proxy', flag], stdout=subprocess.PIPE, text=True))
    t.cleanup.callback(proxy.terminate)
    address = proxy.stdout.readline().split()[-1]
    expect(json.loads(subprocess.check_output(['curl', '-fsSm60', *target.format(address).split()])), 'versions: [v1]')


@case('kubectl', 'Guestbook')
def _(t):
    def url(service):
        return f'http://${service.upper()}_SERVICE_HOST' if 'dns' in t.cluster.without else f'http://{service}'
    tiers = [('primary', 1, '[ -z "$QUERY_STRING" ] || echo $QUERY_STRING >/tmp/entry; cat /tmp/entry'),
             ('replica', 2, f"wget -qO- {url('primary')}/cgi-bin/a"),
             ('frontend', 3, f"to={url('replica')}; [ -z \"$QUERY_STRING\" ] || to={url('primary')}; wget -qO- $to/cgi-bin/a?$QUERY_STRING")]
    for name, replicas, script in tiers:
        create(t, f'services/{name}', f'spec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}')
        install = f"mkdir /www/cgi-bin; printf '#!/bin/sh\\necho Content-Type: text/plain; echo; {script}' >/www/cgi-bin/a; chmod +x /www/cgi-bin/a; {web()}"
        create(t, f'deployments/{name}', workload(f'deployments/{name}', f'replicas: {replicas}', 'main.resources.requests: {cpu: 100m, memory: 100Mi}', install))
        t.ready(replicas, app=name)
    for query in '?hello', '':
        eventually(lambda: same(t.get(f'services/frontend/proxy/cgi-bin/a{query}'), 'hello\n'))
    t.kubectl('delete deployments,services --all --grace-period=0 --force')
    t.until('pods', 'items: 0')


@case('logs', 'filter logs')
def _(t):
    t.start('a', 'restartPolicy: Never', 'seq 3; exec pause')
    t.logs('a', '3')
    time.sleep(2.5)
    for flags, output in {'': '1\n2\n3\n', '--tail=1': '3\n', '--limit-bytes=1': '1', '--since=1s': '', '--since=24h': '1\n2\n3\n'}.items():
        same(t.kubectl(f'logs a {flags}'), output)
    has(t.kubectl('logs a --tail=1 --timestamps'), r'\A\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d) 3\n\Z')
