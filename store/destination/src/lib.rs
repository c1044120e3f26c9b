//! Where backups go: a directory or an S3 bucket.
//!
//! An object appears whole or not at all. Errors name the operation and the location, and never hold a credential.
//! Operations block, so async code must not call them; opening and dropping are safe anywhere.

mod access;
#[cfg(test)]
mod destination_test;
mod directory;
mod location;
#[cfg(test)]
mod mock_test;
#[cfg(test)]
mod outage_test;
mod s3;
#[cfg(test)]
mod setup_test;

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crc32c::Crc32cWriter;

use crate::directory::Directory;
pub use crate::location::is_url;
use crate::location::{Location, check_name};
#[doc(hidden)]
pub use crate::s3::parse_profile;

/// A directory, or a prefix in a bucket. Object names are relative to it, and may contain `/`.
#[derive(Clone)]
pub struct Destination {
    location: Location,
    backend: Arc<dyn Backend>,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Object {
    /// The name, without its directory.
    pub name: String,
    /// The size.
    pub bytes: u64,
}

/// What is directly in a directory, in any order.
#[derive(Default)]
struct Listing {
    directories: Vec<String>,
    objects: Vec<Object>,
}

/// What a write does with an existing object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Replace,
    Keep,
}

/// What a read fills.
trait Sink: Write {
    /// Takes back the last `bytes` that were written, so that a download can start again.
    fn discard(&mut self, bytes: u64) -> io::Result<()>;
}

impl Sink for Vec<u8> {
    fn discard(&mut self, bytes: u64) -> io::Result<()> {
        self.truncate(self.len() - bytes as usize);
        Ok(())
    }
}

impl Sink for File {
    fn discard(&mut self, bytes: u64) -> io::Result<()> {
        let end = self.stream_position()?;
        let start = self.seek(SeekFrom::Start(end.saturating_sub(bytes)))?;
        if self.metadata()?.len() == end { self.set_len(start) } else { Ok(()) }
    }
}

/// A download that starts again takes back all that it has written.
impl Sink for Crc32cWriter<io::Sink> {
    fn discard(&mut self, _: u64) -> io::Result<()> {
        *self = Crc32cWriter::new(io::sink());
        Ok(())
    }
}

/// Names are valid by the time they get here.
trait Backend: Send + Sync {
    /// May include names up to `after`.
    fn list(&self, directory: &str, after: &str) -> io::Result<Listing>;
    fn exists(&self, name: &str) -> io::Result<bool>;
    fn read(&self, name: &str, bytes_max: u64, into: &mut dyn Sink) -> io::Result<()>;
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()>;
    fn upload(&self, name: &str, file: &File, existing: Existing) -> io::Result<()>;
    fn delete(&self, names: &[String]) -> io::Result<()>;
    /// None if the backend makes no requests.
    fn patient(&self, _patience: Duration, _notify: Option<fn(&str)>) -> Option<Arc<dyn Backend>> {
        None
    }
    /// None if the backend makes no requests.
    fn with_stall_limit(&self, _limit: Duration) -> Option<Arc<dyn Backend>> {
        None
    }
}

impl Destination {
    /// Takes a path, `file:///path` or `s3://bucket[/prefix]`, with S3 settings from the environment. Without a key
    /// there, it reads the files in `~/.aws`. It contacts and creates nothing.
    ///
    /// # Errors
    /// `InvalidInput` for a bad location or setting.
    pub fn open(location: &str) -> io::Result<Destination> {
        Destination::open_with(location, &[])
    }

    /// As [`Destination::open`], with `variables` taking precedence over the environment: `AWS_*` and
    /// `FAIRLEAD_S3_SETTINGS`. An empty value unsets a variable. A given secret key also unsets an inherited session
    /// token, and a given endpoint the other variables for it.
    ///
    /// # Errors
    /// As [`Destination::open`].
    pub fn open_with(location: &str, variables: &[(String, String)]) -> io::Result<Destination> {
        Destination::new(Location::parse(location)?, &s3::Settings::from_env(variables))
    }

    /// Opens the parent of an object, and returns it with the object's name.
    ///
    /// # Errors
    /// As [`Destination::open`], and if `url` names no object.
    pub fn of_object(url: &str) -> io::Result<(Destination, String)> {
        Destination::of_object_with(url, &[])
    }

    /// As [`Destination::of_object`], with the `variables` of [`Destination::open_with`].
    ///
    /// # Errors
    /// As [`Destination::of_object`].
    pub fn of_object_with(url: &str, variables: &[(String, String)]) -> io::Result<(Destination, String)> {
        let (parent, name) = Location::parse_object(url)?;
        Ok((Destination::new(parent, &s3::Settings::from_env(variables))?, name))
    }

    /// A copy whose operations outlast an outage of `patience` since their last progress: throttling, server errors,
    /// and connections that break or hang. `notify` gets one sentence for each pause, with the cause and the time left.
    ///
    /// Errors that no wait repairs are returned as before, and so is an unknown host or a refused connection until the
    /// server has been reached once. A directory is not affected.
    #[must_use]
    pub fn patient(&self, patience: Duration, notify: Option<fn(&str)>) -> Destination {
        self.with_backend(self.backend.patient(patience, notify))
    }

    /// A copy whose requests fail with `TimedOut` after `limit` without progress, or after `AWS_TIMEOUT` if that is set
    /// and shorter. It shares the original's connections. A directory is not affected.
    ///
    /// A slow server may always need longer, so repeat a request that has timed out on the original.
    #[must_use]
    pub fn with_stall_limit(&self, limit: Duration) -> Destination {
        self.with_backend(self.backend.with_stall_limit(limit))
    }

