//! Bad templates, which every kind refuses that has one.

use crate::check::testing::each_is_refused;

const KEY: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric \
    character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
    '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";

/// `T` stands for the place of the template, whose first container is `app`.
const ROWS: [(&str, &str); 16] = [
    ("T.spec.containers = []", "T.spec.containers: Required value"),
    ("T.spec.containers[0].name -", "T.spec.containers[0].name: Required value"),
    ("T.spec.containers[0].image -", "T.spec.containers[0].image: Required value"),
    ("T.spec.containers[0].image = ' nginx'", ""),
    ("T.spec.containers[1] = {name: app, image: i}", "T.spec.containers[1].name: Duplicate value: \"app\""),
    ("T.spec.containers[0].env = [{value: a}]", "T.spec.containers[0].env[0].name: Required value"),
    (
        "T.spec.containers[0].volumeMounts = [{name: a, mountPath: /a}]",
        "T.spec.containers[0].volumeMounts[0].name: Not found: \"a\"",
    ),
    (
        "T.spec.containers[0].resources = {requests: {cpu: 2}, limits: {cpu: 1}}",
        "T.spec.containers[0].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
    ),
    (
        "T.spec.ephemeralContainers = [{name: b, image: i}]",
        "T.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod template",
    ),
    (
        "T.spec.dnsPolicy = Mine",
        "T.spec.dnsPolicy: Unsupported value: \"Mine\": supported values: \"ClusterFirstWithHostNet\", \"ClusterFirst\", \"Default\", \
         \"None\"",
    ),
    (
        "T.spec.tolerations = [{value: a}]",
        "T.spec.tolerations[0].operator: Invalid value: \"\": operator must be Exists when `key` is empty, which means \"match all \
         values and all keys\"",
    ),
    ("T.spec.hostAliases = [{ip: 1.2.3.4, hostnames: [a]}]", ""),
    ("T.spec.nodeSelector = {'a b': c}", "T.spec.nodeSelector: Invalid value: \"a b\": KEY"),
    (
        "T.spec.securityContext = {runAsUser: -1}",
        "T.spec.securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive",
    ),
    (
        "T.metadata.annotations = {seccomp.security.alpha.kubernetes.io/pod: unconfined}
         T.spec.securityContext = {seccompProfile: {type: RuntimeDefault}}",
        "T.spec.securityContext.seccompProfile.type: Forbidden: seccomp type in annotation and field must match",
    ),
    ("T.spec.volumes = [{name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}]", ""),
];

/// Each bad template in a good object must be refused with upstream's words.
#[track_caller]
pub(crate) fn each_bad_template_is_refused(group: &'static str, resource: &'static str, good: &str, place: &str) {
    let rows = ROWS.map(|(change, said)| {
        let lines = |text: &str| {
            text.lines().map(|line| line.trim().replacen("T.", &format!("{place}."), 1)).collect::<Vec<_>>()
        };
        (lines(change).join("\n"), lines(said).join("\n").replace("KEY", KEY))
    });
    let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
    each_is_refused(group, resource, good, &rows);
}
