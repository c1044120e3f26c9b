"""The entries that try a resource's verbs, `status` and `scale`."""
import subprocess

from client import root
from namespace import b64, template, workload
from notation import BOX2, case, expect, merge, refused, same, table, y


def condition(reason):
    return y("status.conditions: [{type: Tested, status: 'True', reason: <r>, message: set, lastTransitionTime: '2026-01-01T00:00:00Z'}]", r=reason)


def appended(kind):
    """A change that adds a condition, without a time, to those that an object has."""
    added = {'type': kind, 'status': 'True', 'reason': 'Test', 'message': 'set', 'lastTransitionTime': None}
    return lambda old: {'status': {'conditions': old['status'].get('conditions', []) + [added]}}


CONDITIONS = condition('Patched'), condition('Updated')
UNTIMED = [y(f"status.conditions: [{{type: {kind}, status: 'True'}}]") for kind in ('Patched', 'Updated')]
ANNOTATED = y('metadata.annotations.status: patched')
ADDRESSES = 'status.loadBalancer.ingress: [{ip: 203.0.113.1}]', 'status.loadBalancer.ingress: [{ip: 203.0.113.2}]'
MATCH = '''spec.matchConstraints: {namespaceSelector: {matchLabels: {case: <ns>}},
    resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}'''
