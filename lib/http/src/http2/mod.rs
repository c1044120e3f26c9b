//! HTTP/2 below hyper, for the stream wrappers that change a request which hyper would reject.
//!
//! A wrapper finds a header block with [`extent`], reads it as a [`Block`], and passes its fields through the connection's
//! [`Rewriter`]. The input is unauthenticated: no bytes cause a panic, and time and memory are bounded by [`BLOCK_BYTES_MAX`].
//! The fuzz targets `connection` and `ingress_request` check that.
//!
//! There is no I/O here, and the caller decides what happens to a connection with a malformed block.

mod block;
pub mod frame;
mod hpack;
mod huffman;
mod rewriter;

pub use block::{BLOCK_BYTES_MAX, Block, Extent, extent};
pub use rewriter::{Edit, PseudoHeader, Rewriter};
