"""What a container is started with: command, environment, user, privileges and /etc/hosts."""
from namespace import READY, b64, template
from notation import ENTRYPOINT, case, eventually, has, refused, same, table, throughout, y

SIZED = 'main.resources: {requests: {cpu: 250m, memory: 32Mi}, limits: {cpu: 1250m, memory: 64Mi}}'
VARIABLE = 'main.env: [{name: A, value: one}]'
SUBPATH = '''restartPolicy: Never, volumes: [{name: v, emptyDir: {}}], main.volumeMounts: [{name: v, mountPath: /part, subPathExpr: <path>}, {name: v, mountPath: /all}],
    main.env: [{name: A, value: <a>}, {name: B, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['b']"}}}]'''


@table('containers', {
    'image defaults': (None, f"main.image: '{ENTRYPOINT}'", 'entrypoint cmd'),
    'default arguments': (None, f"main.image: '{ENTRYPOINT}', main.args: [args]", 'entrypoint args'),
    'container entrypoint': (None, f"main.image: '{ENTRYPOINT}', main.command: [echo, command]", 'command'),
    'command and arguments': (None, f"main.image: '{ENTRYPOINT}', main.command: [echo, command], main.args: [args]", 'command args'),
})
@table('expansion', {
    'composing env vars': ('echo $C', "main.env: [{name: A, value: one}, {name: B, value: two}, {name: C, value: '$(A);;$(B)'}]", 'one;;two'),
    "container's command": (None, f'{VARIABLE}, main.command: [echo, $(A)]', 'one'),
    "container's args": (None, f'{VARIABLE}, main.command: [echo], main.args: [$(A)]', 'one'),
    'allow substituting values in a volume': ('touch /part/f; ls /all/one', y(SUBPATH, path='$(A)', a='one'), 'f'),
})
@table('kubelet', {
    'not write to root': ('touch /file 2>&1 || true', 'main.securityContext.readOnlyRootFilesystem: true', 'touch: /file: Read-only file system'),
    'hostAliases': ('grep 192.0.2 /etc/hosts', 'hostAliases: [{ip: 192.0.2.89, hostnames: [one, two]}]', '192.0.2.89\tone\ttwo'),
})
@table('security_context', {
    'uid 65534': ('id -u', 'main.securityContext.runAsUser: 65534', '65534'),
    'unprivileged when false': ('ip link add dummy0 type dummy 2>&1 | cat', 'main.securityContext.privileged: false', 'ip: RTNETLINK answers: Operation not permitted'),
    'writable rootfs': ('echo one >/file; cat /file', 'main.securityContext.readOnlyRootFilesystem: false', 'one'),
    'pod.Spec.SecurityContext': ('id -u; id -g', 'securityContext: {runAsUser: 1001, runAsGroup: 2002}', '1001\n2002'),
    'container.SecurityContext': ('id -u; id -g', 'securityContext: {runAsUser: 1001, runAsGroup: 2001}, main.securityContext: {runAsUser: 1002, runAsGroup: 2002}',
                                  '1002\n2002'),
    'privilege escalation': ('test -u /usr/bin/id; /usr/bin/id -u', 'main: {image: <TOOLS>, securityContext: {runAsUser: 1000, allowPrivilegeEscalation: false}}', '1000'),
})
def prints(t, sh, spec, output):
    same(t.output(sh, spec), output)


@case('kubelet', 'output to logs')
def _(t):
    pod = t.start('a', 'restartPolicy: Never', 'echo line; echo line >&2; exec pause')
    eventually(lambda: same(t.get(f"pods/a/log?previous=false&sinceTime={pod['metadata']['creationTimestamp']}"), 'line\nline\n'))


@case('sysctl', 'support sysctls')
def _(t):
    prints(t, 'sysctl -n kernel.shm_rmid_forced', "securityContext.sysctls: [{name: kernel.shm_rmid_forced, value: '1'}]", '1')
    t.until('events?fieldSelector=involvedObject.name=once,reason=Started', 'items: 1')


@case('sysctl', 'reject invalid')
def _(t):
    sysctls = [{'name': name, 'value': '1'} for name in ('one-', 'kernel.shmmax', 'safe-and-unsafe', 'two..')]
    status = refused(422, r'Invalid value: "one-".*Invalid value: "two\.\."', lambda: t.pod('a', {'securityContext': {'sysctls': sysctls}}))
    same(len(status['details']['causes']), 2)


@table('configmap', {('via environment variable', 'via the environment', 'various prefixes', 'empty key'): ('configmaps', 'configMap', 'one')})
@table('secrets', {('in env vars', 'via the environment', 'various prefixes', 'empty secret key'): ('secrets', 'secret', b64('one\n'))})
def _(t, resource, source, value):
    refused(422, 'data', lambda: t.create(f'{resource}/a', {'data': {'': value}}))
    t.create(f'{resource}/a', {'data': {'data-1': value}})
    prefixes = ['', 'p_', 'p-', '1', '$_-', '!@#%^&*', 'A b.']
    main = {'command': ['busybox', 'env'], 'env': [{'name': 'A', 'valueFrom': {f'{source}KeyRef': {'name': 'a', 'key': 'data-1'}}}],
            'envFrom': [{'prefix': prefix, f'{source}Ref': {'name': 'a'}} for prefix in prefixes]}
    same({'A=one', *(f'{prefix}data-1=one' for prefix in prefixes)} - set(t.output(None, {'main': main}).splitlines()), set())