DEVICES = 'devices.requests: [{name: one, exactly: {deviceClassName: dra.example.com}}]'
SERIES = "series: {count: 100, lastObservedTime: '2017-09-19T13:49:11.000000Z'}"
# file, entries, resource, body, a change of it, and two changes of its status
RESOURCES = [
    ('flowcontrol', 'FlowSchema API', 'flowschemas', '''spec: {matchingPrecedence: 10000, priorityLevelConfiguration: {name: global-default},
        distinguisherMethod: {type: ByUser}, rules: [{subjects: [{kind: User, user: {name: nobody}}], nonResourceRules: [{verbs: ['*'], nonResourceURLs: ['*']}]}]}''',
     'spec.matchingPrecedence: 9999', UNTIMED),
    ('flowcontrol', 'PriorityLevelConfiguration API', 'prioritylevelconfigurations',
     'spec: {type: Limited, limited: {nominalConcurrencyShares: 2, limitResponse: {type: Reject}}}', 'spec.limited.nominalConcurrencyShares: 4', UNTIMED),
    ('mutatingadmissionpolicy', 'Policy API', 'mutatingadmissionpolicies', MATCH + ''', spec.reinvocationPolicy: Never,
        spec.mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{spec: Object.spec{replicas: 2}}'}}]''', 'spec.reinvocationPolicy: IfNeeded'),
    ('mutatingadmissionpolicy', 'Binding API', 'mutatingadmissionpolicybindings', 'spec.policyName: absent', 'spec.policyName: other'),
    ('validatingadmissionpolicy', 'Policy API', 'validatingadmissionpolicies', MATCH + ', spec.validations: [{expression: object.spec.replicas <= 100}]',
     'spec.failurePolicy: Ignore', CONDITIONS),
    ('validatingadmissionpolicy', 'Binding API', 'validatingadmissionpolicybindings', 'spec: {policyName: absent, validationActions: [Deny]}',
     'spec.validationActions: [Warn]'),
    ('cronjob', 'API operations', 'cronjobs', y("spec: {schedule: '* */1 * * ?', concurrencyPolicy: Forbid, failedJobsHistoryLimit: 0, jobTemplate: {spec: {template: <pod>}}}",
                                                pod=template('restartPolicy: OnFailure', 'true')),
     'spec.suspend: true', ({**ANNOTATED, **y("status.lastScheduleTime: '2026-01-01T00:00:00Z'")}, "status.lastScheduleTime: '2026-01-02T00:00:00Z'")),
    ('job', 'manage the lifecycle', 'jobs', y('spec: {suspend: true, parallelism: 2, template: <pod>}', pod=template('restartPolicy: Never')), 'spec.parallelism: 3'),
    ('service_accounts', ('lifecycle', 'update a ServiceAccount'), 'serviceaccounts', 'automountServiceAccountToken: false', 'automountServiceAccountToken: true'),
    ('endpointslice', 'API operations', 'endpointslices', 'addressType: IPv4, endpoints: [{addresses: [192.0.2.4, 192.0.2.8]}], ports: [{name: http, port: 80}]',
     'ports: [{name: http, port: 81}]'),
    ('endpoints', 'lifecycle', 'endpoints', 'subsets: [{addresses: [{ip: 10.0.0.24}], ports: [{name: http, port: 80}]}]',
     'subsets: [{addresses: [{ip: 10.0.0.25}], ports: [{name: other, port: 8080}]}]'),
    ('ingress', 'API operations', 'ingresses', '''spec: {ingressClassName: other, defaultBackend: {service: {name: a, port: {number: 8080}}},
        rules: [{host: a.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: b, port: {number: 8080}}}}]}}]}''', '', ADDRESSES),
    ('ingressclass', 'API operations', 'ingressclasses', 'spec.controller: example.com/controller'),
    ('service', ('status lifecycle', 'delete a collection'), 'services', 'spec: {type: LoadBalancer, loadBalancerClass: example.com/other, ports: [{name: a, port: 80}]}',
     '', (ADDRESSES[0], CONDITIONS[1])),
    ('configmap', ('lifecycle', 'update ConfigMap'), 'configmaps', 'data.a: one', 'data.a: two'),
    ('secrets', 'patch a secret', 'secrets', 'type: Opaque, data.a: b25l', 'data.a: dHdv'),
    ('lease', 'lease API', 'leases', "spec: {holderIdentity: a, leaseDurationSeconds: 30, acquireTime: '0001-01-01T00:00:02.000000Z', leaseTransitions: 0}",
     "spec: {holderIdentity: b, renewTime: '0001-01-01T00:00:50.000000Z', leaseTransitions: 1}"),
    ('podtemplates', ('delete a collection', 'replace', 'lifecycle'), 'podtemplates', {'template': template('metadata.labels.a: b')}, 'template.spec.hostname: b'),
    ('runtimeclass', 'API operations', 'runtimeclasses', 'handler: other'),
    ('dra', 'DeviceClass', 'deviceclasses', "spec.selectors: [{cel: {expression: 'false'}}]", 'spec.selectors: [{cel: {expression: 1 == 0}}]'),
    ('dra', 'ResourceClaim', 'resourceclaims', f'spec.{DEVICES}', '', ['status.allocation: {}'] * 2),
    ('dra', 'ResourceClaimTemplate', 'resourceclaimtemplates', f'spec.spec.{DEVICES}'),
    ('dra', 'ResourceSlice', 'resourceslices', 'spec: {driver: dra.example.com, nodeName: absent, pool: {name: a, generation: 1, resourceSliceCount: 1}}',
     'spec.devices: [{name: one}]'),
    ('csi_inline', 'CSIDriver', 'csidrivers', 'spec.volumeLifecycleModes: [Persistent, Ephemeral]'),
    ('csi_inline', 'CSIVolumeSource', 'pods', template(
        'automountServiceAccountToken: false, volumes: [{name: v, csi: {driver: absent.example.com}}], main.volumeMounts: [{name: v, mountPath: /v}]')),
    ('csi_node', 'lifecycle', 'csinodes', 'spec: {}'),
    ('csistoragecapacity', 'API operations', 'csistoragecapacities', 'storageClassName: absent, capacity: 1Gi', 'capacity: 2Gi'),
    ('storageclass', 'lifecycle', 'storageclasses', 'provisioner: absent'),
    ('volume_attachment', ('lifecycle', 'status'), 'volumeattachments', 'spec: {attacher: absent.example.com, nodeName: n1, source: {persistentVolumeName: absent}}',
     '', ('status.attached: true', 'status.attached: false')),
    ('volumeattributesclass', 'lifecycle', 'volumeattributesclasses', 'driverName: absent, parameters.a: b'),
]


def discovered(t, resource, *subresources):
    version, plural, *_ = t.kinds[resource]
    if version != 'v1':
        group = version.split('/')[0]
        for found in t.get(f'/apis/{group}'), next(each for each in t.get('/apis')['groups'] if each['name'] == group):
            assert version in [each['groupVersion'] for each in found['versions']], found
    t.get(root(version), {'resources': {plural + part: {} for part in ('', *subresources)}})


def change_status(t, path, changes):
    resource, name = path.split('/')
    discovered(t, resource, '/status')
    watch = t.watch(f'{resource}?fieldSelector=metadata.name={name}')
    expect(t.patch(f'{path}/status', changes[0], 'merge'), changes[0])
    watch.until({'object': y(changes[0])})
    expect(t.update(f'{path}/status', changes[1]), changes[1])
    t.get(f'{path}/status', 'metadata.uid: <uid>', uid=t.get(path)['metadata']['uid'])


