//! The image store of the embedded runtime.
