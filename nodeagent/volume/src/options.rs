//! The `mountOptions` of local and hostPath volumes.
//!
//! Such a volume is a bind mount, which has flags of its own but shares all other options with its file system. So a flag is
//! applied, and any other option must already hold, unless it only tunes the file system. See mount(8).

use std::fs;
use std::io;
use std::path::Path;

use rustix::mount::{MountFlags, mount_remount};

use crate::mounts;

const ATIME: MountFlags = MountFlags::NOATIME.union(MountFlags::RELATIME).union(MountFlags::STRICTATIME);
const NONE: MountFlags = MountFlags::empty();

/// The name of each flag, what it sets, and what it clears.
const FLAGS: [(&str, MountFlags, MountFlags); 18] = [
    ("ro", MountFlags::RDONLY, NONE),
    ("rw", NONE, MountFlags::RDONLY),
    ("nosuid", MountFlags::NOSUID, NONE),
    ("suid", NONE, MountFlags::NOSUID),
    ("nodev", MountFlags::NODEV, NONE),
    ("dev", NONE, MountFlags::NODEV),
    ("noexec", MountFlags::NOEXEC, NONE),
    ("exec", NONE, MountFlags::NOEXEC),
    ("nosymfollow", MountFlags::NOSYMFOLLOW, NONE),
    ("symfollow", NONE, MountFlags::NOSYMFOLLOW),
    ("nodiratime", MountFlags::NODIRATIME, NONE),
    ("diratime", NONE, MountFlags::NODIRATIME),
    ("noatime", MountFlags::NOATIME, ATIME),
    ("atime", MountFlags::RELATIME, ATIME),
    ("relatime", MountFlags::RELATIME, ATIME),
    ("norelatime", MountFlags::STRICTATIME, ATIME),
    ("strictatime", MountFlags::STRICTATIME, ATIME),
    ("nostrictatime", MountFlags::RELATIME, ATIME),
];

/// Options that protect nothing: those of fstab, defaults, and the tuning of ext4, XFS, Btrfs and NFS. A value may follow.
const TUNING: &str = "defaults bind rbind auto noauto nofail nouser _netdev async acl user_xattr iversion noiversion \
    discard nodiscard lazytime nolazytime commit barrier nobarrier data delalloc nodelalloc stripe journal_async_commit \
    inode32 inode64 logbufs logbsize allocsize largeio nolargeio swalloc sunit swidth attr2 nouuid noquota \
    compress compress-force autodefrag noautodefrag space_cache ssd nossd ssd_spread nodatacow \
    hard soft vers nfsvers rsize wsize timeo retrans nconnect noresvport";

fn flag(option: &str) -> Option<(MountFlags, MountFlags)> {
    FLAGS.iter().find(|(name, ..)| *name == option).map(|(_, set, cleared)| (*set, *cleared))
}

fn is_tuning(option: &str) -> bool {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    name.starts_with("x-") || TUNING.split(' ').any(|each| each == name)
}

/// What a volume's options change in the flags of its disk's mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flags {
    set: MountFlags,
    cleared: MountFlags,
}

impl Default for Flags {
    fn default() -> Flags {
        Flags { set: NONE, cleared: NONE }
    }
}

impl Flags {
    /// The last of two contrary options counts.
    fn of(options: &[String]) -> Flags {
        options.iter().filter_map(|option| flag(option)).fold(Flags::default(), |all, (set, cleared)| Flags {
            set: all.set.difference(cleared) | set,
            // `rw` does not open a disk that is mounted read-only.
            cleared: (all.cleared | cleared).difference(MountFlags::RDONLY),
        })
    }

    /// The flags of the volume at `path`, or an error if one of its other options does not hold there.
    pub(crate) fn checked(options: &[String], path: &Path) -> io::Result<Flags> {
        for option in options.iter().filter(|option| flag(option).is_none() && !is_tuning(option)) {
            let mount = mounts::containing(path)?;
            if !mount.file_system_options.contains(option) {
                return Err(io::Error::other(format!(
                    "the mount option {option:?} cannot be applied to a directory; mount {} with it, or remove it from the \
                     PersistentVolume",
                    mount.point.display()
                )));
            }
        }
        Ok(Flags::of(options))
    }

    pub(crate) fn is_read_only(self) -> bool {
        self.set.contains(MountFlags::RDONLY)
    }

    /// Whether there is a flag that a runtime cannot be asked for.
    pub(crate) fn need_own_mount(self) -> bool {
        !(self.set | self.cleared).difference(MountFlags::RDONLY).is_empty()
    }

    /// Changes the bind mounts at and below `target`. A remount drops the flags that it does not repeat.
    pub(crate) fn apply(self, target: &Path) -> io::Result<()> {
        let target = fs::canonicalize(target)?;
        for mount in mounts::table()?.iter().filter(|mount| mount.point.starts_with(&target)) {
            let flags = Flags::of(&mount.own_options).set.difference(self.cleared) | self.set;
            mount_remount(&mount.point, flags | MountFlags::BIND, "")?;
        }
        Ok(())
    }
}
