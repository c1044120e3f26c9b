"""A pod's life: updates, restarts, init and ephemeral containers, hooks and probes."""
from datetime import datetime

from namespace import NODES, READY, web
from notation import case, eventually, expect, same, table, throughout, y

POD, MAIN = 'pods/a', 'status.containerStatuses.main'
FALLBACK = 'main.terminationMessagePolicy: FallbackToLogsOnError'
DONE, WAITING = '{ready: true, state: {terminated: {exitCode: 0}}}', '{state: {waiting: {reason: PodInitializing}}}'
INCOMPLETE = "{Initialized: {status: 'False', reason: ContainersNotInitialized, message: 'containers with incomplete status: [%s]'}}"
FOR_A_WHILE = 'echo ok >/www/healthz; httpd -p 8080 -h /www; sleep 10; rm /www/healthz; exec pause'
HTTP, FILE = 'httpGet: {path: /healthz, port: 8080}, timeoutSeconds: 1', 'exec: {command: [cat, /www/healthz]}'
GRPC = 'exec etcd --data-dir /tmp/etcd --listen-client-urls http://0.0.0.0:5000 --advertise-client-urls http://127.0.0.1:5000'
NON_ROOT = 'securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}'
UNPRIVILEGED = 'securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}'


def restricted(t, name, spec='', sh=None):
    """Starts a pod under Pod Security's strictest level."""
    t.enforce('restricted')
    return t.start(name, f'{NON_ROOT}, main.{UNPRIVILEGED}, {spec}', sh)


@case('pods', 'submitted and removed', 'should be updated', 'get a host IP')
def _(t):
    watch = t.watch('pods')
    pod = restricted(t, 'a', 'metadata.labels.app: one')
    watch.next('type: ADDED')
    same(pod['status']['hostIP'], NODES[pod['spec']['nodeName']])
    t.update(POD, 'metadata.labels.app: two')
    same([t.names(f'pods?labelSelector=app={value}') for value in ('one', 'two')], [[], ['a']])
    t.delete(POD, 'gracePeriodSeconds: 30')
    watch.until('type: DELETED, object.metadata.deletionTimestamp: ~Z, object.spec.terminationGracePeriodSeconds: 30')
    t.get('pods', 'items: 0')


@case('pods', 'lifecycle of Pods', 'patch a pod status', 'delete a collection')
def _(t):
    watch = t.watch('pods')
    for name in 'abc':
        restricted(t, name, 'metadata.labels.app: web, terminationGracePeriodSeconds: 1')
    expect(watch.until('object.status.phase: Running')[-1]['object'], f"{READY}, status.conditions.ContainersReady.status: 'True'")
    t.patch(POD, 'metadata.labels.state: patched, spec.containers: [{name: main, image: <BOX2>}]')
    t.until(POD, f'metadata.labels.state: patched, {MAIN}: {{image: <BOX2>, ready: true}}')
    for write, status in (t.update, "status.conditions: [{type: Ready, status: 'False'}]"), (t.patch, 'status: {message: patched, reason: Test}'):
        expect(write(f'{POD}/status', status), status)
    t.delete('pods?labelSelector=app=web', 'gracePeriodSeconds: 1')
    t.ready(0)


@case('pods', 'activeDeadlineSeconds')
def _(t):
    restricted(t, 'a')
    t.update(POD, 'spec.activeDeadlineSeconds: 5')
    t.until(POD, 'status: {phase: Failed, reason: DeadlineExceeded}')


@case('pods', 'QOS Class')
def _(t):
    expect(t.pod('a', 'main.resources: {limits: {cpu: 100m, memory: 100Mi}, requests: {cpu: 100m, memory: 100Mi}}'), 'status.qosClass: Guaranteed')


@case('pods', 'execution over websockets', 'logs from the container over')
def _(t):
    restricted(t, 'a', '', 'echo alive; exec pause')
    t.logs('a', 'alive')
    same(b''.join(t.messages(f'{POD}/log?container=main', 'binary.k8s.io')), b'alive\n')
    messages = [each for each in t.messages(f'{POD}/exec?stdout=1&stderr=1&command=echo&command=a+b', 'channel.k8s.io') if each[1:]]
    same(({each[0] for each in messages}, b''.join(each[1:] for each in messages)), ({1}, b'a b\n'))


