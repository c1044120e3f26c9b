//! Pods against levels, with upstream's words.

use super::super::testing::{objects, review, said};
use super::*;
use crate::authz::{AlwaysAllow, AlwaysDeny};

fn namespace(labels: &str) -> String {
    format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: a, labels: {{{labels}}}}}}}")
}

fn pod(spec: &str) -> String {
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{{spec}}}}}")
}

fn plugin(objects: Arc<dyn Objects>) -> PodSecurity {
    PodSecurity::new(objects, Arc::new(AlwaysAllow), Settings::default()).unwrap()
}

#[tokio::test]
async fn each_level_refuses_what_it_must() {
    const STRICT: &str = "containers: [{name: c, securityContext: {allowPrivilegeEscalation: false, runAsNonRoot: true, \
        capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}}]";
    for (labels, spec, expected) in [
        ("", "hostNetwork: true, containers: [{name: c}]", ""),
        ("pod-security.kubernetes.io/enforce: baseline", "containers: [{name: c}]", ""),
        ("pod-security.kubernetes.io/enforce: restricted", STRICT, ""),
        (
            "pod-security.kubernetes.io/enforce: baseline",
            "hostNetwork: true, hostPID: true, containers: [{name: c, securityContext: {privileged: true}}, {name: d, ports: [{hostPort: 80}]}]",
            r#""baseline:latest": host namespaces (hostNetwork=true, hostPID=true), hostPort (container "d" uses hostPort 80), privileged (container "c" must not set securityContext.privileged=true)"#,
        ),
        (
            "pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.25",
            "volumes: [{name: v, hostPath: {path: /}}], securityContext: {sysctls: [{name: kernel.x}]}, containers: [{name: c, securityContext: {capabilities: {add: [NET_RAW]}}}]",
            r#""baseline:v1.25": non-default capabilities (container "c" must not include "NET_RAW" in securityContext.capabilities.add), hostPath volumes (volume "v"), forbidden sysctls (kernel.x)"#,
        ),
        (
            "pod-security.kubernetes.io/enforce: restricted",
            "volumes: [{name: v, hostPath: {path: /}}], containers: [{name: c}, {name: d}]",
            concat!(
                r#""restricted:latest": allowPrivilegeEscalation != false (containers "c", "d" must set securityContext.allowPrivilegeEscalation=false), "#,
                r#"unrestricted capabilities (containers "c", "d" must set securityContext.capabilities.drop=["ALL"]), "#,
                r#"restricted volume types (volume "v" uses restricted volume type "hostPath"), "#,
                r#"runAsNonRoot != true (pod or containers "c", "d" must set securityContext.runAsNonRoot=true), "#,
                r#"seccompProfile (pod or containers "c", "d" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#,
            ),
        ),
        (
            "pod-security.kubernetes.io/enforce: baseline",
            "securityContext: {seLinuxOptions: {user: u, type: t}}, containers: [{name: c, securityContext: {appArmorProfile: {type: Unconfined}, seccompProfile: {type: Unconfined}}}]",
            concat!(
                r#""baseline:latest": forbidden AppArmor profile (container "c" must not set AppArmor profile type to "Unconfined"), "#,
                r#"seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type "t"; user may not be set), "#,
                r#"seccompProfile (container "c" must not set securityContext.seccompProfile.type to "Unconfined")"#,
            ),
        ),
    ] {
        let plugin = plugin(objects(&namespace(labels)).await);
        let said = said(&plugin, &mut review(&pod(spec), None)).await;
        assert_eq!(
            said.strip_prefix(r#"pods "p" is forbidden: violates PodSecurity "#).unwrap_or(&said),
            expected,
            "{labels} {spec}"
        );
    }
}

#[tokio::test]
async fn what_makes_pods_is_only_warned_about() {
    let plugin = plugin(
        objects(&namespace("pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/audit: baseline"))
            .await,
    );
    let deployment = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: d, namespace: a}, spec: {template: {spec: {hostIPC: true}}}}";
    let mut write = review(deployment, None);
    assert_eq!(said(&plugin, &mut write).await, "");
    const WOULD: &str = r#"would violate PodSecurity "baseline:latest": host namespaces (hostIPC=true)"#;
    assert_eq!(write.warnings, [WOULD]);
    assert_eq!(write.annotations, [("pod-security.kubernetes.io/audit-violations".to_owned(), WOULD.to_owned())]);
}

