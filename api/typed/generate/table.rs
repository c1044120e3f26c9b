//! Reads the types and resources of `api/table`.

use std::collections::BTreeMap;

/// A declared field. Its name is `.` for an embedded struct.
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) package: &'static str,
    pub(crate) expression: &'static str,
}

/// What a type's name stands for.
pub(crate) enum Declaration {
    Struct(Vec<Field>),
    Alias(&'static str),
    Codec,
}

/// Package and name of a type.
pub(crate) type TypeName = (&'static str, &'static str);

/// The type of a field, with aliases resolved.
#[derive(Clone, PartialEq)]
pub(crate) enum Shape {
    /// A type that implements `Element`, by its Rust name.
    Scalar(&'static str),
    Struct(TypeName),
    List(Box<Shape>),
    Map(Box<Shape>),
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) types: BTreeMap<TypeName, Declaration>,
    /// The `apiVersion` of each top-level kind.
    pub(crate) kinds: BTreeMap<TypeName, &'static str>,
    /// Plural and whether it is namespaced, by `apiVersion` and kind.
    pub(crate) resources: BTreeMap<(&'static str, &'static str), (&'static str, bool)>,
}

impl Table {
    pub(crate) fn read(schema: &'static str, resources: &'static str) -> Table {
        let mut table = Table::default();
        let (mut package, mut current) = ("", "");
        for line in schema.lines().chain(resources.lines().filter(|line| line.starts_with("resource "))) {
            let words: Vec<&'static str> = line.split(' ').collect();
            match words[..] {
                ["package", name] => package = name,
                ["type", name, "=", expression, ..] => {
                    table.types.insert((package, name), Declaration::Alias(expression));
                }
                ["type", name, "codec"] => drop(table.types.insert((package, name), Declaration::Codec)),
                ["type", name, ..] => {
                    current = name;
                    table.types.insert((package, name), Declaration::Struct(Vec::new()));
                }
                ["", name, expression, ..] => {
                    if let Some(Declaration::Struct(fields)) = table.types.get_mut(&(package, current)) {
                        fields.push(Field { name, package, expression });
                    }
                }
                ["kind", version, _, name] if version != "*" && name.starts_with("io.k8s.api.") => {
                    table.kinds.entry(qualified(package, name)).or_insert(version);
                }
                ["resource", version, plural, _, kind, scope, ..] => {
                    table.resources.insert((version, kind), (plural, scope == "namespaced"));
                }
                _ => {}
            }
        }
        table
    }

    /// The fields of a struct, those of embedded structs included.
    pub(crate) fn fields(&self, name: TypeName) -> Vec<&Field> {
        let Some(Declaration::Struct(declared)) = self.types.get(&name) else { return Vec::new() };
        let mut fields = Vec::new();
        for field in declared {
            match field.name {
                "." if field.expression.ends_with("TypeMeta") => {}
                "." => fields.extend(self.fields(qualified(field.package, field.expression.trim_start_matches('*')))),
                _ => fields.push(field),
            }
        }
        fields
    }

    pub(crate) fn shape(&self, package: &'static str, expression: &'static str) -> Shape {
        let expression = expression.trim_start_matches('*');
        if let Some(element) = expression.strip_prefix("[]") {
            return Shape::List(Box::new(self.shape(package, element)));
        }
        if let Some(element) = expression.strip_prefix("map[string]") {
            return Shape::Map(Box::new(self.shape(package, element)));
        }
        let name = qualified(package, expression);
        Shape::Scalar(match (self.types.get(&name), name.1) {
            (Some(Declaration::Struct(_)), _) => return Shape::Struct(name),
            (Some(Declaration::Alias(target)), _) => return self.shape(name.0, target),
            (_, "string") => "String",
            (_, "int32" | "int64") => "i64",
            (_, "bool") => "bool",
            (_, "bytes") => "Bytes",
            (_, "Quantity") => "Quantity",
            (_, "Time") => "Instant",
            (_, "MicroTime") => "MicroTime",
            (_, "IntOrString") => "IntOrString",
            _ => "Value",
        })
    }
}

fn qualified(package: &'static str, name: &'static str) -> TypeName {
    name.rsplit_once('.').unwrap_or((package, name))
}