def verbs(t, resource, body, change='', status=(), name='{ns}-{n}'):
    """Discovery and every verb on three objects, while a fourth is outside the selector."""
    discovered(t, resource)
    body, change, chosen = y(body, ns=t.ns), y(change), f'{resource}?labelSelector=chosen={t.ns}'
    first, second, _, outside = paths = [f'{resource}/{name.format(ns=t.ns, n=n)}' for n in range(1, 5)]
    watch = t.watch(t.url(chosen, everywhere=True))
    created = [t.create(path, merge(body, {'metadata': {'labels': {'chosen': 'not' if path == outside else t.ns}}})) for path in paths]
    uid, version = (created[0]['metadata'][key] for key in ('uid', 'resourceVersion'))
    refused(409, 'already exists', lambda: t.create(first, body))
    t.get(first, merge(body, {'metadata': {'uid': uid}}))
    watch.next('type: ADDED, object.metadata.uid: <uid>', uid=uid)
    for path in chosen, t.url(chosen, everywhere=True):
        t.get(path, 'items: 3')
    for kind in 'merge', 'strategic', 'json', 'apply':
        wanted = merge(change if kind != 'apply' else {}, {'metadata': {'labels': {kind: 'done'}}})
        patch = {'json': [{'op': 'add', 'path': '/metadata/labels/json', 'value': 'done'}], 'apply': t.object(first, wanted)}.get(kind, wanted)
        assert int(expect(t.patch(f'{first}?fieldManager={kind}', patch, kind), wanted)['metadata']['resourceVersion']) > int(version)
        watch.until({'type': 'MODIFIED', 'object': wanted})
    wanted = merge(change, y('metadata.annotations.updated: done'))
    t.update(second, wanted)
    t.get(second, wanted)
    if status:
        change_status(t, first, status)
    t.delete(first)
    watch.until('type: DELETED, object.metadata.uid: <uid>', uid=uid)
    refused(404, 'not found', lambda: t.get(first))
    t.get(chosen, 'items: 2')
    t.delete(chosen)
    t.until(chosen, 'items: 0')
    t.get(outside, 'metadata.deletionTimestamp: null')


for file, entries, *row in RESOURCES:
    table(file, {entries: tuple(row)})(verbs)
table('node_lifecycle', {'lifecycle': ('nodes', "spec.unschedulable: true, status: {phase: Running, conditions: [{type: Ready, status: 'True'}]}")}, pace='serial')(verbs)
table('custom_resource_definition', {'discovery documents': 'customresourcedefinitions'})(discovered)


@case('webhook', 'discovery documents')
def _(t):
    for phase in 'mutating', 'validating':
        discovered(t, f'{phase}webhookconfigurations')


@case('resource_quota', 'update and delete', 'manage the lifecycle')
def _(t):
    path, larger = f'resourcequotas/{t.ns}-4', "spec.hard: {cpu: '2', memory: 1Gi}"
    verbs(t, 'resourcequotas', "spec.hard: {cpu: '1', memory: 500Mi}", larger)
    t.request('PUT', path, t.object(path, larger))
    t.get(path, larger)


@table('disruption', {('list and delete', 'create a PodDisruptionBudget'): (
    'poddisruptionbudgets', 'spec: {minAvailable: 1%, selector: {matchLabels: {a: b}}}', 'spec.minAvailable: 2%')})
@table('limit_range', {'by collection': (
    'limitranges', 'spec.limits: [{type: Container, min: {cpu: 50m}, max: {cpu: 500m}}]', 'spec.limits: [{type: Container, min: {cpu: 9m}}]')})
def _(t, resource, body, change):
    verbs(t, resource, body, change)
    other, chosen = t.another(), f'{resource}?labelSelector=chosen={t.ns}'
    for each in t, other:
        each.create(f'{resource}/a', f'{body}, metadata.labels.chosen: {t.ns}')
    t.get(t.url(chosen, everywhere=True), 'items: 2')
    t.get(chosen, 'items: 1')
    t.delete(chosen)
    t.get(t.url(chosen, everywhere=True), {'items': [{'metadata': {'namespace': other.ns}}]})


def add_series(t, path):
    """An update without a version changes the series, and nothing else."""
    unversioned = y('metadata: {resourceVersion: null, managedFields: null}')
    wanted = merge(t.get(path), {**unversioned, **y(SERIES)})
    t.request('PUT', path, wanted)
    same(merge(t.get(path), unversioned), wanted)


@case('core_events', 'delete a collection', 'lifecycle')
def _(t):
    verbs(t, 'events', 'message: one, reason: Test, type: Normal, count: 1, involvedObject.namespace: <ns>', f'message: two, {SERIES}')
    add_series(t, f'events/{t.ns}-4')


