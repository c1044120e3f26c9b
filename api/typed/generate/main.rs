//! Generates a module for each stable API group from `api/table`: a type per struct, and accessors per field.

mod table;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use table::{Declaration, Field, Shape, Table, TypeName};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// Field names that are Rust keywords or would hide a trait's method.
const RESERVED: [&str; 6] = ["type", "continue", "default", "ref", "match", "move"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=generate");
    let table = Table::read(include_str!("../../table/schema.txt"), include_str!("../../table/resources.txt"));
    let mut generator = Generator { table: &table, out: String::new(), embedded_kinds: BTreeSet::new() };
    generator.all()?;
    Ok(std::fs::write(format!("{}/groups.rs", std::env::var("OUT_DIR")?), generator.out)?)
}

/// The module of a package, as in `apps_v1`; `None` for internal packages, and for alpha and beta versions that no controller uses.
fn module(package: &str) -> Option<String> {
    let short = if package == META { "meta.v1" } else { package.strip_prefix("io.k8s.api.")? };
    (short.ends_with(".v1") || short.ends_with(".v2") || short == "storagemigration.v1beta1")
        .then(|| short.replace('.', "_"))
}

/// `podIPs` becomes `pod_ips`, and `hostIPCMode` becomes `host_ipc_mode`.
fn snake_case(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let is_lower = |at: usize| letters.get(at).is_some_and(char::is_ascii_lowercase);
    let mut snake = String::new();
    for (at, letter) in letters.iter().enumerate() {
        if at > 0 && letter.is_ascii_uppercase() {
            let is_plural = letters.get(at + 1) == Some(&'s') && !is_lower(at + 2);
            if !letters[at - 1].is_ascii_uppercase() || (is_lower(at + 1) && !is_plural) {
                snake.push('_');
            }
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

struct Generator<'t> {
    table: &'t Table,
    out: String,
    /// Kinds that also occur inside other objects, where they are a struct of their own.
    embedded_kinds: BTreeSet<TypeName>,
}

impl Generator<'_> {
    fn structs(&self) -> Vec<TypeName> {
        let is_wanted = |name: &TypeName| {
            module(name.0).is_some() && !(name.1.ends_with("List") && self.table.kinds.contains_key(name))
        };
        let structs = self.table.types.iter().filter(|(_, declaration)| matches!(declaration, Declaration::Struct(_)));
        structs.map(|(name, _)| *name).filter(is_wanted).collect()
    }

    fn all(&mut self) -> fmt::Result {
        let structs = self.structs();
        for field in structs.iter().flat_map(|name| self.table.fields(*name)) {
            let mut shape = self.table.shape(field.package, field.expression);
            while let Shape::List(element) | Shape::Map(element) = shape {
                shape = *element;
            }
            if let Shape::Struct(name) = shape
                && self.table.kinds.contains_key(&name)
            {
                self.embedded_kinds.insert(name);
            }
        }
        for group in structs.chunk_by(|one, other| one.0 == other.0) {
            let module = module(group[0].0).unwrap_or_default();
            writeln!(self.out, "/// `{}`.\npub mod {module} {{\nuse crate::generated::*;", group[0].0)?;
            group.iter().try_for_each(|name| self.declaration(*name))?;
            writeln!(self.out, "}}")?;
        }
        Ok(())
    }

    fn declaration(&mut self, name: TypeName) -> fmt::Result {
        let (package, short) = name;
        let Some(api_version) = self.table.kinds.get(&name) else {
            writeln!(self.out, "structure_type!({short}, \"`{package}.{short}`.\");")?;
            return self.accessors(name, short, "0");
        };
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        writeln!(self.out, "kind!({short}, {group:?}, {version:?}, \"The kind `{short}` of `{api_version}`.\");")?;
        if let Some((plural, namespaced)) = self.table.resources.get(&(api_version, short)) {
            let constants = format!("const PLURAL: &'static str = {plural:?}; const NAMESPACED: bool = {namespaced};");
            writeln!(self.out, "impl ResourceKind for {short} {{ {constants} }}")?;
        }
        if self.embedded_kinds.contains(&name) {
            writeln!(self.out, "structure_type!(Embedded{short}, \"A `{short}` inside another object.\");")?;
            self.accessors(name, &format!("Embedded{short}"), "0")?;
        }
        self.accessors(name, short, "0.fields")
    }

    /// `map` is where `self` holds its fields.
    fn accessors(&mut self, name: TypeName, rust_name: &str, map: &str) -> fmt::Result {
        writeln!(self.out, "impl {rust_name} {{")?;
        self.table.fields(name).into_iter().try_for_each(|field| self.field(field, map))?;
        writeln!(self.out, "}}")
    }

    fn rust_type(&self, shape: &Shape) -> String {
        match shape {
            Shape::Scalar(name) => (*name).to_owned(),
            Shape::Struct(name) => match module(name.0) {
                Some(module) if self.embedded_kinds.contains(name) => format!("crate::{module}::Embedded{}", name.1),
                Some(module) => format!("crate::{module}::{}", name.1),
                None => "Value".to_owned(),
            },
            Shape::List(element) => format!("Vec<{}>", self.rust_type(element)),
            Shape::Map(_) => "Value".to_owned(),
        }
    }

    fn field(&mut self, field: &Field, map: &str) -> fmt::Result {
        let (key, name) = (field.name, snake_case(field.name));
        let getter = if RESERVED.contains(&name.as_str()) { format!("{name}_") } else { name.clone() };
        let is_pointer = field.expression.starts_with('*');
        let shape = self.table.shape(field.package, field.expression);
        let ty = self.rust_type(&shape);
        let place = format!("&mut self.{map}, {key:?}");
        let read = format!("self.{map}.get({key:?})");
        let optional = |reference: &str| (format!("Option<{reference}>"), format!("read::<{ty}>({read})"));
        let or_zero = |reference: &str| (reference.to_owned(), format!("read::<{ty}>({read}).unwrap_or_default()"));
        let (mut argument, mut value) = (ty.clone(), "value.into_value()".to_owned());
        let mut mutable = None;
        let (returned, body) = match &shape {
            Shape::List(element) | Shape::Map(element) => {
                let element = self.rust_type(element);
                let view = if matches!(shape, Shape::List(_)) { "List" } else { "Entries" };
                (argument, value) = match (view, element.as_str()) {
                    ("List", "String") => {
                        ("impl IntoIterator<Item = impl Into<String>>".into(), "strings(value)".into())
                    }
                    ("List", _) => (format!("impl IntoIterator<Item = {element}>"), "list(value)".into()),
                    (_, "String") => (
                        "impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>".into(),
                        "string_entries(value)".into(),
                    ),
                    _ => (format!("impl IntoIterator<Item = (impl Into<String>, {element})>"), "entries(value)".into()),
                };
                mutable = Some((format!("{view}Mut<'_, {element}>"), format!("{view}Mut::new({place})")));
                (format!("{view}<'_, {element}>"), format!("{view}::new({read})"))
            }
            _ if ty == "Value" => optional("&Value"),
            Shape::Struct(_) => {
                mutable = Some((format!("&mut {ty}"), format!("Struct::from_map_mut(self.{map}.map_entry({key:?}))")));
                if is_pointer { optional(&format!("&{ty}")) } else { (format!("&{ty}"), format!("structure({read})")) }
            }
            Shape::Scalar("String") => {
                (argument, value) = ("impl Into<String>".into(), "Value::String(value.into())".into());
                if is_pointer { optional("&str") } else { or_zero("&str") }
            }
            Shape::Scalar("i64" | "bool") if !is_pointer => or_zero(&ty),
            Shape::Scalar("Bytes") => {
                (argument, value) = ("&[u8]".into(), "Bytes(value.to_vec()).into_value()".into());
                or_zero("Vec<u8>")
            }
            Shape::Scalar("MicroTime") => {
                (argument, value) = ("Instant".into(), "MicroTime(value).into_value()".into());
                optional("Instant")
            }
            Shape::Scalar(_) => optional(&ty),
        };
        let mut method = |doc: &str, signature: String, body: &str| {
            writeln!(self.out, "/// {doc} `{key}`.\n#[inline] pub fn {signature} {{ {body} }}")
        };
        let write = format!("write({place}, {value}, {is_pointer});");
        method("Reads", format!("{getter}(&self) -> {returned}"), &body)?;
        method("Sets", format!("set_{name}(&mut self, value: {argument})"), &write)?;
        let with = format!("self.set_{name}(value); self");
        method("Returns this with another", format!("with_{name}(mut self, value: {argument}) -> Self"), &with)?;
        if returned.starts_with("Option") || mutable.is_some() {
            method("Removes", format!("clear_{name}(&mut self)"), &format!("self.{map}.remove({key:?});"))?;
        }
        if let Some((returned, body)) = mutable {
            method("Gives mutable access to", format!("{name}_mut(&mut self) -> {returned}"), &body)?;
        }
        match &shape {
            Shape::List(element) if key == "conditions" && matches!(**element, Shape::Struct(_)) => {
                let element = self.rust_type(element);
                writeln!(self.out, "conditions!({element});")
            }
            _ => Ok(()),
        }
    }
}
