"""Garbage collection, and the deletion of namespaces."""
from namespace import owner
from notation import case, expect, table, throughout, y

RC, AT_ONCE = 'replicationcontrollers/a.web', 'terminationGracePeriodSeconds: 0'
ORPHAN = y('metadata: {ownerReferences: null, deletionTimestamp: null}')


def started(t, path, replicas):
    t.enforce('baseline')
    t.workload(path, f'replicas: {replicas}', AT_ONCE)
    t.until(path, f'status.replicas: {replicas}')


def delete(t, path, policy):
    return t.delete(path, {'propagationPolicy': policy, 'preconditions': {'uid': t.get(path)['metadata']['uid']}})


@table('garbage_collector', {'delete RS created': 'deployments/a.web', 'delete pods created': RC})
def _(t, path):
    started(t, path, 2)
    delete(t, path, 'Background')
    for resource in path.split('/')[0], 'replicasets', 'pods':
        t.until(resource, 'items: 0')


@table('garbage_collector', {'orphan RS': ('deployments/web', 2, 'replicasets', 1), 'orphan pods': (RC, 10, 'pods', 10)})
def _(t, path, replicas, dependents, count):
    t.cleanup.callback(t.discard, dependents)
    started(t, path, replicas)
    delete(t, path, 'Orphan')
    t.gone(path)
    throughout(30, lambda: t.get(dependents, {'items': [ORPHAN] * count}))
    t.get('pods', f'items: {replicas}')


@table('garbage_collector', {'keep the rc around': 0, 'both valid owner': 5})
def _(t, shared):
    started(t, RC, 10)
    second = owner(t.workload('replicationcontrollers/other', 'replicas: 0'))
    for name in t.names('pods')[:shared]:
        t.patch(f'pods/{name}', {'metadata': {'ownerReferences': [second]}})
    expect(delete(t, RC, 'Foreground'), 'metadata.finalizers: [foregroundDeletion]')
    t.gone(RC)
    t.get('pods', {'items': [{'metadata': {'ownerReferences': [second], 'deletionTimestamp': None}}] * shared})


@case('garbage_collector', 'dependency circle')
def _(t):
    for name, pod in zip('bca', [t.pod(name, AT_ONCE) for name in 'abc']):
        t.patch(f'pods/{name}', {'metadata': {'ownerReferences': [{**owner(pod), 'controller': True, 'blockOwnerDeletion': True}]}})
    t.delete('pods/a', 'propagationPolicy: Foreground')
    t.until('pods', 'items: 0')


@case('namespace', 'all pods are removed', 'all services are removed')
def _(t):
    t.start('a')
    t.create('services/a', 'spec: {selector: {a: b}, ports: [{port: 80}]}')
    t.delete(f'namespaces/{t.ns}')
    t.gone(f'namespaces/{t.ns}')
    t.create(f'namespaces/{t.ns}')
    for resource in 'pods', 'services':
        t.get(resource, 'items: 0')


@case('namespace', 'delete pod first')
def _(t):
    t.start('a', 'metadata.finalizers: [example.com/hold]')
    t.create('configmaps/a')
    t.delete(f'namespaces/{t.ns}')
    t.until(f'namespaces/{t.ns}', 'status: {phase: Terminating, conditions: {NamespaceDeletionContentFailure: {}}}')
    t.until('pods/a', 'metadata.deletionTimestamp: ~Z')
    throughout(5, lambda: t.get('configmaps/a'))
    t.update('pods/a', 'metadata.finalizers: []')
    t.gone(f'namespaces/{t.ns}')
