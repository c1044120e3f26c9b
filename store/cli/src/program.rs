//! The program's name in messages that suggest a command. A user may have only one of `etcd` and `fairlead`.

use std::path::PathBuf;

/// The name that this process was started under. `etcdutl` lacks most commands, so it refers to `etcd`.
pub(crate) fn name() -> String {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    path.file_name().and_then(|name| name.to_str()).filter(|name| *name != "etcdutl").unwrap_or("etcd").to_owned()
}

/// The command that starts a member.
pub(crate) fn member_command() -> String {
    let name = name();
    if name == "etcd" { name } else { format!("{name} store") }
}
