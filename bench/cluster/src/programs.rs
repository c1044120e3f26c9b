//! Where the programs of both sides are, and whether the selected workloads can run.

use std::path::{Path, PathBuf};

use fairlead_assembly::Component;
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::program::{Program, fairlead_path};

use crate::command::Args;
use crate::workload::Workload;

/// Debian's directory for CNI plugins, then upstream's.
const CNI_DIRECTORIES: [&str; 2] = ["/usr/lib/cni", "/opt/cni/bin"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Fairlead,
    Upstream,
}

#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) fairlead: PathBuf,
    server: PathBuf,
    kubernetes: PathBuf,
    scheduler: Program,
    controllers: Program,
    nodeagent: Program,
    pub(crate) etcd: Program,
}

impl Programs {
    pub(crate) fn new(args: &Args) -> Result<Programs> {
        // Programs run in their sandbox's directory. Links are not resolved, because the name selects the role.
        let absolute = |path: &Path| std::path::absolute(path).during(format_args!("resolve {path:?}"));
        let given = |path: &Option<PathBuf>| path.as_deref().map(absolute).transpose();
        let fairlead = fairlead_path(args.fairlead.as_deref())?;
        let ours = |path: &Option<PathBuf>, role| -> Result<Program> {
            Ok(given(path)?.map_or_else(|| Program::fairlead(&fairlead, role), |path| substitute(path, role)))
        };
        Ok(Programs {
            server: given(&args.server)?.unwrap_or_else(|| fairlead.clone()),
            kubernetes: absolute(&args.kubernetes)?,
            scheduler: ours(&args.scheduler, "scheduler")?,
            controllers: ours(&args.controllers, "controllers")?,
            nodeagent: ours(&args.nodeagent, "nodeagent")?,
            etcd: Program::plain(given(&args.etcd)?.unwrap_or_else(|| "etcd".into())),
            fairlead,
        })
    }

    pub(crate) fn server(&self, role: &'static str) -> Program {
        Program::fairlead(&self.server, role)
    }

    pub(crate) fn upstream(&self, component: Component) -> Program {
        Program::plain(self.kubernetes.join(component.upstream()))
    }

    pub(crate) fn of(&self, side: Side, component: Component) -> Program {
        match (side, component) {
            (Side::Upstream, _) => self.upstream(component),
            (_, Component::Scheduler) => self.scheduler.clone(),
            (_, Component::Controllers) => self.controllers.clone(),
            (_, Component::NodeAgent) => self.nodeagent.clone(),
            _ => self.server(component.command()),
        }
    }

    /// Checks that the workloads can run, and returns the distinct versions of their programs.
    pub(crate) fn check(&self, workloads: &[Workload]) -> Result<Vec<String>> {
        let mut versions = Vec::new();
        for &workload in workloads {
            let checked =
                self.needed(workload).and_then(|all| all.iter().map(Program::version).collect::<Result<Vec<_>>>());
            let advice =
                |error| Error::new(format!("workload {}: {error}; --only selects other workloads", workload.name()));
            for version in checked.map_err(advice)? {
                if !versions.contains(&version) {
                    versions.push(version);
                }
            }
        }
        Ok(versions)
    }

    fn needed(&self, workload: Workload) -> Result<Vec<Program>> {
        let both = |component| [Side::Fairlead, Side::Upstream].map(|side| self.of(side, component));
        let mut needed = vec![self.server("store")];
        match workload {
            Workload::Schedule(_) => needed.extend(both(Component::Scheduler)),
            Workload::Deployment => needed.extend(both(Component::Controllers)),
            Workload::PodStart => {
                on_path("busybox")?;
                needed.extend(both(Component::NodeAgent));
            }
            Workload::Idle | Workload::Start => {
                let upstream =
                    [Component::Apiserver, Component::Controllers, Component::Scheduler, Component::NodeAgent];
                needed = vec![Program::fairlead(&self.fairlead, "dev"), self.etcd.clone()];
                needed.extend(upstream.map(|component| self.upstream(component)));
            }
        }
        if workload.runs_a_node() {
            require(rustix::process::geteuid().is_root(), "it needs root")?;
            ["unshare", "ip", "ctr"].into_iter().try_for_each(|name| on_path(name).map(drop))?;
            cni_plugins()?;
            needed.extend(["containerd", "runc"].map(Program::plain));
        }
        Ok(needed)
    }
}

fn substitute(path: PathBuf, role: &'static str) -> Program {
    let has_roles = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("fairlead"));
    if has_roles { Program::fairlead(&path, role) } else { Program::plain(path) }
}

pub(crate) fn on_path(name: &str) -> Result<PathBuf> {
    let found = fairlead_files::programs_on_path(name).into_iter().next();
    found.ok_or_else(|| Error::new(format!("{name} is not on PATH")))
}

pub(crate) fn cni_plugins() -> Result<&'static str> {
    let found = CNI_DIRECTORIES.into_iter().find(|directory| Path::new(directory).join("bridge").is_file());
    found.ok_or_else(|| Error::new(format!("the CNI bridge plugin is not in {}", CNI_DIRECTORIES.join(" or "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_build_of_fairlead_gets_a_role() {
        let words = |path: &str| substitute(path.into(), "scheduler").words().collect::<Vec<_>>();
        assert_eq!(words("/b/fairlead-old"), ["/b/fairlead-old", "scheduler"]);
        assert_eq!(words("/fairlead/kube-scheduler"), ["/fairlead/kube-scheduler"]);
    }
}
