"""Admission webhooks and policies."""
import json
import re
import time

from namespace import template, workload
from notation import case, eventually, expect, merge, refused, same, table, y

START, DENY = 'data.k0: v', 'metadata.labels.verdict: deny'


def hook(t, action, resources='configmaps', operations='CREATE', more=''):
    return merge(y('''name: <name>, clientConfig: <client>, sideEffects: None, admissionReviewVersions: [v1, v1beta1],
        namespaceSelector.matchLabels.case: <ns>, rules: [{apiGroups: ['*'], apiVersions: ['*'], resources: <resources>, operations: <operations>}]''',
                   name=f'{action}.example.com', client=t.webhook(action), ns=t.ns, resources=resources.split(), operations=operations.split()), y(more, ns=t.ns))


def register(t, phase, *hooks, name='a'):
    """Returns when the configuration is in force: one more webhook in it denies a marked Secret."""
    path = f'{phase}webhookconfigurations/{t.ns}-{name}'
    marker = hook(t, 'deny', 'secrets', more=f'name: marker.example.com, objectSelector.matchLabels.marker: {name}')
    t.create(path, 'metadata.labels.case: <ns>, webhooks: <hooks>', hooks=[*hooks, marker])
    eventually(lambda: refused(400, 'denied', lambda: t.create('secrets/marker', f'metadata.labels.marker: {name}', dry=True)))
    return path


def applies(t, phase, is_applied):
    def create():
        return t.create('configmaps', f'metadata.generateName: a, {START}')
    if is_applied and phase == 'validating':
        eventually(lambda: refused(400, 'denied', create))
    else:
        eventually(lambda: same('k1' in create()['data'], is_applied))


@table('webhook', {'listing mutating': ('mutating', 'add-1'), 'listing validating': ('validating', 'deny')})
def _(t, phase, action):
    for n in range(10):
        register(t, phase, hook(t, action), name=f'w{n}')
    chosen = f'{phase}webhookconfigurations?labelSelector=case={t.ns}'
    t.get(chosen, 'items: 10')
    applies(t, phase, True)
    t.delete(chosen)
    applies(t, phase, False)


@table('webhook', {'updating a mutating': ('mutating', 'add-1'), 'updating a validating': ('validating', 'deny')})
def _(t, phase, action):
    path = register(t, phase, hook(t, action))
    applies(t, phase, True)
    t.update(path, {'webhooks': [hook(t, action, operations='UPDATE')]})
    applies(t, phase, False)
    t.patch(path, [{'op': 'replace', 'path': '/webhooks/0/rules/0/operations', 'value': ['CREATE']}], 'json')
    applies(t, phase, True)


@table('webhook', {(f'create and update {phase}', f'reject {phase}'): phase for phase in ('mutating', 'validating')})
def _(t, phase):
    def body(*expressions):
        return {'webhooks': [hook(t, 'check', more={'matchConditions': [{'name': f'c{n}', 'expression': each} for n, each in enumerate(expressions)]})]}
    path = f'{phase}webhookconfigurations/{t.ns}'
    refused(422, 'compilation failed', lambda: t.create(path, body('... [] not CEL')))
    for write, wanted in (t.create, body('object.metadata.namespace == "a"')), (t.update, body('true', 'object.metadata.namespace == "b"')):
        write(path, wanted)
        t.get(path, wanted)


@case('webhook', 'deny attaching')
def _(t):
    register(t, 'validating', hook(t, 'echo', 'pods/attach', 'CONNECT'))
    t.start('a')
    output = refused(1, 'denied', lambda: t.kubectl('attach a -i -c main'))
    expect(json.loads(re.search('{.*}', output)[0]), '''name: a, operation: CONNECT, resource: {group: '', version: v1, resource: pods},
        subResource: attach, object: {apiVersion: v1, kind: PodAttachOptions, stdin: true, container: main}''')


