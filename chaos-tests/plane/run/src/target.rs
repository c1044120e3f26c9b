//! The programs under test: one for each component, ours or upstream's.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use fairlead_assembly::Component;
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::run::with_workers;

use crate::Error;

/// A kind of component above the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Apiserver,
    Controllers,
    Scheduler,
    Node,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Apiserver, Kind::Controllers, Kind::Scheduler, Kind::Node];

    fn component(self) -> Component {
        match self {
            Kind::Apiserver => Component::Apiserver,
            Kind::Controllers => Component::Controllers,
            Kind::Scheduler => Component::Scheduler,
            Kind::Node => Component::NodeAgent,
        }
    }

    /// The command of `fairlead`, which is also its name in `--target`.
    pub(crate) fn command(self) -> &'static str {
        self.component().command()
    }

    /// Its processes are named `PREFIX-1` and so on.
    pub(crate) fn prefix(self) -> &'static str {
        if self == Kind::Node { "node" } else { self.command() }
    }

    /// Upstream's program, which is also the name of its Lease. The kubelet has no fake runtime, and cannot take part.
    pub(crate) fn upstream(self) -> Option<&'static str> {
        (self != Kind::Node).then_some(self.component().upstream())
    }
}

/// The executable of a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    path: PathBuf,
    kind: Kind,
}

