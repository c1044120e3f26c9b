//! How the holders of ServiceAccount tokens are asked to replace them after the signing key has changed.
//!
//! The request is an annotation on the object that stands for the holder: a Node for its pods, a token's Secret, or the Lease of a
//! federation's member. The holder copies its value to a second annotation when it has new tokens.

use fairlead_api::object::{Map, Object};

use crate::rest::Patch;

/// The annotation with the ID of the key that signs now.
pub const REQUESTED: &str = "fairlead.io/token-key";
/// The annotation with the last value of [`REQUESTED`] that the holder has acted on.
pub const CONFIRMED: &str = "fairlead.io/token-key-confirmed";
/// The entry of a token's Secret with the token that was replaced. It is valid for as long as its key is trusted.
pub const PREVIOUS_TOKEN: &str = "previous-token";

/// The requested key, unless the holder has confirmed it.
pub fn pending(object: &Object) -> Option<&str> {
    let annotation = |name| object.annotations().find(|(each, _)| *each == name).map(|(_, value)| value);
    annotation(REQUESTED).filter(|key| annotation(CONFIRMED) != Some(key))
}

/// Sets [`REQUESTED`] or [`CONFIRMED`].
pub fn annotate(annotation: &'static str, key: &str) -> Patch {
    let mut patch = Map::new();
    patch.map_entry("metadata").map_entry("annotations").insert(annotation, key);
    Patch::Merge(patch)
}
