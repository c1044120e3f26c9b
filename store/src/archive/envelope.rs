//! Compression and encryption of what leaves the machine: a zstd frame, inside an age file if there are recipients.
//!
//! `age -d -i KEY FILE | zstd -d` unpacks a backup without this program.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, x25519};
use fairlead_etcdfile::bolt;
use tempfile::{NamedTempFile, TempPath};

use super::segment::damaged;
use crate::state::snapshot_file::{self, ZSTD_MAGIC};
use crate::storage::disk;

pub(super) const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// The leader compresses every write, so speed counts more than size.
const LEVEL: i32 = 1;
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;
/// Of one file.
const KEYS_MAX: usize = 16;

/// The error of a file that no key opens.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Locked(String);

pub(super) fn is_locked(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<Locked>())
}

/// The contents of a key file in age's format. The default has no keys.
#[derive(Clone, Default)]
pub struct Keys {
    path: Option<PathBuf>,
    identities: Arc<[Box<dyn Identity + Send + Sync>]>,
    recipients: Vec<String>,
    have_opened: Arc<AtomicBool>,
}

impl Keys {
    /// Reads secret keys (`AGE-SECRET-KEY-1…`) and public keys (`age1…`), one in each line.
    ///
    /// # Errors
    /// If the file cannot be read, has no key, or has another line than a key or a comment. No error repeats a line.
    pub fn read(path: &Path) -> io::Result<Keys> {
        let mut text = Vec::new();
        let read = File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut text));
        let keys = read.map_err(|error| error.to_string()).and_then(|_| Keys::parse(&text));
        let failed = |reason| io::Error::new(ErrorKind::InvalidInput, format!("key file {}: {reason}", path.display()));
        Ok(Keys { path: Some(path.to_owned()), ..keys.map_err(failed)? })
    }

    pub(super) fn parse(text: &[u8]) -> Result<Keys, String> {
        let text = str::from_utf8(text).ok().filter(|it| it.len() as u64 <= KEY_FILE_BYTES_MAX);
        let text = text.ok_or("it is not text of at most 64 KiB; `age-keygen` makes such a file")?;
        let (mut identities, mut recipients) = (Vec::<Box<dyn Identity + Send + Sync>>::new(), Vec::new());
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
            if let Ok(identity) = line.parse::<x25519::Identity>() {
                recipients.push(identity.to_public().to_string());
                identities.push(Box::new(identity));
            } else if let Ok(identity) = line.parse::<pq::Identity>() {
                recipients.push(identity.to_public().to_string());
                identities.push(Box::new(identity));
            } else if recipient(line).is_some() {
                recipients.push(line.to_lowercase());
            } else if !line.is_empty() && !line.starts_with('#') {
                return Err(format!("line {number} is no key of age; `age-keygen` makes one"));
            }
        }
        if !(1..=KEYS_MAX).contains(&recipients.len()) {
            return Err(format!("it has {} keys, and needs 1 to {KEYS_MAX}", recipients.len()));
        }
        pack(&recipients, &mut io::empty(), &mut io::sink()).map_err(|error| error.to_string())?;
        Ok(Keys { path: None, identities: identities.into(), recipients, have_opened: Arc::default() })
    }

    /// The public keys, also those of the secret ones.
    #[must_use]
    pub fn recipients(&self) -> &[String] {
        &self.recipients
    }

    /// Whether an encrypted file has been read with them.
    pub(super) fn have_opened(&self) -> bool {
        self.have_opened.load(Ordering::Relaxed)
    }

    /// Whether it has a secret key, and that is one of `recipients`.
    pub(super) fn may_open(&self, recipients: &[String]) -> bool {
        !self.identities.is_empty() && self.recipients.iter().any(|it| recipients.contains(it))
    }

    /// Its kind is not one of damage.
    fn do_not_open(&self, name: &str) -> io::Error {
        let reason = match &self.path {
            None => "name the file with its secret key by --key-file".to_owned(),
            Some(path) if self.identities.is_empty() => {
                format!("{} has only public keys; a restore needs the secret key", path.display())
            }
            Some(path) => {
                format!("{} has another key; after a change of keys, give the old and the new one", path.display())
            }
        };
        io::Error::new(ErrorKind::PermissionDenied, Locked(format!("{name} is encrypted: {reason}")))
    }
}

