"""Quotas, limit ranges and disruption budgets."""
import time

from namespace import template, workload
from notation import case, eventually, expect, refused, table, y

HARD = y('''hard: {pods: '5', services: '10', services.nodeports: '1', services.loadbalancers: '1', replicationcontrollers: '10', resourcequotas: '1',
    cpu: '1', memory: 500Mi, ephemeral-storage: 50Gi, configmaps: '2', secrets: '1', persistentvolumeclaims: '10', requests.storage: 10Gi,
    gold.storageclass.storage.k8s.io/persistentvolumeclaims: '10',
    gold.storageclass.storage.k8s.io/requests.storage: 10Gi, count/replicasets.apps: '5', requests.example.com/part: '3' }''')
UNSCHEDULABLE = 'nodeSelector.absent: label, '
SIZED = UNSCHEDULABLE + "main.resources: {requests: {cpu: 500m, memory: 200Mi}, limits: {cpu: '1', memory: 400Mi}}"
BUDGET = 'poddisruptionbudgets/a'


def used(t, amounts, name='a'):
    # With the usual patience, a controller that only recounts every five minutes would pass.
    eventually(lambda: t.get(f'resourcequotas/{name}', {'status': {'used': {key: str(amount) for key, amount in amounts.items()}}}), 60)


@case('resource_quota', 'promptly calculated')
def quota(t):
    t.create('resourcequotas/a', {'spec': HARD})
    unused = {**dict.fromkeys(HARD['hard'], 0), 'resourcequotas': 1, 'configmaps': 1}
    used(t, unused)
    t.get('resourcequotas/a', {'status': HARD})
    return unused


@table('resource_quota', {
    'of a configMap': ('configmaps', '', {'configmaps': 2}, ['']),
    'of a secret': ('secrets', '', {'secrets': 1}, ['']),
    'of a replica set': ('replicasets', workload('replicasets/a', 'replicas: 0'), {'count/replicasets.apps': 1}),
    'of a replication controller': ('replicationcontrollers', workload('replicationcontrollers/a', 'replicas: 0'), {'replicationcontrollers': 1}),
    'of a service': ('services', 'spec: {type: NodePort, ports: [{port: 80}]}', {'services': 2, 'services.nodeports': 1},
                     ['spec: {type: LoadBalancer, ports: [{port: 80}]}']),
    'of a pod': ('pods', template(UNSCHEDULABLE + 'main.resources: {requests: {cpu: 500m, memory: 252Mi, ephemeral-storage: 30Gi}, limits: {example.com/part: 2}}'),
                 {'pods': 1, 'cpu': '500m', 'memory': '252Mi', 'ephemeral-storage': '30Gi', 'requests.example.com/part': 2},
                 [template('main.resources.requests: {cpu: 600m, memory: 100Mi}'), template('main.resources.limits: {cpu: 1m, memory: 1Mi, example.com/part: 2}')]),
})
def _(t, resource, body, amounts, excesses=()):
    unused = quota(t)
    if resource == 'services':
        t.create('services/plain', 'spec.ports: [{port: 80}]')
        unused['services'] = 1
    t.create(f'{resource}/a', body)
    for excess in excesses:
        refused(403, 'exceeded quota', lambda: t.create(f'{resource}/b', excess))
    if resource == 'pods':
        refused(422, 'may not change', lambda: t.patch('pods/a', 'spec.containers: [{name: main, resources: {requests: {cpu: 100m}}}]'))
    used(t, {**unused, **amounts})
    t.delete(f'{resource}/a')
    used(t, unused)


@table('resource_quota', {
    'best effort scope': ({'BestEffort': UNSCHEDULABLE, 'NotBestEffort': SIZED}, {'pods': 1}),
    'terminating scopes': ({'NotTerminating': SIZED, 'Terminating': f'{SIZED}, activeDeadlineSeconds: 3600'},
                           {'pods': 1, 'requests.cpu': '500m', 'requests.memory': '200Mi', 'limits.cpu': 1, 'limits.memory': '400Mi'}),
})
def _(t, pods, amounts):
    def counted_in(chosen):
        for scope in pods:
            used(t, amounts if scope == chosen else dict.fromkeys(amounts, 0), scope.lower())
    for scope in pods:
        t.create(f'resourcequotas/{scope.lower()}', {'spec': {'scopes': [scope], 'hard': amounts}})
    counted_in(None)
    for scope, spec in pods.items():
        t.pod(scope.lower(), spec)
        counted_in(scope)
        t.delete(f'pods/{scope.lower()}')
        counted_in(None)


