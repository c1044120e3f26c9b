//! Gives implicit directories the owner, mode and extended attributes that they have in the layers below.
//!
//! A directory is implicit in a layer that has files in it, but no entry for it. overlayfs takes a directory's attributes from
//! the topmost layer that has it. Layers are shared between images and unpacked in parallel, so they cannot depend on what is
//! below them. Instead each image gets one more layer on top, which has only the directories to correct.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::XattrFlags;
use rustix::io::Errno;

use crate::digest::Digest;
use crate::unpack::{IMPLICIT, MARKS_IMPLICIT, OPAQUE, has_mark, is_reserved};

/// The kernel's limit for a list of extended attributes, and for one value.
const MAX_XATTR: usize = 64 << 10;

/// The name under which the corrections for these layers are stored. A single layer needs none.
pub(crate) fn layer_name(layers: &[Digest]) -> Option<String> {
    let names: Vec<_> = layers.iter().map(Digest::as_str).collect();
    (layers.len() > 1).then(|| format!("{}.directories", Digest::of(names.join(" ").as_bytes()).hex()))
}

/// A directory in one layer. No part of its path is a link.
struct Directory {
    path: PathBuf,
    layer_has_marks: bool,
}

#[derive(PartialEq)]
struct Attributes {
    owner: (u32, u32),
    mode: u32,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Directory {
    fn is_implicit(&self) -> io::Result<bool> {
        if self.layer_has_marks {
            return has_mark(&self.path, IMPLICIT);
        }
        // Version 0.2.0 set no marks, but gave each directory that has an entry a time in whole seconds.
        let found = fs::metadata(&self.path)?;
        Ok(found.mtime_nsec() != 0 && found.uid() == 0 && found.mode() & 0o7777 == 0o755)
    }

    fn attributes(&self) -> io::Result<Attributes> {
        let (found, mut buffer, mut xattrs) = (fs::metadata(&self.path)?, vec![0u8; MAX_XATTR], Vec::new());
        let names = match rustix::fs::listxattr(&self.path, &mut buffer[..]) {
            Err(Errno::NOTSUP) => Vec::new(),
            length => buffer[..length?].to_vec(),
        };
        for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty() && !is_reserved(name)) {
            let length = rustix::fs::getxattr(&self.path, name, &mut buffer[..])?;
            xattrs.push((name.to_vec(), buffer[..length].to_vec()));
        }
        Ok(Attributes { owner: (found.uid(), found.gid()), mode: found.mode() & 0o7777, xattrs })
    }
}

/// The directories `name` in `parents`, down to the first layer that has something else of that name.
fn children(parents: &[Directory], name: &OsString) -> io::Result<Vec<Directory>> {
    let mut found = Vec::new();
    for parent in parents {
        let path = parent.path.join(name);
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => found.push(Directory { path, ..*parent }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // A directory whose path is too long for the kernel stays as it is.
            Err(error) if error.kind() != io::ErrorKind::InvalidFilename => return Err(error),
            _ => break,
        }
    }
    Ok(found)
}

/// The position of the first directory for which `test` holds, or else of the last one.
fn first_or_last(stack: &[Directory], test: fn(&Directory) -> io::Result<bool>) -> io::Result<usize> {
    for (position, directory) in stack.iter().enumerate() {
        if test(directory)? {
            return Ok(position);
        }
    }
    Ok(stack.len() - 1)
}

/// Corrects what is below a directory, given in its layers from the top. Returns whether it has created anything.
fn correct_below(stack: &[Directory], target: &Path) -> io::Result<bool> {
    let lowest = first_or_last(stack, |directory| has_mark(&directory.path, OPAQUE))?;
    let mut names = BTreeSet::new();
    for directory in &stack[..lowest] {
        for entry in fs::read_dir(&directory.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.insert(entry.file_name());
            }
        }
    }
    let mut has_created = false;
    for name in names {
        let children = children(&stack[..=lowest], &name)?;
        has_created |= children.len() > 1 && correct(&children, &target.join(name))?;
    }
    Ok(has_created)
}

/// Children come first, so that they inherit no group or access control list, and change no time.
fn correct(stack: &[Directory], target: &Path) -> io::Result<bool> {
    let source = first_or_last(stack, |directory| Ok(!directory.is_implicit()?))?;
    let is_parent = correct_below(stack, target)?;
    if !is_parent && (source == 0 || stack[source].attributes()? == stack[0].attributes()?) {
        return Ok(false);
    }
    let Attributes { owner, mode, xattrs } = stack[source].attributes()?;
    fs::create_dir_all(target)?;
    chown(target, Some(owner.0), Some(owner.1))?;
    for (name, value) in xattrs {
        rustix::fs::setxattr(target, name, &value, XattrFlags::empty())?;
    }
    fs::set_permissions(target, fs::Permissions::from_mode(mode))?;
    File::open(target)?.set_modified(fs::metadata(&stack[0].path)?.modified()?)?;
    Ok(true)
}

/// Fills the empty directory `target` with the corrections for `layers`, which are topmost first and not empty.
pub(crate) fn write_corrections(layers: Vec<PathBuf>, target: &Path) -> io::Result<()> {
    let root = |path: PathBuf| Ok(Directory { layer_has_marks: has_mark(&path, MARKS_IMPLICIT)?, path });
    fs::set_permissions(target, fs::Permissions::from_mode(0o755))?;
    correct_below(&layers.into_iter().map(root).collect::<io::Result<Vec<_>>>()?, target)?;
    crate::unpack::flush(target)
}