#[expect(deprecated, reason = "X25519 is what `age-keygen` makes by default")]
fn recipient(text: &str) -> Option<Box<dyn Recipient>> {
    match text.parse::<x25519::Recipient>() {
        Ok(recipient) => Some(Box::new(recipient)),
        Err(_) => Some(Box::new(text.parse::<pq::Recipient>().ok()?)),
    }
}

pub(super) fn is_post_quantum(recipient: &str) -> bool {
    recipient.starts_with("age1pq1")
}

pub(super) fn pack(recipients: &[String], input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    let mut compress = |output: &mut dyn Write| {
        let mut encoder = zstd::Encoder::new(output, LEVEL)?;
        encoder.include_checksum(true)?;
        io::copy(input, &mut encoder)?;
        encoder.finish().map(drop)
    };
    if recipients.is_empty() {
        return compress(output);
    }
    let parsed: Option<Vec<_>> = recipients.iter().map(|it| recipient(it)).collect();
    let parsed = parsed.ok_or_else(|| io::Error::other("a public key is invalid"))?;
    let mixed = |_| io::Error::other("post-quantum keys cannot be used together with others");
    let encryptor = Encryptor::with_recipients(parsed.iter().map(|it| &**it)).map_err(mixed)?;
    let mut encrypted = encryptor.wrap_output(output)?;
    compress(&mut encrypted)?;
    encrypted.finish().map(drop)
}

/// Only what is wrong with the contents of `input` counts as damage.
pub(super) fn unpack(
    name: &str,
    keys: &Keys,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
    mut bytes_max: u64,
) -> io::Result<()> {
    let unreadable = |error: io::Error| match error.raw_os_error() {
        Some(_) => io::Error::other(format!("cannot read {name}: {error}")),
        None => damaged(name, &error.to_string()),
    };
    let compressed: Box<dyn Read> = if input.fill_buf().map_err(unreadable)?.starts_with(AGE_MAGIC) {
        let identities = keys.identities.iter().map(|it| &**it as _);
        match Decryptor::new_buffered(input).and_then(|it| it.decrypt(identities)) {
            Ok(decrypted) => {
                keys.have_opened.store(true, Ordering::Relaxed);
                Box::new(decrypted)
            }
            Err(DecryptError::NoMatchingKeys) => return Err(keys.do_not_open(name)),
            Err(DecryptError::Io(error)) => return Err(unreadable(error)),
            Err(_) => return Err(damaged(name, "its encryption header is invalid")),
        }
    } else {
        Box::new(input)
    };
    let (mut plain, mut buffer) = (zstd::Decoder::new(compressed)?, vec![0; 128 << 10]);
    loop {
        let count = plain.read(&mut buffer).map_err(unreadable)?;
        if count == 0 {
            return Ok(());
        }
        bytes_max = bytes_max.checked_sub(count as u64).ok_or_else(|| damaged(name, "it is too large"))?;
        output
            .write_all(&buffer[..count])
            .map_err(|error| io::Error::other(format!("cannot unpack {name}: {error}")))?;
    }
}

/// Unpacks a backup from an archive into a temporary file below what `scratch` returns. Returns `None` for any other file,
/// also for one that cannot be opened, and for a compressed snapshot file, which is read in place. Errors call the file `name`.
///
/// # Errors
/// If `keys` do not open it, it is damaged, or there is no room.
pub fn unpack_backup(
    path: &Path,
    name: &str,
    keys: &Keys,
    scratch: &mut dyn FnMut() -> io::Result<PathBuf>,
) -> io::Result<Option<TempPath>> {
    // A pipe could not be read again.
    let Some(file) = path.is_file().then(|| File::open(path).ok()).flatten() else { return Ok(None) };
    let mut input = BufReader::new(file);
    let start = input.fill_buf()?;
    if !start.starts_with(ZSTD_MAGIC) && !start.starts_with(AGE_MAGIC) {
        return Ok(None);
    }
    if snapshot_file::has_magic(&mut input) {
        return Ok(None);
    }
    input.rewind()?;
    let (file, path) = NamedTempFile::new_in(scratch()?).map_err(io::Error::other)?.into_parts();
    unpack(name, keys, &mut input, &mut Unpacked { file, is_checked: false }, u64::MAX).map(|()| Some(path))
}