#[tokio::test]
async fn labels_must_be_good_and_new_rules_tell_who_breaks_them() {
    let plugin = plugin(
        objects(&[namespace(""), pod("hostIPC: true"), pod("").replace("name: p", "name: q")].join("\n---\n")).await,
    );
    let mut write = review(&namespace("pod-security.kubernetes.io/enforce: x"), None);
    assert_eq!(
        said(&plugin, &mut write).await,
        r#"Namespace "a" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: "x": must be one of privileged, baseline, restricted"#
    );
    let mut write = review(&namespace("pod-security.kubernetes.io/enforce: baseline"), Some(&namespace("")));
    assert_eq!(said(&plugin, &mut write).await, "");
    assert_eq!(
        write.warnings,
        [
            r#"existing pods in namespace "a" violate the new PodSecurity enforce level "baseline:latest""#,
            "p: host namespaces"
        ]
    );
}

#[tokio::test]
async fn settings_say_what_is_usual_and_whom_nothing_binds() {
    let settings = r#"{"defaults":{"enforce":"baseline","enforce-version":"v1.30"},"exemptions":{"usernames":["ann"],"runtimeClasses":["vm"],"namespaces":["b"]}}"#;
    let settings: Settings = serde_json::from_str(settings).unwrap();
    let objects = objects(&[namespace(""), namespace("").replace("name: a", "name: b")].join("\n---\n")).await;
    let plugin = PodSecurity::new(objects, Arc::new(AlwaysAllow), settings).unwrap();
    let open = pod("hostIPC: true, containers: [{name: c}]");
    assert_eq!(
        said(&plugin, &mut review(&open, None)).await,
        r#"pods "p" is forbidden: violates PodSecurity "baseline:v1.30": host namespaces (hostIPC=true)"#
    );
    let mut exempt = [
        ("namespace", review(&open.replace("namespace: a", "namespace: b"), None)),
        ("user", review(&open, None)),
        ("runtimeClass", review(&pod("hostIPC: true, runtimeClassName: vm"), None)),
    ];
    exempt[1].1.user = Arc::new(fairlead_api::user::User { name: "ann".to_owned(), ..Default::default() });
    for (why, mut write) in exempt {
        assert_eq!(said(&plugin, &mut write).await, "", "{why}");
        assert_eq!(write.annotations, [("pod-security.kubernetes.io/exempt".to_owned(), why.to_owned())]);
    }
    let mut write =
        review(&namespace("pod-security.kubernetes.io/warn: restricted").replace("name: a", "name: b"), None);
    assert_eq!(said(&plugin, &mut write).await, "");
    assert_eq!(
        write.warnings,
        [r#"namespace "b" is exempt from Pod Security, and the policy (warn=restricted:latest) will be ignored"#]
    );
    for (settings, expected) in [
        (
            r#"{"defaults":{"warn":"x"}}"#,
            r#"defaults.warn: Invalid value: "x": must be one of privileged, baseline, restricted"#,
        ),
        (r#"{"exemptions":{"usernames":["a","a"]}}"#, r#"exemptions.usernames[1]: Duplicate value: "a""#),
    ] {
        let settings: Settings = serde_json::from_str(settings).unwrap();
        assert_eq!(settings.read().unwrap_err(), expected);
    }
}

#[tokio::test]
async fn a_tenant_may_keep_privileges_but_add_none_unless_a_level_is_chosen() {
    const PRIVILEGED: &str = "pod-security.kubernetes.io/enforce: privileged";
    const BASELINE: &str = "pod-security.kubernetes.io/enforce: baseline";
    let agent = |path: &str, mount: &str, image: &str| {
        let volumes = format!("volumes: [{{name: v, hostPath: {{path: {path}}}}}]");
        let containers = format!("containers: [{{name: c, image: {image}, volumeMounts: [{{name: v, {mount}}}]}}]");
        format!(
            "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: d, namespace: a}}, spec: {{template: {{spec: {{{volumes}, {containers}}}}}}}}}"
        )
    };
    let service = |ips| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: s, namespace: a}}, spec: {{externalIPs: [{ips}]}}}}"
        )
    };
    let container = |fields: &str| pod(&format!("containers: [{{name: c, {fields}}}]"));
    let added = |names| format!("securityContext: {{capabilities: {{add: [{names}]}}}}");
    let logs = agent("/var/log", "readOnly: true", "old");
    for (labels, new, old, refusal) in [
        ("", pod("containers: [{name: c}]"), None, ""),
        ("", pod("hostPID: true"), None, "hostPID"),
        ("", logs.clone(), None, "hostPath volumes"),
        ("", agent("/var/log", "readOnly: true", "new"), Some(logs.clone()), ""),
        ("", agent("/", "readOnly: true", "old"), Some(logs.clone()), "mount of /"),
        ("", agent("/var/log", "readOnly: false", "old"), Some(logs.clone()), "mount of /"),
        ("", logs.clone(), Some(agent("/var/log", "readOnly: false", "old")), ""),
        ("", pod("hostPID: true"), Some(pod("hostPID: true, hostIPC: true")), ""),
        ("", pod("hostPID: true, hostIPC: true"), Some(pod("hostPID: true")), "hostIPC"),
        ("", container(&added("NET_ADMIN")), Some(container(&added("SYS_ADMIN, NET_ADMIN"))), ""),
        ("", container(&added("SYS_ADMIN")), Some(container(&added("NET_ADMIN"))), "SYS_ADMIN"),
        (
            "",
            container("ports: [{hostPort: 53}]"),
            Some(container("ports: [{hostPort: 53, hostIP: 127.0.0.9}]")),
            "hostPort",
        ),
        ("", pod("hostPID: true"), Some(pod("hostPID: true, hostUsers: false")), "hostUsers"),
        (BASELINE, logs.clone(), None, "hostPath volumes"),
        (PRIVILEGED, logs.clone(), None, ""),
        (
            "",
            service("10.0.0.1").replace("spec: {", "spec: {ports: [{port: 7001}], "),
            Some(service("10.0.0.1")),
            "port 7001",
        ),
        ("", service("10.0.0.1"), None, "externalIPs"),
        ("", service("10.0.0.1"), Some(service("10.0.0.1, 10.0.0.2")), ""),
        (BASELINE, service("10.0.0.1"), None, "externalIPs"),
        (PRIVILEGED, service("10.0.0.1"), None, ""),
    ] {
        let objects = objects(&namespace(labels)).await;
        let tenant = PodSecurity::new(objects.clone(), Arc::new(AlwaysDeny), Settings::default()).unwrap();
        let answer = said(&tenant, &mut review(&new, old.as_deref())).await;
        assert!(answer.contains(refusal) && answer.is_empty() == refusal.is_empty(), "{labels} {new}: {answer}");
        assert_eq!(said(&plugin(objects), &mut review(&new, old.as_deref())).await, "", "{labels} {new}");
    }
}

#[tokio::test]
async fn what_a_webhook_adds_to_a_tenant_s_pod_is_not_held_against_it() {
    let tenant = PodSecurity::new(objects(&namespace("")).await, Arc::new(AlwaysDeny), Settings::default()).unwrap();
    let mut write = review(&pod("containers: [{name: c}]"), None);
    tenant.admit(&mut write).await.unwrap();
    write.object =
        review(&pod("containers: [{name: c, securityContext: {capabilities: {add: [NET_ADMIN]}}}]"), None).object;
    tenant.validate(&mut write).await.unwrap();
}
