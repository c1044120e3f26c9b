//! Tests of the parts that need no container.

use std::collections::BTreeMap;
use std::fs;

use fairlead_cri::{Error, v1};

use crate::cgroup::Cgroup;
use crate::shim::log::{Lines, MAX_LINE};
use crate::spec::{self, security, user};

fn strings(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn log_entries_do_not_depend_on_how_output_is_split() {
    let (exact, long) = ("e".repeat(MAX_LINE), "l".repeat(MAX_LINE));
    let output = format!("a\r\n\n{exact}\n{long}more\nlast");
    for size in [1, 7, MAX_LINE, output.len()] {
        let mut lines = Lines::new("stdout");
        let mut log: Vec<u8> = output.as_bytes().chunks(size).flat_map(|chunk| lines.push(chunk, "T")).collect();
        log.extend(lines.finish("T"));
        let expected = format!(
            "T stdout F a\nT stdout F \nT stdout F {exact}\nT stdout P {long}\nT stdout F more\nT stdout P last\n"
        );
        assert!(log == expected.as_bytes(), "chunks of {size}");
    }
}

#[test]
fn users_and_groups_come_from_the_context_and_the_image() {
    let (passwd, group) =
        ("root:x:0:0::/root:\nbroken\nweb:x:101:102::/srv:/bin/sh\r\n", "web:x:102:\nlogs:x:7:other,web\n");
    let resolve = |context: &_, image| {
        user::resolve(context, image, passwd, group).map(|user| (user.uid, user.groups, user.home))
    };
    let mut context = v1::LinuxContainerSecurityContext::default();
    assert_eq!(resolve(&context, ""), Ok((0, vec![0], "/root".into())));
    assert_eq!(resolve(&context, "web"), Ok((101, vec![102, 7], "/srv".into())));
    assert_eq!(resolve(&context, "5:logs"), Ok((5, vec![7], "/".into())));
    assert!(["ghost", "web:ghosts", "4294967295", "-1"].iter().all(|name| resolve(&context, name).is_err()));
    context.run_as_user = Some(v1::Int64Value { value: 101 });
    context.supplemental_groups = vec![9];
    assert_eq!(resolve(&context, "101:8").unwrap().1, [8, 7, 9]);
    context.set_supplemental_groups_policy(v1::SupplementalGroupsPolicy::Strict);
    assert_eq!(resolve(&context, "root:8").unwrap().1, [102, 9]);
}

#[test]
fn the_images_passwd_is_read_inside_its_root() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("root");
    fs::create_dir(&root).unwrap();
    fs::write(directory.path().join("secret"), "outside").unwrap();
    fs::write(root.join("secret"), "inside").unwrap();
    std::os::unix::fs::symlink("../secret", root.join("relative")).unwrap();
    std::os::unix::fs::symlink(directory.path().join("secret"), root.join("absolute")).unwrap();
    nix::unistd::mkfifo(&root.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert_eq!(user::read_in_root(&root, "/relative").unwrap(), "inside");
    assert_eq!(user::read_in_root(&root, "/absolute").unwrap(), "");
    assert!(user::read_in_root(&root, "/fifo").is_err());
}

#[test]
fn capabilities_are_added_dropped_and_clipped() {
    let granted = |add: &str, drop: &str, available| {
        let capabilities = Some(v1::Capability {
            add_capabilities: strings(add),
            drop_capabilities: strings(drop),
            ..Default::default()
        });
        security::capabilities(&v1::LinuxContainerSecurityContext { capabilities, ..Default::default() }, available)
    };
    assert_eq!(granted("", "", u64::MAX).unwrap().len(), 14);
    assert_eq!(granted("net_admin CAP_KILL", "ALL", u64::MAX).unwrap(), ["CAP_KILL", "CAP_NET_ADMIN"]);
    assert_eq!(granted("ALL", "CHOWN", 0b111).unwrap(), ["CAP_DAC_OVERRIDE", "CAP_DAC_READ_SEARCH"]);
    assert!(granted("", "NET_RAWW", u64::MAX).is_err());
}

#[test]
fn only_sysctls_of_the_pods_namespaces_are_accepted() {
    let check = |name: &str, network, ipc| {
        security::sysctls(&BTreeMap::from([(name.to_owned(), "1".to_owned())]), network, ipc)
    };
    assert!(
        check("net.ipv4.conf.eth0/1.rp_filter", true, false).unwrap().contains_key("net/ipv4/conf/eth0.1/rp_filter")
    );
    assert!(check("kernel.shm_rmid_forced", false, true).is_ok());
    for (name, network, ipc) in [
        ("net.core.somaxconn", false, true),
        ("kernel.sem", true, false),
        ("vm.x", true, true),
        ("net/../vm/x", true, true),
        ("net.//.vm.x", true, true),
    ] {
        assert!(matches!(check(name, network, ipc), Err(Error::Unsupported(_))), "{name}");
    }
}

#[test]
fn commands_and_stop_signals_follow_the_image() {
    let mut image = fairlead_image::Config::default();
    let command = |image: &_, command, args| {
        spec::command(
            &v1::ContainerConfig { command: strings(command), args: strings(args), ..Default::default() },
            image,
        )
    };
    assert!(command(&image, "", "").is_err());
    (image.entrypoint, image.cmd) = (strings("entry"), strings("default"));
    for (own, args, expected) in [("", "", "entry default"), ("", "a", "entry a"), ("c", "", "c"), ("c", "a", "c a")] {
        assert_eq!(command(&image, own, args).unwrap(), strings(expected));
    }
    assert_eq!(
        ["", "SIGQUIT", "hup", "9", "SIGRTMIN+3", "RTMAX-1"].map(|name| spec::stop_signal(name).unwrap()),
        [15, 3, 1, 9, 37, 63]
    );
    assert!(["0", "65", "SIGNOPE", "RTMIN+2147483647"].iter().all(|name| spec::stop_signal(name).is_err()));
}

#[test]
fn cgroup_v2_files_are_written_and_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    for file in ["cpu.weight", "cpu.max", "memory.max", "memory.swap.max", "memory.oom.group"] {
        fs::write(path.join(file), "").unwrap();
    }
    let cgroup = Cgroup::V2(path.to_owned());
    cgroup.limit(&Default::default()).unwrap();
    assert_eq!(fs::read_to_string(path.join("memory.swap.max")).unwrap(), "0", "also without a memory limit");
    fs::write(path.join("memory.swap.max"), "").unwrap();
    let unified = BTreeMap::from([("memory.oom.group".to_owned(), "1".to_owned())]);
    let mut limits = v1::LinuxContainerResources {
        cpu_shares: 1024,
        cpu_quota: 50_000,
        memory_limit_in_bytes: 1000,
        unified,
        ..Default::default()
    };
    cgroup.limit(&limits).unwrap();
    let written = ["cpu.weight", "cpu.max", "memory.max", "memory.swap.max", "memory.oom.group"]
        .map(|file| fs::read_to_string(path.join(file)).unwrap());
    assert_eq!(written, ["39", "50000 100000", "1000", "0", "1"]);
    limits.hugepage_limits = vec![v1::HugepageLimit { page_size: "2MB".into(), limit: 1 }];
    assert!(matches!(cgroup.limit(&limits), Err(Error::Unsupported(_))));

    let events = "oom 2\noom_kill 1\n";
    for (file, text) in [
        ("cpu.stat", "usage_usec 7\n"),
        ("memory.current", "900\n"),
        ("memory.stat", "anon 5\ninactive_file 100\n"),
        ("memory.events", events),
    ] {
        fs::write(path.join(file), text).unwrap();
    }
    let (cpu, memory) = cgroup.usage().unwrap();
    assert_eq!(
        [cpu.usage_core_nano_seconds, memory.working_set_bytes, memory.available_bytes]
            .map(|value| value.unwrap().value),
        [7000, 800, 200]
    );
    assert!(cgroup.was_oom_killed());
}

const MOUNT: &[u8] = br"36 35 98:0 /root /a\040b\011c\134040 rw shared:1 - cgroup none rw,cpu";

#[test]
fn mount_points_are_unescaped() {
    let table = crate::mount::parse_table(MOUNT);
    assert_eq!((table[0].point.to_str(), table[0].shared, &*table[0].options), (Some("/a b\tc\\040"), true, "rw,cpu"));
}

#[test]
fn the_fuzz_targets_hold_for_every_change_of_one_byte() {
    let check = |target: fn(&[u8]), valid: &[u8]| {
        for position in 0..valid.len() {
            target(&valid[..position]);
            for byte in *b"\0\n ./:-9\\\xff" {
                target(&[&valid[..position], &[byte], &valid[position + 1..]].concat());
            }
        }
    };
    check(crate::fuzzing::mountinfo, MOUNT);
    check(crate::fuzzing::passwd, b"web:logs\0web:x:1147483647:2::/srv:/bin/sh\n\0logs:x:7:web\n");
    check(crate::fuzzing::sysctl, b"net./a.conf.eth0/1.rp_filter");
}
