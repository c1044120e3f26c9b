//! Checks of what containers may do and share with their node.
//!
//! Source: k8s.io/pod-security-admission `policy/check_*.go`.

use std::collections::BTreeSet;

use fairlead_api::object::{Map, Value};

use super::policy::Version;
use super::rules::{Judged, Subject, verdict};
use super::{context, names, ports};
use crate::parts::{containers, map, text};

/// Capabilities that containers have anyway.
pub(super) const USUAL: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Sysctls that touch nobody else, and since which version they may be set.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];
const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub(super) fn quoted<T: AsRef<str>>(all: impl IntoIterator<Item = T>) -> String {
    let quoted: Vec<String> = all.into_iter().map(|each| format!("\"{}\"", each.as_ref())).collect();
    quoted.join(", ")
}

pub(super) fn one<'w>(count: usize, one: &'w str, many: &'w str) -> &'w str {
    if count == 1 { one } else { many }
}

/// `container "a"`, `containers "a", "b"`.
pub(super) fn named(names: &[&str]) -> String {
    format!("{} {}", one(names.len(), "container", "containers"), quoted(names))
}

/// Who sets something: `pod and containers "a", "b"`; nobody is nothing.
pub(super) fn setters(is_pod: bool, containers: &[&str]) -> String {
    let pod = is_pod.then(|| "pod".to_owned());
    let all: Vec<String> = pod.into_iter().chain((!containers.is_empty()).then(|| named(containers))).collect();
    all.join(" and ")
}

fn truth(of: &Map, field: &str) -> Option<bool> {
    of.get(field).and_then(Value::as_bool)
}

pub(super) fn host_namespaces(pod: &Subject<'_>) -> Judged {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|field| truth(pod.spec, field) == Some(true));
    let shared: Vec<String> = shared.map(|field| format!("{field}=true")).collect();
    verdict(!shared.is_empty(), "host namespaces", || shared.join(", "))
}

pub(super) fn host_paths(pod: &Subject<'_>) -> Judged {
    let bad = pod.spec.maps("volumes").filter(|volume| volume.map("hostPath").is_some());
    let bad: Vec<&str> = bad.map(|volume| text(volume, "name")).collect();
    verdict(!bad.is_empty(), "hostPath volumes", || format!("{} {}", one(bad.len(), "volume", "volumes"), quoted(&bad)))
}

pub(super) fn host_ports(pod: &Subject<'_>) -> Judged {
    let own = |container: &Map| -> Vec<i64> {
        ports(container).filter_map(|port| port.get("hostPort")?.as_int()).filter(|port| *port != 0).collect()
    };
    let bad = names(pod.spec, |container| !own(container).is_empty());
    let all: BTreeSet<String> = containers(pod.spec).flat_map(own).map(|port| port.to_string()).collect();
    verdict(!bad.is_empty(), "hostPort", || {
        let (uses, what) = (one(bad.len(), "uses", "use"), one(all.len(), "hostPort", "hostPorts"));
        format!("{} {uses} {what} {}", named(&bad), all.into_iter().collect::<Vec<_>>().join(", "))
    })
}

/// Hosts that probes and hooks of a container ask, other than the pod itself.
fn hosts(container: &Map) -> Vec<&str> {
    let hooks = map(container, "lifecycle");
    let probes = ["livenessProbe", "readinessProbe", "startupProbe"].map(|name| map(container, name));
    let all = probes.into_iter().chain([map(hooks, "postStart"), map(hooks, "preStop")]);
    let all = all.flat_map(|handler| [map(handler, "httpGet"), map(handler, "tcpSocket")]);
    all.map(|target| text(target, "host")).filter(|host| !host.is_empty()).collect()
}

pub(super) fn host_probes(pod: &Subject<'_>) -> Judged {
    let bad: BTreeSet<&str> = names(pod.spec, |container| !hosts(container).is_empty()).into_iter().collect();
    let all: BTreeSet<&str> = containers(pod.spec).flat_map(hosts).collect();
    let bad: Vec<&str> = bad.into_iter().collect();
    verdict(!bad.is_empty(), "probe or lifecycle host", || {
        let what = one(all.len(), "probe or lifecycle host", "probe or lifecycle hosts");
        format!("{} {} {what} {}", named(&bad), one(bad.len(), "uses", "use"), quoted(&all))
    })
}

pub(super) fn privileged(pod: &Subject<'_>) -> Judged {
    let bad = names(pod.spec, |container| truth(context(container), "privileged") == Some(true));
    verdict(!bad.is_empty(), "privileged", || format!("{} must not set securityContext.privileged=true", named(&bad)))
}

pub(super) fn proc_mount(pod: &Subject<'_>) -> Judged {
    let own =
        |container: &'_ Map| context(container).text("procMount").filter(|kind| *kind != "Default").map(str::to_owned);
    let bad = names(pod.spec, |container| own(container).is_some());
    let kinds: BTreeSet<String> = containers(pod.spec).filter_map(own).collect();
    verdict(!bad.is_empty(), "procMount", || {
        format!("{} must not set securityContext.procMount to {}", named(&bad), quoted(kinds))
    })
}

