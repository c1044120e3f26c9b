//! Tests of tar's dialects, and of what a layer inherits. The runtime's conformance suite compares both with containerd.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::Command;

use serde_json::json;
use tar::EntryType::{Directory, Regular, XHeader};

use crate::entries::for_each_entry;
use crate::store_test::{add, layer, store, stored};
use crate::unpack::{IMPLICIT, MARKS_IMPLICIT};
use crate::{Digest, Image, Store, inherit};

#[test]
fn pax_records_are_split_by_their_lengths() {
    let tar = layer(&[(XHeader, "pax", "27 SCHILY.xattr.user.a=b\nc\n12 path=a\nb\n"), (Regular, "f", "")]);
    let mut found = Vec::new();
    for_each_entry(&mut &tar[..], |entry, _| {
        found.push((entry.path.clone(), entry.xattrs.clone()));
        Ok(())
    })
    .unwrap();
    assert_eq!(found, [("a\nb".into(), vec![(b"user.a".to_vec(), b"b\nc".to_vec())])]);
}

#[test]
fn invalid_records_and_sparse_maps_are_rejected() {
    for (records, cause) in [
        ("99 path=a\n", "PAX record"),
        ("0 path=a\n", "PAX record"),
        ("8 uid=x\n", "number"),
        ("21 GNU.sparse.size=9\n22 GNU.sparse.map=8,4\n", "sparse map"),
        ("21 GNU.sparse.size=9\n22 GNU.sparse.map=0,3\n", "sparse map"),
        ("21 GNU.sparse.size=9\n26 GNU.sparse.map=4,2,0,2\n", "sparse map"),
        ("33 GNU.sparse.size=9000000000000\n22 GNU.sparse.map=0,4\n", "more than"),
    ] {
        let tar = layer(&[(XHeader, "pax", records), (Regular, "f", "text")]);
        let error = for_each_entry(&mut &tar[..], |_, _| Ok(())).unwrap_err();
        assert!(error.to_string().contains(cause), "{records}: {error}");
    }
    let valid = b"22 GNU.sparse.major=1\n13 mtime=1.5\n\xff1\n0\n4\n";
    for position in 0..valid.len() {
        for byte in *b"\0\n =-9\xff" {
            crate::parse_tar(&[&valid[..position], &[byte], &valid[position + 1..]].concat());
        }
    }
}

#[test]
fn every_sparse_format_of_gnu_tar_is_unpacked() {
    let (directory, store) = store();
    let source = directory.path().join("f");
    let file = File::create(&source).unwrap();
    (1..60).for_each(|piece| file.write_all_at(b"data", piece << 14).unwrap());
    file.set_len(1 << 20).unwrap();
    for format in ["gnu", "posix --sparse-version=0.0", "posix --sparse-version=0.1", "posix --sparse-version=1.0"] {
        let mut tar = Command::new("tar");
        let tar = tar.args(["-cSf-", "--format"]).args(format.split(' ')).arg("f").current_dir(&directory).output();
        let tar = tar.unwrap().stdout;
        assert!(tar.len() < 1 << 19, "{format} is not sparse");
        assert!(fs::read(add(&store, &tar).unwrap().join("f")).unwrap() == fs::read(&source).unwrap(), "{format}");
    }
}

fn add_image(store: &Store, layers: &[&[u8]]) -> Image {
    layers.iter().for_each(|tar| drop(add(store, tar).unwrap()));
    let config = json!({"rootfs": {"diff_ids": layers.iter().map(|tar| Digest::of(tar)).collect::<Vec<_>>()}});
    let image = Image::parse(config.to_string().as_bytes(), &vec![0; layers.len()]).unwrap();
    store.add_image(&image, &[]).unwrap();
    image
}

/// The owners of `a` and `b`, as overlayfs would show them.
fn owners(store: &Store, image: &Image) -> [u32; 2] {
    let layers = store.lower_directories(image);
    ["a", "b"].map(|path| layers.iter().find_map(|layer| fs::metadata(layer.join(path)).ok()).unwrap().uid())
}

#[test]
fn a_shared_layer_inherits_directories_from_each_of_its_images() {
    if !rustix::process::geteuid().is_root() {
        return fairlead_dev::skip!("owners need root");
    }
    let (_directory, store) = store();
    let top = layer(&[(Regular, "a/f", ""), (Regular, "b/f", "")]);
    let images = ["a", "b"].map(|name| add_image(&store, &[&layer(&[(Directory, name, "")]), &top]));
    assert_eq!(images.each_ref().map(|image| owners(&store, image)), [[12, 0], [0, 12]]);

    // As version 0.2.0 stored them: without marks or corrections.
    for image in &images {
        fs::remove_dir_all(store.root().join("layers").join(inherit::layer_name(&image.layers).unwrap())).unwrap();
        rustix::fs::removexattr(store.layer_path(&image.layers[0]), MARKS_IMPLICIT).unwrap();
    }
    for (path, mark) in [("", MARKS_IMPLICIT), ("a", IMPLICIT), ("b", IMPLICIT)] {
        rustix::fs::removexattr(store.layer_path(&Digest::of(&top)).join(path), mark).unwrap();
    }
    let store = Store::open(store.root(), &[]).unwrap();
    assert_eq!(images.each_ref().map(|image| owners(&store, image)), [[12, 0], [0, 12]]);

    let lease = store.lease(&images[0].layers);
    images.iter().for_each(|image| store.remove(image.id.as_str()).unwrap());
    assert_eq!((owners(&store, &images[0]), stored(&store)), ([12, 0], 3));
    drop(lease);
    store.collect_garbage().unwrap();
    assert_eq!(stored(&store), 0);
}
