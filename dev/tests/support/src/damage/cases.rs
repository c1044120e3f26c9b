//! A directory in memory, and the ways to damage it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The content of each file below a directory, and `None` for each subdirectory.
#[derive(PartialEq)]
pub struct Tree(pub BTreeMap<PathBuf, Option<Vec<u8>>>);

#[derive(Clone, Copy, Debug)]
pub enum Damage {
    Missing,
    /// To this length.
    Cut(usize),
    /// The offset of a byte, and the bits that flip.
    Changed(usize, u8),
}

pub fn is_exhaustive() -> bool {
    std::env::var_os("FAIRLEAD_PROOF").is_some()
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().expect(name))
}

impl Damage {
    pub fn apply(self, path: &Path) {
        match self {
            Damage::Missing if path.is_dir() => fs::remove_dir_all(path),
            Damage::Missing => fs::remove_file(path),
            Damage::Cut(length) => fs::write(path, &fs::read(path).unwrap()[..length]),
            Damage::Changed(offset, bits) => {
                let mut content = fs::read(path).unwrap();
                content[offset] ^= bits;
                fs::write(path, content)
            }
        }
        .unwrap();
    }
}

impl Tree {
    pub fn read(root: &Path) -> Tree {
        let (mut found, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
        while let Some(directory) = pending.pop() {
            for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
                pending.extend(path.is_dir().then(|| path.clone()));
                // Files that are put back stand for those that were damaged in place, and not for a copy.
                if path.ends_with("BIRTH") {
                    continue;
                }
                found.insert(path.clone(), path.is_file().then(|| fs::read(path).unwrap()));
            }
        }
        Tree(found)
    }

    /// Writes the file `top`, or everything below the directory `top`.
    pub fn put_back(&self, top: &Path) {
        for (path, content) in self.0.iter().filter(|(path, _)| path.starts_with(top)) {
            content.as_ref().map_or_else(|| fs::create_dir_all(path), |content| fs::write(path, content)).unwrap();
        }
    }

    /// The first file whose path contains `part` and whose content contains `text`, and the offset of the text.
    pub fn find(&self, part: &str, text: &str) -> (PathBuf, usize) {
        let mut files = self.0.iter().filter(|(path, _)| path.to_str().unwrap().contains(part));
        let offset = |content: &[u8]| content.windows(text.len()).position(|bytes| bytes == text.as_bytes());
        files.find_map(|(path, content)| Some((path.clone(), offset(content.as_ref()?)?))).expect(text)
    }

    /// `turn` shifts which kind of damage each file gets in the sample.
    pub fn cases(&self, turn: usize) -> Vec<(PathBuf, Damage)> {
        let seed = setting("DAMAGE_SEED", 1) + turn;
        let (mut rng, mut cases) = (StdRng::seed_from_u64(seed as u64), Vec::new());
        for (turn, (path, content)) in (seed..).zip(&self.0) {
            let mut kinds = vec![Damage::Missing];
            let content = content.as_deref().unwrap_or_default();
            // Segments are allocated ahead, and mostly zeros.
            if let Some(last) = content.iter().rposition(|byte| *byte != 0) {
                kinds.extend([Damage::Cut(0), Damage::Cut(rng.random_range(0..=last))]);
                let changes = if is_exhaustive() { setting("DAMAGE_OFFSETS", 32).min(last + 1) } else { 1 };
                kinds.extend(
                    (0..changes).map(|_| Damage::Changed(rng.random_range(0..=last), 1 << rng.random_range(0..8))),
                );
                if is_exhaustive() {
                    kinds.extend([Damage::Cut(content.len() - 1), Damage::Changed(0, 1), Damage::Changed(last, 1)]);
                }
            }
            if !is_exhaustive() {
                kinds = vec![kinds[turn % kinds.len()]];
            } else if path.to_str().unwrap().contains("MANIFEST") {
                kinds.extend(record_starts(content).map(Damage::Cut));
            }
            cases.extend(kinds.into_iter().map(|damage| (path.clone(), damage)));
        }
        let part = std::env::var("DAMAGE_PATH").unwrap_or_default();
        cases.retain(|(path, _)| path.to_str().unwrap().contains(&part));
        cases
    }
}

/// In the first block of a RocksDB manifest. A record has a checksum u32, a length u16, a type u8 and its payload.
pub fn record_starts(manifest: &[u8]) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(0), |at| {
        let next = at + 7 + usize::from(u16::from_le_bytes([manifest[at + 4], manifest[at + 5]]));
        (next + 7 <= manifest.len().min(32 << 10)).then_some(next)
    })
}
