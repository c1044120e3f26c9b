//! Expressions: any text is compiled or refused; what is compiled has a cost, and ends within its budget.

#![no_main]

use std::sync::LazyLock;

use fairlead_api::{json, object};
use fairlead_cel::{Env, Meter, Shape, Type, Value};
use libfuzzer_sys::fuzz_target;

/// A hundredth of a server's, for more runs a second.
const COST_MAX: u64 = 10_000;

const SCHEMA: &[u8] = br#"{"type":"object","properties":{"replicas":{"type":"integer"},"name":{"type":"string"},
    "tags":{"type":"array","items":{"type":"string"}},"map":{"type":"object","additionalProperties":{"type":"number"}}}}"#;
const OBJECT: &[u8] = br#"{"replicas":9223372036854775807,"name":"a\u00e9b","tags":["x",""],"map":{"a":1.5}}"#;

static WORLD: LazyLock<(Env, Shape, object::Value)> = LazyLock::new(|| {
    let [schema, object] = [SCHEMA, OBJECT].map(|text| json::decode_value(text).expect("it is JSON"));
    let shape = Shape::new(schema.as_map().expect("a schema is a map"), "self", false);
    let env =
        Env::new().with_bindings().with("self", shape.ty().expect("it has a type").clone()).with("object", Type::Dyn);
    (env, shape, object)
});

fuzz_target!(|text: &str| {
    let (env, shape, object) = &*WORLD;
    match env.compile(text) {
        Err(issues) => assert!(!issues.to_string().is_empty(), "a refusal says why"),
        Ok(program) => {
            program.cost_max(shape);
            drop(program.run(&[Value::free(object), Value::free(object)], &mut Meter::new(COST_MAX)));
        }
    }
});
