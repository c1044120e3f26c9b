"""Volumes of ConfigMaps, Secrets, the downward API, empty directories and images."""
from namespace import b64
from notation import case, has, merge, refused, same, table, y

from cases.containers import SIZED

MAPPED, MAPPED_0400 = 'items: [{key: a, path: to/b}]', 'items: [{key: a, path: to/b, mode: 0400}]'
NAME, USER = 'items: [{path: a, fieldRef: {fieldPath: metadata.name}}]', 'securityContext.runAsUser: 1000'


def store(t, kind, name='a', write=None, **data):
    data = {key: b64(value) if value and kind == 'secret' else value for key, value in (data or {'a': 'once', 'other': 'two'}).items()}
    (write or t.create)(f'{kind.lower()}s/{name}', {'data': data})


def source(kind, is_projected, options='', name='a'):
    options = dict(y(options))
    if kind != 'downwardAPI':
        options['secretName' if kind == 'secret' and not is_projected else 'name'] = name
    return {'projected': {'defaultMode': options.pop('defaultMode', None), 'sources': [{kind: options}]}} if is_projected else {kind: options}


def mounted(*sources, spec='', **mount):
    """A pod's spec with the volumes at /v0, /v1 and so on."""
    return merge({'volumes': [{'name': f'v{n}', **each} for n, each in enumerate(sources)],
                  'main': {'volumeMounts': [{'name': f'v{n}', 'mountPath': f'/v{n}', **mount} for n in range(len(sources))]}}, y(spec))


def reads(t, kind, is_projected, options, spec, mode, count=1):
    if kind != 'downwardAPI':
        store(t, kind)
        store(t.another(), kind, a='of another namespace')
    script = f"for file in /v[0-9]/{'to/b' if 'to/b' in options else 'a'}; do stat -Lc %a $file; cat $file; echo; done"
    same(t.output(script, mounted(*[source(kind, is_projected, options)] * count, spec=spec, readOnly=kind == 'configMap' or count > 1)).split(), [mode, 'once'] * count)


def follows(t, kind, is_projected):
    for name in 'deleted', 'updated', 'required':
        store(t, kind, name)
    sources = [source(kind, is_projected, {'optional': name != 'required'}, name) for name in ('deleted', 'updated', 'created', 'required')]
    t.start('a', mounted(*sources, readOnly=True))
    script = 'echo `grep -s . /v?/[ab]`'
    same(t.exec('a', script), '/v0/a:once /v1/a:once /v3/a:once')
    t.delete(f'{kind.lower()}s/deleted')
    store(t, kind, 'updated', t.patch, a=None, b='new')
    store(t, kind, 'created')
    store(t, kind, 'required', t.update, a='new')
    t.prints('a', script, '/v1/b:new /v2/a:once /v3/a:new')


def sizes(t, kind, is_projected, spec, values):
    names = 'limits.cpu', 'limits.memory', 'requests.cpu', 'requests.memory'
    items = [{'path': name, 'resourceFieldRef': {'containerName': 'main', 'resource': name, 'divisor': '0'}} for name in names]
    has(t.output('echo `grep -h . /v0/*`', mounted(source(kind, is_projected, {'items': items}), spec=spec)), values)


def follows_metadata(t, kind, is_projected):
    items = [{'path': name, 'fieldRef': {'fieldPath': f'metadata.{name}'}} for name in ('labels', 'annotations')]
    t.start('a', mounted(source(kind, is_projected, {'items': items}), spec='metadata: {labels: {a: one}, annotations: {a: one}}'))
    for name in 'labels', 'annotations':
        same(t.exec('a', f'grep ^.= /v0/{name}'), 'a="one"')
        t.update('pods/a', f'metadata.{name}: {{a: two, b: new}}')
        t.prints('a', f'grep ^.= /v0/{name}', 'a="two"\nb="new"')


# Each row is an entry for the plain volume, and another for the projected one.
SHARED = {'pods in volume [': (reads, '', '', '644'), 'with defaultMode set': (reads, 'defaultMode: 0400', '', '400'), 'with mappings [': (reads, MAPPED, '', '644'),
          'mappings and Item': (reads, MAPPED_0400, '', '400'), 'multiple volumes': (reads, '', '', '644', 2)}
for kind, files, rows in (
    ('configMap', ('configmap_volume', 'projected_configmap'), {
        **SHARED, 'volume as non-root': (reads, '', USER, '644'), 'mappings as non-root': (reads, MAPPED, USER, '644'),
        ('optional updates', 'Map updates'): (follows,)}),
    ('secret', ('secrets_volume', 'projected_secret'), {
        **SHARED, 'fsGroup set': (reads, 'defaultMode: 0440', f'{USER}, securityContext.fsGroup: 1001', '440'), 'optional updates': (follows,)}),
    ('downwardAPI', ('downwardapi_volume', 'projected_downwardapi'), {
        'podname only': (reads, NAME, '', '644'), 'DefaultMode': (reads, f'{NAME}, defaultMode: 0400', '', '400'),
        'mode on item': (reads, NAME.replace('path: a', 'path: a, mode: 0400'), '', '400'),
        ("'s cpu limit", "'s memory limit", 'cpu request', 'memory request'): (sizes, SIZED, '^2 67108864 1 33554432$'),
        ('allocatable (cpu)', 'allocatable (memory)'): (sizes, '', r'^[1-9]\d* [1-9]\d{8,} 0 0$'),
        ('update labels', 'update annotations'): (follows_metadata,)}),
):
    for file in files:
        for entries, (check, *row) in rows.items():
            table(file, {entries: (kind, file.startswith('projected'), *row)}, pace='slow' if check is follows else 'parallel')(check)
