//! Loads a seccomp profile, so that system calls which are newer than the profile fail with `ENOSYS`.
//!
//! A C library falls back to an older call only after `ENOSYS`. A profile cannot name calls that did not exist when it was
//! written, so a second filter covers their numbers. Where two filters return errors, the kernel uses the later one's.

use libcontainer::oci_spec::runtime::{LinuxSeccomp, LinuxSeccompAction};
use libseccomp::ScmpSyscall;
use nix::libc;

use crate::support::{Context, Result};

/// From this number on, a call has the same number on x86, Arm, PowerPC, s390 and RISC-V, with 32 and with 64 bits.
const FIRST_COMMON: u32 = 424;
/// The numbers of x32 and Arm's private calls are beyond it.
const END: u32 = 4000;

/// The first number after all the calls that a profile names. `None` if it needs no second filter, or forbids loading one.
fn first_unknown(profile: &LinuxSeccomp) -> Option<u32> {
    let rules = || profile.syscalls().iter().flatten();
    let may_load = rules().any(|rule| {
        rule.action() == LinuxSeccompAction::ScmpActAllow
            && rule.args().as_ref().is_none_or(Vec::is_empty)
            && rule.names().iter().any(|name| name == "prctl")
    });
    let number = |name: &String| u32::try_from(ScmpSyscall::from_name(name).ok()?.as_raw_syscall()).ok();
    let last = rules().flat_map(|rule| rule.names()).filter_map(number).filter(|number| *number < END).max()?;
    (may_load && profile.default_action() == LinuxSeccompAction::ScmpActErrno).then_some(FIRST_COMMON.max(last + 1))
}

fn report_missing_from(first: u32) -> nix::Result<()> {
    let instruction = |code: u32, k, jt, jf| libc::sock_filter { code: code as u16, jt, jf, k };
    let mut instructions = [
        // The call's number.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JGE, first, 0, 2),
        instruction(libc::BPF_JMP | libc::BPF_JGE, END, 1, 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32, 0, 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    let program = libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel only reads `program` and its instructions, which outlive the call.
    #[allow(unsafe_code, reason = "libseccomp has no rule for a range of calls")]
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    nix::errno::Errno::result(result).map(drop)
}

pub(super) fn load(profile: &LinuxSeccomp) -> Result<()> {
    let (operation, first) = ("failed to load the seccomp profile", first_unknown(profile));
    libcontainer::seccomp::initialize_seccomp(profile).context(operation)?;
    first.map_or(Ok(()), report_missing_from).context(operation)
}
