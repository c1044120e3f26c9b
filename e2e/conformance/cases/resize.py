"""In-place resizes. A container's size is its CPU request and limit in millicores, and its memory request and limit in MiB; 0 is none."""
from namespace import READY
from notation import eventually, expect, same, table, y

from cases.pods import NON_ROOT, UNPRIVILEGED

# The CPU quota, the memory limit, and with cgroup v1 the CPU shares.
READ = 'cd /sys/fs/cgroup; if [ -e cpu.max ]; then cut -d" " -f1 cpu.max memory.max; else cat cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes cpu/cpu.shares; fi'


def guaranteed(*sizes):
    return [(cpu, cpu, memory, memory) for cpu, memory in sizes]


def containers(sizes):
    def amounts(cpu, memory):
        return {name: f'{amount}{unit}' for name, amount, unit in (('cpu', cpu, 'm'), ('memory', memory, 'Mi')) if amount}
    return [{'name': f'c{n}', 'resources': {key: amounts(*size[at::2]) for at, key in enumerate(('requests', 'limits')) if any(size[at::2])}}
            for n, size in enumerate(sizes)]


def check_cgroup(t, name, request, cpu, _, memory):
    quota, limit, *shares = (0 if word in ('max', '-1') or int(word) > 1 << 60 else int(word) for word in t.exec('a', READ, name).split())
    same((quota, limit), (cpu and max(cpu * 100, 1000), memory << 20))
    assert not request or shares in ([], [max(request * 1024 // 1000, 2)]), shares


THREE = guaranteed((20, 35), (22, 37), (24, 39))


@table('pod_resize', {
    'net increase': ('patch', THREE, guaranteed((25, 40), (27, 42), (19, 34)), THREE),
    'net decrease': ('patch', THREE, guaranteed((25, 40), (17, 32), (19, 34)), THREE),
    'decrease: CPU (c2)': ('patch', THREE, guaranteed((25, 35), (17, 42), (29, 44)), THREE),
    'various operations': ('patch', [(20, 0, 0, 0), (0, 0, 35, 0), (20, 0, 35, 0), (20, 0, 0, 0), (0, 0, 35, 0)],
                           [(25, 35, 0, 0), (0, 0, 30, 50), (20, 0, 30, 0), (15, 0, 35, 0), (20, 0, 40, 0)]),
    'with equivalents': ('patch', [(2, 10, 0, 0)], [(1, 5, 0, 0)], [(2, 10, 0, 0)]),
    'replace endpoint': ('replace', [(20, 0, 35, 0)], [(25, 0, 40, 0)]),
})
def _(t, verb, *steps):
    t.enforce('restricted')
    for generation, sizes in enumerate(steps, 1):
        wanted = containers(sizes)
        if generation == 1:
            first, *others = ({**each, **y(UNPRIVILEGED)} for each in wanted)
            t.start('a', NON_ROOT + ', os.name: linux, restartPolicy: OnFailure, terminationGracePeriodSeconds: 0, main: <a>, containers: <b>', a=first, b=others)
        elif verb == 'patch':
            t.patch('pods/a/resize', {'spec': {'containers': wanted}})
        else:
            t.update('pods/a/resize', lambda pod: {'spec': {'containers': [{**pod['spec']['containers'][0], **wanted[0]}]}})
        pod = t.until('pods/a', f'''{READY}, status.observedGeneration: {generation}, status.containerStatuses: <wanted>,
            status.conditions: {{PodResizePending: null, PodResizeInProgress: null}}''', wanted=wanted)
        for container, size, status in zip(wanted, sizes, pod['status']['containerStatuses']):
            same(expect(status, 'restartCount: 0')['resources'], container['resources'])
            same(status['allocatedResources'], container['resources']['requests'])
            eventually(lambda: check_cgroup(t, container['name'], *size))
    same(t.get('pods/a/resize')['spec'], pod['spec'])
    eventually(lambda: same(t.get('pods/a/resize'), t.get('pods/a')))
