//! `--write-kubeconfig`: a copy of the administrator's kubeconfig outside the data directory, which only its owner can enter.
//!
//! A file that has anything else is kept aside before it is replaced. A copy that is no longer asked for is taken back.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_files::PRIVATE;
use fairlead_pki::files;
use rustix::fs::{Mode, OFlags};

use crate::certificates::unedited;
use crate::error::{During as _, Error, Result};
use crate::state::{DataDir, keep_aside};

const DEFAULT_FILE: &str = "/etc/fairlead/admin.kubeconfig";
/// The file in the data directory that has the path of the last copy.
const LAST_PATH: &str = "kubeconfig-copy";

#[derive(Debug, clap::Args)]
pub(crate) struct CopyOptions {
    /// Keep a current copy of admin.kubeconfig here [default: /etc/fairlead/admin.kubeconfig, if a mode or a group is given].
    #[arg(long, value_name = "FILE")]
    write_kubeconfig: Option<PathBuf>,
    /// Mode of that copy, in octal. Whoever can read it can do anything in the cluster [default: 600].
    #[arg(long, value_name = "MODE", value_parser = mode)]
    write_kubeconfig_mode: Option<u32>,
    /// Group of that copy: a number, or a name in /etc/group.
    #[arg(long, value_name = "GROUP", value_parser = group)]
    write_kubeconfig_group: Option<u32>,
}

fn mode(text: &str) -> std::result::Result<u32, &'static str> {
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), 8).ok();
    mode.filter(|mode| *mode <= 0o777).ok_or("expected an octal mode, such as 640")
}

fn group(text: &str) -> Result<u32> {
    text.parse().or_else(|_| {
        let groups = std::fs::read_to_string("/etc/group").during("read /etc/group")?;
        let entry = groups.lines().find_map(|line| line.strip_prefix(text)?.strip_prefix(':'));
        entry.and_then(|rest| rest.split(':').nth(1)?.parse().ok()).ok_or_else(|| Error::permanent("no such group"))
    })
}

/// The directory may be another user's, so nothing but a regular file is opened.
fn read(path: &Path) -> Result<Option<(File, String)>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let operation = format!("read {}, which must be a regular file and no link", path.display());
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) => return Ok(None),
        opened => File::from(opened.during(&operation)?),
    };
    if !file.metadata().during(&operation)?.is_file() {
        return Err(Error::permanent(format_args!("cannot {operation}")));
    }
    let text = std::io::read_to_string(&file).during(&operation)?;
    Ok(Some((file, text)))
}

fn has_our_key(data: &DataDir, text: &str) -> bool {
    std::fs::read(data.file("pki/admin.key")).is_ok_and(|key| text.contains(&BASE64_STANDARD.encode(key)))
}

fn is_ours(data: &DataDir, text: &str) -> bool {
    has_our_key(data, text) && unedited(text).is_some_and(|it| it == text)
}

fn last_path(data: &DataDir) -> Result<Option<PathBuf>> {
    Ok(files::read(&data.file(LAST_PATH))?.map(PathBuf::from))
}

/// The last copy, if it is known to be as it was written.
pub(crate) fn unchanged(data: &DataDir) -> Option<PathBuf> {
    last_path(data).ok()?.filter(|path| matches!(read(path), Ok(Some((_, text))) if is_ours(data, &text)))
}

/// Deletes a copy, or leaves an edited one to its owner alone.
fn take_back(data: &DataDir, path: &Path) -> Result<()> {
    let result = match if path.is_symlink() { None } else { read(path)? } {
        Some((_, text)) if is_ours(data, &text) && !path.starts_with(data.path()) => std::fs::remove_file(path),
        Some((file, text)) if has_our_key(data, &text) => file.set_permissions(Permissions::from_mode(PRIVATE)),
        _ => Ok(()),
    };
    result.during(format_args!("take back {}", path.display()))?;
    data.remove(LAST_PATH)
}

impl CopyOptions {
    /// kubectl saves namespaces in the file, so one that `is_current` stays as it is.
    pub(crate) fn write(&self, data: &DataDir, config: &str, is_current: &dyn Fn(&str) -> bool) -> Result<()> {
        let default = self.write_kubeconfig_mode.or(self.write_kubeconfig_group).map(|_| DEFAULT_FILE.into());
        let path = self.write_kubeconfig.clone().or(default).map(std::path::absolute);
        let path = path.transpose().during("resolve --write-kubeconfig")?;
        if let Some(last) = last_path(data)?.filter(|last| Some(last) != path.as_ref()) {
            take_back(data, &last)?;
        }
        let Some(path) = path else { return Ok(()) };
        let (old, operation) = (read(&path)?.map(|(_, text)| text), format!("write {}", path.display()));
        data.write(LAST_PATH, &path.to_string_lossy())?;
        if !old.as_deref().is_some_and(is_current) {
            if let Some(old) = old.filter(|old| !is_ours(data, old)) {
                let kept = keep_aside(&path, &old, PRIVATE)?;
                tracing::warn!(kept = %kept.display(), "replacing the file of --write-kubeconfig");
            }
            std::fs::create_dir_all(path.parent().unwrap_or(&path)).during(&operation)?;
            files::replace(&path, config, PRIVATE)?;
        }
        let Some((file, _)) = read(&path)?.filter(|(_, text)| is_current(text)) else { return Ok(()) };
        let group = self.write_kubeconfig_group.unwrap_or(rustix::process::getegid().as_raw());
        std::os::unix::fs::fchown(&file, None, Some(group)).during(&operation)?;
        file.set_permissions(Permissions::from_mode(self.write_kubeconfig_mode.unwrap_or(PRIVATE))).during(&operation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::Certificates;
    use crate::options::ServerOptions;
    use crate::secrets::Secrets;
    use crate::state::{ServerState, Stage};
    use crate::token::Role;

    #[test]
    fn a_copy_follows_the_flags_and_destroys_no_other_kubeconfig() {
        let temporary = tempfile::TempDir::new().unwrap();
        let path = |name: &str| temporary.path().join(name);
        let data = &DataDir::open(&path("data"), Role::Server).unwrap();
        let secrets = &Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let start = |host, name: &str, mode: &str| {
            let state = &ServerState { name: "a".into(), address: [10, 0, 0, host].into(), stage: Stage::Member };
            let line = format!("server --write-kubeconfig={} --write-kubeconfig-mode={mode}", path(name).display());
            Certificates { data, secrets, state, options: &ServerOptions::of_line(&line) }.refresh().unwrap();
        };
        let text = |name| std::fs::read_to_string(path(name)).unwrap();
        let mode = |name| path(name).metadata().unwrap().permissions().mode() & 0o777;
        std::fs::write(path("a"), "other clusters").unwrap();
        start(1, "a", "0644");
        start(2, "a", "640");
        assert_eq!((text("a"), mode("a")), (text("data/admin.kubeconfig"), 0o640));
        assert!(text("a.old-1") == "other clusters" && !path("a.old-2").exists());
        start(2, "new/b", "644");
        assert!(!path("a").exists() && unchanged(data) == Some(path("new/b")));
        std::fs::write(path("new/b"), text("new/b") + "# edited").unwrap();
        start(2, "new/b", "644");
        assert!(unchanged(data).is_none());
        std::os::unix::fs::symlink(path("new/b"), path("link")).unwrap();
        start(2, "link", "644");
        assert!(text("new/b").ends_with("# edited") && mode("new/b") == PRIVATE && path("link").is_symlink());
        assert!(group("root").unwrap() == 0 && group("roo").is_err());
    }
}
