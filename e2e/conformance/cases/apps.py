"""Deployments, ReplicaSets, ReplicationControllers, DaemonSets and StatefulSets."""
import json

from namespace import NODES, owner, web
from notation import BOX, BOX2, MISSING, case, eventually, expect, same, table, throughout

DEPLOYMENT, DAEMONS, SET = 'deployments/web', 'daemonsets/web', 'statefulsets/web'
OLD, NEW = 'spec.containers.main.image: <BOX>', 'spec.containers.main.image: <BOX2>'
AT_ONCE, REVISION = 'terminationGracePeriodSeconds: 0', 'deployment.kubernetes.io/revision'
PROBED = 'main.readinessProbe: {httpGet: {path: /index.html, port: 80}, periodSeconds: 1, failureThreshold: 1}'
DAEMON = 'securityContext: {}, main.ports: [{containerPort: 9376}]'


def image_of(pod):
    return pod['spec']['containers'][0]['image']


def sizes(t, wanted):
    eventually(lambda: same({image_of(each['spec']['template']): each['spec']['replicas'] for each in t.items('replicasets')}, wanted))


@table('replica_set', {'serve a basic image': 'replicasets/web'})
@table('rc', {'serve a basic image': 'replicationcontrollers/web'})
def _(t, path):
    t.workload(path, '', f'{AT_ONCE}, main.ports: [{{containerPort: 9376}}]', web(9376))
    name, = t.ready(1)
    eventually(lambda: same(t.get(f'pods/{name}/proxy/').strip(), name))


@table('replica_set', {'adopt matching': 'replicasets/web'})
@table('rc', {('adopt matching', 'release no longer'): 'replicationcontrollers/web'})
def _(t, path):
    t.start('a', 'metadata.labels.app: web')
    t.until('pods/a', {'metadata': {'ownerReferences': [{**owner(t.workload(path)), 'controller': True}]}})
    t.update('pods/a', 'metadata.labels.app: other')
    t.until('pods/a', 'metadata.ownerReferences: null')
    t.ready(1)


@case('deployment', 'RecreateDeployment')
def _(t):
    t.workload(DEPLOYMENT, 'strategy.type: Recreate', AT_ONCE)
    t.ready(1)
    watch = t.watch('pods')
    t.set_image(DEPLOYMENT, BOX2)
    assert 'DELETED' in [event['type'] for event in watch.until('type: ADDED')]
    t.ready(1, NEW)


@table('deployment', {'RollingUpdateDeployment': ('', {BOX: 0, BOX2: 1}), 'delete old replica sets': ('revisionHistoryLimit: 0', {BOX2: 1})})
def _(t, spec, left):
    t.workload('replicasets/web', 'selector.matchLabels: {app: web, old: a}', f'{AT_ONCE}, metadata.labels.old: a')
    t.patch('replicasets/web', {'metadata': {'annotations': {REVISION: '3546343826724305832'}}})
    t.ready(1)
    watch = t.watch('pods')
    t.workload(DEPLOYMENT, spec, f'{AT_ONCE}, main.image: <BOX2>')
    t.until(DEPLOYMENT, {'metadata': {'annotations': {REVISION: '3546343826724305833'}}})
    name, = t.ready(1, NEW)
    sizes(t, left)
    same([event['object']['metadata']['name'] for event in watch.until('type: DELETED') if event['type'] == 'ADDED'], [name])


@case('deployment', 'rollover')
def _(t):
    t.workload('replicasets/web', '', AT_ONCE)
    t.ready(1)
    t.workload(DEPLOYMENT, 'minReadySeconds: 10, strategy.rollingUpdate: {maxUnavailable: 0, maxSurge: 1}', f'{AT_ONCE}, main.image: <MISSING>')
    sizes(t, {BOX: 1, MISSING: 1})
    stuck = t.until(DEPLOYMENT, 'status: {replicas: 2, updatedReplicas: 1}')
    watch = t.watch('deployments', expect(stuck, {'metadata': {'annotations': {REVISION: '1'}}}))
    t.set_image(DEPLOYMENT, BOX2)
    sizes(t, {BOX: 0, MISSING: 0, BOX2: 1})
    t.until(DEPLOYMENT, {'metadata': {'annotations': {REVISION: '2'}}, 'status': {'replicas': 1, 'availableReplicas': 1}})
    for event in watch.until('object.status: {observedGeneration: 2, replicas: 1, updatedReplicas: 1}'):
        assert event['object']['status']['replicas'] <= 2 and event['object']['status'].get('availableReplicas'), event['object']['status']


