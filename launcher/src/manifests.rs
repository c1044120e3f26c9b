//! Keeps the files in a server's `manifests` directory applied, with server-side apply.
//!
//! A file that does not parse is not applied in part, and an error in one does not stop the others. Nothing is ever deleted.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::yaml;
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{Client, chain};
use fairlead_pki::files;
use futures::StreamExt as _;
use tokio::time::Instant;

use crate::error::{During as _, Error, Result, repeat};

const FIELD_MANAGER: &str = "fairlead-manifests";
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// An unchanged file is applied this often. After a failure the pause doubles up to this.
const APPLY_INTERVAL: Duration = Duration::from_secs(60);
const FILE_BYTES_MAX: u64 = 16 << 20;
const DEPTH_MAX: usize = 8;
const FILES_AT_ONCE: usize = 4;

pub(crate) fn read_limited(path: &Path, bytes_max: u64) -> Result<String> {
    let text = std::fs::File::open(path).and_then(|file| std::io::read_to_string(file.take(bytes_max + 1)));
    let text = text.during(format_args!("read {}", path.display()))?;
    if text.len() as u64 > bytes_max {
        return Err(Error::permanent(format_args!("{} is larger than {bytes_max} bytes", path.display())));
    }
    Ok(text)
}

/// The documents of a YAML stream, each with the number of its first line.
pub(crate) fn documents(text: &str) -> Vec<(usize, &str)> {
    let (mut found, mut first_line, mut start, mut end) = (Vec::new(), 1, 0, 0);
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        if line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace)) {
            found.push((first_line, &text[start..end]));
            (first_line, start) = (number, end);
        }
        end += line.len();
    }
    found.push((first_line, &text[start..]));
    found
}

/// The objects of a file, with just the fields that it has.
pub(crate) fn parse(text: &str) -> std::result::Result<Vec<Object>, String> {
    let mut objects = Vec::new();
    for (line, document) in documents(text) {
        let mut add = || {
            let converted = yaml::to_json(document.as_bytes()).map_err(|error| error.to_string())?;
            collect(json::decode_value(&converted.json).map_err(|error| error.to_string())?, &mut objects)
        };
        add().map_err(|error| format!("the document at line {line}: {error}"))?;
    }
    Ok(objects)
}

fn collect(value: Value, objects: &mut Vec<Object>) -> std::result::Result<(), String> {
    let mut bytes = Vec::new();
    json::encode_value(&mut bytes, &value);
    let mut fields = match value {
        Value::Null => return Ok(()),
        Value::Map(fields)
            if ["apiVersion", "kind"].iter().all(|it| fields.text(it).is_some_and(|it| !it.is_empty())) =>
        {
            fields
        }
        // The decoder's error would quote the document, which may be a Secret.
        _ => return Err("it needs an apiVersion and a kind".to_owned()),
    };
    if fields.text("kind").is_some_and(|kind| kind.ends_with("List"))
        && let Some(Value::List(items)) = fields.get("items")
    {
        return items.iter().try_for_each(|item| collect(item.clone(), objects));
    }
    let decoded = body::decode(&bytes, Form::Json, None, Unknown::Report).map_err(|error| chain(&error))?;
    if !decoded.problems.is_empty() {
        return Err(decoded.problems.join(", "));
    }
    if decoded.object.name().is_empty() {
        return Err("it needs a metadata.name".to_owned());
    }
    fields.retain(|name, _| name != "apiVersion" && name != "kind");
    objects.push(Object { kind: decoded.object.kind, fields });
    Ok(())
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
        } else if path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json") {
            let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file);
            found.insert(path, metadata.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())));
        }
    }
    Ok(())
}

async fn apply(client: &Client, discovery: &Discovery, mut object: Object) -> std::result::Result<(), String> {
    let offer =
        discovery.offers.iter().find(|offer| offer.resource.gvk() == object.kind && !offer.resource.name.contains('/'));
    let resource = &offer.ok_or_else(|| format!("the cluster does not serve {}", object.kind))?.resource;
    if !resource.namespaced {
        object.metadata_mut().remove("namespace");
    } else if object.namespace().is_empty() {
        object.metadata_mut().insert("namespace", "default");
    }
    let applied = client.api(resource).keeping_unknown().apply(&object, FIELD_MANAGER, true).await;
    applied.map(drop).map_err(|error| format!("{} {}: {}", resource.kind, object.name(), chain(&error)))
}

