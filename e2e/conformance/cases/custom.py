"""Custom resources, their OpenAPI documents, and field validation."""
import json

from client import UNSET
from namespace import ANYTHING, workload
from notation import case, eventually, expect, has, merge, refused, same, table, y

SHELF = '''type: object, description: A shelf, properties.spec: {type: object, description: Its content, properties: {books: {type: array,
    description: The books, items: {type: object, required: [name], properties: {name: {type: string, description: The title},
    lent: {type: boolean}, origin: {type: string, pattern: new|second-hand},
    cover: {type: string, enum: [hard, soft]}, authors: {type: array, description: The writers, items: {type: string}}}}}}}'''
PLAIN = 'type: object, description: Plain, properties.spec: {type: object, properties: {size: {type: object}, parts: {type: array, items: {type: object}}}}'
PORTS = r'''type: object, properties.spec: {type: object, properties: {a: {type: string, pattern: '^\w+$'}, ports: {type: array, x-kubernetes-list-type: map,
    x-kubernetes-list-map-keys: [port, protocol], items: {type: object, required: [port, protocol], properties: {port: {type: integer, format: int32},
    protocol: {type: string}}}}}}'''
OPEN = PORTS + ''', properties.spec.x-kubernetes-preserve-unknown-fields: true, properties.spec.properties.template: {type: object,
    x-kubernetes-embedded-resource: true, properties: {metadata: {type: object, properties: {name: {type: string}}}, spec: {type: object}}}'''


def converted(t):
    def version(*fields):
        return {'schema': {'openAPIV3Schema': {'type': 'object', 'properties': {each: {'type': 'string'} for each in fields}}},
                'selectableFields': [{'jsonPath': f'.{each}'} for each in fields]}
    spec = y('conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1, v1beta1], clientConfig: <c>}}', c=t.webhook('convert'))
    return t.define(versions={'v1': version('hostPort'), 'v2': version('host', 'port')}, spec=spec)


@case('crd_conversion_webhook', 'from CR v1 to CR v2', 'non homogeneous list')
def _(t):
    path = converted(t)
    t.create('things.v1/a', "hostPort: 'a:80'")
    t.get('things.v2/a', "host: a, port: '80', hostPort: null")
    t.patch(path, [{'op': 'replace', 'path': f'/spec/versions/{n}/storage', 'value': n == 1} for n in (0, 1)], 'json')
    t.until(path, 'status.storedVersions: [v1, v2]')
    t.create('things.v1/b', "hostPort: 'b:81'")
    t.get('things.v1', "items: [{hostPort: 'a:80'}, {hostPort: 'b:81', host: null, port: null, apiVersion: ~/v1}]")
    t.get('things.v2', "items: [{host: a, port: '80', hostPort: null, apiVersion: ~/v2}, {host: b, port: '81', apiVersion: ~/v2}]")


@case('crd_selectable_fields', 'field selector')
def _(t):
    converted(t)
    selected = {'things.v2?fieldSelector=host=one': 'ab', 'things.v2?fieldSelector=host=one,port=80': 'a', 'things.v1?fieldSelector=hostPort=one:80': 'a'}
    watches = {path: t.watch(path, UNSET) for path in selected}
    for name, body in ('c', 'host: two'), ('a', "host: one, port: '80'"), ('b', "host: one, port: '8080'"):
        t.create(f'things.v2/{name}', body)
    for path, names in selected.items():
        same(t.names(path), list(names))
    t.delete('things.v2?fieldSelector=host=one,port=80', 'gracePeriodSeconds: 0')
    t.update('things.v2/b', 'host: two')
    same(t.names('things.v2?fieldSelector=host=two'), ['b', 'c'])
    for path, names in selected.items():
        t.get(path, 'items: 0')
        for event in 'ADDED', 'DELETED':
            for name in names:
                watches[path].next(f'type: {event}, object.metadata.name: {name}')


