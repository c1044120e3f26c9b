//! Tests of names, unpacking, import, removal and pulls from a mock registry.

use std::collections::HashMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use fairlead_api::version::architecture;
use serde_json::{Value, json};
use tar::EntryType::{self, Directory, Link, Regular, Symlink};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::archive::write_tar;
use crate::*;

/// A tar stream with names that the tar crate's builder would reject. The text is the content or the link's target.
pub(crate) fn layer(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        let content = if matches!(kind, Link | Symlink) { "" } else { text };
        if content != *text {
            header.set_link_name_literal(text).unwrap();
        }
        header.set_size(content.len() as u64);
        header.set_mode(0o4755);
        header.set_uid(12);
        header.set_gid(34);
        header.set_mtime(1000);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn store() -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&directory.path().join("store"), &[]).unwrap();
    (directory, store)
}

pub(crate) fn add(store: &Store, tar: &[u8]) -> Result<PathBuf, Error> {
    store.add_layer(tar, None, &Digest::of(tar)).map(|()| store.layer_path(&Digest::of(tar)))
}

pub(crate) fn stored(store: &Store) -> usize {
    ["layers", "tmp"].iter().map(|name| fs::read_dir(store.root().join(name)).unwrap().count()).sum()
}

fn archive(directory: &Path, name: &str, content: &str) -> PathBuf {
    let path = directory.join("image.tar");
    write_archive(&path, &ArchiveImage::new(name, vec![ArchiveFile::file("a/b", 0o644, content)])).unwrap();
    path
}

#[test]
fn names_are_normalised() {
    let digest = Digest::of(b"");
    for (name, expected) in [
        ("nginx", "docker.io/library/nginx:latest".to_owned()),
        ("index.docker.io/a/b__c:1.2", "docker.io/a/b__c:1.2".to_owned()),
        ("localhost:5000/a", "localhost:5000/a:latest".to_owned()),
        ("[::1]:5000/a:V_1", "[::1]:5000/a:V_1".to_owned()),
        (&format!("r.example/a:1@{digest}"), format!("r.example/a@{digest}")),
    ] {
        assert_eq!(name.parse::<Reference>().unwrap().to_string(), expected);
    }
    for name in
        ["", "Nginx", "a:", "a//b", "r.example/../b", "a@sha256:12", "a:b?c", "r.example#/a", "a..b", "u:p@r.example/a"]
    {
        assert!(name.parse::<Reference>().is_err(), "{name}");
    }
}

#[test]
fn plain_http_is_for_loopback_and_configured_registries() {
    let allowed = |registry| crate::pull::allows_http(registry, &["lab.example:5000".to_owned()]);
    assert!(["localhost", "127.0.0.1:5000", "[::1]:1", "[::1]", "lab.example:5000"].into_iter().all(allowed));
    assert!(!["docker.io", "localhost.example", "127.0.0.1.example", "lab.example"].into_iter().any(allowed));
}

#[test]
fn a_layer_keeps_owners_links_attributes_and_whiteouts() {
    if !rustix::process::geteuid().is_root() {
        return fairlead_dev::skip!("whiteouts and owners need root");
    }
    let (_directory, store) = store();
    let records = "25 SCHILY.xattr.user.a=b\n43 SCHILY.xattr.trusted.overlay.redirect=x\n";
    let tar = layer(&[
        (Directory, "usr/", ""),
        (Symlink, "lib", "/usr"),
        (EntryType::XHeader, "pax", records),
        (Regular, "lib/file", "text"),
        (Link, "hard", "usr/file"),
        (Regular, "usr/.wh.gone", ""),
        (Regular, "usr/.wh.file", ""),
        (Regular, "fresh/.wh..wh..opq", ""),
        (Regular, ".wh.replaced", ""),
        (Directory, "replaced", ""),
    ]);
    let root = add(&store, &tar).unwrap();
    let file = fs::metadata(root.join("usr/file")).unwrap();
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777, file.nlink(), file.len()), (12, 34, 0o4755, 2, 4));
    assert_eq!(fs::metadata(root.join("usr")).unwrap().mtime(), 1000);
    let gone = fs::metadata(root.join("usr/gone")).unwrap();
    assert!(gone.file_type().is_char_device() && gone.rdev() == 0);
    let has = |path: &str, name: &str| rustix::fs::getxattr(root.join(path), name, &mut [0u8; 8]).is_ok();
    assert!(has("hard", "user.a") && !has("hard", "trusted.overlay.redirect"));
    assert!(has("fresh", unpack::OPAQUE) && has("replaced", unpack::OPAQUE) && !has("usr", unpack::OPAQUE));
}

