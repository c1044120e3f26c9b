//! The binary under the name `etcdutl`.

use std::ffi::OsString;
use std::process::ExitCode;

pub(crate) fn run(_args: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::FAILURE
}