@case('pods', 'increment per update', 'custom-set generation')
def _(t):
    # The shell ends because its standard input is empty.
    expect(t.start('a', 'metadata.generation: 100, terminationGracePeriodSeconds: 0, initContainers: [{name: init, command: [sh]}]'), 'metadata.generation: 1')
    for write, change, generation in (
        (t.update, '', 1), (t.update, 'spec.tolerations: [{key: a, value: b, effect: NoSchedule}]', 2), (t.update, 'spec.activeDeadlineSeconds: 5000', 3),
        (t.patch, 'spec.containers: [{name: main, image: <BOX2>}]', 4), (t.patch, 'spec.initContainers: [{name: init, image: <BOX2>}]', 5),
        (t.update, 'metadata.annotations.a: b', 5), (t.update, 'metadata.generation: 1', 5),
    ):
        same(write(POD, change)['metadata']['generation'], generation)
        eventually(lambda: t.get(POD, f'status.observedGeneration: {generation}'), 20)
    expect(t.request('DELETE', f'{POD}?gracePeriodSeconds=60'), 'metadata.generation: 6')


@case('pods', '500 podspec updates')
def _(t):
    t.start('a', 'activeDeadlineSeconds: 5000')
    for n in range(1, 500):
        t.patch(POD, {'spec': {'activeDeadlineSeconds': 5000 - n}})
    t.until(POD, 'metadata.generation: 500, status.observedGeneration: 500')


@table('runtime', {
    'non-default path': ('echo -n file >/dev/custom', 'main: {terminationMessagePath: /dev/custom, securityContext: {runAsUser: 10000}}', 'Succeeded', 'message: file'),
    'from log output': ('echo -n log; false', FALLBACK, 'Failed', 'message: log'),
    'as empty': ('echo -n log', FALLBACK, 'Succeeded', 'message: null'),
    'from file': ('echo -n file >/dev/termination-log; echo log', FALLBACK, 'Succeeded', 'message: file'),
})
@table('kubelet', {('terminated reason', 'possible to delete'): ('false', '', 'Failed', 'reason: Error')})
def _(t, sh, spec, phase, terminated):
    t.pod('a', f'restartPolicy: Never, {spec}', sh)
    expect(t.until(POD, f'status.phase: {phase}'), f'{MAIN}.state.terminated.{terminated}')
    t.delete(POD)
    t.gone(POD)


@case('runtime', 'expected status')
def _(t):
    for policy, phase, state, restarts in ('Always', 'Running', 'running', 2), ('OnFailure', 'Succeeded', 'terminated', 1), ('Never', 'Failed', 'terminated', 0):
        t.pod(policy.lower(), 'restartPolicy: <policy>, volumes: [{name: v, emptyDir: {medium: Memory}}], main.volumeMounts: [{name: v, mountPath: /v}]',
              'echo >>/v/runs; case `wc -l </v/runs` in 1) exit 1;; 2) exit 0;; esac; exec pause', policy=policy)
        t.until(f'pods/{policy.lower()}', f'''status.phase: {phase}, status.conditions.Ready.status: '{state == "running"}',
            {MAIN}.restartCount: {restarts}, {MAIN}.state.{state}: {{}}''')


@table('init_container', {
    'invoke init containers on a RestartNever': ('Never', 'true true true', f'phase: Succeeded, initContainerStatuses: [{DONE}, {DONE}]'),
    'invoke init containers on a RestartAlways': ('Always', 'true true pause', f'phase: Running, initContainerStatuses: [{DONE}, {DONE}]'),
    'fail on a RestartNever': ('Never', 'true false true', f'''phase: Failed, conditions: {INCOMPLETE % 'two'}, containerStatuses: [{WAITING}],
        initContainerStatuses: [{DONE}, {{state: {{terminated: {{exitCode: 1}}}}}}]'''),
    'fail on a RestartAlways': ('Always', 'false true pause', f'''phase: Pending, conditions: {INCOMPLETE % 'one two'}, containerStatuses: [{WAITING}],
        initContainerStatuses: [{{restartCount: 3, lastState: {{terminated: {{exitCode: 1}}}}}}, {WAITING}]'''),
})
def _(t, policy, commands, status):
    (one, two, main), watch = commands.split(), t.watch('pods')
    t.pod('a', 'restartPolicy: <policy>, initContainers: [{name: one, command: [<one>]}, {name: two, command: [<two>]}], main.resources.limits.cpu: 100m',
          f'exec {main}', policy=policy, one=one, two=two)
    for seen in (event['object']['status'] for event in watch.until(f'object.status: {{{status}}}')):
        states = [each['state'] for each in seen.get('initContainerStatuses', []) + seen.get('containerStatuses', [])]
        assert all(later == {'waiting': {'reason': 'PodInitializing'}} or earlier.get('terminated', {}).get('exitCode') == 0 for earlier, later in zip(states, states[1:])), seen
        if policy == 'Never' and states and 'waiting' in states[0]:
            same(states[0]['waiting']['reason'], 'PodInitializing')
    expect(seen, {'conditions': {'Initialized': {'status': str('false' not in commands)}}})