/// Tries all objects, because a later one may be the namespace or the CRD that an earlier one lacks. Returns the first error.
async fn apply_file(
    client: &Client,
    discovery: &Discovery,
    path: &Path,
    stamp: Stamp,
) -> std::result::Result<(), String> {
    stamp.ok_or_else(|| format!("it is not a readable file, or is more than {DEPTH_MAX} directories deep"))?;
    let objects = parse(&read_limited(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?)?;
    let mut result = Ok(());
    for object in objects {
        result = result.and(apply(client, discovery, object).await);
    }
    result
}

struct Manifest {
    stamp: Stamp,
    due: Instant,
    pause: Duration,
    /// What was logged last.
    result: Option<std::result::Result<(), String>>,
}

impl Manifest {
    /// It is due at the next scan, if it has not changed by then. So a file that is being written is not applied.
    fn new(stamp: Stamp) -> Manifest {
        Manifest { stamp, due: Instant::now() + SCAN_INTERVAL, pause: SCAN_INTERVAL / 2, result: None }
    }

    fn record(&mut self, path: &Path, result: std::result::Result<(), String>) {
        match &result {
            _ if self.result.as_ref() == Some(&result) => {}
            Ok(()) => tracing::info!(file = %path.display(), "applied a manifest"),
            Err(error) => tracing::error!(file = %path.display(), error, "cannot apply a manifest; retrying"),
        }
        self.pause = if result.is_ok() { APPLY_INTERVAL } else { (self.pause * 2).min(APPLY_INTERVAL) };
        (self.due, self.result) = (Instant::now() + self.pause, Some(result));
    }
}

pub(crate) async fn keep_applied(client: &Client, directory: &Path) -> Infallible {
    let mut known = BTreeMap::<PathBuf, Manifest>::new();
    repeat("apply the manifests", SCAN_INTERVAL, async || {
        files::create_directory(directory)?;
        let mut found = BTreeMap::new();
        scan(directory, 0, &mut found).during(format_args!("read {}", directory.display()))?;
        known.retain(|path, manifest| found.get(path) == Some(&manifest.stamp));
        for (path, stamp) in found {
            known.entry(path).or_insert_with(|| Manifest::new(stamp));
        }
        let due: Vec<_> = known.iter_mut().filter(|(_, manifest)| manifest.due <= Instant::now()).collect();
        if !due.is_empty() {
            let discovery = &client.discover().await.during("discover the API")?;
            let all = futures::stream::iter(due).for_each_concurrent(FILES_AT_ONCE, |(path, manifest)| async move {
                let result = apply_file(client, discovery, path, manifest.stamp).await;
                manifest.record(path, result);
            });
            all.await;
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: |\n    ---\n";

    #[test]
    fn a_file_has_documents_and_lists() {
        let list = "{apiVersion: v1, kind: List, items: [{apiVersion: a.b/v1, kind: AllowList, metadata: {name: b}}]}";
        let objects = parse(&format!("# comment\n---\r\n{GOOD}--- # empty\n--- {list}\n---")).unwrap();
        assert_eq!(objects.iter().map(Object::name).collect::<Vec<_>>(), ["a", "b"]);
    }

    #[test]
    fn one_broken_document_rejects_its_file_without_quoting_it() {
        for (document, expected) in [
            ("a: [", "yaml"),
            ("apiVersion: v1\nstringData: {a: hidden}", "needs an apiVersion and a kind"),
            ("apiVersion: v1\nkind: Secret", "needs a metadata.name"),
            (
                "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringdata: {a: hidden}",
                "unknown field \"stringdata\"",
            ),
        ] {
            let error = parse(&format!("{GOOD}---\n{document}")).unwrap_err();
            assert!(error.contains("at line 7") && error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_scan_leaves_out_hidden_and_skipped_files() {
        let (directory, mut found) = (tempfile::TempDir::new().unwrap(), BTreeMap::new());
        std::fs::create_dir(directory.path().join("d")).unwrap();
        for name in ["a.yaml", ".b.yaml", "c.yml", "c.yml.skip", "d/e.json", "f.txt"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        scan(directory.path(), 0, &mut found).unwrap();
        assert!(found.into_keys().eq(["a.yaml", "d/e.json"].map(|name| directory.path().join(name))));
    }
}