@case('webhook', 'deny custom resource')
def _(t):
    t.define()
    register(t, 'validating', hook(t, 'check', 'things', 'CREATE UPDATE DELETE'))
    refused(400, 'unwanted CREATE', lambda: t.create('things/a', DENY))
    t.create('things/a', 'metadata.labels.verdict: keep')
    refused(400, 'unwanted UPDATE', lambda: t.update('things/a', DENY))
    refused(400, 'unwanted DELETE', lambda: t.delete('things/a'))
    t.update('things/a', 'metadata.labels.verdict: allow')
    t.delete('things/a')


@case('webhook', 'deny pod and configmap')
def _(t):
    unless_exempt = 'namespaceSelector.matchExpressions: [{key: exempt, operator: NotIn, values: [a]}]'
    register(t, 'validating', hook(t, 'check', 'pods configmaps', 'CREATE UPDATE', unless_exempt),
             hook(t, 'deny', more='failurePolicy: Ignore, clientConfig.caBundle: null'))
    refused(400, 'unwanted CREATE of Pod', lambda: t.pod('a', DENY))
    refused(500, 'webhook.*deadline', lambda: t.pod('a', 'metadata.labels.verdict: hang'))
    t.get('pods', 'items: 0')
    refused(400, 'unwanted CREATE of ConfigMap', lambda: t.create('configmaps/a', DENY))
    t.create('configmaps/a')
    for change in t.update, t.patch:
        refused(400, 'unwanted UPDATE', lambda: change('configmaps/a', DENY))
    t.create(f'namespaces/{t.ns}-exempt', 'metadata.labels: {case: <ns>, exempt: a}')
    t.request('POST', f'/api/v1/namespaces/{t.ns}-exempt/configmaps', t.object('configmaps/a', DENY))


@case('webhook', 'deny crd')
def _(t):
    register(t, 'validating', hook(t, 'deny', 'customresourcedefinitions', more='objectSelector.matchLabels.case: <ns>'))
    refused(400, 'unwanted CREATE of CustomResourceDefinition', t.define)


@case('webhook', 'honor timeout')
def _(t):
    register(t, 'validating', hook(t, 'slow', more='timeoutSeconds: 1'))
    refused(500, r'/hook/slow\?timeout=1s.*(deadline|timeout)', lambda: t.create('configmaps/a'))
    for more, wait in ('timeoutSeconds: 1, failurePolicy: Ignore', 1), ('timeoutSeconds: 10', 5), ('', 5):
        other = t.another()
        register(other, 'validating', hook(other, 'slow', more=more))
        started = time.monotonic()
        other.create('configmaps/a')
        assert time.monotonic() - started >= wait, 'the webhook was not called'


@case('webhook', 'fail closed')
def _(t):
    register(t, 'validating', hook(t, 'check', more='failurePolicy: Fail, clientConfig.caBundle: null'))
    expect(refused(500, 'failed calling webhook', lambda: t.create('configmaps/a')), 'reason: InternalError')


@table('webhook', {
    'mutate configmap': ('configmaps', None, 'k0 k1 k2'),
    'mutate custom resource': ('things', 'type: object, x-kubernetes-preserve-unknown-fields: true', 'k0 k1 k2'),
    'with pruning': ('things', 'type: object, properties.data: {type: object, properties: {k0: {type: string}, k1: {type: string}}}', 'k0 k1'),
})
def _(t, resource, schema, keys):
    if schema:
        t.define(schema)
    register(t, 'mutating', hook(t, 'add-1', resource), hook(t, 'add-2', resource))
    same(sorted(t.request('POST', resource, t.object(f'{resource}/a', START))['data']), keys.split())


@case('webhook', 'different stored version')
def _(t):
    path = t.define(versions='v1 v2')
    register(t, 'mutating', hook(t, 'add-1', 'things', 'CREATE UPDATE'), hook(t, 'add-2', 'things', 'UPDATE'))
    t.create('things/a', START)
    t.patch(path, t.definition(versions='v2 v1')[1])
    expect(t.patch('things.v2/a', [{'op': 'add', 'path': '/other', 'value': 'v'}], 'json'), 'other: v, data: {k0: v, k1: v, k2: v}')


