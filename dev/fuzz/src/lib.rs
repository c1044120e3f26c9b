//! For targets that take objects: changes to a tree of JSON instead of its bytes, most of which would end at the decoder.
//!
//! An input is a list of documents, in JSON; a seed may be YAML. Texts in it are changed by libFuzzer, which knows what they
//! were compared with.

use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::yaml;
use fastrand::Rng;
use libfuzzer_sys::fuzzer_mutate;

/// Where arithmetic goes wrong.
const NUMBERS: [i64; 10] = [0, 1, -1, 2, 100, 65_536, i32::MAX as i64, i32::MIN as i64, i64::MAX, i64::MIN];
/// One of each small language within objects, and characters of several bytes.
const TEXTS: [&str; 16] = [
    "",
    "a",
    "*",
    "é",
    "a.b/c",
    "100%",
    "9223372036854775807%",
    "1e-9",
    "8Ei",
    "10.0.0.1",
    "::ffff:1.2.3.4/120",
    "*/5 1-3 * JAN ?",
    "https://a:1/b?c",
    "1.36.0-a+b",
    "9999-12-31T23:59:59Z",
    "𝄞𝄞",
];
/// What one change may add to a text.
const GROWTH_BYTES_MAX: usize = 32;

/// Has libFuzzer change and cross the inputs of this target as trees.
#[macro_export]
macro_rules! inputs_are_trees {
    () => {
        libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, seed: u32| {
            $crate::mutate(data, size, size_max, seed)
        });
        libfuzzer_sys::fuzz_crossover!(|one: &[u8], other: &[u8], out: &mut [u8], seed: u32| {
            $crate::cross(one, other, out, seed)
        });
    };
}

/// The documents of an input, each as JSON, if there are so many.
pub fn documents<const N: usize>(input: &[u8]) -> Option<[Vec<u8>; N]> {
    tree(input)?.as_list()?.iter().map(encoded).collect::<Vec<_>>().try_into().ok()
}

/// The object that a document is.
pub fn object(json: &[u8]) -> Option<Object> {
    body::decode(json, Form::Json, None, Unknown::Ignore).ok().map(|body| body.object)
}

/// Changes one place of the input in `data[..size]`; its new size.
pub fn mutate(data: &mut [u8], size: usize, size_max: usize, seed: u32) -> usize {
    let mut rng = Rng::with_seed(seed.into());
    let changed = tree(&data[..size]).and_then(|mut root| {
        let donor = any(&mut root, &mut rng).clone();
        change(any(&mut root, &mut rng), donor, &mut rng);
        write(&root, &mut data[..size_max])
    });
    changed.unwrap_or_else(|| fuzzer_mutate(data, size, size_max))
}

/// Writes `one` with a branch of `other`, at the place that it has there; the size, or 0 for nothing.
pub fn cross(one: &[u8], other: &[u8], out: &mut [u8], seed: u32) -> usize {
    let (Some(mut one), Some(other)) = (tree(one), tree(other)) else { return 0 };
    graft(&mut one, &other, &mut Rng::with_seed(seed.into()));
    write(&one, out).unwrap_or(0)
}

fn tree(input: &[u8]) -> Option<Value> {
    json::decode_value(input).ok().or_else(|| json::decode_value(&yaml::to_json(input).ok()?.json).ok())
}

fn encoded(value: &Value) -> Vec<u8> {
    let mut json = Vec::new();
    json::encode_value(&mut json, value);
    json
}

fn write(root: &Value, out: &mut [u8]) -> Option<usize> {
    let json = encoded(root);
    out.get_mut(..json.len())?.copy_from_slice(&json);
    Some(json.len())
}

fn nodes(value: &Value) -> usize {
    1 + match value {
        Value::List(elements) => elements.iter().map(nodes).sum(),
        Value::Map(map) => map.iter().map(|(_, value)| nodes(value)).sum(),
        _ => 0,
    }
}

/// Each node is as likely as any other.
fn any<'v>(root: &'v mut Value, rng: &mut Rng) -> &'v mut Value {
    let mut skipped = rng.usize(..nodes(root));
    nth(root, &mut skipped).expect("there are so many")
}

fn nth<'v>(value: &'v mut Value, skipped: &mut usize) -> Option<&'v mut Value> {
    let Some(left) = skipped.checked_sub(1) else { return Some(value) };
    *skipped = left;
    match value {
        Value::List(elements) => elements.iter_mut().find_map(|element| nth(element, skipped)),
        Value::Map(map) => map.iter_mut().find_map(|(_, value)| nth(value, skipped)),
        _ => None,
    }
}

fn change(value: &mut Value, donor: Value, rng: &mut Rng) {
    match (rng.u8(..10), value) {
        (0, value) => *value = Value::Null,
        (1, value) => *value = donor,
        (_, Value::Bool(truth)) => *truth = !*truth,
        (_, Value::Int(number)) => *number = NUMBERS[rng.usize(..NUMBERS.len())],
        (2..=3, Value::String(text)) => *text = TEXTS[rng.usize(..TEXTS.len())].to_owned(),
        (_, Value::String(text)) => *text = changed(text),
        (how, Value::List(elements)) if !elements.is_empty() => match (how, rng.usize(..elements.len())) {
            (..=5, at) => drop(elements.remove(at)),
            (_, at) => elements.push(elements[at].clone()),
        },
        (how, Value::Map(map)) if !map.is_empty() => {
            let name = rng.choice(map.iter()).expect("it is not empty").0.to_owned();
            if let (6.., Some(value)) = (how, map.remove(&name)) {
                map.insert(changed(&name), value);
            }
        }
        (_, value) => *value = donor,
    }
}

fn changed(text: &str) -> String {
    let size_max = text.len() + GROWTH_BYTES_MAX;
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(size_max, 0);
    let size = fuzzer_mutate(&mut bytes, text.len(), size_max);
    String::from_utf8_lossy(&bytes[..size]).into_owned()
}

fn graft(stock: &mut Value, scion: &Value, rng: &mut Rng) {
    match (stock, scion) {
        (Value::Map(ours), Value::Map(theirs)) if !theirs.is_empty() => {
            let (name, branch) = rng.choice(theirs.iter()).expect("it is not empty");
            graft(ours.entry(name.to_owned()), branch, rng);
        }
        (Value::List(ours), Value::List(theirs)) if !ours.is_empty() && !theirs.is_empty() => {
            let (here, there) = (rng.usize(..ours.len()), rng.usize(..theirs.len()));
            graft(&mut ours[here], &theirs[there], rng);
        }
        (stock, scion) => *stock = scion.clone(),
    }
}
