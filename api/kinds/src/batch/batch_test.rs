//! Jobs and cron jobs that upstream refuses, with its words for each; what becomes of good ones, and their rows.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::core::pod::template_test::each_bad_template_is_refused;
use crate::strategy::Part;

const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: a, namespace: b, uid: u, creationTimestamp:
    '2023-11-14T22:00:00Z'}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: i}]}}}}";

const CRON: &str = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: a, namespace: b, creationTimestamp: '2023-11-14T22:00:00Z'},
    spec: {schedule: '*/5 * * * *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: i}]}}}}}}";

const NEGATIVE: &str = "must be greater than or equal to 0";

/// What is wrong with a job's spec wherever it stands; `S` stands for its place.
const SPECS: [(&str, &str); 24] = [
    ("S.parallelism = -1", "S.parallelism: Invalid value: -1: must be greater than or equal to 0"),
    ("S.backoffLimit = -1", "S.backoffLimit: Invalid value: -1: must be greater than or equal to 0"),
    ("S.template.spec.restartPolicy -", "S.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\""),
    (
        "S.template.spec.restartPolicy = Maybe",
        "S.template.spec.restartPolicy: Unsupported value: \"Maybe\": supported values: \"Always\", \"OnFailure\", \"Never\"
         S.template.spec.restartPolicy: Unsupported value: \"Maybe\": supported values: \"OnFailure\", \"Never\"",
    ),
    ("S.managedBy = acme.io/x", ""),
    ("S.managedBy = acme", "S.managedBy: Invalid value: \"acme\": must be a domain-prefixed path (such as \"acme.io/foo\")"),
    (
        "S.completionMode = Sorted",
        "S.completionMode: Unsupported value: \"Sorted\": supported values: \"NonIndexed\", \"Indexed\"",
    ),
    ("S.completionMode = Indexed\nS.parallelism = 1", "S.completions: Required value: when completion mode is Indexed"),
    (
        "S.completionMode = Indexed\nS.completions = 5\nS.parallelism = 100001",
        "S.parallelism: Invalid value: 100001: must be less than or equal to 100000 when completion mode is Indexed",
    ),
    (
        "S.maxFailedIndexes = 1",
        "S.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified
         S.maxFailedIndexes: Invalid value: 1: requires indexed completion mode",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 5\nS.backoffLimitPerIndex = 1\nS.maxFailedIndexes = 6",
        "S.maxFailedIndexes: Invalid value: 6: must be less than or equal to completions",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 200000\nS.backoffLimitPerIndex = 1",
        "S.maxFailedIndexes: Required value: must be specified when completions is above 100000",
    ),
    ("S.podReplacementPolicy = Never", "S.podReplacementPolicy: Unsupported value: \"Never\": supported values: \"Failed\", \
      \"TerminatingOrFailed\""),
    (
        "S.podFailurePolicy = {rules: [{action: Ignore, onPodConditions: [{type: A}]}]}\nS.template.spec.restartPolicy = OnFailure",
        "S.template.spec.restartPolicy: Invalid value: \"OnFailure\": only \"Never\" is supported when podFailurePolicy is specified",
    ),
    (
        "S.podFailurePolicy = {rules: [{}]}",
        "S.podFailurePolicy.rules[0].action: Required value: valid values: [\"Count\" \"FailIndex\" \"FailJob\" \"Ignore\"]
         S.podFailurePolicy.rules[0]: Invalid value: specifying one of OnExitCodes and OnPodConditions is required",
    ),
    (
        "S.podFailurePolicy = {rules: [{action: FailIndex, onPodConditions: [{type: A}]}]}",
        "S.podFailurePolicy.rules[0].action: Invalid value: \"FailIndex\": requires the backoffLimitPerIndex to be set",
    ),
    (
        "S.podFailurePolicy = {rules: [{action: Count, onExitCodes: {operator: In, values: [2, 0, 2], containerName: none}}]}",
        "S.podFailurePolicy.rules[0].onExitCodes.containerName: Invalid value: \"none\": must be one of the container or initContainer \
         names in the pod template
         S.podFailurePolicy.rules[0].onExitCodes.values[1]: Invalid value: 0: must not be 0 for the In operator
         S.podFailurePolicy.rules[0].onExitCodes.values[2]: Duplicate value: 2
         S.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: [2,0,2]: must be ordered",
    ),
    (
        "S.podFailurePolicy = {rules: [{action: Count, onExitCodes: {operator: In}}]}",
        "S.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: null: at least one value is required",
    ),
    (
        "S.successPolicy = {rules: [{succeededCount: 1}]}",
        "S.successPolicy: Invalid value: {\"Rules\":[{\"SucceededIndexes\":null,\"SucceededCount\":1}]}: requires indexed completion mode",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 3\nS.successPolicy = {rules: []}",
        "S.successPolicy.rules: Required value: at least one rules must be specified when the successPolicy is specified",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 3\nS.successPolicy = {rules: [{}]}",
        "S.successPolicy.rules[0]: Required value: at least one of succeededCount or succeededIndexes must be specified",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 3\nS.successPolicy = {rules: [{succeededIndexes: '1,3'}]}",
        "S.successPolicy.rules[0].succeededIndexes: Invalid value: \"1,3\": error parsing succeededIndexes: too large index: \"3\"",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 3\nS.successPolicy = {rules: [{succeededIndexes: '1', succeededCount: 2}]}",
        "S.successPolicy.rules[0].succeededCount: Invalid value: 2: must be less than or equal to 1 (the number of indexes in the \
         specified succeededIndexes field)",
    ),
    (
        "S.completionMode = Indexed\nS.completions = 3\nS.successPolicy = {rules: [{succeededCount: 4}]}",
        "S.successPolicy.rules[0].succeededCount: Invalid value: 4: must be less than or equal to 3 (the number of specified completions)",
    ),
];

#[track_caller]
fn specs(resource: &'static str, good: &str, place: &str) {
    let rows = SPECS.map(|(change, said)| {
        let lines = |text: &str| {
            text.lines().map(|line| line.trim().replacen("S.", &format!("{place}."), 1)).collect::<Vec<_>>()
        };
        (lines(change).join("\n"), lines(said).join("\n"))
    });
    let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
    each_is_refused("batch", resource, good, &rows);
}

#[test]
fn jobs_are_judged_in_upstreams_words() {
    specs("jobs", JOB, "spec");
    each_bad_template_is_refused("batch", "jobs", JOB, "spec.template");
    each_is_refused(
        "batch",
        "jobs",
        JOB,
        &[
            (
                "spec.template.metadata.labels = {job-name: other}",
                "spec.template.metadata.labels[job-name]: Invalid value: {\"batch.kubernetes.io/controller-uid\":\"u\",\
                 \"batch.kubernetes.io/job-name\":\"a\",\"controller-uid\":\"u\",\"job-name\":\"other\"}: must be 'a'",
            ),
            (
                "spec.selector = {matchLabels: {x: z}}",
                "spec.selector: Invalid value: {\"matchLabels\":{\"batch.kubernetes.io/controller-uid\":\"u\",\"x\":\"z\"}}: `selector` \
                 not auto-generated
                 spec.template.metadata.labels: Invalid value: {\"batch.kubernetes.io/controller-uid\":\"u\",\
                 \"batch.kubernetes.io/job-name\":\"a\",\"controller-uid\":\"u\",\"job-name\":\"a\"}: `selector` does not match \
                 template `labels`",
            ),
            (
                "spec.manualSelector = true",
                "spec.selector: Required value
                 spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`",
            ),
            (
                &format!("metadata.name = {}\nspec.completionMode = Indexed\nspec.completions = 2", "a".repeat(62)),
                &format!(
                    "metadata.name: Invalid value: \"{0}\": will not able to create pod with invalid DNS label: {0}-1",
                    "a".repeat(62)
                ),
            ),
        ],
    );
}

/// A job as it is stored.
fn stored(more: &str) -> String {
    let labels =
        "{batch.kubernetes.io/controller-uid: u, batch.kubernetes.io/job-name: a, controller-uid: u, job-name: a}";
    let selector = "selector: {matchLabels: {batch.kubernetes.io/controller-uid: u}}";
    JOB.replace("template: {", &format!("{selector}, {more} template: {{metadata: {{labels: {labels}}}, "))
}

#[test]
fn jobs_change_little_once_they_run() {
    each_change_is_refused(
        "batch",
        "jobs",
        Part::Main,
        &stored(""),
        &[
            ("spec.parallelism = 3\nspec.completions = 1\nspec.suspend = true", ""),
            ("spec.completions = 3", "spec.completions: Invalid value: 3: field is immutable"),
            ("spec.completionMode = Indexed", "spec.completionMode: Invalid value: \"Indexed\": field is immutable"),
            ("spec.managedBy = a.b/c", "spec.managedBy: Invalid value: \"a.b/c\": field is immutable"),
        ],
    );
    let waiting = stored("suspend: true,");
    each_change_is_refused(
        "batch",
        "jobs",
        Part::Main,
        &waiting,
        &[
            (
                "spec.template.spec.nodeSelector = {a: b}\nspec.template.spec.containers[0].resources = {requests: {cpu: 1}}
                 spec.template.spec.affinity = {nodeAffinity: {}}\nspec.template.metadata.labels.more = a",
                "",
            ),
            ("spec.suspend = false", ""),
        ],
    );
    let said = |base: &str, change: &str| {
        let (strategy, user) = (&super::job::Job, Default::default());
        let context = crate::Context { part: Part::Main, now: crate::check::testing::NOW, user: &user };
        let [old, new] = ["", change].map(|change| crate::check::testing::object(strategy, base, change));
        let errors = crate::Strategy::validate_update(strategy, &context, &new, &old);
        errors.iter().map(|error| format!("{}: {}", error.field, error.detail)).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(said(&stored(""), "spec.template.spec.nodeSelector = {a: b}"), "spec.template: field is immutable");
    assert_eq!(said(&waiting, "spec.template.spec.containers[0].image = j"), "spec.template.spec: field is immutable");
}

#[test]
fn jobs_that_are_over_stay_so() {
    let running = stored("completions: 3,").replace(
        "spec: {selector",
        "status: {startTime: '2023-11-14T22:00:00Z', active: 1, succeeded: 1}, spec: {selector",
    );
    const OVER: &str =
        "status.conditions = [{type: SuccessCriteriaMet, status: 'True'}, {type: Complete, status: 'True'}]";
    each_change_is_refused(
        "batch",
        "jobs",
        Part::Status,
        &running,
        &[
            (&format!("{OVER}\nstatus.completionTime = '2023-11-14T22:05:00Z'\nstatus.active -"), ""),
            (
                OVER,
                "status.completionTime: Required value: completionTime is required for Complete jobs
                 status.active: Invalid value: 1: active>0 is invalid for finished job",
            ),
            (
                "status.conditions = [{type: Failed, status: 'True'}]\nstatus.active -",
                "status.conditions: Invalid value: cannot set Failed=True condition without the FailureTarget=true condition",
            ),
            (
                "status.completionTime = '2023-11-14T21:00:00Z'",
                "status.completionTime: Invalid value: \"2023-11-14T21:00:00Z\": cannot set completionTime when there is no Complete=True \
                 condition
                 status.completionTime: Invalid value: \"2023-11-14T21:00:00Z\": must be equal to or after `startTime`",
            ),
            ("status.succeeded -", "status.succeeded: Invalid value: 0: cannot decrease the succeeded counter"),
            ("status.ready = 2", "status.ready: Invalid value: 2: cannot set more ready pods than active"),
            (
                "status.startTime = '2023-11-14T22:01:00Z'",
                "status.startTime: Invalid value: \"2023-11-14T22:01:00Z\": field is immutable for unsuspended job once set",
            ),
            (
                "status.completedIndexes = '1'",
                "status.completedIndexes: Invalid value: \"1\": cannot set non-empty completedIndexes when non-indexed completion mode",
            ),
            (
                "status.uncountedTerminatedPods = {succeeded: [p, ''], failed: [p]}",
                "status.uncountedTerminatedPods.succeeded[1]: Invalid value: \"\": must not be empty
                 status.uncountedTerminatedPods.failed[0]: Duplicate value: \"p\"",
            ),
        ],
    );
    let over = running
        .replace("active: 1", "conditions: [{type: Failed, status: 'True'}, {type: FailureTarget, status: 'True'}]");
    each_change_is_refused(
        "batch",
        "jobs",
        Part::Status,
        &over,
        &[(
            "status.conditions = []",
            "status.conditions: Invalid value: cannot disable the terminal Failed=True condition
             status.conditions: Invalid value: cannot disable the terminal FailureTarget=True condition",
        )],
    );
}

const PODS: &str = "T.spec.dnsPolicy = ClusterFirst\nT.spec.schedulerName = default-scheduler\nT.spec.securityContext = {}
    T.spec.terminationGracePeriodSeconds = 30\nT.spec.containers[0].imagePullPolicy = Always
    T.spec.containers[0].terminationMessagePath = /dev/termination-log\nT.spec.containers[0].terminationMessagePolicy = File";

#[test]
fn jobs_run_one_pod_that_they_select_by_their_uid() {
    let pods = PODS.replace("T.", "spec.template.");
    let rest =
        "spec.completionMode = NonIndexed\nspec.suspend = false\nspec.manualSelector = false\nspec.parallelism = 1";
    each_is_defaulted(
        "batch",
        "jobs",
        JOB,
        &[
            (
                "",
                &format!(
                    "{pods}\n{rest}\nspec.completions = 1\nspec.backoffLimit = 6\nspec.podReplacementPolicy = TerminatingOrFailed"
                ),
            ),
            (
                "spec.backoffLimitPerIndex = 1\nspec.parallelism = 1\nspec.podFailurePolicy = {rules: [{onPodConditions: [{type: A}]}]}",
                &format!(
                    "{pods}\n{rest}\nspec.backoffLimit = 2147483647\nspec.podReplacementPolicy = Failed
                     spec.podFailurePolicy.rules[0].onPodConditions[0].status = 'True'"
                ),
            ),
        ],
    );
    let labels =
        "{batch.kubernetes.io/controller-uid: u, batch.kubernetes.io/job-name: a, controller-uid: u, job-name: a}";
    each_is_created_as(
        "batch",
        "jobs",
        JOB,
        &[(
            "status.active = 1",
            &format!(
                "status -\nmetadata.labels = {labels}\nspec.template.metadata.labels = {labels}
                 spec.selector = {{matchLabels: {{batch.kubernetes.io/controller-uid: u}}}}"
            ),
        )],
    );
    each_is_updated_to(
        "batch",
        "jobs",
        Part::Status,
        &stored(""),
        &[("spec.suspend = true\nstatus.active = 1", "spec.suspend -")],
    );
}

#[test]
fn rows_tell_how_jobs_go() {
    const DONE: &str = "status = {succeeded: 1, startTime: '2023-11-14T22:00:00Z', completionTime: '2023-11-14T22:02:05Z', conditions: \
        [{type: Complete, status: 'True'}]}";
    each_prints(
        "batch",
        "jobs",
        &stored(""),
        &[
            ("", "a | Running | 0/1 |  | 13m | app | i | batch.kubernetes.io/controller-uid=u"),
            (DONE, "a | Complete | 1/1 | 2m5s | 13m | app | i | batch.kubernetes.io/controller-uid=u"),
            (
                "status.startTime = '2023-11-14T22:10:00Z'\nspec.parallelism = 4",
                "a | Running | 0/1 of 4 | 3m20s | 13m | app | i | batch.kubernetes.io/controller-uid=u",
            ),
            (
                "status.conditions = [{type: Suspended, status: 'True'}]",
                "a | Suspended | 0/1 |  | 13m | app | i | batch.kubernetes.io/controller-uid=u",
            ),
        ],
    );
    each_prints(
        "batch",
        "cronjobs",
        CRON,
        &[
            ("", "a | */5 * * * * | <none> | False | 0 | <none> | 13m | app | i | <none>"),
            (
                "spec.timeZone = Europe/Paris\nspec.suspend = true\nstatus = {active: [{name: a}], lastScheduleTime: '2023-11-14T22:10:00Z'}",
                "a | */5 * * * * | Europe/Paris | True | 1 | 3m20s | 13m | app | i | <none>",
            ),
        ],
    );
}

#[test]
fn cron_jobs_are_judged_in_upstreams_words() {
    specs("cronjobs", CRON, "spec.jobTemplate.spec");
    each_bad_template_is_refused("batch", "cronjobs", CRON, "spec.jobTemplate.spec.template");
    const INSIDE: &str = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
    each_is_refused(
        "batch",
        "cronjobs",
        CRON,
        &[
            ("spec.schedule -", "spec.schedule: Required value"),
            (
                "spec.schedule = '* * * *'",
                "spec.schedule: Invalid value: \"* * * *\": expected exactly 5 fields, found 4: [* * * *]",
            ),
            (
                "spec.schedule = TZ=UTC 0 * * * *",
                &format!("spec.schedule: Invalid value: \"TZ=UTC 0 * * * *\": {INSIDE}"),
            ),
            ("spec.timeZone = Mars", "spec.timeZone: Invalid value: \"Mars\": unknown time zone Mars"),
            (
                "spec.startingDeadlineSeconds = -1",
                &format!("spec.startingDeadlineSeconds: Invalid value: -1: {NEGATIVE}"),
            ),
            (
                "spec.concurrencyPolicy = Maybe",
                "spec.concurrencyPolicy: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\", \"Replace\"",
            ),
            (
                "spec.failedJobsHistoryLimit = -1",
                &format!("spec.failedJobsHistoryLimit: Invalid value: -1: {NEGATIVE}"),
            ),
            (
                "spec.jobTemplate.spec.selector = {matchLabels: {a: b}}",
                "spec.jobTemplate.spec.selector: Invalid value: {\"matchLabels\":{\"a\":\"b\"}}: `selector` will be auto-generated",
            ),
            (
                "spec.jobTemplate.spec.manualSelector = true",
                "spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: \"nil\", \"false\"",
            ),
            (
                &format!("metadata.name = {}", "a".repeat(53)),
                &format!("metadata.name: Invalid value: \"{}\": must be no more than 52 characters", "a".repeat(53)),
            ),
        ],
    );
    let old = CRON.replace("'*/5 * * * *'", "TZ=UTC 0 * * * *");
    each_change_is_refused(
        "batch",
        "cronjobs",
        Part::Main,
        &old,
        &[
            ("spec.schedule = TZ=UTC 1 * * * *", ""),
            (
                "spec.timeZone = UTC",
                "spec.schedule: Invalid value: \"TZ=UTC 0 * * * *\": cannot use both timeZone field and TZ or CRON_TZ in schedule",
            ),
        ],
    );
}

#[test]
fn cron_jobs_keep_some_of_what_they_made() {
    let pods = PODS.replace("T.", "spec.jobTemplate.spec.template.");
    each_is_defaulted(
        "batch",
        "cronjobs",
        CRON,
        &[(
            "",
            &format!(
                "{pods}\nspec.concurrencyPolicy = Allow\nspec.suspend = false\nspec.successfulJobsHistoryLimit = 3
                 spec.failedJobsHistoryLimit = 1"
            ),
        )],
    );
    each_is_warned_of(
        "batch",
        "cronjobs",
        CRON,
        &[(
            "spec.jobTemplate.spec.template.spec.imagePullSecrets = [{}]",
            "spec.jobTemplate.spec.template.spec.imagePullSecrets[0].name: invalid empty name \"\"",
        )],
    );
}
