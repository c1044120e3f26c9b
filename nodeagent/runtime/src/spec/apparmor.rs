//! Chooses a container's AppArmor profile, and loads the default one.
//!
//! A container that names no profile gets the default one where the node has AppArmor. A profile that cannot be applied is an error.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use fairlead_cri::v1::{self, security_profile::ProfileType};
use fairlead_sync::Mutex;

use super::security::{available_capabilities, has_capability};
use crate::support::{Context, Result, failed, unsupported};

const DEFAULT: &str = "fairlead-default";
const DEFAULT_TEXT: &str = include_str!("fairlead-default.apparmor");
const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const PARSERS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];

/// Whether this process has loaded the default profile. One from an earlier process may be that of another version.
static HAS_LOADED: Mutex<bool> = Mutex::new(false);

/// `None` if AppArmor is off, or out of this process's reach.
fn is_loaded(name: &str) -> Result<Option<bool>> {
    use std::io::ErrorKind::{NotFound, PermissionDenied};
    let list = match std::fs::read(LOADED_PROFILES) {
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => return Ok(None),
        list => list.context("failed to list the AppArmor profiles")?,
    };
    let is_named = |line: &str| line.rsplit_once(" (").is_some_and(|(profile, _mode)| profile == name);
    Ok(Some(String::from_utf8_lossy(&list).lines().any(is_named)))
}

fn load_default(parser: &str) -> Result<()> {
    let operation = format!("failed to load the AppArmor profile {DEFAULT}");
    // Under a later ABI, kinds of access that the profile does not mention would be denied.
    let abi = if Path::new("/etc/apparmor.d/abi/3.0").exists() { "abi <abi/3.0>,\n" } else { "" };
    let (text, mut writer) = std::io::pipe().context(&operation)?;
    write!(writer, "{abi}{DEFAULT_TEXT}").context(&operation)?;
    drop(writer);
    let output = Command::new(parser).args(["--replace", "--skip-cache"]).stdin(text).output().context(&operation)?;
    if output.status.success() {
        return Ok(());
    }
    failed(format!("{operation}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// Loads the default profile if the kernel lacks it. Returns false on a node that cannot.
fn provide_default() -> Result<bool> {
    let mut has_loaded = HAS_LOADED.lock();
    let parser = PARSERS.into_iter().find(|path| Path::new(path).exists());
    let Some((parser, is_loaded)) = parser.zip(is_loaded(DEFAULT)?) else { return Ok(false) };
    if !has_capability(available_capabilities()?, "MAC_ADMIN") {
        return Ok(false);
    }
    if is_loaded && *has_loaded {
        return Ok(true);
    }
    let loaded = load_default(parser);
    *has_loaded = loaded.is_ok();
    require_profile(loaded, is_loaded).map(|()| true)
}

/// A parser that fails stops the container, unless the kernel has an earlier version of the profile.
fn require_profile(loaded: Result<()>, was_loaded: bool) -> Result<()> {
    match loaded {
        Err(error) if was_loaded => {
            tracing::warn!(%error, "starting a container with the profile's earlier version");
            Ok(())
        }
        other => other,
    }
}

/// The name of a loaded profile, or `None` for an unconfined container.
pub(super) fn profile(context: &v1::LinuxContainerSecurityContext) -> Result<Option<&str>> {
    match context.apparmor.as_ref().map(|profile| (profile.profile_type(), profile.localhost_ref.as_str())) {
        Some((ProfileType::Unconfined, _)) => Ok(None),
        Some((ProfileType::Localhost, name)) if is_loaded(name)? == Some(true) => Ok(Some(name)),
        Some((ProfileType::Localhost, name)) => {
            unsupported(format!("the AppArmor profile {name:?}: it is not loaded on this node"))
        }
        _ if context.privileged => Ok(None),
        _ if provide_default()? => Ok(Some(DEFAULT)),
        None => Ok(None),
        Some(_) => unsupported(format!(
            "AppArmor on this node: it needs apparmor_parser (package apparmor), CAP_MAC_ADMIN and {LOADED_PROFILES}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_parser_stops_containers_unless_an_earlier_profile_is_loaded() {
        let starts = |was_loaded| require_profile(load_default("false"), was_loaded).is_ok();
        assert_eq!([false, true].map(starts), [false, true]);
    }
}
