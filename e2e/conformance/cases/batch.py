"""Jobs and CronJobs."""
from namespace import owner, template
from notation import case, same, table, throughout

JOB, INDEXED = 'jobs/web', 'completionMode: Indexed, parallelism: 2, '
DATA = 'volumes: [{name: v, emptyDir: {}}], main.volumeMounts: [{name: v, mountPath: /data}]'
ODD_FAIL = 'exit $((JOB_COMPLETION_INDEX % 2))'
BY_POLICY = 'conditions: {SuccessCriteriaMet: {reason: SuccessPolicy}, Complete: {reason: SuccessPolicy}}, active: null, ready: 0, terminating: 0'
ONLY_FIRST = f"{BY_POLICY}, completedIndexes: '0', succeeded: 1"
ON_EXIT = 'podFailurePolicy.rules: [{action: %s, onExitCodes: {operator: In, values: [1]}}]'


@table('job', {
    'fail the job early': ('parallelism: 2, completions: 4, ' + ON_EXIT % 'FailJob', 'exit 1', 'conditions: {Failed: {reason: PodFailurePolicy}}'),
    'execute all indexes': (INDEXED + 'completions: 4, backoffLimitPerIndex: 1', ODD_FAIL,
                            "conditions: {Failed: {reason: FailedIndexes}}, failedIndexes: '1,3', completedIndexes: '0,2', failed: 4, succeeded: 2"),
    'FailIndex action': (INDEXED + 'completions: 2, backoffLimitPerIndex: 1, ' + ON_EXIT % 'FailIndex', ODD_FAIL,
                         "conditions: {Failed: {}}, failedIndexes: '1', completedIndexes: '0', failed: 1, succeeded: 1"),
    'exceeds maxFailedIndexes': ('completionMode: Indexed, completions: 4, backoffLimitPerIndex: 0, maxFailedIndexes: 0', 'exit 1',
                                 "conditions: {Failed: {reason: MaxFailedIndexesExceeded}}, failedIndexes: '0', failed: 1"),
    'all indexes succeeded': (INDEXED + 'completions: 2, successPolicy.rules: [{succeededCount: 2}]', 'true', f'{BY_POLICY}, succeeded: 2, failed: null'),
    'succeededCount rule': (INDEXED + 'completions: 5, backoffLimit: 2147483647, successPolicy.rules: [{succeededCount: 1}]', ODD_FAIL, ONLY_FIRST),
    'succeededIndexes rule': (INDEXED + "completions: 5, successPolicy.rules: [{succeededIndexes: '0'}]", ODD_FAIL, ONLY_FIRST),
    'locally restarted': ('parallelism: 2, completions: 4', '[ -e /data/a ] || { touch /data/a; exit 1; }', 'conditions: {Complete: {}}, succeeded: 4', 'OnFailure'),
})
def finishes(t, spec, sh, status, restart='Never'):
    t.workload(JOB, spec, f'restartPolicy: {restart}, {DATA}', sh)
    t.until(JOB, f'status: {{{status}}}')


@case('job', 'specified hostname')
def _(t):
    finishes(t, INDEXED + 'completions: 4', 'echo $JOB_COMPLETION_INDEX `hostname`', 'conditions: {Complete: {}}')
    logs = {pod['metadata']['annotations']['batch.kubernetes.io/job-completion-index']: t.log(pod['metadata']['name']) for pod in t.items('pods')}
    same(logs, {str(n): f'{n} web-{n}\n' for n in range(4)})


@case('job', 'DisruptionTarget')
def _(t):
    t.workload(JOB, INDEXED + "completions: 2, backoffLimit: 0, podFailurePolicy.rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: 'True'}]}]",
               '''restartPolicy: Never, terminationGracePeriodSeconds: 1, nodeSelector: {kubernetes.io/hostname: n2}, volumes: [{name: v, hostPath: {path: <directory>, type: DirectoryOrCreate}}],
               main: {securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /data}]}''',
               'cd /data; [ -e $JOB_COMPLETION_INDEX ] || { touch $JOB_COMPLETION_INDEX; echo marked; sleep 9999; }', directory=f'/var/lib/{t.ns}/job')
    t.until(JOB, 'status.ready: 2')
    for name in t.ready(2):
        t.logs(name, 'marked')
        t.evict(name)
    t.until(JOB, 'status: {conditions: {Complete: {reason: CompletionsReached}}, succeeded: 2, failed: null}')


@case('job', 'adopt matching', 'delete a job')
def _(t):
    job = t.workload(JOB, 'parallelism: 2, completions: 4', f'restartPolicy: Never, {DATA}')
    pod = f'pods/{min(t.ready(2))}'
    t.cleanup.callback(t.discard, pod)
    t.update(pod, 'metadata.ownerReferences: null')
    t.until(pod, {'metadata': {'ownerReferences': [owner(job)]}})
    t.update(pod, 'metadata.labels: null')
    t.until(pod, 'metadata.ownerReferences: null')
    t.delete(JOB, 'propagationPolicy: Background')
    t.gone(JOB)
    t.ready(0)


def every_minute(t, spec):
    t.create('cronjobs/a', f"spec.schedule: '*/1 * * * ?', spec.jobTemplate.spec.template: <pod>, spec.{spec}", pod=template(f'restartPolicy: OnFailure, {DATA}'))


@table('cronjob', {'when suspended': ('suspend: true', 0), 'ForbidConcurrent': ('concurrencyPolicy: Forbid', 1)}, pace='slow')
def _(t, spec, count):
    every_minute(t, spec)
    t.until('cronjobs/a', {'status': {'active': count or None}})
    names = t.names('jobs')
    same(len(names), count)
    throughout(130, lambda: same(t.names('jobs'), names))


@case('cronjob', 'jobs concurrently', pace='slow')
def _(t):
    every_minute(t, 'concurrencyPolicy: Allow')
    t.until('cronjobs/a', 'status.active: 2')
    t.until('jobs', 'items: [{status: {active: 1}}, {status: {active: 1}}]')


@case('cronjob', 'ReplaceConcurrent', pace='slow')
def _(t):
    every_minute(t, 'concurrencyPolicy: Replace')
    first = t.until('cronjobs/a', 'status.active: 1')['status']['active'][0]['name']
    t.watch('jobs', t.get('jobs', 'items: 1')).until('type: ADDED')
    same([name == first for name in t.names('jobs')], [False])
