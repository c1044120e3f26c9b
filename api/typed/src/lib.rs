//! Typed access to the built-in kinds, generated from `api/table`.
//!
//! Each type wraps the object tree of `fairlead_api`, so a misspelt field does not compile and unknown fields are kept. There
//! is a module per stable group version, as in [`core_v1`] and [`apps_v1`], and [`storagemigration_v1beta1`].
//! A field `fooBar` has these methods:
//!
//! | method | for |
//! |---|---|
//! | `foo_bar()` | reading. A field that Go holds by value reads as its zero value when absent; a pointer is an `Option` |
//! | `set_foo_bar(v)`, `with_foo_bar(v)` | writing, in place or by value |
//! | `clear_foo_bar()` | removing an optional field, a struct, a list or a map |
//! | `foo_bar_mut()` | changing a struct (created if absent), a list ([`ListMut`]) or a map ([`EntriesMut`]) |
//!
//! Integers are `i64`. Times and quantities are always `Option`s. Names that Rust reserves end in `_`, as in `type_()`. Types
//! with a `conditions` list also have `condition`, `set_condition` and `remove_condition`.
//!
//! ```
//! use fairlead_typed::core_v1::{Container, Pod};
//!
//! let mut pod = Pod::named("default", "web");
//! pod.spec_mut().containers_mut().push(Container::default().with_name("nginx").with_image("nginx:1.27"));
//! assert_eq!(pod.spec().containers().first().map(Container::image), Some("nginx:1.27"));
//! assert_eq!(pod.spec().termination_grace_period_seconds(), None);
//! ```
//!
//! ```compile_fail
//! fairlead_typed::core_v1::Pod::default().spec().node_nmae();
//! ```

mod collections;
mod element;
mod generated;
mod kind;
mod placement;
pub mod pod;
pub mod quota;
mod time;
pub mod well_known;

pub use collections::{Entries, EntriesMut, Iter, List, ListMut};
pub use element::{Bytes, Element, IntOrString, MicroTime, Struct};
pub use fairlead_api::quantity::Quantity;
pub use fairlead_api::time::Instant;
pub use kind::{Kind, ResourceKind, metadata};
pub use time::InstantExt;

include!(concat!(env!("OUT_DIR"), "/groups.rs"));

#[cfg(test)]
mod typed_test;