@case('events', 'delete a collection', 'fetched, patched')
def _(t):
    verbs(t, 'events.events.k8s.io', '''regarding.namespace: <ns>, eventTime: '2017-09-19T13:49:16.000000Z', note: one, action: Do, reason: Test,
        type: Normal, reportingController: tester, reportingInstance: here''', SERIES)
    add_series(t, f'events.events.k8s.io/{t.ns}-4')
    for query in 'events?fieldSelector=source', 'events.events.k8s.io?fieldSelector=reportingController':
        t.get(f'{query}=tester', 'items: 1')
        t.get(f'{query}=other', 'items: 0')


@case('persistent_volumes', 'lifecycle', 'pv/pvc status')
def _(t):
    common = 'spec.accessModes: [ReadWriteOnce], spec.storageClassName: <ns>, '
    verbs(t, 'persistentvolumes', common + 'spec.capacity.storage: 2Gi, spec.csi: {driver: absent, volumeHandle: a}', '',
          ('status: {reason: One, message: patched}', 'status: {reason: Two, message: updated}'))
    verbs(t, 'persistentvolumeclaims', common + 'spec.resources.requests.storage: 2Gi', '', CONDITIONS)
    t.until(f'persistentvolumeclaims/{t.ns}-4', 'status.phase: ~Pending|Bound')


@case('certificates', 'CSR API')
def _(t):
    request = subprocess.run('openssl req -new -newkey rsa:2048 -nodes -keyout /dev/null -subj /CN=example.com'.split(), check=True, capture_output=True, text=True)
    verbs(t, 'certificatesigningrequests', y('''spec: {request: <request>, signerName: example.com/signer, expirationSeconds: 3600,
        usages: [digital signature, key encipherment, server auth]}''', request=b64(request.stdout)))
    path = f'certificatesigningrequests/{t.ns}-4'
    discovered(t, 'certificatesigningrequests', '/approval')
    patch = merge(condition('Patched'), y('metadata.annotations.approval: patched'))
    expect(t.patch(f'{path}/approval', patch, 'merge'), patch)
    t.update(f'{path}/approval', appended('Approved'))
    t.get(f'{path}/approval', 'status.conditions: [{type: Tested}, {type: Approved}]')
    issued = {**ANNOTATED, 'status': {'certificate': b64(t.get('configmaps/kube-root-ca.crt')['data']['ca.crt'])}}
    change_status(t, path, (issued, "status.conditions: [{type: Other, status: 'True'}, {type: Approved, status: 'True'}]"))
    expect(t.update(f'{path}/status', appended('Last')), 'status.conditions: [{type: Other}, {type: Approved}, {type: Last}]')
    by_signer = 'certificatesigningrequests?fieldSelector=spec.signerName=example.com/'
    for signer, left in ('other', 1), ('signer', 0):
        t.delete(by_signer + signer)
        t.get(by_signer + 'signer', f'items: {left}')


@case('preemption', 'PriorityClass endpoints')
def _(t):
    verbs(t, 'priorityclasses', 'value: 1', 'description: changed')
    for change in t.patch, t.update:
        refused(422, '[vV]alue', lambda: change(f'priorityclasses/{t.ns}-4', 'value: 10'))


@case('service_cidrs', 'IPAddress API operations')
def _(t):
    for name in '255.255.255.25{n}', 'fe80::{n}':
        verbs(t, 'ipaddresses', 'spec.parentRef: {group: example, resource: things, namespace: a, name: b}', name=name)


@case('service_cidrs', 'ServiceCIDR API')
def _(t):
    discovered(t, 'servicecidrs', '/status')
    watch = t.watch('servicecidrs', t.get('servicecidrs', 'items.kubernetes.spec.cidrs: 1'))
    t.patch('servicecidrs/kubernetes', 'metadata.annotations.patched: <ns>', 'merge')
    t.update('servicecidrs/kubernetes', 'metadata.annotations.updated: <ns>')
    watch.until('object.metadata.annotations: {patched: <ns>, updated: <ns>}', ns=t.ns)
    t.get('servicecidrs/kubernetes/status', "status.conditions.Ready.status: 'True'")


