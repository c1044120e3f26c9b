//! Who asked the apiservers for whole states: their audit logs have a line for each such request, from before it was answered.

use std::path::{Path, PathBuf};

/// One line a request, written when it has come.
const POLICY: &str = "apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [ResponseStarted, ResponseComplete, Panic]
rules:
- level: Metadata
  verbs: [list, watch]
  resources: [{group: '', resources: [configmaps]}]
- level: None
";

/// The logs of all apiservers of a cluster.
pub(crate) struct Audit {
    folder: PathBuf,
}

impl Audit {
    pub(crate) fn new(folder: &Path) -> std::io::Result<Audit> {
        std::fs::write(folder.join("policy.yaml"), POLICY)?;
        Ok(Audit { folder: folder.to_owned() })
    }

    /// What apiservers are to be started with.
    pub(crate) fn flags(&self) -> Vec<String> {
        let folder = self.folder.display();
        vec![format!("--audit-policy-file={folder}/policy.yaml"), format!("--audit-log-path={folder}/{{name}}.audit")]
    }

    /// How often informers asked for a whole state, as a list or as a stream.
    pub(crate) fn states(&self) -> std::io::Result<usize> {
        let mut states = 0;
        for entry in std::fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "audit") {
                let text = std::fs::read_to_string(path)?;
                let of_informers = text.lines().filter(|line| line.contains(r#""userAgent":"informer-"#));
                let is_state =
                    |line: &&str| line.contains("sendInitialEvents=true") || line.contains(r#""verb":"list""#);
                states += of_informers.filter(is_state).count();
            }
        }
        Ok(states)
    }
}
