//! Devices of resource.k8s.io, as those expressions see them that choose some.
//!
//! Source: k8s.io/dynamic-resource-allocation `cel/compile.go`; bounds: k8s.io/api `resource/v1/types.go`.

use crate::schema::{Kind, Shape, simple};
use crate::types::{Struct, Type};

/// Attributes, and likewise capacities, of a device; as many domains can be among them.
const NAMES_MAX: u64 = 32;
const NAME_BYTES_MAX: u64 = 32;
const DOMAIN_BYTES_MAX: u64 = 63;
const VALUE_BYTES_MAX: u64 = 64;

const DEVICE: &str = "kubernetes.DRADevice";
const QUANTITY: &str = "kubernetes.Quantity";

/// A map of as many values as a device has names.
fn map(values: Shape, keys_max: u64) -> Shape {
    let ty = Type::map(Type::String, values.ty().cloned().unwrap_or(Type::Dyn));
    let mut shape = simple(Kind::Map(Box::new(values)), ty, NAMES_MAX, 2);
    shape.keys_max = keys_max;
    shape
}

impl Shape {
    /// A device: `device.attributes["dra.example.com"].model` and the like. For types and costs; values are not read by it.
    pub fn device() -> Shape {
        let by_domain = |value: Shape| map(map(value, NAME_BYTES_MAX), DOMAIN_BYTES_MAX);
        let fields = [
            ("allowMultipleAllocations", simple(Kind::Bool, Type::Bool, 0, 4)),
            ("attributes", by_domain(simple(Kind::Unknown, Type::Any, VALUE_BYTES_MAX, 0))),
            ("capacity", by_domain(simple(Kind::Unknown, Type::Special(QUANTITY, None), 0, 0))),
            ("driver", simple(Kind::String, Type::String, DOMAIN_BYTES_MAX, 2)),
        ];
        let types = fields.iter().filter_map(|(name, field)| Some(((*name).to_owned(), field.ty()?.clone())));
        let ty = Type::Struct(Struct::new(DEVICE, types.collect()).into());
        let fields = fields.map(|(name, field)| (name.to_owned(), field));
        simple(Kind::Object(fields.into()), ty, 0, 2)
    }

    pub(crate) fn is_device(&self) -> bool {
        matches!(self.ty(), Some(Type::Struct(of)) if of.name == DEVICE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Env;

    fn env(device: &Shape) -> Env {
        Env::new().with_bindings().with("device", device.ty().expect("it has a name").clone())
    }

    /// The words are those of a kube-apiserver 1.34.3.
    #[test]
    fn types_are_upstreams() {
        let env = env(&Shape::device());
        for (text, expected) in [
            ("device.driver == 'a' && device.allowMultipleAllocations", "bool"),
            ("device.attributes['a.io'].b.isGreaterThan(semver('1.0.0'))", "bool"),
            ("device.capacity['a.io'].m.compareTo(quantity('1Gi')) >= 0", "bool"),
            ("cel.bind(d, device.attributes['x'], d.a == 1)", "bool"),
            ("device.attributes['a.io'].b", "google.protobuf.Any"),
            ("device.attributes['a.io'].b.c", "dyn"),
            ("device.attributes", "map(string, map(string, google.protobuf.Any))"),
            ("device.capacity", "map(string, map(string, kubernetes.Quantity))"),
            ("device", "kubernetes.DRADevice"),
        ] {
            assert_eq!(env.compile(text).map(|program| program.returns().runtime_name()).unwrap(), expected, "{text}");
        }
        for (text, expected) in [
            ("device.foo", "undefined field 'foo'"),
            ("cel.bind(1, 2, true)", "1:10: cel.bind() variable names must be simple identifiers"),
            ("cel.bind(d, 2)", "1:1: undeclared reference to 'cel'"),
            ("device.driver == 1", "found no matching overload for '_==_' applied to '(string, int)'"),
            (
                "device.attributes['a'].b.all(x, true)",
                "expression of type 'any' cannot be range of a comprehension (must be list, map, or dynamic)",
            ),
            ("[device.attributes['a'].b, 1][0]", "expected type 'any' but found 'int'"),
            (
                "device.attributes['a'].b.startsWith(1)",
                "found no matching overload for 'startsWith' applied to 'any.(int)'",
            ),
        ] {
            let said = env.compile(text).unwrap_err().to_string();
            assert!(said.contains(expected), "{text}: {said}");
        }
    }

    /// Upstream takes the first ones and says of the others that they cost more than a million.
    #[test]
    fn all_names_and_values_have_their_bounds() {
        let (device, within) =
            (Shape::device(), "device.attributes.all(a, device.attributes.all(b, device.attributes.all(c, ");
        let env = env(&device);
        for (text, is_taken) in [
            ("a.contains('bbbbb')", true),
            ("device.driver.contains('bbbbb')", true),
            ("device.attributes['z'].y.contains('bbbbb')", true),
            ("a.contains(b)", false),
            ("a.matches(b)", false),
            ("device.attributes[c].all(d, true)", false),
        ] {
            let cost = env.compile(&format!("{within}{text})))")).unwrap().cost_max(&device);
            assert_eq!(cost <= 1_000_000, is_taken, "{text}: {cost}");
        }
    }
}
