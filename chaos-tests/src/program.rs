//! The program's name in the commands that messages and reports suggest. A user may have only one of `etcd` and `fairlead`.

use std::path::PathBuf;

pub(crate) fn name() -> &'static str {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if path.ends_with("etcd") { "etcd" } else { "fairlead" }
}
