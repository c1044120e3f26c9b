//! Workloads for our own controllers. The controller under test runs alone as the subject, and the cluster runs the rest.

use std::path::Path;

use crate::{Error, Workload};

/// A workload for one of our controllers.
#[derive(Clone, Copy, Debug)]
pub struct Builtin {
    /// Its name on the command line.
    pub name: &'static str,
    controller: &'static str,
    workload: &'static str,
}

macro_rules! builtin {
    ($name:literal) => {
        Builtin {
            name: $name,
            controller: concat!($name, "-controller"),
            workload: include_str!(concat!("../workloads/", $name, ".yaml")),
        }
    };
}

/// All built-in workloads.
pub const BUILTINS: [Builtin; 8] = [
    builtin!("replicaset"),
    builtin!("deployment"),
    builtin!("statefulset"),
    builtin!("daemonset"),
    builtin!("job"),
    builtin!("cronjob"),
    builtin!("garbage-collector"),
    builtin!("namespace"),
];

impl Builtin {
    /// The workload, with the controller disabled in the cluster's own manager.
    ///
    /// # Errors
    /// If the embedded file is malformed.
    pub fn workload(&self) -> Result<Workload, Error> {
        let mut workload = Workload::parse(self.workload, Path::new(""))
            .map_err(|problem| Error::Inconclusive(format!("built-in workload {}: {problem}", self.name)))?;
        workload.disable_controllers.push(self.controller.to_owned());
        Ok(workload)
    }

    /// The subject: `manager`, a shell command that takes kube-controller-manager's flags, with only this controller.
    pub fn command(&self, manager: &str) -> String {
        let flags = r#"--kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0"#;
        format!("{manager} {flags} --controllers={}", self.controller)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_builtin_workload_parses() {
        for builtin in super::BUILTINS {
            assert!(builtin.workload().unwrap().steps.len() > 1, "{}", builtin.name);
        }
    }
}
