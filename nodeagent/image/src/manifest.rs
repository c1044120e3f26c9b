//! The JSON documents of an image: indexes, manifests and configurations, in their OCI and Docker forms.

use std::collections::BTreeMap;

use fairlead_api::version::architecture;
use serde::{Deserialize, Deserializer, Serialize};

use crate::digest::Digest;
use crate::error::{Context, Result, failed};

/// The largest index, manifest or configuration.
pub(crate) const MAX_DOCUMENT: u64 = 4 << 20;
/// How many indexes may lead to a manifest.
pub(crate) const MAX_NESTING: usize = 4;
const MAX_LAYERS: usize = 128;

pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Go writes an empty list or map as `null`.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> std::result::Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    platform: Option<Platform>,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Descriptor {
    pub(crate) fn runs_here(&self) -> bool {
        self.platform.as_ref().is_none_or(|p| p.os == "linux" && p.architecture == architecture())
    }
}

pub(crate) enum Manifest {
    Index(Vec<Descriptor>),
    Image { config: Descriptor, layers: Vec<Descriptor> },
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Document {
            manifests: Option<Vec<Descriptor>>,
            config: Option<Descriptor>,
            layers: Option<Vec<Descriptor>>,
        }
        if bytes.len() as u64 > MAX_DOCUMENT {
            return failed(format!("the manifest is larger than {MAX_DOCUMENT} bytes"));
        }
        match serde_json::from_slice(bytes).context("invalid manifest")? {
            Document { manifests: Some(manifests), config: None, .. } => Ok(Self::Index(manifests)),
            Document { manifests: None, config: Some(config), layers } => {
                Ok(Self::Image { config, layers: layers.unwrap_or_default() })
            }
            _ => failed("the manifest is neither an index nor an OCI or Docker schema 2 image"),
        }
    }
}

/// The entry of an index for this machine. The lowest variant is the one that every CPU of the architecture runs.
pub(crate) fn select(manifests: &[Descriptor]) -> Result<&Descriptor> {
    let rank =
        |entry: &&Descriptor| (entry.platform.is_none(), entry.platform.as_ref().and_then(|p| p.variant.clone()));
    match manifests.iter().filter(|entry| entry.runs_here()).min_by_key(rank) {
        Some(entry) => Ok(entry),
        None => failed(format!("no match for platform linux/{} in manifest", architecture())),
    }
}

/// How an image wants to be run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Config {
    /// A user and optionally a group, by name or number, as in `nginx:101`.
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// `NAME=value` pairs.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// The program and its leading arguments.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// The default arguments.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// The working directory.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// The signal that stops the container, by name or number.
    #[serde(deserialize_with = "nullable")]
    pub stop_signal: String,
}

/// An image on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Image {
    /// The digest of its configuration.
    pub id: Digest,
    /// Its names with a tag.
    pub tags: Vec<String>,
    /// Its names with a manifest digest.
    pub digests: Vec<String>,
    /// The size of its layers as they were transferred.
    pub size: u64,
    /// Whether it came from an archive, so that it could not be pulled again. It ends when another image takes its last tag.
    pub imported: bool,
    /// The diff IDs of its layers, lowest first.
    pub layers: Vec<Digest>,
    /// How it wants to be run.
    pub config: Config,
}

impl Image {
    /// An image without names, from its configuration and the sizes of the layers in its manifest.
    pub(crate) fn parse(bytes: &[u8], layer_sizes: &[u64]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Document {
            #[serde(default, deserialize_with = "nullable")]
            os: String,
            #[serde(default, deserialize_with = "nullable")]
            config: Config,
            rootfs: RootFs,
        }
        #[derive(Deserialize)]
        struct RootFs {
            #[serde(default, deserialize_with = "nullable")]
            diff_ids: Vec<Digest>,
        }
        let Document { os, config, rootfs } = serde_json::from_slice(bytes).context("invalid image configuration")?;
        let layers = rootfs.diff_ids;
        if !matches!(os.as_str(), "linux" | "") {
            return failed(format!("the image is for the operating system {os:?}"));
        }
        if layers.len() != layer_sizes.len() {
            return failed(format!(
                "the manifest has {} layers, but the configuration has {}",
                layer_sizes.len(),
                layers.len()
            ));
        }
        if layers.len() > MAX_LAYERS {
            return failed(format!("the image has more than {MAX_LAYERS} layers"));
        }
        let size = layer_sizes.iter().fold(bytes.len() as u64, |sum, size| sum.saturating_add(*size));
        Ok(Self { id: Digest::of(bytes), tags: Vec::new(), digests: Vec::new(), size, imported: false, layers, config })
    }
}
