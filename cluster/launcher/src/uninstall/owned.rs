//! The names of what a server, an agent and their components create, and a walk that tells those files from all others.
//!
//! Keeping is the default: a name that is missing here is left behind. No link below the top is followed.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::config::resolved::{NodeDirs, ROOT_MARKS};
use crate::state::STATE;

/// Paths below a directory. In each part, `|` separates alternatives, and `*` is any text. A final `/` keeps a file or a directory
/// with the operator's content. Endings in capitals are as in [`matches()`].
pub(super) const DATA: &[&str] = &[
    "state.json|settings.json|resolved.json|cluster.json|cluster.json.old-NUMBER|agent-id|store.env|kubeconfig-copy|restored|last-store|s3-ca.crt|.tmpRANDOM",
    "server-token|server-token.old-NUMBER|agent-token|agent-token.old-NUMBER|admin.kubeconfig|admin.kubeconfig.old",
    "admin.kubeconfig.old-NUMBER/",
    "store|store.old-NUMBER|store.new-NUMBER/member|member.old-NUMBER|member.new-NUMBER|member.damaged-NUMBER|repair.json|proxy|.tmpRANDOM",
    "backups/fairlead-*-rev*.db|.fairlead-*",
    "journal/id|changes|routine",
    "logs/retained|events.*|store.log*|apiserver.log*|controllers.log*|scheduler.log*|nodeagent.log*",
    "logs/cloud-controller-manager.log*|federation-controllers.log*",
    "pki/ca.EXT|ca-signing.crt|store-ca.EXT|node-ca.EXT|node-ca-signing.crt|front-proxy-ca.EXT|sa.EXT|node|node.kubeconfig|.tmpRANDOM",
    "pki/apiserver.EXT|store.EXT|store-client.EXT|front-proxy-client.EXT|node-client.EXT|admin.EXT|controllers.EXT|scheduler.EXT",
    "pki/cloud.EXT|federation.EXT|bootstrap.EXT|handover.key|encryption-config.json|node.kubeconfig.servers",
    "volumes/pvc-UID",
    "manifests/",
];
pub(super) const ROOT: &[&str] = &[
    "nodeagent.lock|runtime|run|retained-logs|created-volumes|dataplane.log*|device-allocations*|image-pulls.*|.tmpRANDOM",
    "announcements|announcements.tmp",
    "pods/UID",
    "plugins/kubernetes.io",
    "plugins/*/*.sock",
    "plugins_registry|device-plugins|pod-resources/*.sock",
    "seccomp|pki/",
];
const LOG_LINKS: &str = "/var/log/containers";

fn matches(pattern: &str, name: &str) -> bool {
    let ending = |word: &str| name.strip_prefix(pattern.strip_suffix(word)?);
    if let Some(extension) = ending("EXT") {
        return ["crt", "key", "pub", "kubeconfig"].contains(&extension);
    } else if let Some(uid) = ending("UID") {
        return [32, 36].contains(&uid.len()) && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    } else if let Some(number) = ending("NUMBER") {
        return number.parse::<u64>().is_ok();
    } else if let Some(random) = ending("RANDOM") {
        return random.len() == 6 && random.bytes().all(|byte| byte.is_ascii_alphanumeric());
    }
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start)
        .is_some_and(|name| (0..=name.len()).any(|at| name.get(at..).is_some_and(|it| matches(rest, it))))
}

/// What a directory is recognized by comes last, so that a failed deletion can be repeated.
fn entries(directory: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let listed = match directory.read_dir() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut entries: Vec<_> =
        listed.iter().map(|it| (it.file_name().to_string_lossy().into_owned(), it.path())).collect();
    entries.sort_by_key(|(name, _)| (name == STATE || ROOT_MARKS.contains(&name.as_str()), name.clone()));
    Ok(entries)
}

/// The files of one directory, by whose they are.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) top: PathBuf,
    /// To delete, with all that they hold.
    own: Vec<PathBuf>,
    /// To delete if they are empty then; inner ones first.
    directories: Vec<PathBuf>,
    pub(super) kept: Vec<PathBuf>,
    /// Those of `kept` that show that the directory has another use too.
    pub(super) foreign: Vec<PathBuf>,
}

impl Files {
    pub(super) fn find(top: &Path, patterns: &[&str]) -> io::Result<Files> {
        let mut files = Files { top: top.to_owned(), ..Files::default() };
        files.walk(top, patterns).map(|()| files)
    }

