"""Discovery, aggregation, lists and watches."""
from client import UNSET, Kind, root
from namespace import HTTPS_PROBE, NODES, template
from notation import case, eventually, expect, has, refused, same, throughout

from cases.verbs import appended

BUILT_IN = dict(each.split('=') for each in '''v1=namespaces admissionregistration.k8s.io/v1=validatingwebhookconfigurations
    apiextensions.k8s.io/v1=customresourcedefinitions apiregistration.k8s.io/v1=apiservices apps/v1=deployments authentication.k8s.io/v1=tokenreviews
    authorization.k8s.io/v1=selfsubjectaccessreviews autoscaling/v1=horizontalpodautoscalers autoscaling/v2=horizontalpodautoscalers batch/v1=jobs
    certificates.k8s.io/v1=certificatesigningrequests coordination.k8s.io/v1=leases discovery.k8s.io/v1=endpointslices events.k8s.io/v1=events
    networking.k8s.io/v1=ingresses node.k8s.io/v1=runtimeclasses policy/v1=poddisruptionbudgets scheduling.k8s.io/v1=priorityclasses
    storage.k8s.io/v1=csinodes'''.split())
CHOSEN = 'metadata.labels.app: a'


def aggregated(t, wanted):
    accept = {'Accept': 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList'}
    found = {(f"{group['metadata'].get('name', '')}/{version['version']}".lstrip('/'), each['resource']) for path in ('/api', '/apis')
             for group in t.request('GET', path, None, accept)['items'] for version in group['versions'] for each in version.get('resources', [])}
    same(set(wanted.items()) - found, set())


@case('aggregated_discovery', 'discovery interface', 'interface for CRDs', 'Accept headers', 'request for CRDs')
def _(t):
    t.define(kind='thing')
    wanted = {**BUILT_IN, f'{t.ns}.example.com/v1': 'things'}
    eventually(lambda: aggregated(t, wanted))
    has(t.kubectl('api-resources'), *(rf'^{resource} [^\n]* {version} ' for version, resource in wanted.items() if version != 'autoscaling/v1'))


@case('discovery', 'locate the groupVersion', 'PreferredVersion')
def _(t):
    for version, resource in BUILT_IN.items():
        t.get(root(version), {'groupVersion': version, 'resources': {resource: {}}})
    for name in (each['name'] for each in t.get('/apis/', 'groups.apps: {}')['groups'] if not each['name'].endswith('example.com')):
        group = t.get(f'/apis/{name}/')
        assert group['preferredVersion'] in group['versions'], group


@case('server_version', 'server version')
def _(t):
    t.get('/version', r"major: '~^\d+$', minor: '~^\d+\+?$'")


@case('table_conversion', '406')
def _(t):
    review = t.object('selfsubjectaccessreviews', 'spec.nonResourceAttributes: {path: /, verb: get}')
    refused(406, '', lambda: t.request('POST', 'selfsubjectaccessreviews', review, {'Accept': 'application/json;as=Table;v=v1;g=meta.k8s.io'}))


@case('conformance', 'two untainted nodes')
def _(t):
    for name in NODES:
        t.get(f'nodes/{name}', "spec: {taints: null, unschedulable: null}, status.conditions.Ready.status: 'True'")


@case('aggregator', 'Sample API Server', pace='serial')
def _(t):
    group = f'{t.ns}.example.com'
    path, t.kinds['widgets'] = f'apiservices/v1alpha1.{group}', Kind(f'{group}/v1alpha1', 'widgets', 'Widget', True)
    account, system = 'subjects: [{kind: ServiceAccount, name: default, namespace: <own>}]', t.within('kube-system')
    system.create(f'rolebindings/{t.ns}', f'{account}, roleRef: {{kind: Role, name: extension-apiserver-authentication-reader}}', own=t.ns)
    t.create(f'clusterrolebindings/a:{t.ns}', f"{account}, roleRef: {{kind: ClusterRole, name: 'system:auth-delegator'}}", own=t.ns)
    t.agent('api', 'tls:443', HTTPS_PROBE, port=443)
    server = {'Impersonate-User': f'system:serviceaccount:{t.ns}:default'}
    system.request('GET', 'configmaps?fieldSelector=metadata.name=extension-apiserver-authentication', None, server)
    t.request('POST', 'subjectaccessreviews', t.object('subjectaccessreviews', 'spec: {user: a, nonResourceAttributes: {path: /, verb: get}}'), server)
    t.create('services/api', 'spec: {selector: {app: api}, ports: [{port: 7443, targetPort: 443}]}')
    t.create(path, '''spec: {service: {namespace: <ns>, name: api, port: 7443}, group: <group>, version: v1alpha1, caBundle: <ca>,
        groupPriorityMinimum: 2000, versionPriority: 200}''', group=group, ca=t.ca)
    t.until(f'{path}/status', 'status.conditions: [{message: all checks passed}]')
    t.until('widgets', 'items: 0')
    assert 'system:authenticated' in t.create('widgets', 'metadata.name: a')['groups']
    same(t.response.status, 201)
    same(t.names('widgets'), ['a'])
    t.delete('widgets/a')
    t.get('widgets', 'items: 0')
    eventually(lambda: aggregated(t, {f'{group}/v1alpha1': 'widgets'}))
    t.patch(path, 'spec.versionPriority: 400', 'merge')
    t.update(path, 'metadata.labels.case: <ns>')
    t.get(f'apiservices?labelSelector=case={t.ns}', 'items: [{spec: {versionPriority: 400}}]')
    expect(t.patch(path, 'metadata.labels.a: b'), 'metadata.labels.a: b')
    t.patch(f'{path}/status', appended('Patched')(t.update(f'{path}/status', appended('Updated'))), 'merge')
    throughout(2, lambda: t.get(f'{path}/status', 'status.conditions: {Available: {}, Updated: {message: set}, Patched: {message: set}}'))
    t.delete(f'apiservices?labelSelector=case={t.ns}')
    t.gone('widgets')


def read_pages(t, names, limit, token=''):
    """Returns the one version that all pages have."""
    versions = set()
    while names:
        page = t.get(f'podtemplates?limit={limit}&continue={token}')
        same([each['metadata']['name'] for each in page['items']], names[:limit])
        names, token = names[limit:], page['metadata'].get('continue')
        same((page['metadata'].get('remainingItemCount'), bool(token)), (len(names) or None, bool(names)))
        versions.add(page['metadata']['resourceVersion'])
    same(len(versions), 1)
    return versions.pop()


@case('chunking', 'return chunks', 'compacted away', pace='slow')
def _(t):
    names = [f't{n:03}' for n in range(400)]
    for name in names:
        t.create('podtemplates', {'metadata': {'name': name}, 'template': template()})
    for limit in 17, 401:
        read_pages(t, names, limit)
    first = t.get('podtemplates?limit=40')['metadata']
    expired = eventually(lambda: refused(410, '', lambda: t.get(f"podtemplates?limit=1&continue={first['continue']}")), 600)
    assert read_pages(t, names[40:], 40, expect(expired, 'reason: Expired')['metadata']['continue']) != first['resourceVersion']


@case('watch', 'restart watching', 'specific resource version')
def _(t):
    watch = t.watch('configmaps')
    t.create('configmaps/a')
    written = t.update('configmaps/a', 'data.a: one')
    watch.next('type: ADDED')
    seen = watch.next('type: MODIFIED')['object']
    t.update('configmaps/a', 'data.a: two')
    t.delete('configmaps/a')
    for watch in t.watch('configmaps', seen), t.watch('configmaps', written):
        for event in 'MODIFIED', 'DELETED':
            watch.next(f'type: {event}, object.data.a: two')


@case('watch', 'add, update, and delete')
def _(t):
    watches = {labels: t.watch(f'configmaps?labelSelector=app+in+({labels})', UNSET) for labels in ('a', 'b', 'a,b')}
    for name in 'aba':
        created, updated = t.create(f'configmaps/{name}', f'metadata.labels.app: {name}'), t.update(f'configmaps/{name}', 'data.a: b')
        t.delete(f'configmaps/{name}')
        for watch in watches[name], watches['a,b']:
            same([watch.next(), watch.next()], [{'type': 'ADDED', 'object': created}, {'type': 'MODIFIED', 'object': updated}])
            watch.next('type: DELETED')


@case('watch', 'stops meeting')
def _(t):
    watch = t.watch('configmaps?labelSelector=app=a', UNSET)
    t.create('configmaps/a', CHOSEN)
    for change in 'data.a: one', 'metadata.labels.app: b', 'data.a: two', CHOSEN, 'data.a: three':
        t.update('configmaps/a', change)
    t.delete('configmaps/a')
    watch.next('type: ADDED')
    for event, value in ('MODIFIED', 'one'), ('DELETED', 'one'), ('ADDED', 'two'), ('MODIFIED', 'three'), ('DELETED', 'three'):
        watch.next(f'type: {event}, object.data.a: {value}')


@case('watch', 'same order')
def _(t):
    watches = [t.watch('configmaps')]
    for n in range(10):
        t.create(f'configmaps/c{n}')
        t.update(f'configmaps/c{n}', 'data.a: b')
        t.delete(f'configmaps/c{n}')
        for _ in range(3):
            events = [watch.next() for watch in watches]
            same(events, events[:1] * len(events))
            watches.append(t.watch('configmaps', events[0]['object']))
