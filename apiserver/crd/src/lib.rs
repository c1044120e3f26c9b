//! Custom resources, as far as no request and no store is needed: what a CustomResourceDefinition says, and what follows for
//! objects. Pure: objects in, objects and complaints out.
//!
//! ```text
//! CustomResourceDefinition ─▶ Definition ─▶ Version: prune, default, validate, columns, scale
//!                                 │             ╰─▶ Schema: types and bounds   Rules: CEL
//!                                 ╰─▶ Strategy of its objects
//! ```
//!
//! [`judge`] is what definitions themselves are asked beside what `fairlead_kinds` asks: rules that can be read and afforded,
//! defaults that their own schema takes. [`life`] is what becomes of their status.
//! Does not: serve or store anything, or call webhooks that convert.

mod columns;
mod correlate;
mod default;
mod definition;
mod embedded;
mod json_path;
pub mod judge;
pub mod life;
mod lists;
mod prune;
mod rule;
mod rules;
mod schema;
mod strategy;
mod validate;
mod version;

pub use definition::{Definition, Names, is_true, storage_version};
pub use version::{Scaling, Selectable, Version};

#[cfg(test)]
mod version_test;
