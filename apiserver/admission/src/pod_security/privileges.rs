//! What a write adds to the access that a pod or a Service has to the nodes.
//!
//! Privileges count for the whole pod, since whoever may change one container's image has that container's.

use std::collections::BTreeSet;

use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::{PodSpec, Service};

use super::containers::USUAL;
use super::policy::{Level, Rules};
use super::rules::{Subject, Verdict, judge};

/// A path of the node that a container mounts.
#[derive(Clone, Copy)]
struct Mount<'s> {
    path: &'s str,
    /// Empty also for a `subPathExpr`, whose variables the author controls.
    sub_path: &'s str,
    is_writable: bool,
}

impl Mount<'_> {
    fn covers(self, other: Mount<'_>) -> bool {
        self.path == other.path
            && ["", other.sub_path].contains(&self.sub_path)
            && self.is_writable >= other.is_writable
    }
}

fn mounts(spec: &PodSpec) -> impl Iterator<Item = Mount<'_>> {
    spec.all_containers().flat_map(|container| container.volume_mounts().iter()).filter_map(|mount| {
        let path = spec.volumes().iter().find(|volume| volume.name() == mount.name())?.host_path()?.path();
        Some(Mount { path, sub_path: mount.sub_path(), is_writable: !mount.read_only() })
    })
}

/// Each privilege by itself, except the mounts. A verdict's text lacks some of their values, and joins others.
fn privileges(spec: &PodSpec, verdicts: &[Verdict]) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for Verdict { reason, detail } in verdicts {
        match reason.as_str() {
            "host namespaces" | "forbidden sysctls" => all.extend(detail.split(", ").map(str::to_owned)),
            "probe or lifecycle host" => all.extend([detail.clone()]),
            "forbidden AppArmor profiles" => all.extend(["forbidden AppArmor profile".to_owned()]),
            _ => all.extend([reason.clone()]),
        }
    }
    all.extend(spec.volumes().iter().filter_map(|volume| Some(format!("hostPath {}", volume.host_path()?.path()))));
    for container in spec.all_containers() {
        let capabilities = container.security_context().and_then(|context| context.capabilities());
        let added = capabilities.into_iter().flat_map(|capabilities| capabilities.add().iter());
        all.extend(added.filter(|name| !USUAL.contains(name)).map(|name| format!("capability {name}")));
        let ports = container.ports().iter().filter(|port| port.host_port() != 0);
        all.extend(ports.map(|port| format!("hostPort {}:{}/{}", port.host_ip(), port.host_port(), port.protocol())));
    }
    if !all.is_empty() && spec.host_users() != Some(false) {
        all.insert("hostUsers".to_owned());
    }
    all
}

/// What `new` has beyond `baseline`, and `old` had not.
pub(super) fn added_to_pod(new: &Subject<'_>, old: Option<Subject<'_>>) -> Option<String> {
    let baseline = Rules { level: Level::Baseline, ..Rules::default() };
    let verdicts = judge(baseline, new);
    let old = old.filter(|_| !verdicts.is_empty()).map(|old| (PodSpec::from_map(old.spec), judge(baseline, &old)));
    let Some((old, earlier)) = old.filter(|(_, earlier)| !earlier.is_empty()) else {
        return Verdict::details(&verdicts);
    };
    let new = PodSpec::from_map(new.spec);
    let mut added = &privileges(new, &verdicts) - &privileges(old, &earlier);
    let uncovered = mounts(new).filter(|mount| !mounts(old).any(|had| had.covers(*mount)));
    added.extend(uncovered.map(|mount| format!("a new or wider mount of {}", mount.path)));
    (!added.is_empty()).then(|| Vec::from_iter(added).join(", "))
}

/// The first external address and port that `old` had not.
pub(super) fn added_to_service(new: &Service, old: Option<&Service>) -> Option<String> {
    let has_address = |address: &str| old.is_some_and(|old| old.spec().external_ips().contains(address));
    let address = new.spec().external_ips().first()?;
    if let Some(address) = new.spec().external_ips().iter().find(|address| !has_address(address)) {
        return Some(format!("externalIPs ({address})"));
    }
    let had: BTreeSet<_> = old?.spec().ports().iter().map(|port| (port.port(), port.protocol())).collect();
    let port = new.spec().ports().iter().find(|port| !had.contains(&(port.port(), port.protocol())))?;
    Some(format!("externalIPs ({address}, with port {})", port.port()))
}
