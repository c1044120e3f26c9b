//! Applies the files in a server's `manifests` directory at its start and when they change, with server-side apply.
//!
//! A file that does not parse is not applied in part, and an error in one does not stop the others. Nothing is ever deleted.
//! Of several definitions of an object, only the last in the order of the paths is applied.

mod apply;
mod parse;
mod repeats;
mod variables;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::rest::Client;
use fairlead_client::rest::discovery::Discovery;
use fairlead_pki::files;
use futures::StreamExt as _;
use tokio::time::Instant;

use crate::error::{During as _, Error, Result, repeat};
use apply::identity;
pub(crate) use parse::{documents, parse};

const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// After a failure the pause doubles up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
const FILE_BYTES_MAX: u64 = 16 << 20;
const DEPTH_MAX: usize = 8;
const FILES_AT_ONCE: usize = 4;

/// The text of a file that people write: UTF-8, or UTF-16 with a byte order mark, without that mark.
pub(crate) fn read_limited(path: &Path, bytes_max: u64) -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    if read.during(format_args!("read {}", path.display()))? as u64 > bytes_max {
        return Err(Error::permanent(format_args!("{} is larger than {bytes_max} bytes", path.display())));
    }
    let invalid =
        |_| Error::permanent(format_args!("{} is neither UTF-8 nor UTF-16 with a byte order mark", path.display()));
    Ok(fairlead_api::yaml::decode(&bytes).map_err(invalid)?.into_owned())
}

/// Changes with a file's content. `None` if the file cannot be read.
type Stamp = Option<(u64, u64, i64, i64)>;

fn scan(directory: &Path, depth: usize, found: &mut BTreeMap<PathBuf, Stamp>) -> std::io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        let (path, mut skip) = (entry.path(), entry.path());
        skip.as_mut_os_string().push(".skip");
        if entry.file_name().as_encoded_bytes().starts_with(b".") || skip.exists() {
            continue;
        }
        if path.is_dir() {
            if depth >= DEPTH_MAX || scan(&path, depth + 1, found).is_err() {
                found.insert(path, None);
            }
        } else if path
            .extension()
            .is_some_and(|it| ["yaml", "yml", "json"].iter().any(|each| it.eq_ignore_ascii_case(each)))
        {
            let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file);
            found.insert(path, metadata.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())));
        }
    }
    Ok(())
}

struct Manifest {
    stamp: Stamp,
    due: Instant,
    pause: Duration,
    /// The identities of its objects when it last parsed, so that a typo does not hand them to another file.
    defined: BTreeSet<String>,
    /// Those that a later file also defines.
    overridden: BTreeSet<String>,
    /// Those that a retry leaves out.
    applied: BTreeSet<String>,
    /// What was logged last.
    result: Option<std::result::Result<(), String>>,
}