table('secrets_volume', {'different namespace': ('secret', False, '', '', '644')})(reads)


@case('configmap_volume', 'binary data')
def _(t):
    t.create('configmaps/a', 'data.a: text, binaryData.b: 3sr+AP8=')
    same(t.output('cat /v0/a; xxd -p /v0/b', mounted(source('configMap', False))), 'textdecafe00ff')


@table('configmap_volume', {'immutable': 'configMap'})
@table('secrets_volume', {'immutable': 'secret'})
def _(t, kind):
    path = f'{kind.lower()}s/a'
    store(t, kind)
    store(t, kind, write=t.update, a='two')
    t.update(path, 'immutable: true')
    refused(422, 'immutable', lambda: store(t, kind, write=t.update, a='three'))
    refused(422, 'immutable', lambda: t.update(path, 'immutable: false'))
    t.update(path, 'metadata.labels.a: b')
    t.delete(path)


@table('projected_combined', {'all components': ([y('projected.sources: [{configMap: {name: a}}, {secret: {name: a}}, {downwardAPI: {%s}}]' % NAME)], 'oncemapsecret')})
@table('empty_dir_wrapper', {'not conflict': ([source('configMap', False), source('secret', False)], 'mapsecret')})
def _(t, sources, content):
    store(t, 'configMap', b='map')
    store(t, 'secret', c='secret')
    same(t.output('cat /v?/*', mounted(*sources)), content)


@case('empty_dir_wrapper', 'race condition')
def _(t):
    for n in range(50):
        store(t, 'configMap', f'c{n}')
    spec = mounted(*(source('configMap', False, MAPPED, f'c{n}') for n in range(50)), spec='''dnsPolicy: Default,
        affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms:
            [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n2]}]}]''')
    t.workload('replicationcontrollers/web', 'replicas: 5', spec)
    for name in t.ready(5):
        same(t.exec(name, 'cat /v*/to/b'), 'once' * 50)
    t.delete('replicationcontrollers/web', 'propagationPolicy: Background')
    t.ready(0)


@table('empty_dir', {
    (*(f'({user},0{mode},{name})' for mode in (644, 666, 777)), *[f'volume on {name}'] * (user == 'root')): (medium, uid)
    for name, medium in (('default', ''), ('tmpfs', 'Memory')) for user, uid in (('root', None), ('non-root', 1001))
})
def _(t, medium, uid):
    t.enforce('baseline')
    spec = mounted({'emptyDir': {'medium': medium}}, spec={'securityContext': {'seLinuxOptions': {'level': 's0'}, 'runAsUser': uid}})
    # Only the permission bits count, as in the originals: a tmpfs is also sticky.
    script = 'cd /v0; stat -fc %T .; stat -c %a . | tail -c 4; for mode in 644 666 777; do echo text >$mode; chmod $mode $mode; stat -c %a:%u $mode; cat $mode; done'
    filesystem, *rest = t.output(script, spec).split()
    same(rest, '777 644:{0} text 666:{0} text 777:{0} text'.format(uid or 0).split())
    assert filesystem == 'tmpfs' or not medium, filesystem


@case('empty_dir', 'shared volumes')
def _(t):
    t.pod('a', mounted({'emptyDir': {}}, spec="restartPolicy: Never, containers: [{name: writer, sh: 'echo text >/w/a', volumeMounts: [{name: v0, mountPath: /w}]}]"))
    t.until('pods/a', 'status.containerStatuses.main.ready: true')
    t.prints('a', 'cat /v0/a', 'text')


@table('subpath', {
    'secret pod': (source('secret', False), 'a', '/file'),
    'configmap pod': (source('configMap', False), 'a', '/file'),
    'existing file': (source('configMap', False), 'a', '/etc/resolv.conf'),
    'downward pod': (source('downwardAPI', False, NAME.replace('path: a', 'path: to/b')), 'to/b', '/file'),
    'projected pod': (source('configMap', True, MAPPED), 'to/b', '/file'),
})
def _(t, volume, part, path):
    store(t, 'configMap')
    store(t, 'secret')
    spec = mounted(volume, subPath=part, mountPath=path, spec="securityContext.seLinuxOptions.level: 's0:c0,c1', main.securityContext.privileged: false")
    same(t.output(f'for n in `seq 10`; do cat {path}; sleep 2; done', spec), 'once' * 10)
    t.delete('pods/once')
    t.gone('pods/once')


@case('image_volume', 'pull policy of Always', needs='image-volumes')
def _(t):
    t.start('a', mounted(y('image: {reference: <TOOLS>, pullPolicy: Always}')))
    same(t.exec('a', 'test -x /v0/bin/agent; cat /v0/etc/release'), 'from the image')