    fn with_backend(&self, backend: Option<Arc<dyn Backend>>) -> Destination {
        Destination { location: self.location.clone(), backend: backend.unwrap_or_else(|| self.backend.clone()) }
    }

    fn new(location: Location, settings: &s3::Settings) -> io::Result<Destination> {
        let backend: Arc<dyn Backend> = match &location {
            Location::Directory(root) => Arc::new(Directory { root: root.clone() }),
            Location::Bucket { bucket, prefix } => Arc::new(
                s3::Bucket::new(bucket, prefix, settings)
                    .map_err(|reason| invalid(format!("cannot open {location}: {}", settings.reword(&reason))))?,
            ),
        };
        Ok(Destination { location, backend })
    }

    /// The directory, unless this is a bucket.
    pub fn local_path(&self) -> Option<&Path> {
        match &self.location {
            Location::Directory(root) => Some(root),
            Location::Bucket { .. } => None,
        }
    }

    /// The directories directly below the root, sorted. A missing directory has none; a missing bucket is an error.
    pub fn directories(&self) -> io::Result<Vec<String>> {
        let mut names = self.backend.list("", "").map_err(|error| self.failed("list", "", &error))?.directories;
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// The objects directly in `directory` (`""` is the root) whose names are greater than `after`, sorted.
    pub fn list(&self, directory: &str, after: &str) -> io::Result<Vec<Object>> {
        if !directory.is_empty() {
            self.check("list", directory)?;
        }
        let listing = self.backend.list(directory, after).map_err(|error| self.failed("list", directory, &error))?;
        let mut objects = listing.objects;
        objects.retain(|object| object.name.as_str() > after);
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }

    /// Whether there is such an object. A directory is not one, even if the credentials reach only what is in it.
    pub fn exists(&self, name: &str) -> io::Result<bool> {
        self.check("look up", name)?;
        self.backend.exists(name).map_err(|error| self.failed("look up", name, &error))
    }

    /// Reads an object into memory.
    ///
    /// # Errors
    /// `NotFound` only if the object is missing, and `InvalidData` only if it is larger than `bytes_max`.
    pub fn get(&self, name: &str, bytes_max: u64) -> io::Result<Bytes> {
        self.check("read", name)?;
        let mut bytes = Vec::new();
        self.backend.read(name, bytes_max, &mut bytes).map_err(|error| self.failed("read", name, &error))?;
        Ok(bytes.into())
    }

    /// Streams an object into a file, at the file's position. It does not sync the file.
    ///
    /// # Errors
    /// `NotFound` only if the object is missing.
    pub fn download(&self, name: &str, into: &mut File) -> io::Result<()> {
        self.check("download", name)?;
        self.backend.read(name, u64::MAX, into).map_err(|error| self.failed("download", name, &error))
    }

    /// Reads an object, and returns its CRC32C.
    ///
    /// # Errors
    /// `NotFound` only if the object is missing.
    pub fn checksum(&self, name: &str) -> io::Result<u32> {
        self.check("read", name)?;
        let mut writer = Crc32cWriter::new(io::sink());
        self.backend.read(name, u64::MAX, &mut writer).map_err(|error| self.failed("read", name, &error))?;
        Ok(writer.crc32c())
    }

    /// Creates or replaces an object, atomically and durably. New files and directories are for their owner alone,
    /// and also for the root's group if the root is group-writable or setgid.
    pub fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.check("write", name)?;
        self.backend.put(name, bytes).map_err(|error| self.failed("write", name, &error))
    }

    /// As [`Destination::put`], streaming the whole of a regular file from its start.
    pub fn upload(&self, name: &str, file: &File) -> io::Result<()> {
        self.check("write", name)?;
        self.backend.upload(name, file, Existing::Replace).map_err(|error| self.failed("write", name, &error))
    }

    /// As [`Destination::upload`], without replacing. Two uploads to a bucket that end at the same moment can both
    /// succeed if the server has no conditional writes.
    ///
    /// # Errors
    /// `AlreadyExists` if the object does, unless a response was lost and the object has the file's content.
    pub fn upload_new(&self, name: &str, file: &File) -> io::Result<()> {
        self.check("create", name)?;
        self.backend.upload(name, file, Existing::Keep).map_err(|error| self.failed("create", name, &error))
    }

    /// Deletes those of the objects that exist, in no particular order.
    pub fn delete(&self, names: &[String]) -> io::Result<()> {
        names.iter().try_for_each(|name| self.check("delete", name))?;
        self.backend.delete(names).map_err(|error| self.failed("delete from", "", &error))
    }

    fn check(&self, operation: &str, name: &str) -> io::Result<()> {
        check_name(name).map_err(|reason| invalid(format!("cannot {operation} {name:?} in {self}: {reason}")))
    }

    fn failed(&self, operation: &str, name: &str, error: &io::Error) -> io::Error {
        let root = self.to_string();
        let slash = if name.is_empty() || root.ends_with('/') { "" } else { "/" };
        io::Error::new(error.kind(), format!("cannot {operation} {root}{slash}{name}: {error}"))
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.location)
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Destination({self})")
    }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message.into())
}

fn already_exists() -> io::Error {
    io::Error::new(ErrorKind::AlreadyExists, "it already exists")
}

fn check_size(bytes: u64, bytes_max: u64) -> io::Result<()> {
    if bytes > bytes_max {
        return Err(io::Error::new(ErrorKind::InvalidData, format!("it is larger than {bytes_max} bytes")));
    }
    Ok(())
}