@case('crd_watch', 'watch on custom')
def _(t):
    t.define(spec='scope: Cluster')
    watches = {name: t.watch(f'things?fieldSelector=metadata.name={name}&timeoutSeconds=600', UNSET) for name in 'ab'}
    for name, watch in watches.items():
        created = t.create(f'things/{name}', {'metadata': {'namespace': ''}, 'large': 2**63 - 1})
        same(watch.next({'type': 'ADDED', 'object': {'large': 2**63 - 1}})['object'], created)
    for event, write in ('MODIFIED', lambda path: t.patch(path, [{'op': 'add', 'path': '/a', 'value': 'b'}], 'json')), ('DELETED', t.delete):
        for name, watch in watches.items():
            write(f'things/{name}')
            watch.next(f'type: {event}, object.metadata.name: {name}')


@case('custom_resource_definition', 'creating/deleting', 'listing custom')
def _(t):
    other, chosen = t.another().define(spec='scope: Cluster'), f'customresourcedefinitions?labelSelector=case={t.ns}'
    names = [t.define(kind=f'Thing{n}').split('/')[1] for n in range(10)]
    same([each['spec'] for each in t.items(chosen)], [t.get(f'customresourcedefinitions/{name}')['spec'] for name in names])
    t.delete(chosen)
    t.until(chosen, 'items: 0')
    t.gone('thing0s')
    t.get(other, 'metadata.deletionTimestamp: null')
    t.delete(other)
    t.gone(other)


@case('custom_resource_definition', 'defaulting')
def _(t):
    path = t.define(ANYTHING + ', properties: {a: {type: string}, b: {type: string}}', spec='scope: Cluster')
    default = '/spec/versions/0/schema/openAPIV3Schema/properties/%s/default'
    t.create('things/old')
    t.patch(path, [{'op': 'add', 'path': default % 'a', 'value': 'A'}], 'json')
    t.until('things/old', 'a: A')
    expect(t.create('things/new'), 'a: A')
    t.patch(path, [{'op': 'remove', 'path': default % 'a'}, {'op': 'add', 'path': default % 'b', 'value': 'B'}], 'json')
    t.until('things/new', 'a: A, b: B')


def published(t, schemas, etag=None):
    """OpenAPI v2 must have exactly these schemas, by `VERSION.KIND`, apart from what every kind has. Returns its ETag."""
    def check():
        prefix, definitions = f'com.example.{t.ns}.', t.request('GET', '/openapi/v2', None, {'If-None-Match': etag})['definitions']
        found = {name.removeprefix(prefix): each for name, each in definitions.items() if name.startswith(prefix) and not name.endswith('List')}
        for each in found.values():
            del each['x-kubernetes-group-version-kind']
            if 'properties' in each:
                del each['properties']['apiVersion'], each['properties']['kind'], each['properties']['metadata']
        same(found, {name: y(schema) for name, schema in schemas.items()})
    eventually(check)
    return t.response.getheader('ETag')


@case('crd_publish_openapi', 'different groups', 'different kinds', 'different versions', 'gets renamed', 'not be served')
def _(t):
    other = t.another()
    other.define(PLAIN, 'v1beta1')
    path = t.define(SHELF, 'v2 v3')
    paths = [t.define(PLAIN, 'v2', kind='Same'), t.define(PLAIN, 'v5', kind='a-2nd-kind'), t.define(kind='Open')]
    published(other, {'v1beta1.Thing': PLAIN})
    etag = published(t, {'v2.Thing': SHELF, 'v3.Thing': SHELF, 'v2.Same': PLAIN, 'v5.a-2nd-kind': PLAIN, 'v1.Open': 'type: object'})
    for each in paths:
        t.delete(each)
    t.patch(path, [{'op': op, 'path': '/spec/versions/1/name', 'value': name} for op, name in (('test', 'v3'), ('replace', 'v4'))], 'json')
    etag = published(t, {'v2.Thing': SHELF, 'v4.Thing': SHELF}, etag)
    t.patch(path, [{'op': 'replace', 'path': '/spec/versions/1/served', 'value': False}], 'json')
    published(t, {'v2.Thing': SHELF}, etag)


