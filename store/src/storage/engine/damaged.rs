//! Reads what is left of a RocksDB directory with damaged or missing files. The directory is never written.

use std::path::Path;
use std::{fs, io};

use rocksdb::{DB, DBRawIterator, Options};

use super::Family;

/// Keeps RocksDB from opening all table files at once.
const OPEN_FILES_MAX: i32 = 256;

/// How much of a key is used to search for the end of a damaged block.
const SEARCH_BYTES_MAX: usize = 256;

/// Rows that cannot be read, between two that can. `None` is the start or the end of the family.
#[derive(Debug)]
pub(crate) struct Gap {
    pub(crate) after: Option<Vec<u8>>,
    pub(crate) before: Option<Vec<u8>>,
}

pub(crate) type Row<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;

pub(crate) struct Damaged(DB);

fn options() -> Options {
    let mut options = Options::default();
    // A table file that is missing or cut short then fails the reads that need it, instead of the open.
    options.set_paranoid_checks(false);
    options.set_max_open_files(OPEN_FILES_MAX);
    options
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

impl Damaged {
    /// Needs CURRENT and the manifest.
    pub(crate) fn open(directory: &Path) -> io::Result<Damaged> {
        let families = DB::list_cf(&options(), directory).map_err(io::Error::other)?;
        DB::open_cf_for_read_only(&options(), directory, families, false).map(Damaged).map_err(io::Error::other)
    }

    /// Opens the newest manifest, whatever CURRENT says, through links in the empty `scratch`.
    pub(crate) fn open_newest_manifest(directory: &Path, scratch: &Path) -> io::Result<Damaged> {
        let names = names(directory)?;
        let manifest = names.iter().filter(|name| name.starts_with("MANIFEST-")).max_by_key(|name| (name.len(), *name));
        let manifest = manifest.ok_or_else(|| io::Error::other("it has no manifest"))?;
        for name in names.iter().filter(|name| name.ends_with(".sst")).chain([manifest]) {
            std::os::unix::fs::symlink(std::path::absolute(directory.join(name))?, scratch.join(name))?;
        }
        fs::write(scratch.join("CURRENT"), format!("{manifest}\n"))?;
        Damaged::open(scratch)
    }

    /// Builds a new manifest for copies of the table files in the empty `scratch`. Also returns the files that had to be left out,
    /// wholly or in part. Older rows show in place of theirs, and of those in a missing file.
    pub(crate) fn open_without_manifest(directory: &Path, scratch: &Path) -> io::Result<(Damaged, Vec<String>)> {
        let mut left_out = Vec::new();
        for name in names(directory)?.into_iter().filter(|name| name.ends_with(".sst")) {
            match fs::copy(directory.join(&name), scratch.join(&name)) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                Err(_) => left_out.push(name),
                Ok(_) => {}
            }
        }
        let lost = scratch.join("lost");
        fs::create_dir(&lost)?;
        DB::repair(&options(), scratch).map_err(io::Error::other)?;
        left_out.extend(names(&lost)?.into_iter().filter(|name| name.ends_with(".sst")));
        Ok((Damaged::open(scratch)?, left_out))
    }

    /// Whether `directory` has a table file that is newer than all in the manifest, as when that has lost its end.
    pub(crate) fn lacks_newest_table(&self, directory: &Path) -> io::Result<bool> {
        let number = |name: &str| name.trim_start_matches('/').strip_suffix(".sst")?.parse::<u64>().ok();
        let listed = self.0.live_files().map_err(io::Error::other)?.iter().filter_map(|file| number(&file.name)).max();
        Ok(names(directory)?.iter().any(|name| number(name) > listed))
    }

    /// Visits each readable row of `family` once, in no particular order. Fails only if `visit` does.
    pub(crate) fn scan(&self, family: Family, visit: &mut Row<'_>) -> io::Result<Vec<Gap>> {
        let Some(handle) = self.0.cf_handle(family.name()) else { return Ok(Vec::new()) };
        let seek = |key: &[u8]| {
            let mut rows = self.0.raw_iterator_cf(handle);
            rows.seek(key);
            rows
        };
        let (mut gaps, mut rows, mut after) = (Vec::new(), seek(b""), None);
        loop {
            while let Some((key, value)) = rows.item() {
                visit(key, value)?;
                after = Some(key.to_vec());
                rows.next();
            }
            if rows.status().is_ok() {
                return Ok(gaps);
            }
            // The search overshoots, so the rows up to the one that it finds are read backwards.
            let next = keys_above(after.as_deref().unwrap_or(&[0])).map(|key| seek(&key)).find(DBRawIterator::valid);
            let mut before = next.as_ref().and_then(|next| next.key()).map(<[u8]>::to_vec);
            let mut back = self.0.raw_iterator_cf(handle);
            match &before {
                Some(key) => {
                    back.seek(key);
                    back.prev();
                }
                None => back.seek_to_last(),
            }
            while let Some((key, value)) = back.item().filter(|(key, _)| Some(*key) > after.as_deref()) {
                visit(key, value)?;
                before = Some(key.to_vec());
                back.prev();
            }
            gaps.extend(narrow(&seek, Gap { after: after.clone(), before }, visit)?);
            let Some(next) = next else { return Ok(gaps) };
            rows = next;
        }
    }
}

