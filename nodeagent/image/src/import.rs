//! Imports OCI layout and Docker archives.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::digest::Digest;
use crate::entries::for_each_entry;
use crate::error::{Context, Result, failed};
use crate::manifest::{self, Descriptor, Image, MAX_DOCUMENT, MAX_NESTING, Manifest, nullable};
use crate::reference::Reference;
use crate::store::Store;
use crate::stream;
use crate::unpack::confine;

pub(crate) const FULL_NAME: &str = "io.containerd.image.name";
const REF_NAME: &str = "org.opencontainers.image.ref.name";
const MAX_MEMBERS: usize = 100_000;

/// An uncompressed tar file, and where its members are.
struct Archive {
    file: File,
    /// Offset and size.
    members: HashMap<PathBuf, (u64, u64)>,
    /// Docker writes a repeated layer as a link.
    links: HashMap<PathBuf, PathBuf>,
}

impl Archive {
    fn open(path: &Path, temporary: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let mut head = Vec::new();
        (&file).take(4).read_to_end(&mut head)?;
        file.rewind()?;
        if stream::is_compressed(&head) {
            let mut plain = tempfile::tempfile_in(temporary)?;
            io::copy(&mut stream::decompress(file)?, &mut plain)?;
            plain.rewind()?;
            file = plain;
        }
        let (mut members, mut links) = (HashMap::new(), HashMap::new());
        for_each_entry(&mut BufReader::with_capacity(64 << 10, &file), |entry, _| {
            let (name, kind) = (confine(&entry.path)?, entry.kind);
            if members.len() + links.len() >= MAX_MEMBERS {
                return Err(io::Error::other(format!("more than {MAX_MEMBERS} files")));
            } else if kind.is_file() && entry.sparse.is_none() {
                members.insert(name, (entry.position, entry.size));
            } else if kind.is_symlink() || kind.is_hard_link() {
                let base = name.parent().filter(|_| kind.is_symlink()).unwrap_or(Path::new(""));
                links.insert(name.clone(), confine(&base.join(&entry.link))?);
            }
            Ok(())
        })?;
        Ok(Self { file, members, links })
    }

    fn locate(&self, name: &str) -> Result<(u64, u64)> {
        let path = confine(Path::new(name)).context("invalid file name in the archive")?;
        match self.members.get(self.links.get(&path).unwrap_or(&path)) {
            Some(place) => Ok(*place),
            None => failed(format!("the archive does not contain {name:?}")),
        }
    }

    fn reader(&self, name: &str) -> Result<io::Take<&File>> {
        let (offset, size) = self.locate(name)?;
        (&self.file).seek(SeekFrom::Start(offset)).context(name)?;
        Ok((&self.file).take(size))
    }

    fn document(&self, name: &str) -> Result<Vec<u8>> {
        let mut reader = self.reader(name)?;
        if reader.limit() > MAX_DOCUMENT {
            return failed(format!("{name} is larger than {MAX_DOCUMENT} bytes"));
        }
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).context(name)?;
        Ok(bytes)
    }

    fn blob(&self, digest: &Digest) -> Result<Vec<u8>> {
        let bytes = self.document(&blob_name(digest))?;
        digest.verify(&Digest::of(&bytes), "digest")?;
        Ok(bytes)
    }
}

pub(crate) fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// An image in an archive.
struct Candidate {
    config: Vec<u8>,
    /// The member's name, and its digest if the format has one.
    layers: Vec<(String, Option<Digest>)>,
    names: Vec<Reference>,
}

fn docker_images(archive: &Archive) -> Result<Vec<Candidate>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Item {
        config: String,
        #[serde(default, deserialize_with = "nullable")]
        repo_tags: Vec<String>,
        #[serde(default, deserialize_with = "nullable")]
        layers: Vec<String>,
    }
    let items: Vec<Item> =
        serde_json::from_slice(&archive.document("manifest.json")?).context("invalid manifest.json")?;
    let candidate = |item: Item| {
        let config = archive.document(&item.config)?;
        // The configuration's file name is its digest.
        if let Some(Ok(digest)) =
            Path::new(&item.config).file_stem().and_then(|stem| stem.to_str()).map(Digest::from_hex)
        {
            digest.verify(&Digest::of(&config), "digest")?;
        }
        let names = item.repo_tags.iter().map(|tag| tag.parse()).collect::<Result<_>>()?;
        Ok(Candidate { config, layers: item.layers.into_iter().map(|name| (name, None)).collect(), names })
    };
    items.into_iter().map(candidate).collect()
}

