//! The cases for seccomp's errors, keyrings, cgroup v2 and AppArmor. `backend::prerequisites` skips those that the kernel cannot run.

use std::fs;

use fairlead_cri::v1::{self, security_profile::ProfileType};

use crate::backend::run;
use crate::fixture::{Fixture, IDLE, context, pod_context};
use crate::mounts::host_path;

pub(crate) fn profile(kind: ProfileType, name: &str) -> Option<v1::SecurityProfile> {
    Some(v1::SecurityProfile { profile_type: kind.into(), localhost_ref: name.into() })
}

fn resources(config: &mut v1::ContainerConfig) -> &mut v1::LinuxContainerResources {
    config.linux.get_or_insert_default().resources.get_or_insert_default()
}

pub(crate) async fn calls_newer_than_the_seccomp_profile_do_not_exist(f: Fixture) {
    // 430 is fsopen, which the profile knows and denies.
    let perl = r#"for (430, 457, 463, 466, 600) { syscall($_, 0, 0, 0, 0); print $! + 0, "\n" }"#;
    let (pod, script) = (f.pod().await, format!("chroot /host /usr/bin/perl -e '{perl}'"));
    for no_new_privs in [false, true] {
        let output = f.output(&pod, &script, |config| {
            (config.mounts, context(config).no_new_privs) = (vec![host_path("/", "/host")], no_new_privs);
            context(config).seccomp = profile(ProfileType::RuntimeDefault, "");
        });
        assert_eq!(output.await, "1 38 38 38 38");
    }
}

/// As systemd does for a service. Without one, each process that adds a key gets its own.
pub(crate) fn join_session_keyring() {
    // SAFETY: the call takes no memory of ours.
    #[allow(unsafe_code)]
    unsafe {
        nix::libc::syscall(nix::libc::SYS_keyctl, 1, 0_usize)
    };
}

pub(crate) async fn each_process_gets_a_session_keyring_of_its_own(f: Fixture) {
    // Prints whether `@s` has the key, before and after it is added there.
    let perl = format!(
        r#"($type, $name) = ("user", "probe"); for (1, 2) {{ print 0 + (syscall({keyctl}, 10, -3, $type, $name, 0) > 0), "\n";
            syscall({add_key}, $type, $name, $name, 5, -3) }}"#,
        keyctl = nix::libc::SYS_keyctl,
        add_key = nix::libc::SYS_add_key,
    );
    let script = format!("chroot /host /usr/bin/perl -e '{perl}'");
    let mount = |config: &mut v1::ContainerConfig| config.mounts = vec![host_path("/", "/host")];
    let (pod, other) = (f.pod().await, f.pod().await);
    for pod in [&pod, &pod, &other] {
        assert_eq!(f.output(pod, &script, mount).await, "0 1");
    }
    let id = f.start_with(&other, IDLE, mount).await;
    for _ in 0..2 {
        assert_eq!(f.exec(&id, &script).await, "0 1");
    }
}

pub(crate) async fn cgroup_v2_kills_the_whole_container(f: Fixture) {
    let (pod, script) = (f.pod().await, "dd if=/dev/zero of=/dev/null bs=64M count=1; sleep 5");
    let id = f.start_with(&pod, script, |config| {
        resources(config).memory_limit_in_bytes = 24 << 20;
        resources(config).unified.insert("memory.oom.group".into(), "1".into());
    });
    let status = f.exited(&id.await).await;
    assert_eq!((status.exit_code, status.reason.as_str()), (137, "OOMKilled"));
}

pub(crate) async fn cgroup_v2_gives_no_swap(f: Fixture) {
    let script = "cd /sys/fs/cgroup; cat memory.max memory.swap.max";
    assert_eq!(f.output(&f.pod().await, script, |config| resources(config).cpu_shares = 2).await, "max 0");
}

/// The container does with its cgroup what systemd does.
pub(crate) async fn cgroup_v2_exec_joins_a_child_cgroup(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let script = "mount -t cgroup2 none /tmp && cd /tmp$(cut -d: -f3 /proc/1/cgroup) && mkdir init.scope && \
        echo 0 > init.scope/cgroup.procs && echo +memory > cgroup.subtree_control && echo ready; exec sleep 10000";
    let id = f.start_with(&pod, script, |config| context(config).privileged = true).await;
    f.logged(&id, "ready").await;
    let cgroup = f.exec(&id, "cat /proc/self/cgroup").await;
    assert!(cgroup.ends_with(&format!("{id}/init.scope")), "{cgroup}");
}

pub(crate) async fn apparmor_confines_containers_and_execs(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let script = "cat /proc/1/attr/current /proc/self/attr/current; mount -t tmpfs t /tmp && echo mounted";
    let (confined, free) = ("fairlead-default (enforce) fairlead-default (enforce)", "unconfined unconfined mounted");
    for (apparmor, privileged, no_new_privs, expected) in [
        (None, false, false, confined),
        (profile(ProfileType::RuntimeDefault, ""), false, true, confined),
        (profile(ProfileType::Unconfined, ""), false, false, free),
        (None, true, false, free),
    ] {
        let id = f.start_with(&pod, IDLE, |config| {
            let context = context(config);
            (context.apparmor, context.privileged, context.no_new_privs) = (apparmor, privileged, no_new_privs);
            context.capabilities.get_or_insert_default().add_capabilities = vec!["SYS_ADMIN".into()];
        });
        assert_eq!(f.exec(&id.await, script).await, expected);
    }
}

pub(crate) async fn apparmor_applies_a_profile_of_the_node(f: Fixture) {
    let (pod, path) = (f.pod().await, f.volume("").0.join("profile").display().to_string());
    let name = format!("fairlead-test-{}", &pod.id[..12]);
    let rules = "file,\n signal,\n deny /tmp/denied w,";
    fs::write(&path, format!("profile {name} flags=(attach_disconnected) {{\n {rules}\n}}\n")).unwrap();
    run("apparmor_parser", &["--skip-cache", "--add", &path]).await;
    let confine = |config: &mut v1::ContainerConfig| context(config).apparmor = profile(ProfileType::Localhost, &name);
    let output = f.output(&pod, "touch /tmp/denied /tmp/allowed; ls /tmp", confine).await;
    run("apparmor_parser", &["--skip-cache", "--remove", &path]).await;
    assert_eq!(output, "allowed");
    assert!(f.create(&pod, IDLE, confine).await.unwrap_err().to_string().contains("not loaded"));
}
