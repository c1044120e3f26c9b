//! Denies a cgroup v2 one character device, with a BPF program beside that of libcontainer. An access needs the consent of both.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::libc;

// From the kernel's `linux/bpf.h`.
const PROG_LOAD: libc::c_long = 5;
const PROG_ATTACH: libc::c_long = 8;
const PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const ATTACH_CGROUP_DEVICE: u32 = 6;
const ALLOW_MULTI: u32 = 2;
const CHARACTER_DEVICE: i32 = 2;
const READ_OR_WRITE: i32 = 0b110 << 16;

#[repr(C)]
struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

#[repr(C)]
struct Load {
    program_type: u32,
    count: u32,
    instructions: u64,
    license: u64,
}

#[repr(C)]
struct Attach {
    cgroup: i32,
    program: i32,
    attach_type: u32,
    flags: u32,
}

/// Register 1 points to the request: the type and access, the major number, the minor number. Register 0 is the verdict.
fn program(major: u16, minor: u16) -> [Instruction; 13] {
    let instruction = |code, target: u8, source: u8, offset, value| {
        let registers = if cfg!(target_endian = "little") { source << 4 | target } else { target << 4 | source };
        Instruction { code, registers, offset, value }
    };
    let verdict = |is_allowed: bool| instruction(0xb7, 0, 0, 0, is_allowed.into());
    let load = |offset| instruction(0x61, 2, 1, offset, 0);
    let mask = |bits| instruction(0x57, 2, 0, 0, bits);
    let skip_if = |value, count| instruction(0x15, 2, 0, count, value);
    let skip_unless = |value, count| instruction(0x55, 2, 0, count, value);
    let exit = instruction(0x95, 0, 0, 0, 0);
    [
        verdict(true),
        load(0),
        mask(0xffff),
        skip_unless(CHARACTER_DEVICE, 8),
        load(0),
        mask(READ_OR_WRITE),
        skip_if(0, 5),
        load(4),
        skip_unless(major.into(), 3),
        load(8),
        skip_unless(minor.into(), 1),
        verdict(false),
        exit,
    ]
}

/// Denies reading and writing the device, until the cgroup is removed. Creating a node for it stays allowed.
#[allow(unsafe_code, reason = "no dependency wraps the bpf system call")]
pub(crate) fn deny(cgroup: &Path, major: u16, minor: u16) -> io::Result<()> {
    let checked = |result| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as i32) };
    let (cgroup, instructions) = (File::open(cgroup)?, program(major, minor));
    let load = Load {
        program_type: PROG_TYPE_CGROUP_DEVICE,
        count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
    };
    // SAFETY: the kernel only reads `load` and what it points to, which outlive the call.
    let descriptor = checked(unsafe { libc::syscall(libc::SYS_bpf, PROG_LOAD, &raw const load, size_of::<Load>()) })?;
    // SAFETY: the call has returned a new descriptor.
    let program = unsafe { OwnedFd::from_raw_fd(descriptor) };
    let attach = Attach {
        cgroup: cgroup.as_raw_fd(),
        program: program.as_raw_fd(),
        attach_type: ATTACH_CGROUP_DEVICE,
        flags: ALLOW_MULTI,
    };
    // SAFETY: the kernel only reads `attach`.
    checked(unsafe { libc::syscall(libc::SYS_bpf, PROG_ATTACH, &raw const attach, size_of::<Attach>()) }).map(drop)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The nodes have numbers that are reserved for experiments. `test` checks the permission, and opens nothing.
    const SCRIPT: &str = r#"echo 0 > "$0/cgroup.procs" || exit
        for node in 'c 60 1' 'c 60 2' 'c 61 1' 'c 60 3' 'b 60 1'; do
            mknod node $node || exit
            env test -r node && printf r; env test -w node && printf w; printf ,
            rm node
        done"#;

    #[test]
    fn only_the_named_devices_are_denied() {
        let hierarchy = crate::mount::table().unwrap().into_iter().find(|mount| mount.kind == "cgroup2");
        let Some(Ok(cgroup)) = hierarchy.map(|mount| tempfile::tempdir_in(mount.point)) else {
            return fairlead_dev::skip!("no cgroup v2 can be created");
        };
        let (cgroup, directory) = (cgroup.keep(), tempfile::tempdir().unwrap());
        let access = || {
            let output = Command::new("sh").args(["-c", SCRIPT]).arg(&cgroup).current_dir(&directory).output();
            output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
        };
        let before = access();
        let denied = deny(&cgroup, 60, 1).and_then(|()| deny(&cgroup, 60, 3));
        let after = access();
        std::fs::remove_dir(&cgroup).unwrap();
        if before != "rw,".repeat(5) {
            return fairlead_dev::skip!("this process's own device rules deny the test's nodes");
        }
        denied.unwrap();
        assert_eq!(after, ",rw,rw,,rw,");
    }
}