@case('deployment', 'proportional scaling')
def _(t):
    t.workload(DEPLOYMENT, 'replicas: 10, strategy.rollingUpdate: {maxSurge: 3, maxUnavailable: 2}', AT_ONCE)
    t.until(DEPLOYMENT, 'status.availableReplicas: 10')
    t.set_image(DEPLOYMENT, MISSING)
    sizes(t, {BOX: 8, MISSING: 5})
    t.until(DEPLOYMENT, 'status: {replicas: 13, availableReplicas: 8}')
    t.update(DEPLOYMENT, 'spec.replicas: 30')
    sizes(t, {BOX: 20, MISSING: 13})


def daemons(t):
    t.workload(DAEMONS, '', DAEMON)
    pods = t.ready(2)
    same({pod['spec']['nodeName'] for pod in pods.values()}, set(NODES))
    t.until(DAEMONS, 'status: {desiredNumberScheduled: 2, currentNumberScheduled: 2, numberReady: 2}')
    return pods


@table('daemon_set', {'simple daemon': lambda t, pod: t.delete(pod), 'failed daemon pods': lambda t, pod: t.update(f'{pod}/status', 'status.phase: Failed')})
def _(t, end):
    pod = f'pods/{min(daemons(t))}'
    end(t, pod)
    t.gone(pod)
    t.ready(2)


@case('daemon_set', 'complex daemon')
def _(t):
    t.workload(DAEMONS, 'updateStrategy.type: OnDelete', f'nodeSelector.{t.ns}: blue')
    t.until(DAEMONS, 'status: {observedGeneration: 1, desiredNumberScheduled: 0}')
    for colour, count in ('blue', 1), ('green', 0):
        t.patch('nodes/n2', f'metadata.labels.{t.ns}: {colour}')
        t.ready(count, 'spec.nodeName: n2')
    t.patch(DAEMONS, f'spec.template.spec.nodeSelector.{t.ns}: green, spec.updateStrategy.type: RollingUpdate')
    t.ready(1, 'spec.nodeName: n2')


@case('daemon_set', 'strategy is RollingUpdate')
def _(t):
    daemons(t)
    t.set_image(DAEMONS, BOX2)
    t.ready(2, NEW)
    hashes = {each['revision']: each['metadata']['labels']['controller-revision-hash'] for each in t.items('controllerrevisions')}
    same(sorted(hashes), [1, 2])
    t.ready(2, 'metadata.labels.controller-revision-hash: <hash>', hash=hashes[2])
    # The original finds the current revision by its bytes, so the order of keys counts.
    patch = {'spec': {'template': {'$patch': 'replace', **t.get(DAEMONS)['spec']['template']}}}
    same(json.dumps(t.get(f'controllerrevisions/web-{hashes[2]}')['data']), json.dumps(patch, sort_keys=True))


@case('daemon_set', 'rollback')
def _(t):
    before = daemons(t)
    t.set_image(DAEMONS, MISSING)
    eventually(lambda: same(sorted(map(image_of, t.items('pods'))), [BOX, MISSING]))
    t.set_image(DAEMONS, BOX)
    same(len(before.keys() & t.ready(2, OLD).keys()), 1)


@case('controller_revision', 'lifecycle')
def _(t):
    # The second revision has the first one's data, but the name and hash that the controller will want for the third.
    other = t.another()
    other.workload(DAEMONS, '', f'{DAEMON}, terminationGracePeriodSeconds: 1')
    coming = other.until('controllerrevisions', 'items: 1')['items'][0]['metadata']
    other.delete(DAEMONS)
    second = f"controllerrevisions/{coming['name']}"
    daemons(t)
    first, = t.items('controllerrevisions?labelSelector=app=web')
    owners = expect(first['metadata'], {'ownerReferences': [owner(t.get(DAEMONS))]})['ownerReferences']
    path = f"controllerrevisions/{first['metadata']['name']}"
    expect(t.patch(path, 'metadata.labels.state: patched'), 'metadata.labels.state: patched')
    t.create(second, {'metadata': {'labels': coming['labels'], 'ownerReferences': owners}, 'data': first['data'], 'revision': 2})
    t.get('controllerrevisions', 'items: 2')
    t.delete(path)
    t.update(second, 'metadata.labels.state: updated')
    t.patch(DAEMONS, 'spec.template.spec.terminationGracePeriodSeconds: 1, unknown: field')
    t.until('controllerrevisions', 'items: 2')
    t.delete('controllerrevisions?labelSelector=state=updated')
    t.until('controllerrevisions', 'items: [{revision: 3}]')