    pub(super) fn of_file(path: &Path) -> Files {
        Files { top: path.to_owned(), own: Vec::from_iter(path.is_file().then(|| path.to_owned())), ..Files::default() }
    }

    /// The links to the logs of a node's own pods, and those logs. Another kubelet may use the same directories.
    pub(super) fn of_logs(node: &NodeDirs) -> io::Result<[Files; 2]> {
        let patterns: Vec<_> = entries(&node.root.join("pods"))?.iter().map(|(uid, _)| format!("*_*_{uid}")).collect();
        let logs = Files::find(&node.pod_logs, &patterns.iter().map(String::as_str).collect::<Vec<_>>())?;
        let is_ours = |log: PathBuf| {
            logs.own.iter().any(|own| log.starts_with(own)) || (log.starts_with(&node.pod_logs) && !log.exists())
        };
        let links = Files::find(Path::new(LOG_LINKS), &[])?;
        let (own, kept) = links.kept.iter().cloned().partition(|link| link.read_link().is_ok_and(is_ours));
        Ok([Files { own, kept, ..links }, logs].map(|files| Files { foreign: Vec::new(), ..files }))
    }

    fn walk(&mut self, directory: &Path, patterns: &[&str]) -> io::Result<()> {
        for (name, path) in entries(directory)? {
            let parts =
                patterns.iter().map(|it| it.split_once('/').map_or((*it, None), |(first, rest)| (first, Some(rest))));
            let rests = parts.filter(|(first, _)| first.split('|').any(|it| matches(it, &name))).map(|(_, rest)| rest);
            match rests.collect::<Option<Vec<_>>>() {
                None => self.own.push(path),
                Some(rests) if !rests.is_empty() && path.symlink_metadata()?.is_dir() => self.walk(&path, &rests)?,
                Some(rests) => {
                    if rests.is_empty() && directory == self.top && name != "lost+found" {
                        self.foreign.push(path.clone());
                    }
                    self.kept.push(path);
                }
            }
        }
        self.directories.push(directory.to_owned());
        Ok(())
    }

    pub(super) fn has_own(&self) -> bool {
        !self.own.is_empty()
    }

    /// A directory stays if it is a mount point, or is reached through a link.
    pub(super) fn delete(&self) -> io::Result<()> {
        let unless = |harmless: &[ErrorKind], result: io::Result<()>| match result {
            Err(error) if error.kind() == ErrorKind::NotFound || harmless.contains(&error.kind()) => Ok(()),
            result => result,
        };
        for path in &self.own {
            unless(&[], if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) })?;
        }
        let harmless = [ErrorKind::DirectoryNotEmpty, ErrorKind::ResourceBusy, ErrorKind::NotADirectory];
        self.directories.iter().try_for_each(|path| unless(&harmless, std::fs::remove_dir(path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_files_stay_at_any_depth_and_behind_links() {
        let temporary = tempfile::TempDir::new().unwrap();
        let path = |name: &str| temporary.path().join(name.replace("pvc-", "pvc-0c0ffee0-0000-4000-8000-00000000000"));
        let ours =
            ["state.json", "store.old-1/member/a", "backups/fairlead-1-2-rev3.db", "pki/ca.key", "volumes/pvc-1/a"];
        let theirs = [
            "storefront/member/a",
            "cluster.json.bak",
            "backups/mine.db",
            "pki/apiserver.key.old-1",
            "volumes/a",
            "volumes/pvc-1.bak/a",
            "volumes/pvc-3_shop_data/a",
            "store.old-2/member.copy/a",
            "admin.kubeconfig.old-1",
            "manifests/a.yaml",
        ];
        for name in ours.iter().chain(&theirs) {
            std::fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            std::fs::write(path(name), "").unwrap();
        }
        for link in ["store", "volumes/pvc-2", "volumes/pvc-1/link"] {
            std::os::unix::fs::symlink(path("storefront"), path(link)).unwrap();
        }
        let files = Files::find(temporary.path(), DATA).unwrap();
        assert_eq!(files.foreign, ["cluster.json.bak", "storefront"].map(path));
        files.delete().unwrap();
        assert_eq!(ours.map(|name| path(name).exists()), [false; 5]);
        assert_eq!(theirs.map(|name| path(name).exists()), [true; 10]);
        assert!(!path("store.old-1").exists());
    }
}
