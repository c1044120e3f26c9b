//! The user and groups of a container's process, from its security context and the image's `/etc/passwd` and `/etc/group`.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::path::Path;

use fairlead_cri::v1;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::support::{Context, Result, failed};

const MAX_FILE: u64 = 4 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Begins with `gid`.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

/// Reads a file of the image, with links resolved inside `root`. A missing file is empty.
pub(crate) fn read_in_root(root: &Path, name: &str) -> Result<String> {
    let read = || -> std::io::Result<String> {
        let (root, resolve) = (File::open(root)?, ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS);
        // Opening a FIFO or a device would block or have effects, so the type is checked first.
        let handle = loop {
            match rustix::fs::openat2(&root, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
                Err(Errno::AGAIN) => {}
                Err(Errno::NOENT | Errno::NOTDIR) => return Ok(String::new()),
                result => break result?,
            }
        };
        let stat = rustix::fs::fstat(&handle)?;
        if !FileType::from_raw_mode(stat.st_mode).is_file() || stat.st_size as u64 > MAX_FILE {
            return Err(std::io::Error::other(format!("not a regular file of at most {MAX_FILE} bytes")));
        }
        let mut bytes = Vec::new();
        File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))?.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().context(format!("failed to read {name} in the image"))
}

/// The entries of either file, as name, ID and the remaining fields.
fn entries(text: &str) -> impl Iterator<Item = (&str, u32, Vec<&str>)> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut fields = line.trim().split(':');
        Some((fields.next()?, parse_id(fields.nth(1)?)?, fields.collect()))
    })
}

/// Kubernetes limits IDs to 31 bits; that also excludes -1, which system calls take as "unchanged".
fn parse_id(text: &str) -> Option<u32> {
    text.parse::<i32>().ok()?.try_into().ok()
}

pub(crate) fn resolve(
    context: &v1::LinuxContainerSecurityContext,
    image_user: &str,
    passwd: &str,
    group: &str,
) -> Result<User> {
    let (image_name, image_group) = image_user.split_once(':').unwrap_or((image_user, ""));
    let name = match &context.run_as_user {
        Some(uid) => uid.value.to_string(),
        None if !context.run_as_username.is_empty() => context.run_as_username.clone(),
        None => image_name.to_owned(),
    };
    let number = if name.is_empty() { Some(0) } else { parse_id(&name) };
    let account = entries(passwd).find(|(login, uid, _)| number.map_or(*login == name, |number| *uid == number));
    let Some(uid) = number.or(account.as_ref().map(|(_, uid, _)| *uid)) else {
        return failed(format!("unable to find user {name}: no matching entries in passwd file"));
    };
    let group_id = |name: &str| match parse_id(name)
        .or_else(|| entries(group).find(|entry| entry.0 == name).map(|entry| entry.1))
    {
        Some(gid) => Ok(gid),
        None => failed(format!("unable to find group {name}: no matching entries in group file")),
    };
    let gid = match &context.run_as_group {
        Some(gid) => group_id(&gid.value.to_string())?,
        // The agent passes the image's own user on without its group.
        None if !image_group.is_empty() && name == image_name => group_id(image_group)?,
        None => account.as_ref().and_then(|(_, _, rest)| parse_id(rest.first()?)).unwrap_or(0),
    };
    let mut extra =
        context.supplemental_groups.iter().map(|gid| group_id(&gid.to_string())).collect::<Result<Vec<_>>>()?;
    if let (Some((login, ..)), v1::SupplementalGroupsPolicy::Merge) = (&account, context.supplemental_groups_policy()) {
        let is_member =
            |rest: &[&str]| rest.first().is_some_and(|members| members.split(',').any(|member| member == *login));
        extra.extend(entries(group).filter(|(_, _, rest)| is_member(rest)).map(|(_, gid, _)| gid));
    }
    extra.sort_unstable();
    extra.dedup();
    let groups = std::iter::once(gid).chain(extra.into_iter().filter(|other| *other != gid)).collect();
    let home = account.as_ref().and_then(|(_, _, rest)| rest.get(2).copied()).filter(|home| !home.is_empty());
    Ok(User { uid, gid, groups, home: home.unwrap_or("/").to_owned() })
}
