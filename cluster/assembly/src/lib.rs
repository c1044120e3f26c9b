//! The components of a cluster and their flags, for everything that assembles one: `fairlead server`, `TestCluster`, the demo,
//! the chaos suite and the benchmarks.
//!
//! Each builder starts empty, and a method adds the flags of one feature. A flag that only one kind of cluster needs is added by
//! its name, with `set` or `file`. This crate does no I/O: the caller creates the files and starts the programs.

mod apiserver;
mod builder;
mod component;
mod manager;
mod node;
mod store;

pub use apiserver::ApiserverFlags;
pub use builder::PairFiles;
pub use component::Component;
pub use manager::ManagerFlags;
pub use node::NodeFlags;
pub use store::StoreFlags;