pub(super) fn sysctls(pod: &Subject<'_>, version: Version) -> Judged {
    let is_safe = |name: &str| SYSCTLS.iter().any(|(each, since)| *each == name && version >= Version(*since));
    let bad = context(pod.spec).maps("sysctls").map(|sysctl| text(sysctl, "name")).filter(|name| !is_safe(name));
    let bad: Vec<&str> = bad.collect();
    verdict(!bad.is_empty(), "forbidden sysctls", || bad.join(", "))
}

pub(super) fn host_process(pod: &Subject<'_>) -> Judged {
    let sets = |of: &Map| truth(map(context(of), "windowsOptions"), "hostProcess") == Some(true);
    let who = setters(sets(pod.spec), &names(pod.spec, sets));
    verdict(!who.is_empty(), "hostProcess", || {
        format!("{who} must not set securityContext.windowsOptions.hostProcess=true")
    })
}

fn capability<'c>(container: &'c Map, field: &'c str) -> impl Iterator<Item = &'c str> {
    map(context(container), "capabilities").texts(field)
}

/// Containers that add others than these, and what they add.
fn adding<'s>(spec: &'s Map, allowed: &[&str]) -> (Vec<&'s str>, BTreeSet<&'s str>) {
    let is_bad = |name: &&str| !allowed.contains(name);
    let bad = names(spec, |container| capability(container, "add").any(|name| is_bad(&name)));
    (bad, containers(spec).flat_map(|container| capability(container, "add")).filter(is_bad).collect())
}

fn must_not_add(names: &[&str], capabilities: &BTreeSet<&str>) -> String {
    format!("{} must not include {} in securityContext.capabilities.add", named(names), quoted(capabilities))
}

pub(super) fn added_capabilities(pod: &Subject<'_>) -> Judged {
    let (bad, all) = adding(pod.spec, &USUAL);
    verdict(!bad.is_empty(), "non-default capabilities", || must_not_add(&bad, &all))
}

pub(super) fn capabilities(pod: &Subject<'_>) -> Judged {
    let keeping = names(pod.spec, |container| !capability(container, "drop").any(|name| name == "ALL"));
    let (bad, all) = adding(pod.spec, &["NET_BIND_SERVICE"]);
    verdict(!keeping.is_empty() || !bad.is_empty(), "unrestricted capabilities", || {
        let drop = format!(r#"{} must set securityContext.capabilities.drop=["ALL"]"#, named(&keeping));
        let said = [(!keeping.is_empty()).then_some(drop), (!bad.is_empty()).then(|| must_not_add(&bad, &all))];
        said.into_iter().flatten().collect::<Vec<_>>().join("; ")
    })
}

pub(super) fn escalation(pod: &Subject<'_>) -> Judged {
    let bad = names(pod.spec, |container| truth(context(container), "allowPrivilegeEscalation") != Some(false));
    verdict(!bad.is_empty(), "allowPrivilegeEscalation != false", || {
        format!("{} must set securityContext.allowPrivilegeEscalation=false", named(&bad))
    })
}

pub(super) fn volumes(pod: &Subject<'_>) -> Judged {
    let bad: Vec<&Map> =
        pod.spec.maps("volumes").filter(|volume| !VOLUMES.iter().any(|kind| volume.get(kind).is_some())).collect();
    let kind = |volume: &&'_ Map| volume.iter().map(|(kind, _)| kind.to_owned()).find(|kind| kind != "name");
    let kinds: BTreeSet<String> =
        bad.iter().map(|volume| kind(volume).unwrap_or_else(|| "unknown".to_owned())).collect();
    verdict(!bad.is_empty(), "restricted volume types", || {
        let (volumes, uses) = (one(bad.len(), "volume", "volumes"), one(bad.len(), "uses", "use"));
        let what = one(kinds.len(), "restricted volume type", "restricted volume types");
        format!("{volumes} {} {uses} {what} {}", quoted(bad.iter().map(|volume| text(volume, "name"))), quoted(kinds))
    })
}

pub(super) fn not_root(pod: &Subject<'_>) -> Judged {
    const REASON: &str = "runAsNonRoot != true";
    let said = |of: &Map| truth(context(of), "runAsNonRoot");
    let who = setters(said(pod.spec) == Some(false), &names(pod.spec, |container| said(container) == Some(false)));
    if !who.is_empty() {
        return verdict(true, REASON, || format!("{who} must not set securityContext.runAsNonRoot=false"));
    }
    let silent = names(pod.spec, |container| said(container).is_none());
    verdict(said(pod.spec) != Some(true) && !silent.is_empty(), REASON, || {
        format!("pod or {} must set securityContext.runAsNonRoot=true", named(&silent))
    })
}

pub(super) fn root(pod: &Subject<'_>) -> Judged {
    let is_root = |of: &Map| context(of).get("runAsUser").and_then(Value::as_int) == Some(0);
    let who = setters(is_root(pod.spec), &names(pod.spec, is_root));
    verdict(!who.is_empty(), "runAsUser=0", || format!("{who} must not set runAsUser=0"))
}