def stateful(t, replicas, spec=''):
    t.create('services/web', 'spec: {clusterIP: None, selector: {app: web}, ports: [{name: http, port: 80}]}')
    t.workload(SET, f'serviceName: web, replicas: {replicas}, {spec}', PROBED, web())
    t.ready(replicas)
    return t.until(SET, f'status.readyReplicas: {replicas}')['status']['currentRevision']


def set_health(t, is_healthy, *ordinals):
    for n in ordinals:
        t.exec(f'web-{n}', 'touch /www/index.html' if is_healthy else 'rm /www/index.html')
        if not is_healthy:
            t.until(f'pods/web-{n}', "status.conditions.Ready.status: 'False'")


def images(t, *wanted):
    eventually(lambda: same(tuple(map(image_of, t.ready(3).values())), wanted))


def order(watch, event, last):
    return [each['object']['metadata']['name'] for each in watch.until(f'type: {event}, object.metadata.name: {last}') if each['type'] == event]


@case('statefulset', 'predictable order')
def _(t):
    stateful(t, 1)
    for before, after, event, names in (1, 3, 'ADDED', ['web-1', 'web-2']), (3, 0, 'DELETED', ['web-2', 'web-1', 'web-0']):
        set_health(t, False, *range(before))
        t.until(SET, 'status.readyReplicas: null')
        watch = t.watch('pods')
        t.update(SET, f'spec.replicas: {after}')
        throughout(10, lambda: t.get('pods', f'items: {before}'))
        set_health(t, True, *reversed(range(before)))
        same(order(watch, event, names[-1]), names)
        t.ready(after)


@case('statefulset', 'Burst scaling')
def _(t):
    stateful(t, 1, 'podManagementPolicy: Parallel')
    set_health(t, False, 0)
    t.update(SET, 'spec.replicas: 3')
    t.until(SET, 'status: {replicas: 3, readyReplicas: 2}')
    set_health(t, False, 1, 2)
    t.update(SET, 'spec.replicas: 0')
    t.ready(0)


@case('statefulset', 'roll backs')
def _(t):
    first = stateful(t, 3)
    for old, new in (BOX, BOX2), (BOX2, BOX):
        set_health(t, False, 1)
        t.until(SET, 'status.readyReplicas: 2')
        watch = t.watch('pods')
        revision = t.until(SET, {'status': {'observedGeneration': t.set_image(SET, new)['metadata']['generation']}})['status']['updateRevision']
        same((revision == first, set(map(image_of, t.items('pods')))), (new == BOX, {old}))
        set_health(t, True, 1)
        same(order(watch, 'ADDED', 'web-0'), ['web-2', 'web-1', 'web-0'])
        t.ready(3, 'metadata.labels.controller-revision-hash: <revision>, spec.containers.main.image: <new>', revision=revision, new=new)
        t.until(SET, {'status': {'currentRevision': revision}})


@case('statefulset', 'canary updates')
def _(t):
    first = stateful(t, 3, 'updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 3}}')
    t.set_image(SET, BOX2)
    second = t.until(SET, {'status': {'observedGeneration': 2, 'currentRevision': first}})['status']['updateRevision']
    for partition in 3, 2, 1, 0:
        t.update(SET, f'spec.updateStrategy.rollingUpdate.partition: {partition}')
        images(t, *[BOX] * partition, *[BOX2] * (3 - partition))
        if partition == 2:
            t.delete('pods/web-0')
            t.delete('pods/web-2')
            images(t, BOX, BOX, BOX2)
    t.until(SET, {'status': {'currentRevision': second}})


@case('statefulset', 'recreate evicted')
def _(t):
    spec = 'nodeName: n2, main.ports: [{containerPort: 21017, hostPort: 21017}]'
    t.start('obstacle', spec)
    watch = t.watch('pods')
    t.workload(SET, 'serviceName: web', spec)
    watch.until('type: DELETED, object.metadata.name: web-0, object.status.phase: Failed')
    t.delete('pods/obstacle', 'gracePeriodSeconds: 0')
    t.ready(1)
