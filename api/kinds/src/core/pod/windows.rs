//! What is special about pods of Windows nodes, and what the other nodes' pods must not have of it.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateWindowsSecurityContextOptions`,
//! `validateWindowsHostProcessPod`, `validateLinux`, `validateWindows`).

use fairlead_api::field::Error;
use fairlead_api::object::Value;

use super::each_container;
use crate::check::{Cursor, names};
use crate::strategy::Errors;

const CREDENTIAL_KIB_MAX: usize = 64;
const DOMAIN_BYTES_MAX: usize = 256;
const USER_BYTES_MAX: usize = 104;

/// Complains about options for Windows, if there are any.
pub(super) fn options(options: &Cursor<'_>, errors: &mut Errors) {
    if options.is_absent() {
        return;
    }
    let (name, credential, user) =
        (options.get("gmsaCredentialSpecName"), options.get("gmsaCredentialSpec"), options.get("runAsUserName"));
    if name.is_present() {
        name.invalid_each(errors, names::dns_subdomain(name.text(), false));
    }
    match credential.text().len() {
        _ if credential.is_absent() => {}
        0 => credential.invalid(errors, "gmsaCredentialSpec cannot be an empty string"),
        length if length > CREDENTIAL_KIB_MAX << 10 => {
            credential.invalid(errors, format!("gmsaCredentialSpec size must be under {CREDENTIAL_KIB_MAX} KiB"));
        }
        _ => {}
    }
    if user.is_present() {
        user.invalid_each(errors, user_problems(user.text()));
    }
}

fn user_problems(text: &str) -> Vec<String> {
    let said = |said: &str| vec![format!("runAsUserName{said}")];
    let (domain, user) = match text.split('\\').collect::<Vec<_>>().as_slice() {
        _ if text.is_empty() => return said(" cannot be an empty string"),
        _ if text.contains(|letter: char| letter.is_ascii_control()) => {
            return said(" cannot contain control characters");
        }
        [user] => (None, *user),
        [domain, user] => (Some(*domain), *user),
        _ => return said(" cannot contain more than one backslash"),
    };
    let mut problems = Vec::new();
    if domain.is_some_and(|domain| domain.len() >= DOMAIN_BYTES_MAX) {
        problems.extend(said(&format!("'s Domain length must be under {DOMAIN_BYTES_MAX} characters")));
    }
    if domain.is_some_and(|domain| !is_net_bios(domain) && !is_dns(domain)) {
        problems.extend(said("'s Domain doesn't match the NetBios nor the DNS format"));
    }
    if user.is_empty() {
        problems.extend(said("'s User cannot be empty"));
    } else if user.len() > USER_BYTES_MAX {
        problems.extend(said(&format!("'s User length must not be longer than {USER_BYTES_MAX} characters")));
    }
    if !user.is_empty() && user.bytes().all(|byte| matches!(byte, b'.' | b' ')) {
        problems.extend(said("'s User cannot contain only periods or spaces"));
    }
    if user.contains(|letter| "\"/\\:;|=,+*?<>@[]".contains(letter)) {
        problems.extend(said("'s User cannot contain the following characters: \"/\\:;|=,+*?<>@[]"));
    }
    problems
}

fn is_net_bios(domain: &str) -> bool {
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|letter| "\\/:*?\"<>|".contains(letter))
}

fn is_dns(domain: &str) -> bool {
    domain.split('.').all(|label| {
        let bytes = label.as_bytes();
        let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
        let is_inside = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
        bytes.len() <= 63 && edge(bytes.first()) && edge(bytes.last()) && bytes.iter().all(is_inside)
    })
}

fn host_process(place: &Value) -> Option<bool> {
    place.at(&["securityContext", "windowsOptions", "hostProcess"])?.as_bool()
}

/// Complains unless all containers are processes of the host, or none.
pub(super) fn host_processes(spec: &Cursor<'_>, errors: &mut Errors) {
    const MIXED: &str = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
    const NO_NETWORK: &str = "hostNetwork must be true if pod contains any hostProcess containers";
    let of_pod = host_process(spec.value());
    let lists = ["initContainers", "containers", "ephemeralContainers"].map(|list| spec.get(list));
    let containers = || lists.iter().flat_map(Cursor::items);
    if let Some(of_pod) = of_pod {
        for container in containers().filter(|each| host_process(each.value()) == Some(!of_pod)) {
            let message = format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
            container.get("securityContext").get("windowsOptions").get("hostProcess").invalid(errors, message);
        }
    }
    let is_on_host = |container: Cursor<'_>| host_process(container.value()).or(of_pod) == Some(true);
    if containers().any(is_on_host) {
        let network = spec.get("hostNetwork");
        errors.extend((!containers().all(is_on_host)).then(|| Error::invalid(spec.path(), "", MIXED)));
        errors.extend((!network.truth()).then(|| Error::invalid(network.path(), false, NO_NETWORK)));
    }
}

fn forbid(place: &Cursor<'_>, fields: &[&str], said: &str, errors: &mut Errors) {
    for field in fields.iter().filter(|field| place.has(field)) {
        place.get(field).forbidden(errors, said);
    }
}

/// Complains about what does not go with the pod's operating system, and about one that nobody knows.
pub(super) fn operating_system(spec: &Cursor<'_>, errors: &mut Errors) {
    /// With a dot: of the security context.
    const POD: [&str; 15] = [
        ".appArmorProfile",
        ".seLinuxOptions",
        "hostUsers",
        "hostPID",
        "hostIPC",
        ".seccompProfile",
        ".fsGroup",
        ".fsGroupChangePolicy",
        ".sysctls",
        "shareProcessNamespace",
        ".runAsUser",
        ".runAsGroup",
        ".supplementalGroups",
        ".supplementalGroupsPolicy",
        ".seLinuxChangePolicy",
    ];
    const CONTAINER: [&str; 10] = [
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "capabilities",
        "readOnlyRootFilesystem",
        "privileged",
        "allowPrivilegeEscalation",
        "procMount",
        "runAsUser",
        "runAsGroup",
    ];
    let system = spec.get("os");
    let (said, of_pod, of_container): (_, &[&str], &[&str]) = match system.get("name").text() {
        _ if system.is_absent() => return,
        "" => return system.get("name").required(errors, ""),
        "linux" => ("windows options cannot be set for a linux pod", &[".windowsOptions"], &["windowsOptions"]),
        "windows" => ("cannot be set for a windows pod", &POD, &CONTAINER),
        name => return errors.push(Error::not_supported(system.path(), name, &["linux", "windows"])),
    };
    let context = spec.get("securityContext");
    for name in of_pod {
        match name.strip_prefix('.') {
            Some(name) => forbid(&context, &[name], said, errors),
            None => forbid(spec, &[name], said, errors),
        }
    }
    each_container(spec, |container| forbid(&container.get("securityContext"), of_container, said, errors));
}
