//! Turns a CRI container configuration and an image's configuration into a bundle.

mod apparmor;
mod mounts;
mod seccomp;
pub(crate) mod security;
pub(crate) mod user;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fairlead_cri::v1;
use serde_json::{Value, json};

use crate::cgroup::Cgroup;
use crate::protocol::{Process, ROOTFS};
use crate::support::{Result, failed, unsupported};
use crate::user_namespace::UserNamespace;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const MASKED_PATHS: &str = "/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats /proc/sched_debug \
    /proc/scsi /proc/timer_list /proc/timer_stats /sys/devices/virtual/powercap /sys/firmware";
const READONLY_PATHS: &str = "/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger";

/// What a container takes from its sandbox.
pub(crate) struct Pod {
    pub(crate) shim_pid: u32,
    pub(crate) hostname: String,
    pub(crate) privileged: bool,
    /// The directory with `hostname`, `hosts` and `resolv.conf`.
    pub(crate) files: PathBuf,
    pub(crate) shared_memory: PathBuf,
    pub(crate) users: Option<UserNamespace>,
}

impl Pod {
    /// The node's user or group ID for one of the pod's.
    fn on_node(&self, id: u32) -> Result<u32> {
        self.users.as_ref().map_or(Ok(id), |users| users.on_node(id))
    }
}

pub(crate) enum PidNamespace {
    Own,
    Node,
    /// That of the process with this PID.
    Of(u32),
}

pub(crate) struct Input<'a> {
    pub(crate) config: &'a v1::ContainerConfig,
    pub(crate) image: &'a fairlead_image::Config,
    pub(crate) pod: Pod,
    pub(crate) pid_namespace: PidNamespace,
    /// Its root is mounted.
    pub(crate) bundle: &'a Path,
    pub(crate) cgroup: Cgroup,
    pub(crate) cgroup_path: &'a str,
}

pub(crate) struct Bundle {
    /// The OCI runtime configuration.
    pub(crate) spec: Value,
    pub(crate) process: Process,
    pub(crate) user: user::User,
}

pub(crate) fn build(input: &Input<'_>) -> Result<Bundle> {
    let linux = input.config.linux.clone().unwrap_or_default();
    let context = linux.security_context.unwrap_or_default();
    check(input, &context)?;
    let root = input.bundle.join(ROOTFS);
    let user = user::resolve(
        &context,
        &input.image.user,
        &user::read_in_root(&root, "/etc/passwd")?,
        &user::read_in_root(&root, "/etc/group")?,
    )?;
    let mounts = mounts::build(input, &context)?;
    let devices = security::Devices::new(&input.config.devices, context.privileged)?;
    let capabilities = security::capabilities(&context, security::available_capabilities()?)?;
    let working_dir =
        if input.config.working_dir.is_empty() { &input.image.working_dir } else { &input.config.working_dir };
    let env = environment(input, &user.home)?;
    let process = Process {
        command: command(input.config, input.image)?,
        env: env.iter().map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into_owned())).collect(),
        binary_env: env.into_iter().filter(|(_, value)| str::from_utf8(value).is_err()).collect(),
        working_dir: Path::new("/").join(working_dir),
        seccomp: seccomp::profile(context.seccomp.as_ref().filter(|_| !context.privileged), &capabilities)?,
        capabilities,
        no_new_privileges: context.no_new_privs,
        oom_score_adj: linux.resources.map_or(0, |resources| resources.oom_score_adj),
        volumes: mounts.volumes,
        readonly_root: context.readonly_rootfs,
        privileged: context.privileged,
        users: input.pod.users.clone(),
    };
    let (uid, gid) = (input.pod.on_node(user.uid)?, input.pod.on_node(user.gid)?);
    let groups = user.groups.iter().map(|group| input.pod.on_node(*group)).collect::<Result<Vec<_>>>()?;
    let restricted = |requested: &[String], default: &str| match requested {
        _ if context.privileged => Vec::new(),
        // That is `procMount: Unmasked`, which Kubernetes allows only with a user namespace.
        [] if input.pod.users.is_some() => Vec::new(),
        [] => default.split_whitespace().map(str::to_owned).collect(),
        paths => paths.to_vec(),
    };
    let spec = json!({
        "ociVersion": "1.1.0",
        "root": {"path": root.to_string_lossy()},
        "mounts": mounts.list,
        "process": {
            "terminal": input.config.tty,
            "user": {"uid": uid, "gid": gid, "additionalGids": groups},
            "args": process.command,
            // Without it, libcontainer would load the image's name service modules while it has all capabilities.
            "env": ["HOME=/"],
            "cwd": "/",
            "apparmorProfile": apparmor::profile(&context)?,
            "noNewPrivileges": context.no_new_privs,
        },
        "linux": {
            "namespaces": namespaces(input, context.privileged),
            "cgroupsPath": input.cgroup_path,
            "resources": {"devices": devices.rules},
            "devices": devices.nodes.into_values().collect::<Vec<_>>(),
            "rootfsPropagation": mounts.root_propagation,
            "maskedPaths": restricted(&context.masked_paths, MASKED_PATHS),
            "readonlyPaths": restricted(&context.readonly_paths, READONLY_PATHS),
        },
    });
    Ok(Bundle { spec, process, user })
}