#[test]
fn nothing_in_a_layer_leaves_its_root() {
    let (directory, store) = store();
    let victim = directory.path().join("victim");
    fs::write(&victim, "intact").unwrap();
    let before = fs::metadata(&victim).unwrap();
    let (outside, victim_name) = (directory.path().to_str().unwrap(), victim.to_str().unwrap());
    for entries in [
        &[(Regular, "../../../victim", "x")][..],
        &[(Symlink, "loop", "missing/../loop"), (Regular, "loop/victim", "x")],
        &[(Symlink, "out", outside), (Link, "hard", "out/victim")],
        &[(Link, "hard", "../../../victim")],
        &[(Link, "hard", victim_name)],
        &[(Regular, ".wh...", "")],
    ] {
        assert!(add(&store, &layer(entries)).is_err(), "{entries:?}");
        assert_eq!(stored(&store), 0);
    }
    for name in ["out/victim", "out/.wh.victim"] {
        let root = add(&store, &layer(&[(Symlink, "out", outside), (Regular, name, "")])).unwrap();
        assert!(root.join(victim.strip_prefix("/").unwrap()).exists(), "the link's target is created in the layer");
    }
    let root = add(&store, &layer(&[(Symlink, "up", "../../.."), (Regular, "up/victim", "x")])).unwrap();
    assert_eq!(fs::read(root.join("victim")).unwrap(), b"x");
    add(&store, &layer(&[(Symlink, "a", victim_name), (Link, "b", "a"), (Regular, "a", "x"), (Directory, "b", "")]))
        .unwrap();
    let after = fs::metadata(&victim).unwrap();
    assert_eq!(
        (after.mode(), after.uid(), after.nlink(), after.mtime()),
        (before.mode(), before.uid(), 1, before.mtime())
    );
    assert_eq!(fs::read(&victim).unwrap(), b"intact");
}

#[test]
fn a_damaged_layer_is_rejected_and_leaves_nothing() {
    let (_directory, store) = store();
    let tar = layer(&[(Directory, "d", ""), (Regular, "d/f", "text"), (Symlink, "l", "d")]);
    let diff_id = Digest::of(&tar);
    for blob in [tar.clone(), gzip(&tar), zstd::encode_all(&tar[..], 1).unwrap()] {
        let digest = Digest::of(&blob);
        for position in (0..blob.len()).step_by(blob.len() / 12) {
            let mut damaged = blob.clone();
            damaged[position] ^= 0x55;
            assert!(store.add_layer(&damaged[..], Some(&digest), &diff_id).is_err());
            assert!(store.add_layer(&blob[..position], Some(&digest), &diff_id).is_err());
        }
        assert!(
            store
                .add_layer(&blob[..], Some(&digest), &Digest::of(b""))
                .unwrap_err()
                .to_string()
                .contains("unexpected diff ID")
        );
        assert_eq!(stored(&store), 0);
        store.add_layer(&blob[..], Some(&digest), &diff_id).unwrap();
        assert_eq!(fs::read(store.layer_path(&diff_id).join("l/f")).unwrap(), b"text");
        store.collect_garbage().unwrap();
    }
    let huge_name = layer(&[(EntryType::GNULongName, "name", &"a".repeat(2 << 20)), (Regular, "f", "")]);
    assert!(add(&store, &huge_name).unwrap_err().to_string().contains("a tar header is larger"));
}