@case('ephemeral_containers', 'will start', 'should update')
def _(t):
    t.enforce('baseline')
    t.start('a')
    one, two = (y("name: <name>, image: <BOX>, command: [sh, -c, 'echo alive; exec pause'], stdin: true, tty: true", name=name) for name in ('one', 'two'))
    t.patch(f'{POD}/ephemeralcontainers', {'spec': {'ephemeralContainers': [one]}})
    t.until(POD, 'metadata.generation: 2, status.ephemeralContainerStatuses.one.state.running: {}')
    same(t.exec('a', 'echo here', 'one'), 'here')
    t.logs('a', 'alive', 'one')
    t.update(f'{POD}/ephemeralcontainers', lambda pod: {'spec': {'ephemeralContainers': pod['spec']['ephemeralContainers'] + [two]}})
    t.get(f'{POD}/ephemeralcontainers', 'spec.ephemeralContainers: 2')
    t.logs('a', 'alive', 'two')


@table('lifecycle_hook', {f'{hook.lower()} {kind} hook': (hook, kind, 'n2') for hook in ('postStart', 'preStop') for kind in ('exec', 'http')})
@table('pre_stop', {'call prestop': ('preStop', 'exec', 'n1', 'exec sleep 600')})
def _(t, hook, kind, node, sh=None):
    ip = t.agent('server', '8080', 'nodeName: n2')['status']['podIP']
    handlers = {'exec': {'exec': {'command': ['sh', '-c', f'wget -qO- http://{ip}:8080/echo?msg=hook']}},
                'http': {'httpGet': {'host': ip, 'port': 8080, 'path': '/echo?msg=hook'}}}
    t.start('a', {'nodeName': node, 'main': {'lifecycle': {hook: handlers[kind]}}}, sh)
    if hook == 'preStop':
        same(t.log('server'), 'listening\n')
        t.delete(POD, 'gracePeriodSeconds: 15')
        t.gone(POD)
    t.logs('server', r'GET /echo\?msg=hook')


@table('container_probe', {
    '*not* be restarted with a /healthz': ('httpGet: {path: /, port: 80}, failureThreshold: 5', web(), 0),
    '*not* be restarted with a exec': (FILE, 'echo ok >/www/healthz; exec pause', 0),
    '*not* be restarted with a tcp': ('tcpSocket.port: 8080, timeoutSeconds: 1', FOR_A_WHILE, 0, 0),
    '*not* be restarted with a GRPC': ('grpc.port: 5000, initialDelaySeconds: 60', GRPC, 0),
    'should be restarted with a /healthz': (HTTP, FOR_A_WHILE, 1, 0),
    'should be restarted with a exec': (FILE, FOR_A_WHILE, 1),
    'should be restarted with a GRPC': ('grpc.port: 2333', GRPC, 1),
    'monotonically increasing': (f'{HTTP}, initialDelaySeconds: 5', FOR_A_WHILE, 5, 0),
}, pace='slow')
def _(t, probe, sh, restarts, grace=30):
    probe = {'initialDelaySeconds': 15, 'timeoutSeconds': 5, 'failureThreshold': 1, **y(probe)}
    watch = t.watch('pods', t.start('a', 'terminationGracePeriodSeconds: <grace>, main: {image: <TOOLS>, livenessProbe: <probe>}', sh, probe=probe, grace=grace))
    for count in range(1, restarts + 1):
        for event in watch.until(f'object.{MAIN}.restartCount: {count}')[:-1]:
            expect(event['object'], f'{MAIN}.restartCount: {count - 1}')
    if not restarts:
        throughout(240, lambda: t.get(POD, f'{READY}, {MAIN}.restartCount: 0'))


@case('container_probe', 'before initial delay', pace='slow')
def _(t):
    status = expect(t.start('a', 'main.readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 15}', web()), f'{MAIN}.restartCount: 0')['status']
    ready = next(each['lastTransitionTime'] for each in status['conditions'] if each['type'] == 'Ready')
    delay = datetime.fromisoformat(ready) - datetime.fromisoformat(status['containerStatuses'][0]['state']['running']['startedAt'])
    assert delay.total_seconds() >= 15, delay


@case('container_probe', 'never be ready', pace='slow')
def _(t):
    t.pod('a', 'main.readinessProbe.httpGet.port: 81', web())
    t.until(POD, 'status.phase: Running')
    throughout(60, lambda: t.get(POD, f"status.conditions.Ready.status: 'False', {MAIN}.restartCount: 0"))
