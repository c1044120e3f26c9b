//! Who a pod's processes are and what the kernel lets them do.
//!
//! Containers may be privileged, as an apiserver with `--allow-privileged` takes them.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateSecurityContext`,
//! `validatePodSpecSecurityContext`), component-helpers `node/util/sysctl/namespace.go`.

use std::collections::HashSet;

use fairlead_api::field::Error;

use super::windows;
use crate::check::{Cursor, internal};
use crate::core::volume_source::descending;
use crate::strategy::Errors;

const ID: &str = "must be between 0 and 2147483647, inclusive";
const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];

/// Complains unless it can be a user or a group.
pub(super) fn identity(id: &Cursor<'_>, errors: &mut Errors) {
    if i32::try_from(id.int()).is_ok_and(|id| id >= 0) {
        return;
    }
    id.invalid(errors, ID);
}

/// Complains about a container's security context.
pub(super) fn of_container(context: &Cursor<'_>, has_host_users: bool, errors: &mut Errors) {
    identity(&context.get("runAsUser"), errors);
    identity(&context.get("runAsGroup"), errors);
    let proc_mount = context.get("procMount");
    if proc_mount.is_present() {
        proc_mount.one_of(errors, &["Default", "Unmasked"]);
        if has_host_users && proc_mount.text() == "Unmasked" {
            proc_mount.invalid(errors, "`hostUsers` must be false to use `Unmasked`");
        }
    }
    seccomp(&context.get("seccompProfile"), errors);
    if context.get("allowPrivilegeEscalation").value().as_bool() == Some(false) {
        let mut refuse = |what: &str| {
            let shown = internal::shown("io.k8s.api.core.v1.SecurityContext", context);
            let said = format!("cannot set `allowPrivilegeEscalation` to false and {what}");
            errors.push(Error::invalid(context.path(), shown, said));
        };
        if context.get("privileged").truth() {
            refuse("`privileged` to true");
        }
        let added = context.get("capabilities").get("add").texts().filter(|each| *each == "CAP_SYS_ADMIN").count();
        (0..added).for_each(|_| refuse("`capabilities.Add` CAP_SYS_ADMIN"));
    }
    windows::options(&context.get("windowsOptions"), errors);
    apparmor(&context.get("appArmorProfile"), errors);
}

/// Complains about a pod's security context.
pub(super) fn of_pod(spec: &Cursor<'_>, errors: &mut Errors) {
    let context = spec.get("securityContext");
    for name in ["fsGroup", "runAsUser", "runAsGroup"] {
        identity(&context.get(name), errors);
    }
    context.get("supplementalGroups").items().for_each(|group| identity(&group, errors));
    let shared = spec.get("shareProcessNamespace");
    if shared.truth() && spec.get("hostPID").truth() {
        // Upstream holds it there.
        let place = context.get("shareProcessNamespace");
        place.with(Some(shared.value())).invalid(errors, "ShareProcessNamespace and HostPID cannot both be enabled");
    }
    sysctls(spec, &context.get("sysctls"), errors);
    let choices = |name: &str, supported: &[&str], errors: &mut Errors| {
        if context.has(name) {
            context.get(name).one_of(errors, supported);
        }
    };
    choices("fsGroupChangePolicy", &["Always", "OnRootMismatch"], errors);
    seccomp(&context.get("seccompProfile"), errors);
    windows::options(&context.get("windowsOptions"), errors);
    apparmor(&context.get("appArmorProfile"), errors);
    choices("supplementalGroupsPolicy", &["Merge", "Strict"], errors);
    choices("seLinuxChangePolicy", &["MountOption", "Recursive"], errors);
}