def downward(t, spec, source, key, fields):
    env = [{'name': f'V{n}', 'valueFrom': {source: {key: field}}} for n, field in enumerate(fields.split())]
    return t.output('echo ' + ' '.join(f"${each['name']}" for each in env), f'main.env: <env>, {spec}', env=env).split()


@case('downwardapi', 'host IP as', 'hostIPs', 'pod UID', 'pod name, namespace')
def _(t):
    values = downward(t, SIZED, 'fieldRef', 'fieldPath', 'metadata.name metadata.namespace metadata.uid status.hostIP status.hostIPs status.podIP')
    pod = t.get('pods/once')
    same(values[:5], ['once', t.ns, pod['metadata']['uid'], pod['status']['hostIP'], pod['status']['hostIP']])
    has(values[5], r'^10\.42\.\d+\.\d+$')


@table('downwardapi', {'requests.cpu/memory': (SIZED, '^2 67108864 1 33554432$'), 'node allocatable': ('', r'^[1-9]\d* [1-9]\d{8,} 0 0$')})
def _(t, spec, values):
    has(' '.join(downward(t, spec, 'resourceFieldRef', 'resource', 'limits.cpu limits.memory requests.cpu requests.memory')), values)


@case('pods', 'variables for services')
def _(t):
    ip = t.create('services/web', 'spec: {selector: {app: web}, ports: [{port: 8765, targetPort: 8080}]}')['spec']['clusterIP']
    t.start('a', 'nodeName: n2, metadata.labels.app: web')
    has(t.output('env', 'nodeName: n2'), *(f'^WEB_{line}$' for line in f'''SERVICE_HOST={ip} SERVICE_PORT=8765 PORT=tcp://{ip}:8765 PORT_8765_TCP=tcp://{ip}:8765
        PORT_8765_TCP_PORT=8765 PORT_8765_TCP_PROTO=tcp PORT_8765_TCP_ADDR={ip}'''.split()))


@table('expansion', {'absolute path': ('$(A)', '/tmp'), 'backticks': ('$(A)', '..')})
def bad_subpath(t, path, a):
    t.pod('a', SUBPATH, path=path, a=a)
    t.until('pods/a', 'status.containerStatuses.main.state.waiting.reason: CreateContainerConfigError')


@case('expansion', 'can be modified', 'writing subpaths')
def _(t):
    bad_subpath(t, '$(B)/$(A)', 'one')
    throughout(15, lambda: t.get('pods/a', 'status.phase: Pending'))
    t.update('pods/a', 'metadata.annotations.b: two')
    t.until('pods/a', READY)
    t.exec('a', 'touch /all/two/one/f; test -f /part/f')
    t.update('pods/a', 'metadata.annotations.b: three')
    t.exec('a', 'test -f /part/f')
    t.delete('pods/a')
    t.gone('pods/a')


@case('kubelet_etc_hosts', 'kubelet managed')
def _(t):
    spec = 'volumes: [{name: v, hostPath: {path: /etc/hosts, type: FileOrCreate}}], main.volumeMounts: [{name: v, mountPath: /etc/original}], '
    t.start('pod', spec + 'containers: [{name: mounted, volumeMounts: [{name: v, mountPath: /etc/original}, {name: v, mountPath: /etc/hosts}]}]')
    t.start('host', spec + 'hostNetwork: true')
    for pod, container, is_managed in ('pod', 'main', True), ('pod', 'mounted', False), ('host', 'main', False):
        hosts, original = (t.exec(pod, f'cat /etc/{name}', container) for name in ('hosts', 'original'))
        same(hosts.startswith('# Kubernetes-managed hosts file.') and hosts != original, is_managed)
        assert is_managed or original in hosts, hosts


@table('runtimeclass', {('without PodOverhead', 'non-existent', 'a deleted'): None, 'initialize its Overhead': {'cpu': '10m', 'memory': '1Mi'}})
def _(t, overhead):
    def rejected():
        refused(403, 'RuntimeClass.*not found', lambda: t.create('pods/b', pod, dry=True))
    pod = template(f'runtimeClassName: {t.ns}, restartPolicy: Never, automountServiceAccountToken: false', 'true')
    rejected()
    t.create(f'runtimeclasses/{t.ns}', {'handler': 'test-handler', 'overhead': overhead and {'podFixed': overhead}})
    t.create('pods/a', pod)
    t.until('pods/a', 'spec: {nodeName: ~n, overhead: <overhead>}', overhead=overhead)
    t.delete(f'runtimeclasses/{t.ns}')
    eventually(rejected)