/// Visits the rows that can be found within `gap`, which may span several damaged blocks. Returns the gaps that are left, in order.
fn narrow<'a>(seek: &dyn Fn(&[u8]) -> DBRawIterator<'a>, gap: Gap, visit: &mut Row<'_>) -> io::Result<Vec<Gap>> {
    let (mut left, mut pending) = (Vec::new(), vec![gap]);
    while let Some(Gap { after, before }) = pending.pop() {
        let found = bisect(seek, after.as_deref().unwrap_or_default(), before.as_deref().unwrap_or(&[0xff]));
        let Some(mut rows) = found else {
            left.push(Gap { after, before });
            continue;
        };
        let (first, mut last) = (rows.key().map(<[u8]>::to_vec), None);
        while let Some((key, value)) = rows.item().filter(|(key, _)| before.as_deref().is_none_or(|end| *key < end)) {
            visit(key, value)?;
            last = Some(key.to_vec());
            rows.next();
        }
        if rows.status().is_err() {
            pending.push(Gap { after: last, before });
        }
        pending.push(Gap { after, before: first });
    }
    Ok(left)
}

/// Finds a readable row between two keys. A step backwards looks beyond its row, so it fails at the first one after a damaged block.
fn bisect<'a>(seek: &dyn Fn(&[u8]) -> DBRawIterator<'a>, after: &[u8], before: &[u8]) -> Option<DBRawIterator<'a>> {
    // Bit by bit, the highest key from which a seek fails.
    let mut probe = vec![0; after.len().max(before.len()).min(SEARCH_BYTES_MAX) + 8];
    let mut lowest_beyond = Vec::new();
    for (at, bit) in (0..probe.len()).flat_map(|at| (0..8).rev().map(move |bit| (at, 1 << bit))) {
        probe[at] |= bit;
        if probe.as_slice() >= before {
            probe[at] ^= bit;
        } else if probe.as_slice() > after {
            let rows = seek(&probe);
            if rows.key().is_some_and(|key| key < before) {
                return Some(rows);
            }
            if rows.status().is_ok() {
                lowest_beyond.clone_from(&probe);
                probe[at] ^= bit;
            }
        }
    }
    // The index may separate the blocks by a prefix of the row, and then only probes without the padding lie between the two.
    let shorter = (1..lowest_beyond.len()).rev().map(|length| &lowest_beyond[..length]);
    shorter.take_while(|probe| *probe > after).map(seek).find(|rows| rows.key().is_some_and(|key| key < before))
}

/// Ascending keys above `key`, at growing distances.
fn keys_above(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..key.len().min(SEARCH_BYTES_MAX)).rev().flat_map(move |at| {
        (0..8).filter_map(move |bit| Some([&key[..at], &[key[at].checked_add(1 << bit)?]].concat()))
    })
}