@table('crd_publish_openapi', {
    'without validation schema': (ANYTHING, 'a: {b: [{c: d}]}', 'DESCRIPTION:.*<empty>'),
    'at the schema root': (f'{PLAIN}, x-kubernetes-preserve-unknown-fields: true', 'a: {b: [{c: d}]}', 'KIND: +thing'),
    'in an embedded object': (f'{PLAIN}, properties.spec.x-kubernetes-preserve-unknown-fields: true', 'spec: {a: null, b: [{c: d}]}', 'DESCRIPTION:.*Plain'),
})
def explained(t, schema, body, explanation):
    t.define(schema, kind='thing')
    eventually(lambda: has(t.kubectl(f'explain things --api-version={t.ns}.example.com/v1'), explanation))
    for verb in 'create', 'apply':
        t.kubectl(f'{verb} -f -', t.object('things/a', body))
        t.get('things/a', body)
        t.kubectl(f'delete things.{t.ns}.example.com a')


@case('crd_publish_openapi', 'with validation schema')
def _(t):
    def explain(field):
        return t.kubectl(f'explain things.{field} --api-version={t.ns}.example.com/v1')
    explained(t, SHELF, 'spec.books: [{name: a}]', 'DESCRIPTION:.*A shelf.*FIELDS:.*apiVersion.*<string>.*APIVersion defines.*spec.*<Object>.*Its content')
    for body, error in (('spec.books: [{name: a, cover: none}]', 'Unsupported value: "none"'), ('spec.other: true', 'unknown field "spec.other"'),
                        ('spec.books: [{cover: hard}]', r'spec.books\[0\].name: Required value')):
        for verb in 'create', 'apply':
            refused(1, error, lambda: t.kubectl(f'{verb} -f -', t.object('things/a', body)))
    has(explain('metadata'), "DESCRIPTION:.*Standard object's metadata.*FIELDS:.*creationTimestamp.*<string>.*CreationTimestamp is a timestamp")
    has(explain('spec'), r'Its content.*FIELDS:.*books.*<\[\]Object>.*The books')
    has(explain('spec.books'), r'books.*<\[\]Object>.*The books.*FIELDS:.*authors.*<\[\]string>.*The writers.*name.*<string>.*The title')
    refused(1, 'field "other" does not exist', lambda: explain('spec.other'))


@table('field_validation', {
    'a valid CR': (PORTS, 'spec: {a: b, ports: [{port: 80, protocol: TCP}]}'),
    'no validation schema': (ANYTHING, 'spec: {other: b, ports: [{port: 80}]}'),
    'extra properties': (PORTS, 'other: b\nspec: {a: b}', 500, r'\.other: field not declared in schema'),
    'root and embedded': (OPEN, '  other: b\nspec: {template: {apiversion: a/v1, kind: Part, metadata: {name: a, other: b}}}', 500,
                          r'\.metadata\.other: field not declared in schema'),
    'duplicates in a CR': (OPEN, 'spec:\n  other: b\n  a: one\n  a: two', 400, 'line 9: key "a" already set in map'),
})
def _(t, schema, rest, *error):
    def apply():
        text = f'\napiVersion: {t.ns}.example.com/v1beta1\nkind: Thing\nmetadata:\n  name: a\n{rest}'
        return t.patch('things/a?fieldManager=a&fieldValidation=Strict', text.encode(), 'apply')
    t.define(schema, 'v1beta1 v1beta2', 'scope: Cluster')
    if error:
        refused(*error, apply)
    else:
        expect(apply(), rest)


@table('field_validation', {
    'duplicate fields of a typed': ('spec: {other: a, replicas: 2, AGAIN: 3}', 'unknown field "spec.other", duplicate field "spec.replicas"'),
    'metadata fields of a typed': ('metadata.other: a', 'unknown field "metadata.other"'),
})
def _(t, more, error):
    text = json.dumps(t.object('deployments/a', merge(workload('deployments/a'), y(more)))).replace('AGAIN', 'replicas')
    refused(400, f'strict decoding error: {error}', lambda: t.request('POST', 'deployments?fieldValidation=Strict', text.encode(), {'Content-Type': None}))
