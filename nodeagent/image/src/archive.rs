//! Writes a one-layer OCI archive from a list of files. The same input gives the same bytes.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::Command;

use fairlead_api::version::architecture;
use serde_json::{Value, json};
use tar::{EntryType, Header};

use crate::digest::Digest;
use crate::import::{FULL_NAME, blob_name};
use crate::manifest::{self, Config};
use crate::reference::Reference;

/// A file, directory or symbolic link in an image. It belongs to root.
#[derive(Clone, Debug)]
pub struct ArchiveFile {
    path: String,
    mode: u32,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    File(Vec<u8>),
    Directory,
    Symlink(String),
}

impl ArchiveFile {
    /// A regular file.
    pub fn file(path: impl Into<String>, mode: u32, bytes: impl Into<Vec<u8>>) -> Self {
        Self { path: path.into(), mode, content: Content::File(bytes.into()) }
    }

    /// A directory.
    pub fn directory(path: impl Into<String>, mode: u32) -> Self {
        Self { path: path.into(), mode, content: Content::Directory }
    }

    /// A symbolic link.
    pub fn symlink(path: impl Into<String>, target: impl Into<String>) -> Self {
        Self { path: path.into(), mode: 0o777, content: Content::Symlink(target.into()) }
    }
}

/// An image to write.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ArchiveImage {
    /// Its name, such as `busybox:1`.
    pub name: String,
    /// Its content. A later file replaces an earlier one with the same path.
    pub files: Vec<ArchiveFile>,
    /// The program and its leading arguments.
    pub entrypoint: Vec<String>,
    /// The default arguments.
    pub command: Vec<String>,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// A user and optionally a group.
    pub user: String,
    /// The working directory.
    pub working_dir: String,
    /// The signal that stops a container.
    pub stop_signal: String,
}

impl ArchiveImage {
    /// An image with no command.
    pub fn new(name: &str, files: Vec<ArchiveFile>) -> Self {
        Self { name: name.to_owned(), files, ..Self::default() }
    }
}

pub(crate) fn write_tar<W: Write>(output: W, files: &[ArchiveFile]) -> io::Result<W> {
    let mut builder = tar::Builder::new(output);
    for file in files {
        let path = file.path.trim_start_matches('/');
        let (kind, bytes) = match &file.content {
            Content::File(bytes) => (EntryType::Regular, bytes.as_slice()),
            Content::Directory => (EntryType::Directory, &[][..]),
            Content::Symlink(_) => (EntryType::Symlink, &[][..]),
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(file.mode);
        header.set_size(bytes.len() as u64);
        header.set_uid(0);
        header.set_gid(0);
        match &file.content {
            Content::Symlink(target) => builder.append_link(&mut header, path, target)?,
            _ => builder.append_data(&mut header, path, bytes)?,
        }
    }
    builder.into_inner()
}

/// Writes `image` to `path` as an OCI layout archive for this machine's architecture.
pub fn write_archive(path: &Path, image: &ArchiveImage) -> io::Result<()> {
    let name = image.name.parse::<Reference>().map_err(io::Error::other)?.to_string();
    let mut members = vec![ArchiveFile::file("oci-layout", 0o644, r#"{"imageLayoutVersion":"1.0.0"}"#)];
    let mut add_blob = |media_type: &str, bytes: Vec<u8>| -> Value {
        let digest = Digest::of(&bytes);
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": bytes.len()});
        members.push(ArchiveFile::file(blob_name(&digest), 0o644, bytes));
        descriptor
    };
    let layer = add_blob("application/vnd.oci.image.layer.v1.tar", write_tar(Vec::new(), &image.files)?);
    let config = Config {
        user: image.user.clone(),
        env: image.env.clone(),
        entrypoint: image.entrypoint.clone(),
        cmd: image.command.clone(),
        working_dir: image.working_dir.clone(),
        stop_signal: image.stop_signal.clone(),
    };
    let rootfs = json!({"type": "layers", "diff_ids": [layer["digest"]]});
    let config = json!({"architecture": architecture(), "os": "linux", "config": config, "rootfs": rootfs});
    let config = add_blob("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes());
    let document =
        json!({"schemaVersion": 2, "mediaType": manifest::OCI_MANIFEST, "config": config, "layers": [layer]});
    let mut entry = add_blob(manifest::OCI_MANIFEST, document.to_string().into_bytes());
    entry["annotations"] = json!({FULL_NAME: name});
    members.push(ArchiveFile::file("index.json", 0o644, json!({"schemaVersion": 2, "manifests": [entry]}).to_string()));
    write_tar(BufWriter::new(File::create(path)?), &members)?.flush()
}

/// The files of a small system around a statically linked `busybox`, which is run to list its applets.
pub fn busybox_files(busybox: &Path) -> io::Result<Vec<ArchiveFile>> {
    let listing = Command::new(busybox).arg("--list").output()?;
    if !listing.status.success() {
        return Err(io::Error::other(format!("{} --list: {}", busybox.display(), listing.status)));
    }
    let mut files = Vec::from(
        ["bin", "dev", "etc", "home", "proc", "sys", "usr", "var"].map(|path| ArchiveFile::directory(path, 0o755)),
    );
    files.extend([
        ArchiveFile::directory("root", 0o700),
        ArchiveFile::directory("tmp", 0o1777),
        ArchiveFile::symlink("usr/bin", "../bin"),
        ArchiveFile::file(
            "etc/passwd",
            0o644,
            "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/home:/bin/false\n",
        ),
        ArchiveFile::file("etc/group", 0o644, "root:x:0:\nnogroup:x:65534:\n"),
        ArchiveFile::file("bin/busybox", 0o755, std::fs::read(busybox)?),
    ]);
    let applets = String::from_utf8_lossy(&listing.stdout);
    files.extend(
        applets
            .lines()
            .filter(|name| *name != "busybox")
            .map(|name| ArchiveFile::symlink(format!("bin/{name}"), "busybox")),
    );
    Ok(files)
}
