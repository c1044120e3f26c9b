//! apiextensions.k8s.io: kinds that clients define.

pub(crate) mod custom_resource_definition;
mod demands;
mod field_path;
mod parts;
mod schema;
#[cfg(test)]
mod schema_test;
mod spec;
mod structural;
mod walk;

use fairlead_api::object::Object;

use crate::check::Cursor;

/// The schemas of a stored CustomResourceDefinition, each where complaints place it. For those who compile the rules in
/// them, and who judge their defaults: [`crate::strategy()`] does neither.
pub fn definition_schemas(definition: &Object) -> Vec<Cursor<'_>> {
    walk::placed(definition).map(|(path, schema)| Cursor::at(path, Some(schema))).collect()
}
