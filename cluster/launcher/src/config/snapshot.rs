//! Gives `fairlead snapshot` the S3 settings and the archive's key from the configuration files of this machine's server.
//!
//! They apply only to a URL in the configured bucket, and only if the environment names no credentials.

use std::ffi::OsString;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;

use rustix::fs::{MemfdFlags, memfd_create};

use super::file::Settings;
use crate::archive::{self, CREDENTIALS, KEY_FILE_VARIABLE, SETTINGS_VARIABLE};
use crate::error::{During as _, Result};
use crate::options::variable;

const COMMANDS: [&str; 8] = ["ls", "list", "status", "changes", "extract", "drill", "hold", "restore"];
/// The prefixes of the keys that are read.
const KEYS: [&str; 4] = ["etcd-s3", "archive-", "etcd-arg", "store-arg"];

fn bucket(url: &str) -> Option<&str> {
    url.strip_prefix("s3://")?.split('/').next()
}

/// The bucket that a command line of one of [`COMMANDS`] names.
fn named_bucket(arguments: &[OsString]) -> Option<&str> {
    let mut words = arguments.iter().skip(1).map(|word| word.to_str().unwrap_or_default());
    let is_wanted = words.next() == Some("snapshot") && words.any(|word| COMMANDS.contains(&word));
    words.find_map(bucket).filter(|_| is_wanted)
}

/// Returns only if the settings do not apply, or with an error.
fn exec(arguments: &[OsString], named: &str) -> Result<()> {
    let options = Settings::load(None)?.server_options(&KEYS)?;
    if archive::location(&options).as_deref().and_then(bucket) != Some(named) {
        return Ok(());
    }
    let mut command = tokio::process::Command::new(std::env::current_exe().during("find the path of this program")?);
    options.archive.variables()?.apply(command.arg0(&arguments[0]).args(&arguments[1..]));
    if let Some(path) = archive::identity_file(&options).filter(|_| variable(KEY_FILE_VARIABLE).is_none()) {
        command.env(KEY_FILE_VARIABLE, path);
    }
    // This file stays open across the exec, and needs no removal.
    let mut bundle = std::fs::File::from(memfd_create("s3-ca", MemfdFlags::empty()).during("create a file in memory")?);
    let authorities = options.archive.authorities()?;
    if !authorities.is_empty() {
        bundle.write_all(authorities.as_bytes()).during("write the S3 server's CAs")?;
        command.env("AWS_CA_BUNDLE", format!("/proc/self/fd/{}", bundle.as_raw_fd()));
    }
    drop(writeln!(std::io::stderr(), "using this server's settings for the bucket {named}"));
    Err(command.as_std_mut().exec()).during("run this program again")
}

/// Replaces this process by one with a server's settings for S3 in its environment, if `arguments`, program included, are those of a
/// `fairlead snapshot` command that reads that server's bucket. Otherwise it returns, with a warning if the settings cannot be read.
pub fn exec_with_s3_settings(arguments: &[OsString]) {
    let has_own = [SETTINGS_VARIABLE, "AWS_PROFILE"].iter().chain(&CREDENTIALS).any(|name| variable(name).is_some());
    if let Some(named) = named_bucket(arguments).filter(|_| !has_own)
        && let Err(error) = exec(arguments, named)
    {
        drop(writeln!(std::io::stderr(), "warning: cannot use this server's settings for S3: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_reads_a_bucket_names_one() {
        for (line, expected) in [
            ("snapshot ls s3://b", Some("b")),
            ("snapshot -w json extract --to-revision 5 s3://b/prod/ out.db", Some("b")),
            ("snapshot save s3://b/one.db", None),
            ("snapshot status one.db", None),
            ("server --node-name ls --restore s3://b", None),
        ] {
            let arguments = Vec::from_iter(format!("fairlead {line}").split(' ').map(OsString::from));
            assert_eq!(named_bucket(&arguments), expected, "{line}");
        }
    }
}
