//! The apiserver's storage layer: [`storage`] keeps objects in an etcd v3 store, and [`cacher`] serves reads and watches from memory.

pub mod cacher;
pub mod storage;

use fairlead_apiserver_base::{expiring, file, metrics, recover, world};
