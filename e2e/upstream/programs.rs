//! Where upstream's own programs are.

use std::path::{Path, PathBuf};

/// Names the folder.
const VARIABLE: &str = "FAIRLEAD_KUBERNETES_BIN";
/// What must be in it.
const NAMES: [&str; 6] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubeadm", "kubectl", "kubelet"];

/// The folder; where there is none, says what would give it.
pub(crate) fn folder() -> Option<PathBuf> {
    let folder = std::env::var_os(VARIABLE).map(PathBuf::from);
    let lacks = |folder: &Path| NAMES.into_iter().find(|name| !folder.join(name).is_file());
    match folder {
        Some(folder) if lacks(&folder).is_none() => Some(folder),
        Some(folder) => panic!("{VARIABLE}: no {} in {}", lacks(&folder).unwrap_or_default(), folder.display()),
        None => {
            fairlead_dev::skip!(
                "set {VARIABLE} to a folder with {} of Kubernetes 1.34 or newer \
                 (conda-forge: kubernetes)",
                NAMES.join(", ")
            );
            None
        }
    }
}