#[test]
fn tags_move_and_removal_spares_layers_in_use() {
    let (directory, store) = store();
    let old = store.import(&archive(directory.path(), "app", "old")).unwrap().remove(0);
    let (image, lease) = store.acquire("docker.io/library/app:latest").unwrap();
    let new = store.import(&archive(directory.path(), "app", "new")).unwrap().remove(0);
    assert_eq!(store.find("app").unwrap().id, new);
    assert_eq!([&old, &new].map(|id| store.find(id.as_str()).unwrap().imported), [false, true]);
    store.remove(old.as_str()).unwrap();
    assert!(store.find(old.as_str()).is_none());
    assert_eq!(fs::read(store.lower_directories(&image)[0].join("a/b")).unwrap(), b"old");
    drop(lease);

    // What a crash leaves: a half-unpacked layer, and a whole one that no image refers to.
    fs::create_dir_all(store.temporary().join("partial/a")).unwrap();
    let store = Store::open(store.root(), &[]).unwrap();
    store.collect_garbage().unwrap();
    assert_eq!((stored(&store), store.list().len()), (1, 1));
    assert_eq!(store.find(&store.find("app").unwrap().digests[0]).unwrap().id, new);
}

#[test]
fn a_gzipped_docker_archive_with_a_repeated_layer_is_imported() {
    let (directory, store) = store();
    let tar = layer(&[(Regular, "f", "text")]);
    let config =
        json!({"config": {"Cmd": null, "User": "1"}, "rootfs": {"diff_ids": [Digest::of(&tar), Digest::of(&tar)]}});
    let manifest = json!([{"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["a/layer.tar", "b/layer.tar"]}]);
    let members = [
        ArchiveFile::file("a/layer.tar", 0o644, tar),
        ArchiveFile::symlink("b/layer.tar", "../a/layer.tar"),
        ArchiveFile::file("c.json", 0o644, config.to_string()),
        ArchiveFile::file("./manifest.json", 0o644, manifest.to_string()),
    ];
    let path = directory.path().join("saved.tgz");
    fs::write(&path, gzip(&write_tar(Vec::new(), &members).unwrap())).unwrap();
    store.import(&path).unwrap();
    let image = store.find("app:1").unwrap();
    assert_eq!((image.config.user.as_str(), store.lower_directories(&image).len()), ("1", 1));
    fs::write(&path, layer(&[(Regular, "f", "")])).unwrap();
    assert!(store.import(&path).unwrap_err().to_string().contains("not an image archive"));
}

#[test]
fn archives_written_by_skopeo_are_imported() {
    let (directory, store) = store();
    let source = format!("oci-archive:{}", archive(directory.path(), "app", "text").display());
    for (format, suffix, name) in [
        ("docker-archive", "a:1", "a:1"),
        ("oci-archive", "r.example/b:2", "r.example/b:2"),
        ("oci-archive", "3", "copy:3"),
    ] {
        let path = directory.path().join("copy.tar");
        let target = format!("{format}:{}:{suffix}", path.display());
        let Ok(output) =
            std::process::Command::new("skopeo").args(["copy", "--insecure-policy", &source, &target]).output()
        else {
            return fairlead_dev::skip!("skopeo is not installed");
        };
        assert!(output.status.success(), "{output:?}");
        store.import(&path).unwrap();
        assert_eq!(fs::read(store.lower_directories(&store.find(name).unwrap())[0].join("a/b")).unwrap(), b"text");
        store.remove(name).unwrap();
        fs::remove_file(path).unwrap();
    }
}

/// Serves `app:1` as a multi-platform index to the user `u` with the password `p`. Returns its address and the paths served.
async fn registry(tar: &[u8], served_layer: Vec<u8>) -> (String, Arc<Mutex<Vec<String>>>) {
    let mut paths = HashMap::new();
    let mut publish = |kind: &str, declared: &[u8], served: &[u8]| -> Value {
        paths.insert(format!("/v2/app/{kind}/{}", Digest::of(declared)), served.to_vec());
        json!({"digest": Digest::of(declared), "size": declared.len()})
    };
    let blob = publish("blobs", &gzip(tar), &served_layer);
    let config = json!({"rootfs": {"diff_ids": [Digest::of(tar)]}}).to_string();
    let manifest =
        json!({"config": publish("blobs", config.as_bytes(), config.as_bytes()), "layers": [blob]}).to_string();
    let mut ours = publish("manifests", manifest.as_bytes(), manifest.as_bytes());
    ours["platform"] = json!({"os": "linux", "architecture": architecture()});
    let other =
        json!({"digest": Digest::of(b""), "size": 0, "platform": {"os": "windows", "architecture": architecture()}});
    paths.insert("/v2/app/manifests/1".into(), json!({"manifests": [other, ours]}).to_string().into_bytes());

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, log) = (listener.local_addr().unwrap().to_string(), Arc::new(Mutex::new(Vec::new())));
    let served = log.clone();
    fairlead_task::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut buffer = [0; 8192];
            let count = socket.read(&mut buffer).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..count]);
            let path = request.split(' ').nth(1).unwrap_or_default();
            let (status, body) = match paths.get(path) {
                _ if !request.contains("Basic dTpw") => ("401 No\r\nWWW-Authenticate: Basic realm=\"r\"", &b""[..]),
                Some(body) => ("200 OK", &body[..]),
                None => ("404 No", &br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"unknown"}]}"#[..]),
            };
            log.lock().unwrap().push(path.to_owned());
            let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
            drop(socket.write_all(&[head.as_bytes(), body].concat()).await);
        }
    });
    (address, served)
}

