"""Placement, preemption and taints."""
from namespace import NODES, READY, template
from notation import case, expect, same, table, throughout, y

ON = '''affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms:
    [{matchFields: [{key: metadata.name, operator: In, values: [<node>]}]}]'''
ALIVE = 'metadata.deletionTimestamp: null'


def unschedulable(t, spec, why, **values):
    t.pod('extra', spec, **values)
    t.until('pods/extra', 'spec.nodeName: null, status.conditions.PodScheduled: {reason: Unschedulable, message: <why>}', why=f'~{why}')
    t.until('events?fieldSelector=involvedObject.name=extra,reason=FailedScheduling&limit=1', 'items: [{type: Warning, metadata: {name: ~^extra}}]')


@case('predicates', 'if not matching', 'if matching')
def _(t):
    unschedulable(t, 'nodeSelector.absent: label', 'selector')
    for node in NODES:
        label = {f'kubernetes.io/{t.ns}': node}
        t.patch(f'nodes/{node}', {'metadata': {'labels': label}})
        expect(t.start(node, {'nodeSelector': label}), f'spec.nodeName: {node}')


@case('predicates', '0.0.0.0 hostIP')
def _(t):
    spec = ON + ', main.ports: [{containerPort: 8080, hostPort: 54322, hostIP: <ip>}]'
    t.start('a', spec, node='n2', ip='')
    unschedulable(t, spec, 'free ports', node='n2', ip=NODES['n2'])


@case('predicates', 'resource limits', pace='serial')
def _(t):
    for node in NODES:
        cpu = t.get(f'nodes/{node}')['status']['allocatable']['cpu']
        millis = int(cpu[:-1]) if cpu.endswith('m') else int(cpu) * 1000
        t.start(node, f'{ON}, main.resources.limits.cpu: {millis * 7 // 10}m', node=node)
    unschedulable(t, f'main.resources.limits.cpu: {millis // 2}m', 'Insufficient cpu')


def scarce(t, capacity):
    """Gives the nodes a resource of this case's own. Returns a function for the spec of a pod that takes some."""
    resource = f'example.com/{t.ns}'
    t.enforce('baseline')
    for value in range(1, 5):
        t.create(f'priorityclasses/{t.ns}-{value}', f'value: {value}')
    for node in NODES:
        t.patch(f'nodes/{node}/status', {'status': {'capacity': {resource: capacity}}})
    for node in NODES:
        t.until(f'nodes/{node}', {'status': {'allocatable': {resource: capacity}}})
    return lambda priority, amount, node='n2', more='': y(
        f'{ON}, terminationGracePeriodSeconds: 1, priorityClassName: <name>, main.resources: {{requests: <limits>, limits: <limits>}}, {more}',
        node=node, name=priority if isinstance(priority, str) else f'{t.ns}-{priority}', limits={resource: amount})


@table('preemption', {'basic preemption': 3, 'by critical pod': ('system-cluster-critical', 'kube-system')})
def _(t, priority, ns=None):
    taking = scarce(t, '5')
    for name, value, node in ('low', 1, 'n2'), ('a', 2, 'n2'), ('b', 2, 'n1'), ('c', 2, 'n1'):
        t.start(name, taking(value, 2, node))
    # Either node would do, so the scheduler must find the one with the least important victim.
    client = t.within(ns or t.ns)
    client.create(f'pods/{t.ns}', template(taking(priority, 2, more='affinity: null')))
    expect(client.until(f'pods/{t.ns}', READY), 'spec.nodeName: n2')
    t.gone('pods/low')
    for name in 'abc':
        t.get(f'pods/{name}', ALIVE)


@case('preemption', 'disruption condition')
def _(t):
    taking = scarce(t, '1')
    t.start('low', taking(1, 1, more='metadata.finalizers: [example.com/hold]'))
    t.pod('high', taking(3, 1))
    expect(t.until('pods/low', 'metadata.deletionTimestamp: ~Z'), "status.conditions.DisruptionTarget: {status: 'True', reason: PreemptionByScheduler}")
    t.update('pods/low', 'metadata.finalizers: []')
    t.until('pods/high', READY)


@case('preemption', 'running path')
def _(t):
    taking, watch = scarce(t, '1k'), t.watch('pods')
    for priority, amount in (1, 200), (2, 300), (3, 450):
        t.workload(f'replicasets/p{priority}', '', taking(priority, amount))
        t.ready(1, app=f'p{priority}')
    t.start('high', taking(4, 500, more='metadata.labels.app: high'))
    t.until('pods?fieldSelector=status.phase=Pending', 'items: 2')
    throughout(5, lambda: t.get('pods/high', ALIVE))
    t.patch('pods/high', 'metadata.labels.last: event')
    created = [event['object']['metadata']['labels']['app'] for event in watch.until('object.metadata.labels.last: event') if event['type'] == 'ADDED']
    same(sorted(created), ['high', 'p1', 'p1', 'p2', 'p2', 'p3'])


@case('taints', 'minTolerationSeconds', 'cancels eviction', pace='serial')
def _(t):
    for name, seconds in ('a', 5), ('b', 25), ('c', 50):
        t.start(name, ON + ', metadata.deletionGracePeriodSeconds: 1, tolerations: [{key: test, value: a, effect: NoExecute, tolerationSeconds: <seconds>}]',
                node='n2', seconds=seconds)
    t.cleanup.callback(t.patch, 'nodes/n2', 'spec.taints: null')
    t.patch('nodes/n2', 'spec.taints: [{key: test, value: a, effect: NoExecute}]')
    for evicted, staying in 'ab', 'bc':
        t.gone(f'pods/{evicted}')
        t.get(f'pods/{staying}', ALIVE)
    t.patch('nodes/n2', 'spec.taints: null')
    throughout(35, lambda: t.get('pods/c', ALIVE))