fn seccomp(profile: &Cursor<'_>, errors: &mut Errors) {
    if profile.is_absent() {
        return;
    }
    let (kind, file) = (profile.get("type"), profile.get("localhostProfile"));
    match kind.text() {
        "" => kind.required(errors, "type is required when seccompProfile is set"),
        _ => kind.one_of(errors, &PROFILES),
    }
    match (kind.text() == "Localhost", file.is_present()) {
        (true, true) => descending(&file, errors),
        (true, false) => file.required(errors, "must be set when seccomp type is Localhost"),
        (false, true) => {
            let said = "can only be set when seccomp type is Localhost";
            let shown = internal::shown("io.k8s.api.core.v1.SeccompProfile", profile);
            errors.push(Error::invalid(file.path(), shown, said));
        }
        (false, false) => {}
    }
}

/// Complains about an AppArmor profile, if there is one.
pub(super) fn apparmor(profile: &Cursor<'_>, errors: &mut Errors) {
    const BYTES_MAX: usize = 4_095;
    const MISSING: &str = "must be set when AppArmor type is Localhost";
    if profile.is_absent() {
        return;
    }
    let (kind, file) = (profile.get("type"), profile.get("localhostProfile"));
    match kind.text() {
        "Localhost" if file.is_absent() => file.required(errors, MISSING),
        "Localhost" => {
            match file.text().trim() {
                trimmed if trimmed != file.text() => file.invalid(errors, "must not be padded with whitespace"),
                "" => file.required(errors, MISSING),
                _ => {}
            }
            if file.text().len() > BYTES_MAX {
                errors.push(Error::too_long(file.path(), BYTES_MAX));
            }
        }
        "RuntimeDefault" | "Unconfined" if file.is_present() => {
            file.invalid(errors, "can only be set when AppArmor type is Localhost");
        }
        "RuntimeDefault" | "Unconfined" => {}
        "" => kind.required(errors, "type is required when appArmorProfile is set"),
        _ => kind.one_of(errors, &PROFILES),
    }
}

/// Which of the kernel's namespaces a setting belongs to.
#[derive(PartialEq)]
enum Namespace {
    Net,
    Ipc,
    Other,
}

fn namespace(setting: &str) -> Namespace {
    const IPC: [&str; 10] = [
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
        "kernel.shm",
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.msg",
    ];
    let swapped: String;
    let name = match setting.find(['.', '/']) {
        Some(at) if setting.as_bytes()[at] == b'/' => {
            let swap = |letter| match letter {
                '.' => '/',
                '/' => '.',
                letter => letter,
            };
            swapped = setting.chars().map(swap).collect();
            &swapped
        }
        _ => setting,
    };
    match name.split('*').next().unwrap_or(name).trim_end_matches('.') {
        name if name == "net" || name.starts_with("net.") => Namespace::Net,
        name if IPC.contains(&name) || name == "fs.mqueue" || name.starts_with("fs.mqueue.") => Namespace::Ipc,
        _ => Namespace::Other,
    }
}

fn is_setting(name: &str) -> bool {
    const BYTES_MAX: usize = 253;
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_part = |part: &str| {
        let bytes = part.as_bytes();
        let edges = bytes.first().zip(bytes.last()).is_some_and(|(first, last)| is_plain(*first) && is_plain(*last));
        edges && bytes.iter().all(|byte| is_plain(*byte) || matches!(byte, b'-' | b'_'))
    };
    name.len() <= BYTES_MAX && name.split(['.', '/']).all(is_part)
}

fn sysctls(spec: &Cursor<'_>, sysctls: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (text, sysctl) in sysctls.items_by("name") {
        let name = sysctl.get("name");
        if text.is_empty() {
            name.required(errors, "");
        } else if !is_setting(text) {
            let form = "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            name.invalid(errors, format!("must have at most 253 characters and match regex {form}"));
        } else if seen.contains(text) {
            name.duplicate(errors);
        }
        match namespace(text) {
            Namespace::Net if spec.get("hostNetwork").truth() => {
                name.invalid(errors, "may not be specified when 'hostNetwork' is true");
            }
            Namespace::Ipc if spec.get("hostIPC").truth() => {
                name.invalid(errors, "may not be specified when 'hostIPC' is true");
            }
            _ => {}
        }
        seen.insert(text);
    }
}