fn oci_images(archive: &Archive, stem: &str) -> Result<Vec<Candidate>> {
    let Manifest::Index(entries) = Manifest::parse(&archive.document("index.json")?)? else {
        return failed("index.json is not an index");
    };
    manifest::select(&entries)?;
    entries.iter().filter(|entry| entry.runs_here()).map(|entry| oci_image(archive, entry, stem)).collect()
}

fn oci_image(archive: &Archive, entry: &Descriptor, stem: &str) -> Result<Candidate> {
    let name: Option<Reference> = match (entry.annotations.get(FULL_NAME), entry.annotations.get(REF_NAME)) {
        (Some(name), _) => Some(name.parse()?),
        (None, Some(name)) if name.contains(['/', ':']) => Some(name.parse()?),
        // The layout has at most a tag, so the file names the repository.
        (None, tag) => format!("{stem}:{}", tag.map_or("latest", String::as_str)).parse().ok(),
    };
    let names: Vec<_> = name.into_iter().flat_map(|name| [name.at(&entry.digest), name]).collect();
    let mut digest = entry.digest.clone();
    for _ in 0..MAX_NESTING {
        match Manifest::parse(&archive.blob(&digest)?)? {
            Manifest::Index(entries) => digest = manifest::select(&entries)?.digest.clone(),
            Manifest::Image { config, layers } => {
                let layers = layers.into_iter().map(|layer| (blob_name(&layer.digest), Some(layer.digest))).collect();
                return Ok(Candidate { config: archive.blob(&config.digest)?, layers, names });
            }
        }
    }
    failed(format!("indexes are nested more than {MAX_NESTING} deep"))
}

impl Store {
    /// Imports the images of an OCI layout or Docker archive, plain or compressed, and returns their IDs.
    pub fn import(&self, path: &Path) -> Result<Vec<Digest>> {
        self.settle(self.import_all(path)).map_err(|error| error.during(format!("failed to import {}", path.display())))
    }

    /// Like [`Store::import`], for the content of a file named `file_name`. It is copied into the store first.
    pub fn import_stream(&self, file_name: &str, content: &mut dyn Read) -> Result<Vec<Digest>> {
        let operation = "failed to store the archive";
        let directory = tempfile::tempdir_in(self.temporary()).context(operation)?;
        let path = directory.path().join(Path::new(file_name).file_name().unwrap_or("-".as_ref()));
        File::create(&path)
            .and_then(|mut file| io::copy(&mut content.take(stream::MAX_UNPACKED), &mut file))
            .context(operation)?;
        self.settle(self.import_all(&path))
    }

    fn import_all(&self, path: &Path) -> Result<Vec<Digest>> {
        let archive = Archive::open(path, &self.temporary()).context("failed to read the archive")?;
        let stem = path.file_name().and_then(|name| name.to_str()?.split('.').next()).unwrap_or_default();
        let candidates = if archive.locate("index.json").is_ok() {
            oci_images(&archive, stem)?
        } else if archive.locate("manifest.json").is_ok() {
            docker_images(&archive)?
        } else {
            return failed("not an image archive: it has neither index.json nor manifest.json");
        };
        candidates.iter().map(|candidate| self.import_one(&archive, candidate)).collect()
    }

    fn import_one(&self, archive: &Archive, candidate: &Candidate) -> Result<Digest> {
        let sizes = candidate.layers.iter().map(|(name, _)| Ok(archive.locate(name)?.1)).collect::<Result<Vec<_>>>()?;
        let image = Image { imported: true, ..Image::parse(&candidate.config, &sizes)? };
        let _lease = self.lease(&image.layers);
        for ((name, digest), diff_id) in candidate.layers.iter().zip(&image.layers) {
            if !self.layer_path(diff_id).is_dir() {
                self.add_layer(archive.reader(name)?, digest.as_ref(), diff_id)?;
            }
        }
        self.add_image(&image, &candidate.names)?;
        Ok(image.id)
    }
}
