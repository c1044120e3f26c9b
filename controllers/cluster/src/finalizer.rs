//! A finalizer that protects an object while it is in use.

use fairlead_client::controller::{Error, Writer};
use fairlead_typed::{Kind, ResourceKind};

/// Whether the finalizer is missing from a live object, or is still on a terminating one.
pub(crate) fn is_unsettled(object: &impl Kind, finalizer: &str) -> bool {
    object.meta().finalizers().contains(finalizer) == object.is_terminating()
}

/// Adds the finalizer to a live object, and removes it from a terminating one.
pub(crate) async fn settle<K: ResourceKind>(writer: &Writer, mut object: K, finalizer: &str) -> Result<(), Error> {
    if object.is_terminating() {
        object.meta_mut().finalizers_mut().retain(|each| each != finalizer);
    } else {
        object.meta_mut().finalizers_mut().push(finalizer);
    }
    writer.update(&object).await?;
    Ok(())
}