@case('webhook', 'skip-me')
def _(t):
    register(t, 'mutating', hook(t, 'add-1', more='matchConditions: [{name: a, expression: object.metadata.name != "skipped"}]'))
    expect(t.create('configmaps/a', START), 'data.k1: v')
    expect(t.create('configmaps/skipped', START), 'data.k1: null')


@case('webhook', 'defaults after mutation')
def _(t):
    register(t, 'mutating', hook(t, 'init', 'pods'))
    expect(t.create('pods/a', template()), 'spec.initContainers: [{name: added, terminationMessagePolicy: File}]')


@case('webhook', 'prevent deletion')
def _(t):
    both = 'validatingwebhookconfigurations mutatingwebhookconfigurations'
    register(t, 'validating', hook(t, 'deny', both, 'DELETE'))
    register(t, 'mutating', hook(t, 'label', both), name='b')
    idle = hook(t, 'check', 'absent', more="failurePolicy: Ignore, clientConfig: {caBundle: null, service: {path: ''}}")
    for resource in both.split():
        same(t.create(f'{resource}/{t.ns}', 'metadata.labels.a: b, webhooks: [<idle>]', idle=idle)['metadata']['labels'], {'a': 'b'})
        t.delete(f'{resource}/{t.ns}')


def policy(t, phase, spec, binding=''):
    t.create(f'{phase}admissionpolicies/{t.ns}', {'spec': merge(y(spec, ns=t.ns), y('''matchConstraints: {namespaceSelector: {matchLabels: {case: <ns>}},
        resourceRules: [{operations: [CREATE, UPDATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}''', ns=t.ns))})
    t.create(f'{phase}admissionpolicybindings/{t.ns}', f'spec.policyName: <ns>, spec.matchResources.namespaceSelector.matchLabels.case: <ns>, {binding}')


def submit(t, replicas, path='deployments/a', dry=False):
    return t.create(path, workload(path, f'replicas: {replicas}', 'schedulerName: absent'), dry=dry)


@table('validatingadmissionpolicy', {
    # The first message adds a number to a string. The policy is valid, and denies with the default message.
    'against a Deployment': ('''validations: [{expression: object.spec.replicas > 1, messageExpression: '"only " + object.spec.replicas'},
        {expression: object.spec.replicas != 2, messageExpression: '"just " + string(object.spec.replicas)'},
        {expression: 'namespaceObject.metadata.name == <ns>'}]''', 'object.spec.replicas > 1', 'just 2'),
    'refer variables': ('''variables: [{name: count, expression: object.spec.replicas}, {name: odd, expression: variables.count % 2 == 1}],
        validations: [{expression: variables.count > 1}, {expression: variables.odd}]''', 'variables.count > 1', 'variables.odd'),
})
def _(t, spec, about_one, about_two):
    policy(t, 'validating', spec, 'spec.validationActions: [Deny]')
    expect(eventually(lambda: refused(422, about_one, lambda: submit(t, 1, dry=True))), 'reason: Invalid')
    refused(422, about_two, lambda: submit(t, 2))
    submit(t, 3)
    submit(t, 1, 'replicasets/b')


@table('mutatingadmissionpolicy', {
    'mutate a Deployment': ('Object{spec: Object.spec{replicas: object.spec.replicas + 2}}', 'spec.replicas: 3'),
    'with annotations': ('Object{metadata: Object.metadata{annotations: {"by": "policy"}}}', 'metadata.annotations.by: policy'),
})
def _(t, expression, result):
    policy(t, 'mutating', y('reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: <e>}}]', e=expression))
    eventually(lambda: expect(submit(t, 1, dry=True), result))
    expect(submit(t, 1), result)