#[allow(deprecated, reason = "a request in the old fields must not be dropped")]
fn check(input: &Input<'_>, context: &v1::LinuxContainerSecurityContext) -> Result<()> {
    security::reject_selinux(context.selinux_options.as_ref())?;
    let users = UserNamespace::requested(
        &context.namespace_options.clone().unwrap_or_default(),
        input.bundle.parent().unwrap_or(input.bundle),
    )?;
    if users.is_some() && users != input.pod.users {
        return unsupported("a container in another user namespace than its pod");
    }
    let only_by_name =
        |profile: &Option<v1::SecurityProfile>, name: &str| profile.is_none() && !matches!(name, "" | "unconfined");
    if only_by_name(&context.apparmor, &context.apparmor_profile)
        || only_by_name(&context.seccomp, &context.seccomp_profile_path)
    {
        return unsupported("security profiles in CRI's deprecated fields");
    }
    if !input.config.cdi_devices.is_empty() {
        return unsupported("CDI devices");
    }
    if context.privileged && !input.pod.privileged {
        return failed("no privileged container allowed in sandbox");
    }
    Ok(())
}

fn namespaces(input: &Input<'_>, privileged: bool) -> Vec<Value> {
    let of = |kind: &str, pid: u32, name: &str| json!({"type": kind, "path": format!("/proc/{pid}/ns/{name}")});
    let shim = input.pod.shim_pid;
    let mut list =
        vec![json!({"type": "mount"}), of("network", shim, "net"), of("ipc", shim, "ipc"), of("uts", shim, "uts")];
    match input.pid_namespace {
        PidNamespace::Own => list.push(json!({"type": "pid"})),
        PidNamespace::Of(pid) => list.push(of("pid", pid, "pid")),
        PidNamespace::Node => {}
    }
    if matches!(input.cgroup, Cgroup::V2(_)) && !privileged {
        list.push(json!({"type": "cgroup"}));
    }
    list
}

pub(crate) fn command(config: &v1::ContainerConfig, image: &fairlead_image::Config) -> Result<Vec<String>> {
    // `ENTRYPOINT [""]` clears the base image's.
    let entrypoint = if image.entrypoint == [""] { &[][..] } else { &image.entrypoint };
    let command = match (&config.command[..], &config.args[..]) {
        ([], []) => [entrypoint, &image.cmd].concat(),
        ([], args) => [entrypoint, args].concat(),
        (command, args) => [command, args].concat(),
    };
    if command.is_empty() { failed("failed to generate spec: no command specified") } else { Ok(command) }
}

fn environment(input: &Input<'_>, home: &str) -> Result<BTreeMap<String, Vec<u8>>> {
    let defaults = [("PATH", DEFAULT_PATH), ("HOME", home), ("HOSTNAME", &input.pod.hostname)].into_iter();
    let image = input.image.env.iter().filter_map(|pair| pair.split_once('='));
    let requested = input.config.envs.iter().map(|pair| (pair.key.as_str(), pair.value.as_slice()));
    let check = |(name, value): (&str, &[u8])| {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains(&0) {
            return failed(format!("invalid environment variable {name:?}: it has no name, or contains a null byte"));
        }
        Ok((name.to_owned(), value.to_owned()))
    };
    let given = defaults.chain(input.config.tty.then_some(("TERM", "xterm"))).chain(image);
    given.map(|(name, value)| (name, value.as_bytes())).chain(requested).map(check).collect()
}

/// The number of a signal given as `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`. Empty means SIGTERM.
pub(crate) fn stop_signal(text: &str) -> Result<i32> {
    const RTMIN: i32 = 34;
    const RTMAX: i32 = 64;
    let upper = text.to_uppercase();
    let name = if text.is_empty() { "TERM" } else { upper.trim_prefix("SIG") };
    let offset =
        |base: i32, rest: &str| if rest.is_empty() { Some(base) } else { base.checked_add(rest.parse().ok()?) };
    let number = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => offset(RTMIN, rest),
        (_, Some(rest)) => offset(RTMAX, rest),
        _ => name
            .parse()
            .ok()
            .or_else(|| format!("SIG{name}").parse::<nix::sys::signal::Signal>().ok().map(|signal| signal as i32)),
    };
    number
        .filter(|number| (1..=RTMAX).contains(number))
        .map_or_else(|| failed(format!("invalid stop signal {text:?} in the image")), Ok)
}