/// Checks the free space at the first write, which has the database's size.
struct Unpacked {
    file: File,
    is_checked: bool,
}

impl Write for Unpacked {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !std::mem::replace(&mut self.is_checked, true)
            && let Some(size) = bolt::declared_size(bytes)
        {
            disk::require_space(&self.file, size, "an uncompressed copy of the database")?;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use age::secrecy::ExposeSecret as _;

    use super::*;
    use crate::archive::segment::is_damage;

    #[expect(deprecated, reason = "X25519 is what `age-keygen` makes by default")]
    pub(in crate::archive) fn new_keys() -> Keys {
        let text =
            format!("\u{feff}# created today\r\n\r\n{} \r\n", x25519::Identity::generate().to_string().expose_secret());
        Keys { path: Some("key.txt".into()), ..Keys::parse(text.as_bytes()).unwrap() }
    }

    fn unpacked(keys: &Keys, mut packed: &[u8], bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        unpack("f", keys, &mut packed, &mut plain, bytes_max).map(|()| plain)
    }

    #[test]
    fn a_wrong_key_is_not_damage_and_damage_is_found() {
        let (keys, plain) = (new_keys(), b"secret ".repeat(20_000));
        for recipients in [&[], keys.recipients()] {
            let mut packed = Vec::new();
            pack(recipients, &mut &plain[..], &mut packed).unwrap();
            assert!(packed.len() < 1000);
            assert_eq!(unpacked(&keys, &packed, u64::MAX).unwrap(), plain);
            assert!(is_damage(&unpacked(&keys, &packed, 1000).unwrap_err()));
            assert!(is_damage(&unpacked(&keys, &packed[..packed.len() - 1], u64::MAX).unwrap_err()));
            let public = Keys { identities: Arc::default(), ..keys.clone() };
            for (other, cause) in
                [(Keys::default(), "--key-file"), (new_keys(), "another key"), (public, "only public")]
            {
                let error = unpacked(&other, &packed, u64::MAX).err();
                assert_eq!(error.is_some(), !recipients.is_empty());
                assert!(error.is_none_or(|it| !is_damage(&it) && it.to_string().contains(cause)), "{cause}");
            }
        }
    }

    #[test]
    fn unpack_backup_checks_the_space_for_the_uncompressed_size() {
        let (keys, directory) = (new_keys(), tempfile::tempdir().unwrap());
        let (path, mut database) = (directory.path().join("backup"), tempfile::tempfile().unwrap());
        let mut writer = bolt::Writer::new(&mut database).unwrap();
        writer.bucket(b"key", |out| out.put(b"k", &vec![0; 3 << 20])).unwrap();
        writer.finish().unwrap();
        for recipients in [&[], keys.recipients()] {
            database.rewind().unwrap();
            pack(recipients, &mut database, &mut File::create(&path).unwrap()).unwrap();
            let unpack = || unpack_backup(&path, "f", &keys, &mut || Ok(directory.path().to_owned()));
            assert!(unpack().unwrap().is_some());
            let error = crate::base::simulated::with_full_disk(unpack).unwrap_err();
            assert!(!is_damage(&error) && error.to_string().contains("it needs 4 MiB"), "{error}");
        }
    }

    #[test]
    fn post_quantum_keys_work_but_not_beside_others() {
        let secret = pq::Identity::generate().to_string();
        let (keys, mut packed) = (Keys::parse(secret.expose_secret().as_bytes()).unwrap(), Vec::new());
        pack(keys.recipients(), &mut &b"plain"[..], &mut packed).unwrap();
        assert_eq!(unpacked(&keys, &packed, 5).unwrap(), b"plain");
        assert!(is_post_quantum(&keys.recipients[0]) && !is_post_quantum(&new_keys().recipients[0]));
        let both = [&keys.recipients[0][..], &new_keys().recipients[0]].join("\n");
        assert!(Keys::parse(both.as_bytes()).err().unwrap().contains("post-quantum"));
    }

    #[test]
    fn a_bad_key_file_is_rejected_without_its_contents() {
        for (text, reason) in [("", "0 keys"), ("# a\nAGE-SECRET-KEY-1HUNTER2", "line 2 is no")] {
            let error = Keys::parse(text.as_bytes()).err().unwrap();
            assert!(error.contains(reason) && !error.contains("HUNTER2"), "{error}");
        }
    }
}
