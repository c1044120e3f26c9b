//! Tests on copies of the kernel's files, and on this machine.

use super::cgroup::{self, Cgroups, Memory};
use super::*;

fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    directory
}

#[test]
fn the_working_set_leaves_out_inactive_files_in_both_cgroup_versions() {
    let v1 = tree(&[
        ("memory/memory.usage_in_bytes", "100\n"),
        ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 30\n"),
    ]);
    assert_eq!(Cgroups::at(v1.path()).memory("/"), Some(Memory { usage: 100, working_set: 70 }));
    let v2 = tree(&[
        ("cgroup.controllers", "memory"),
        ("memory.stat", "anon 60\nfile 40\ninactive_file 30\n"),
        ("kubepods/memory.stat", "inactive_file 30\n"),
        ("kubepods/memory.current", "20\n"),
    ]);
    let cgroups = Cgroups::at(v2.path());
    assert_eq!(cgroups.memory("/"), Some(Memory { usage: 100, working_set: 70 }));
    assert_eq!(cgroups.memory("/kubepods"), Some(Memory { usage: 20, working_set: 0 }));
    cgroups.limit("/kubepods", 4096, Some(9), 2000).unwrap();
    let limits = ["memory.max", "pids.max", "cpu.weight"].map(|file| read(v2.path().join("kubepods").join(file)));
    assert_eq!(limits, ["4096", "9", "79"]);
    cgroups.limit("/absent", 4096, None, 2000).unwrap();
    assert!(!v2.path().join("absent").exists());
}

#[test]
fn containers_get_the_cgroup_v2_settings_that_the_kernel_has() {
    let files =
        |files: &[(&str, &str)], single| format!("{:?}", Cgroups::at(tree(files).path()).container_files(single));
    let v2 = [("cgroup.controllers", "memory"), ("init.scope/memory.swap.max", "max")];
    assert_eq!(files(&v2, false), r#"{"memory.oom.group": "1", "memory.swap.max": "0"}"#);
    assert_eq!(files(&v2, true), r#"{"memory.swap.max": "0"}"#);
    assert_eq!(files(&v2[..1], false), r#"{"memory.oom.group": "1"}"#);
    assert_eq!(files(&[("cgroup.controllers", "cpu pids")], false), "{}");
    assert_eq!(files(&[("memory/memory.stat", "")], false), "{}");
}

#[test]
fn cgroup_paths_follow_the_driver() {
    assert_eq!(cgroup::path("/a", &["kubepods", "", "pod1-2"], false), "/a/kubepods/pod1-2");
    assert_eq!(cgroup::path("/", &["kubepods", "pod1-2"], true), "/kubepods.slice/kubepods-pod1_2.slice");
}

#[test]
fn demands_on_the_machine_are_checked() {
    let proc = tree(&[("swaps", "Filename\n/swap file\n"), ("sys/vm/overcommit_memory", "0\n")]);
    let none = Demands { no_swap: false, cgroup_v2: false, kernel_defaults: false };
    assert_eq!(none.check(proc.path(), false), Ok(()));
    for (demands, expected) in [
        (Demands { no_swap: true, ..none }, "swap is on"),
        (Demands { cgroup_v2: true, ..none }, "cgroup v1"),
        (Demands { kernel_defaults: true, ..none }, "vm/overcommit_memory, expected value: 1, actual value: 0"),
    ] {
        assert!(demands.check(proc.path(), false).unwrap_err().contains(expected));
    }
}

#[test]
fn this_machine_can_be_measured() {
    let machine = Machine::detect(&std::env::temp_dir()).unwrap();
    let used = usage::memory(&Cgroups::at("/sys/fs/cgroup")).unwrap().working_set;
    assert!(0 < used && used < machine.memory && machine.storage > 0 && usage::cpu_nanos() > 0);
    let pids = usage::pids().unwrap();
    assert!(0 < pids.available && pids.available < pids.capacity);
}