impl Program {
    pub(crate) fn is_ours(&self) -> bool {
        is_ours(&self.path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        if self.is_ours() {
            command.arg(self.kind.command());
        }
        command
    }

    /// What it prints for a flag such as `--help`.
    pub(crate) fn output(&self, flag: &str) -> Result<String, Error> {
        let unusable = |why: String| {
            Error::Precondition(format!("{} cannot be the {}: {why}", self.path.display(), self.kind.command()))
        };
        let output = self.command().arg(flag).output().map_err(|error| unusable(error.to_string()))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(unusable(stderr.lines().next().map_or_else(|| output.status.to_string(), str::to_owned)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

fn is_ours(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("fairlead"))
}

/// The programs of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    name: String,
    store: Candidate,
    programs: BTreeMap<Kind, PathBuf>,
    /// Further flags of the store's members and of the apiservers.
    pub(crate) store_flags: Vec<String>,
    pub(crate) apiserver_flags: Vec<String>,
}

impl Target {
    /// One `fairlead` binary for every component.
    ///
    /// # Errors
    /// If it cannot be run.
    pub fn ours(binary: &Path) -> Result<Target, Error> {
        let store = Candidate::find(&format!("fairlead={}", binary.display()), Path::new(""))?;
        let programs = Kind::ALL.map(|kind| (kind, binary.to_owned())).into();
        Ok(Target { name: store.name.clone(), store, programs, store_flags: Vec::new(), apiserver_flags: Vec::new() })
    }

    /// Reads the value of `--target`: choices separated by commas, each of which overrides the ones before it.
    ///
    /// | choice | meaning |
    /// |---|---|
    /// | `apiserver=PATH`, `controllers=PATH`, `scheduler=PATH`, `nodeagent=PATH`, `store=PATH` | one component |
    /// | `kubernetes=DIR` | kube-apiserver, kube-controller-manager and kube-scheduler from a directory |
    /// | `NAME=PATH` of a file whose name starts with `fairlead` | every component |
    /// | any other target of the store's scenarios, such as `etcd` | the store |
    ///
    /// # Errors
    /// If a choice is unknown, or its program is missing.
    pub fn find(text: &str, cache: &Path) -> Result<Target, Error> {
        let (mut store, mut programs, mut names) = (None, BTreeMap::new(), Vec::new());
        for choice in text.split(',') {
            let (name, path) = choice.split_once('=').map_or((choice, None), |(name, path)| (name, Some(path)));
            match (Kind::ALL.into_iter().find(|kind| kind.command() == name), path) {
                (Some(kind), Some(path)) => _ = programs.insert(kind, existing(Path::new(path))?),
                (None, Some(directory)) if name == "kubernetes" => {
                    for (kind, file) in Kind::ALL.into_iter().filter_map(|kind| Some((kind, kind.upstream()?))) {
                        programs.insert(kind, existing(&Path::new(directory).join(file))?);
                    }
                }
                _ => {
                    let found = Candidate::find(choice, cache)?;
                    // The store-only binary is ours too, but has no other component.
                    let has_all = path.map_or(found.is_ours(), |path| is_ours(Path::new(path)));
                    if has_all && name != "store" {
                        programs.extend(Kind::ALL.map(|kind| (kind, found.program.program().to_owned())));
                    }
                    store = Some(found);
                }
            }
            names.push(if name == "ours" { "fairlead" } else { name });
        }
        if programs.get(&Kind::Node).is_some_and(|path| !is_ours(path)) {
            return Err(Error::Precondition("the nodeagent has to be a fairlead binary".to_owned()));
        }
        let ours = || Candidate::find("fairlead", cache);
        for kind in Kind::ALL {
            if let std::collections::btree_map::Entry::Vacant(entry) = programs.entry(kind) {
                entry.insert(ours()?.program.program().to_owned());
            }
        }
        let name = names.join("+").replace(|c: char| !c.is_alphanumeric() && !"+-_.".contains(c), "_");
        let store = store.map_or_else(ours, Ok)?;
        Ok(Target { name, store, programs, store_flags: Vec::new(), apiserver_flags: Vec::new() })
    }

    /// A name for files and reports.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The store's program.
    pub fn store(&self) -> &Candidate {
        &self.store
    }

    pub(crate) fn program(&self, kind: Kind) -> Program {
        Program { path: self.programs[&kind].clone(), kind }
    }

    /// The version of the store, and of each of these components.
    pub(crate) fn versions(&self, kinds: impl Iterator<Item = Kind>) -> Result<BTreeMap<String, String>, Error> {
        let store = format!("{} {}", self.store.program.name(), self.store.description());
        let mut versions = BTreeMap::from([("store".to_owned(), store)]);
        for kind in kinds {
            let program = self.program(kind);
            let version = program.output("--version")?.lines().next().unwrap_or_default().to_owned();
            let version = if program.is_ours() { with_workers(&version, &program.path) } else { version };
            versions.insert(kind.command().to_owned(), format!("{version} ({})", program.path.display()));
        }
        Ok(versions)
    }
}

fn existing(path: &Path) -> Result<PathBuf, Error> {
    let absolute = std::path::absolute(path).ok().filter(|path| path.is_file());
    absolute.ok_or_else(|| Error::Precondition(format!("there is no program {}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn later_choices_override_earlier_ones() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().display();
        symlink("/bin/echo", directory.path().join("fairlead-old")).unwrap();
        for file in Kind::ALL.into_iter().filter_map(Kind::upstream) {
            fs::write(directory.path().join(file), "").unwrap();
        }
        let find = |text: String| Target::find(&text, directory.path());
        let target = find(format!("old={dir}/fairlead-old,kubernetes={dir},scheduler={dir}/fairlead-old")).unwrap();
        assert_eq!(Kind::ALL.map(|kind| target.program(kind).is_ours()), [false, false, true, true]);
        assert_eq!(target.name(), "old+kubernetes+scheduler");
        assert!(target.store.is_ours());

        for (text, message) in [
            (format!("apiserver={dir}/missing"), "there is no program"),
            (format!("kubernetes={dir}/missing"), "kube-apiserver"),
            (format!("nodeagent={dir}/kube-scheduler"), "has to be a fairlead binary"),
            ("nobody".to_owned(), "no target"),
        ] {
            assert!(matches!(find(text), Err(Error::Precondition(what)) if what.contains(message)), "{message}");
        }
    }
}