impl Manifest {
    /// It is due at the next scan, if it has not changed by then. So a file that is being written is not applied.
    fn new(stamp: Stamp, defined: BTreeSet<String>) -> Manifest {
        Manifest {
            stamp,
            due: Instant::now() + SCAN_INTERVAL,
            pause: SCAN_INTERVAL / 2,
            defined,
            overridden: BTreeSet::new(),
            applied: BTreeSet::new(),
            result: None,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.result != Some(Ok(())) && self.due <= now
    }

    fn read(&self, path: &Path) -> std::result::Result<Vec<Object>, String> {
        self.stamp.ok_or_else(|| format!("it is not a readable file, or is more than {DEPTH_MAX} directories deep"))?;
        parse(&read_limited(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?)
    }

    /// Tries all objects, because a later one may be the namespace or the CRD that an earlier one lacks. Returns the first error.
    async fn apply(&mut self, client: &Client, discovery: &Discovery, path: &Path) -> std::result::Result<(), String> {
        let objects = self.read(path)?;
        let last: BTreeMap<_, usize> = objects.iter().map(|object| identity(discovery, object)).zip(0..).collect();
        if !last.keys().eq(&self.defined) {
            return Err("it changed while it was read".to_owned());
        }
        let mut result = Ok(());
        for (position, object) in objects.into_iter().enumerate() {
            let id = identity(discovery, &object);
            if position == last[&id] && !self.overridden.contains(&id) && !self.applied.contains(&id) {
                let applied = apply::apply(client, discovery, object).await;
                self.applied.extend(applied.is_ok().then_some(id));
                result = result.and(applied);
            }
        }
        result
    }

    fn record(&mut self, path: &Path, result: std::result::Result<(), String>) {
        match &result {
            _ if self.result.as_ref() == Some(&result) => {}
            Ok(()) => tracing::info!(file = %path.display(), "applied a manifest"),
            Err(error) => tracing::error!(file = %path.display(), error, "cannot apply a manifest; retrying"),
        }
        self.pause = (self.pause * 2).min(RETRY_PAUSE_MAX);
        (self.due, self.result) = (Instant::now() + self.pause, Some(result));
    }
}

type Known = BTreeMap<PathBuf, Manifest>;

fn note_changes(known: &mut Known, found: BTreeMap<PathBuf, Stamp>) {
    known.retain(|path, _| found.contains_key(path));
    for (path, stamp) in found {
        let manifest = known.entry(path).or_insert_with(|| Manifest::new(stamp, BTreeSet::new()));
        if manifest.stamp != stamp {
            *manifest = Manifest::new(stamp, std::mem::take(&mut manifest.defined));
        }
    }
}

/// Gives each object to the last file that defines it. A file that gets one back is due again.
fn choose_winners(known: &mut Known) {
    let mut winners = BTreeMap::new();
    for (path, manifest) in known.iter_mut().rev() {
        for object in &manifest.defined {
            let winner = *winners.entry(object).or_insert(path);
            if winner != path && manifest.overridden.insert(object.clone()) {
                manifest.applied.remove(object);
                tracing::warn!(object, file = %path.display(), by = %winner.display(), "a manifest's object is overridden");
            } else if winner == path && manifest.overridden.remove(object) {
                // An editor may have removed the other file only to write it again, which takes two scans to count.
                (manifest.due, manifest.result) = (Instant::now() + 2 * SCAN_INTERVAL, None);
            }
        }
    }
}

async fn apply_due(client: &Client, discovery: &Discovery, known: &mut Known, now: Instant) {
    for (path, manifest) in known.iter_mut().filter(|(_, manifest)| manifest.is_due(now)) {
        // Applying reads it again, so that only a few files are in memory, and reports the error.
        if let Ok(objects) = manifest.read(path) {
            manifest.defined = objects.iter().map(|object| identity(discovery, object)).collect();
        }
    }
    choose_winners(known);
    let due: Vec<_> = known.iter_mut().filter(|(_, manifest)| manifest.is_due(now)).collect();
    let all = futures::stream::iter(due).for_each_concurrent(FILES_AT_ONCE, |(path, manifest)| async move {
        let result = manifest.apply(client, discovery, path).await;
        manifest.record(path, result);
    });
    all.await;
}

pub(crate) async fn follow(client: &Client, directory: &Path) -> Infallible {
    let mut known = Known::new();
    repeat("apply the manifests", SCAN_INTERVAL, async || {
        files::create_directory(directory)?;
        let (now, mut found) = (Instant::now(), BTreeMap::new());
        scan(directory, 0, &mut found).during(format_args!("read {}", directory.display()))?;
        note_changes(&mut known, found);
        choose_winners(&mut known);
        if known.values().any(|manifest| manifest.is_due(now)) {
            let discovery = client.discover().await.during("discover the API")?;
            apply_due(client, &discovery, &mut known, now).await;
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use fairlead_typed::core_v1::ConfigMap;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_last_definition_of_an_object_is_ever_written() {
        let (directory, cluster) = (tempfile::TempDir::new().unwrap(), fairlead_harness::Cluster::new());
        let write = |name: &str, text: String| std::fs::write(directory.path().join(name), text).unwrap();
        let map = |namespace: &str, key: &str| {
            let metadata = format!("metadata: {{name: m, namespace: '{namespace}'}}");
            format!("--- {{apiVersion: v1, kind: ConfigMap, {metadata}, data: {{k: {key}}}}}\n")
        };
        let expect = async |expected: &[&str]| {
            tokio::time::sleep(5 * SCAN_INTERVAL).await;
            let history = cluster.history::<ConfigMap>();
            assert_eq!(Vec::from_iter(history[1..].iter().map(|(it, _)| it.data().get("k").unwrap())), expected);
        };
        // This server's apply creates nothing.
        cluster.create::<ConfigMap>(fairlead_harness::parse("metadata: {name: m, namespace: default}"));
        write("a.yaml", map("default", "a"));
        write("b.yaml", map("", "first") + &map("", "b"));
        let steps = async {
            expect(&["b"]).await;
            write("a.yaml", map("default", "edited"));
            write("b.yaml", "typo: [".into());
            expect(&["b"]).await;
            std::fs::remove_file(directory.path().join("b.yaml")).unwrap();
            expect(&["b", "edited"]).await;
            write("c.yaml", map("", "c"));
            expect(&["b", "edited", "c"]).await;
            write("c.yaml", String::new());
            expect(&["b", "edited", "c", "edited"]).await;
        };
        let client = cluster.client();
        tokio::select! {
            never = follow(&client, directory.path()) => match never {},
            () = steps => {}
        }
    }

    #[test]
    fn a_scan_leaves_out_hidden_and_skipped_files() {
        let (directory, mut found) = (tempfile::TempDir::new().unwrap(), BTreeMap::new());
        std::fs::create_dir(directory.path().join("d")).unwrap();
        for name in ["a.yaml", ".b.yaml", "c.yml", "c.yml.skip", "d/e.JSON", "f.txt"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        scan(directory.path(), 0, &mut found).unwrap();
        assert!(found.into_keys().eq(["a.yaml", "d/e.JSON"].map(|name| directory.path().join(name))));
    }
}