@case('resource_quota', 'resourcequota status', pace='slow')
def _(t):
    small, large, other = (f"hard: {{cpu: '{n}', memory: {n}Gi}}" for n in (1, 2, 3))
    t.create('resourcequotas/a', f'spec.{small}')
    expect(t.update('resourcequotas/a/status', f'status.{small}, status.used: null'), f'status.{small}, status.used: null')
    t.patch('resourcequotas/a', f'spec.{large}')
    t.until('resourcequotas/a/status', f'status.{large}')
    expect(t.patch('resourcequotas/a/status', f'spec.{other}, status.{other}'), f'spec.{large}, status.{other}')
    # Upstream repairs the status only at its full pass, every five minutes.
    eventually(lambda: t.get('resourcequotas/a', f'status.{large}'), 360)


@case('rc', 'exceeded quota')
def _(t):
    t.create('resourcequotas/a', 'spec.hard.pods: 2')
    used(t, {'pods': 0})
    t.workload('replicationcontrollers/a', 'replicas: 3')
    t.until('replicationcontrollers/a', "status.conditions.ReplicaFailure.status: 'True'")
    t.update('replicationcontrollers/a', 'spec.replicas: 2')
    t.until('replicationcontrollers/a', 'status: {observedGeneration: 2, conditions: null}')


@case('limit_range', 'defaults applied')
def _(t):
    def size(n):
        return {'cpu': f'{n}m', 'memory': f'{n}Mi', 'ephemeral-storage': f'{n}Gi'}

    def limits(least):
        return {'spec': {'limits': [{'type': 'Container', 'min': size(least), 'max': size(500), 'default': size(500), 'defaultRequest': size(100)}]}}

    def admitted(**resources):
        return t.create('pods/a', template({'main': {'resources': resources}}), dry=True)['spec']['containers'][0]['resources']

    t.create('limitranges/a', limits(50))
    expect(admitted(), {'requests': size(100), 'limits': size(500)})
    refused(422, 'less than or equal to cpu limit', lambda: admitted(requests=size(600)))
    expect(admitted(requests={'memory': '150Mi'}, limits={'cpu': '300m'}), 'requests: {cpu: 300m, memory: 150Mi}, limits: {cpu: 300m, memory: 500Mi}')
    refused(403, 'minimum cpu', lambda: admitted(requests=size(10)))
    t.update('limitranges/a', limits(9))
    eventually(lambda: admitted(requests=size(10)))
    refused(403, 'maximum cpu', lambda: admitted(limits=size(600)))
    t.delete('limitranges/a', 'gracePeriodSeconds: 30')
    t.get('limitranges', 'items: 0')
    eventually(lambda: admitted(limits=size(600)))


@case('disruption', 'block an eviction')
def _(t):
    def blocked():
        name = min(t.ready(3))
        t.until(BUDGET, 'status: {currentHealthy: 3, desiredHealthy: 3, disruptionsAllowed: 0}')
        expect(refused(429, 'disruption budget', lambda: t.evict(name)), 'details.causes: [{reason: DisruptionBudget}]')
        return name
    t.create(BUDGET, 'spec: {minAvailable: 3, selector: {matchLabels: {app: web}}}')
    t.workload('replicasets/web', 'replicas: 3')
    name = blocked()
    t.update(BUDGET, 'spec.minAvailable: 2')
    t.until(BUDGET, 'status.disruptionsAllowed: 1')
    t.evict(name)
    t.patch(BUDGET, 'spec: {minAvailable: null, maxUnavailable: 0}', 'merge')
    name = blocked()
    t.delete(BUDGET)
    t.evict(name)
    t.gone(f'pods/{name}')


@case('disruption', 'status updated', 'update/patch')
def _(t):
    t.create(BUDGET, 'spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}')
    for name in 'abc':
        t.pod(name, 'metadata.labels.app: web')
    t.until(BUDGET, 'status.disruptionsAllowed: 2')
    t.update(f'{BUDGET}/status', 'status.disruptedPods.a: <now>', now=time.strftime('%FT%TZ', time.gmtime()))
    t.get(f'{BUDGET}/status', 'status.disruptedPods.a: ~Z')
    t.patch(f'{BUDGET}/status', 'status.disruptedPods: null', 'merge')
    t.get(f'{BUDGET}/status', 'status.disruptedPods: null')