#[tokio::test]
async fn concurrent_pulls_share_a_download_but_not_credentials() {
    let (_directory, store) = store();
    let tar = layer(&[(Regular, "f", "text")]);
    let (address, served) = registry(&tar, gzip(&tar)).await;
    let (name, user) = (format!("{address}/app:1"), Credentials::Basic("u".into(), "p".into()));
    let (first, second, anonymous) =
        tokio::join!(store.pull(&name, &user), store.pull(&name, &user), store.pull(&name, &Credentials::Anonymous));
    assert_eq!(first.unwrap(), second.unwrap());
    assert!(anonymous.is_err());
    assert_eq!(
        served.lock().unwrap().iter().filter(|path| path.ends_with(Digest::of(&gzip(&tar)).as_str())).count(),
        1
    );
    assert_eq!(fs::read(store.lower_directories(&store.find(&name).unwrap())[0].join("f")).unwrap(), b"text");
    assert!(matches!(store.pull(&format!("{address}/app:2"), &user).await, Err(Error::NotFound(_))));
}

#[tokio::test]
async fn a_registry_that_sends_another_layer_is_rejected() {
    let (_directory, store) = store();
    let (address, _) = registry(&layer(&[(Regular, "f", "text")]), gzip(&layer(&[(Regular, "f", "evil")]))).await;
    let error = store.pull(&format!("{address}/app:1"), &Credentials::Basic("u".into(), "p".into())).await.unwrap_err();
    assert!(error.to_string().contains("failed to extract layer"), "{error}");
    assert_eq!((stored(&store), store.list().len()), (0, 0));
}

#[test]
fn links_cannot_nest_directories_without_end() {
    let (_directory, store) = store();
    let steps = ["d"; 40].join("/");
    let (mut rows, mut base) = (Vec::new(), ".".to_owned());
    for link in 0..16 {
        let deeper = format!("{base}/{steps}");
        base = format!("l{link}");
        rows.extend([(Directory, deeper.clone(), String::new()), (Symlink, base.clone(), deeper)]);
    }
    let entries: Vec<_> = rows.iter().map(|(kind, path, text)| (*kind, path.as_str(), text.as_str())).collect();
    assert!(add(&store, &layer(&entries)).unwrap_err().to_string().contains("nested too deeply"));
    assert_eq!(stored(&store), 0);
}

#[test]
fn a_damaged_index_is_set_aside() {
    let (directory, first) = store();
    for damage in ["", "[{", "\0\0\0", "[{}]"] {
        fs::write(first.root().join("images.json"), damage).unwrap();
        let store = Store::open(first.root(), &[]).unwrap();
        assert_eq!(store.list(), []);
        assert_eq!(fs::read_to_string(store.root().join("images.json.damaged")).unwrap(), damage);
        store.import(&archive(directory.path(), "app", "text")).unwrap();
        assert!(Store::open(store.root(), &[]).unwrap().find("app").is_some());
    }
}