@case('namespace', 'apply a finalizer', 'apply an update', 'namespace status', 'patch a Namespace')
def _(t):
    path = f'namespaces/{t.ns}'
    t.patch(path, 'metadata.labels.a: patched')
    t.update(path, 'metadata.labels.b: updated')
    t.get(f'{path}/status', 'metadata.labels: {a: patched, b: updated}, status.phase: Active')
    change_status(t, path, (merge(UNTIMED[0], ANNOTATED), UNTIMED[1]))
    expect(t.update(f'{path}/status', appended('Last')), 'status.conditions: [{type: Updated}, {type: Last, message: set}]')
    for finalizers in ['kubernetes', 'example.com/anotherOne'], ['kubernetes']:
        t.request('PUT', f'{path}/finalize', merge(t.get(path), {'spec': {'finalizers': finalizers}}))
        same(t.get(path)['spec']['finalizers'], finalizers)


@case('custom_resource_definition', 'status sub-resource')
def _(t):
    path = t.define()
    added = [{'op': 'add', 'path': '/status/conditions', 'value': [{'message': 'patched'}]}]
    same(t.get(f'{path}/status')['spec'], t.get(path)['spec'])
    expect(t.patch(f'{path}/status', added, 'json'), 'status.conditions: [{message: patched, lastTransitionTime: null}]')
    updated = t.update(f'{path}/status', lambda old: {'status': {'conditions': old['status']['conditions'] + [{'message': 'updated'}]}})
    assert {'patched', 'updated'} <= {each.get('message') for each in updated['status']['conditions']}, updated


@case('job', 'job status')
def _(t):
    t.workload('jobs/web', 'parallelism: 2, completions: 4', 'restartPolicy: Never')
    t.ready(2)
    change_status(t, 'jobs/web', (merge(CONDITIONS[0], ANNOTATED), CONDITIONS[1]))


@table('deployment', {('scale subresource', 'lifecycle', 'Status endpoints'): 'deployments'})
@table('replica_set', {('scale subresource', 'Replace and Patch', 'list and delete', 'Status endpoints'): 'replicasets'})
@table('rc', {('ReplicationController scale', 'lifecycle'): 'replicationcontrollers'})
@table('statefulset', {('scale subresource', 'list, patch and delete', 'Status endpoints'): 'statefulsets'})
@table('daemon_set', {('list and delete', 'daemon set status'): 'daemonsets'})
def running_workload(t, resource):
    path, chosen, watch = f'{resource}/web', f'{resource}?labelSelector=chosen={t.ns}', t.watch(resource)
    body = merge(workload(path, '', 'terminationGracePeriodSeconds: 1'), {'metadata': {'name': 'web', 'labels': {'chosen': t.ns}}})
    if resource == 'replicationcontrollers':
        body = merge(body, y('spec.selector: null, spec.template.metadata.name: web'))
    t.cleanup.callback(t.discard, 'pods')
    t.create(path, body)
    ready, count = ('numberReady', 2) if resource == 'daemonsets' else ('readyReplicas', 1)
    watch.until(f'object.status.{ready}: {count}')
    change_status(t, path, UNTIMED)
    if resource != 'daemonsets':
        expect(t.patch(f'{path}/status', 'status: {readyReplicas: 0, availableReplicas: 0}'), 'status.readyReplicas: null')
        t.until(path, 'status.readyReplicas: 1')
        t.get(f'{path}/scale', 'spec.replicas: 1, status.replicas: 1')
        t.update(f'{path}/scale', "spec.replicas: 2, metadata.resourceVersion: ''")
        t.until(path, 'spec.replicas: 2, status.readyReplicas: 2')
        t.patch(f'{path}/scale', 'metadata.creationTimestamp: null, spec.replicas: 1, status.replicas: 0')
        t.until(path, 'spec.replicas: 1, status.replicas: 1')
    # This body has no `kind`, `apiVersion` or `resourceVersion`.
    t.request('PUT', path, merge(body, y('metadata.labels.updated: done')))
    generation = t.set_image(path, BOX2)['metadata']['generation']
    watch.until(f'object.status.observedGeneration: {generation}, object.status.{ready}: {count}')
    if resource == 'deployments':
        t.until(path, 'status: {replicas: 1, updatedReplicas: 1, readyReplicas: 1, unavailableReplicas: null}')
    t.get(t.url(chosen, everywhere=True), 'items: [{metadata: {labels: {updated: done}}, spec: {template: {spec: {containers: [{image: <BOX2>}]}}}}]')
    if resource == 'replicasets':
        expect(t.patch(path, 'spec.template.spec.containers: [{name: new, image: <BOX>}]'), 'spec.template.spec.containers: [{name: new}, {name: main}]')
    t.delete(chosen, 'gracePeriodSeconds: 1')
    watch.until('type: DELETED')
    t.get(chosen, 'items: 0')
