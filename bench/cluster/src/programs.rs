//! Where the programs of both sides are, and whether the selected workloads can run.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::command::Args;
use crate::error::{During as _, Error, Result, require};
use crate::workload::Workload;

/// Debian's directory for CNI plugins, then upstream's.
const CNI_DIRECTORIES: [&str; 2] = ["/usr/lib/cni", "/opt/cni/bin"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Fairlead,
    Upstream,
}

/// A path, and the role if the file is Fairlead.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    role: Option<&'static str>,
}

impl Program {
    pub(crate) fn plain(path: impl Into<PathBuf>) -> Program {
        Program { path: path.into(), role: None }
    }

    pub(crate) fn fairlead(path: &Path, role: &'static str) -> Program {
        Program { path: path.to_owned(), role: Some(role) }
    }

    /// The start of its command line.
    pub(crate) fn words(&self) -> impl Iterator<Item = OsString> {
        [self.path.clone().into()].into_iter().chain(self.role.map(OsString::from))
    }

    /// The first line of `--version`.
    fn version(&self) -> Result<String> {
        let output = Command::new(&self.path).arg("--version").stdin(Stdio::null()).output();
        let output = output.during(format_args!("run {}", self.path.display()))?;
        require(output.status.success(), format_args!("{} --version failed: {}", self.path.display(), output.status))?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().trim().to_owned())
    }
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
        let fairlead = match given(&args.fairlead)? {
            Some(path) => path,
            None => std::env::current_exe().during("find the running executable")?,
        };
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

    pub(crate) fn upstream(&self, name: &str) -> Program {
        Program::plain(self.kubernetes.join(name))
    }

    pub(crate) fn scheduler(&self, side: Side) -> Program {
        self.choose(side, &self.scheduler, "kube-scheduler")
    }

    pub(crate) fn controllers(&self, side: Side) -> Program {
        self.choose(side, &self.controllers, "kube-controller-manager")
    }

    pub(crate) fn nodeagent(&self, side: Side) -> Program {
        self.choose(side, &self.nodeagent, "kubelet")
    }

    fn choose(&self, side: Side, ours: &Program, upstream: &str) -> Program {
        if side == Side::Fairlead { ours.clone() } else { self.upstream(upstream) }
    }

    /// Checks that the workloads can run, and returns the distinct versions of their programs.
    pub(crate) fn check(&self, workloads: &[Workload]) -> Result<Vec<String>> {
        let mut versions = Vec::new();
        for &workload in workloads {
            let checked =
                self.needed(workload).and_then(|all| all.iter().map(Program::version).collect::<Result<Vec<_>>>());
            let advice =
                |error| Error(format!("workload {}: {error}; --only selects other workloads", workload.name()));
            for version in checked.map_err(advice)? {
                if !versions.contains(&version) {
                    versions.push(version);
                }
            }
        }
        Ok(versions)
    }

    fn needed(&self, workload: Workload) -> Result<Vec<Program>> {
        let sides = [Side::Fairlead, Side::Upstream];
        let mut needed = vec![self.server("store")];
        match workload {
            Workload::Schedule(_) => needed.extend(sides.map(|side| self.scheduler(side))),
            Workload::Deployment => needed.extend(sides.map(|side| self.controllers(side))),
            Workload::PodStart => {
                on_path("busybox")?;
                needed.extend(sides.map(|side| self.nodeagent(side)));
            }
            Workload::Idle | Workload::Start => {
                let upstream = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"];
                needed = vec![Program::fairlead(&self.fairlead, "dev"), self.etcd.clone()];
                needed.extend(upstream.map(|name| self.upstream(name)));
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
    Program { path, role: has_roles.then_some(role) }
}

pub(crate) fn on_path(name: &str) -> Result<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&directories).map(|directory| directory.join(name)).find(|path| path.is_file());
    found.ok_or_else(|| Error(format!("{name} is not on PATH")))
}

pub(crate) fn cni_plugins() -> Result<&'static str> {
    let found = CNI_DIRECTORIES.into_iter().find(|directory| Path::new(directory).join("bridge").is_file());
    found.ok_or_else(|| Error(format!("the CNI bridge plugin is not in {}", CNI_DIRECTORIES.join(" or "))))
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
