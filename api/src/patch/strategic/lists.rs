//! Lists of strategic merge patches: merged by key or as sets, then put in order.
//!
//! Order of precedence: `$setElementOrder`, the patch, the object. An element is found by the JSON of its key, so that long
//! lists cost no more than their length.

use std::collections::{HashMap, HashSet};

use super::{DIRECTIVE, ELEMENT_ORDER, Error, Found, maps};
use crate::json;
use crate::object::Value;
use crate::schema::Schema;
use crate::text;

/// What makes an element the same as another one: its key, or itself.
type Identity = Vec<u8>;

fn identity(element: &Value, found: &Found) -> Result<Identity, Error> {
    let text = json::to_vec(found.key_of(element)?);
    Ok(text)
}

/// The same for an element of the object, where a key that Go holds by value may be absent.
fn identity_there(element: &Value, found: &Found) -> Result<Identity, Error> {
    match (identity(element, found), found.key_shown) {
        (Err(Error::NoKey(..)), Some(shape)) => Ok(json::to_vec(&json::zero(Schema::builtin().shape(shape)))),
        (identity, _) => identity,
    }
}

/// Where elements stand in a list, by identity; the first one counts.
pub(super) struct Order(HashMap<Identity, usize>);

impl Order {
    pub(super) fn of(elements: &[Value], found: &Found) -> Result<Order, Error> {
        let mut places = HashMap::with_capacity(elements.len());
        for (at, element) in elements.iter().enumerate() {
            places.entry(identity(element, found)?).or_insert(at);
        }
        Ok(Order(places))
    }

    /// Of a list of the object.
    pub(super) fn there(elements: &[Value], found: &Found) -> Result<Order, Error> {
        let mut places = HashMap::with_capacity(elements.len());
        for (at, element) in elements.iter().enumerate() {
            places.entry(identity_there(element, found)?).or_insert(at);
        }
        Ok(Order(places))
    }
}

fn is_directive(element: &Value) -> bool {
    element.as_map().is_some_and(|map| map.get(DIRECTIVE).is_some())
}

/// Whether all elements are maps; they must all be of one type.
fn are_maps(lists: [&[Value]; 2]) -> Result<bool, Error> {
    let mut kinds = lists.into_iter().flatten().map(text::go_type);
    let Some(first) = kinds.next() else {
        return Err(Error::List("no elements in any of the given slices".to_owned()));
    };
    if first == "[]interface {}" {
        return Err(Error::ListOfLists);
    }
    if kinds.any(|kind| kind != first) {
        let shown = lists.map(|list| text::go(&Value::List(list.to_vec())));
        return Err(Error::List(format!("list element types are not identical: [{}]", shown.join(" "))));
    }
    Ok(first == "map[string]interface {}")
}

/// Takes the listed ones out of a list of plain values.
pub(super) fn delete(elements: &mut Vec<Value>, listed: &[Value]) -> Result<(), Error> {
    if elements.is_empty() && listed.is_empty() {
        return Ok(());
    }
    if are_maps([&*elements, listed])? {
        return Err(Error::DeleteFrom);
    }
    let text = |value: &Value| json::to_vec(value);
    let listed: HashSet<Identity> = listed.iter().map(text).collect();
    elements.retain(|element| !listed.contains(&text(element)));
    Ok(())
}

/// Merges a list whose type says that it is merged.
pub(super) fn merge(original: Vec<Value>, patch: Vec<Value>, found: &Found) -> Result<Vec<Value>, Error> {
    if original.is_empty() && patch.is_empty() {
        return Ok(original);
    }
    let (merged, order, before) = if are_maps([&original, &patch])? {
        if found.key.is_none() {
            return Err(Error::List("cannot merge lists without merge key for struct".to_owned()));
        }
        let (original, patch) = take_directives(original, patch, found)?;
        let (order, before) = (Order::of(&patch, found)?, Order::there(&original, found)?);
        (merge_maps(original, patch, &before, found)?, order, before)
    } else {
        let found = &Found { key: None, ..*found };
        let (order, before) = (Order::of(&patch, found)?, Order::of(&original, found)?);
        let mut seen = HashSet::new();
        let mut merged = original;
        merged.extend(patch);
        merged.retain(|element| identity(element, found).is_ok_and(|identity| seen.insert(identity)));
        (merged, order, before)
    };
    arrange(merged, &order, &before, found)
}

/// Carries out elements that are directives; gives what is left of both lists.
fn take_directives(
    mut original: Vec<Value>,
    patch: Vec<Value>,
    found: &Found,
) -> Result<(Vec<Value>, Vec<Value>), Error> {
    let (mut kept, mut deleted, mut replaces) = (Vec::new(), HashSet::new(), false);
    for element in patch {
        let Some(directive) = element.as_map().and_then(|map| map.get(DIRECTIVE)) else {
            kept.push(element);
            continue;
        };
        match directive.as_str() {
            Some("delete") => drop(deleted.insert(identity(&element, found)?)),
            Some("replace") => replaces = true,
            Some("merge") => {
                return Err(Error::List("merging lists cannot yet be specified in the patch".to_owned()));
            }
            _ => return Err(Error::Directive(text::go(directive), text::go(&element))),
        }
    }
    if replaces {
        return Ok((kept, Vec::new()));
    }
    if !deleted.is_empty() {
        original.retain(|element| identity_there(element, found).map_or(true, |identity| !deleted.contains(&identity)));
    }
    Ok((original, kept))
}

fn merge_maps(mut original: Vec<Value>, patch: Vec<Value>, before: &Order, found: &Found) -> Result<Vec<Value>, Error> {
    let mut added: HashMap<Identity, usize> = HashMap::new();
    for element in patch {
        let identity = identity(&element, found)?;
        let at = before.0.get(&identity).or_else(|| added.get(&identity)).copied();
        match (at.map(|at| &mut original[at]), element) {
            (Some(Value::Map(was)), Value::Map(patch)) => {
                *was = maps(std::mem::take(was), patch, found.place)?;
            }
            (_, element) => {
                added.insert(identity, original.len());
                original.push(element);
            }
        }
    }
    Ok(original)
}

/// Puts elements that `wanted` names into its order and the others into the order they had, then both together, so that one
/// that stood before another stays before it where possible.
pub(super) fn arrange(
    elements: Vec<Value>,
    wanted: &Order,
    before: &Order,
    found: &Found,
) -> Result<Vec<Value>, Error> {
    // Of each: its place in the order that counts for it, its place before, itself.
    let (mut named, mut others) = (Vec::new(), Vec::new());
    for element in elements {
        let identity = identity_there(&element, found)?;
        let place = before.0.get(&identity).copied();
        match wanted.0.get(&identity) {
            Some(at) => named.push((*at, place, element)),
            None => others.push((place.unwrap_or(usize::MAX), place, element)),
        }
    }
    named.sort_by_key(|(at, _, _)| *at);
    others.sort_by_key(|(at, _, _)| *at);
    let mut arranged = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for (_, place, element) in named {
        let is_before = |other: &Option<usize>| matches!((other, place), (Some(other), Some(place)) if *other < place);
        while let Some((_, _, other)) = others.next_if(|(_, other, _)| is_before(other)) {
            arranged.push(other);
        }
        arranged.push(element);
    }
    arranged.extend(others.map(|(_, _, element)| element));
    Ok(arranged)
}

/// Whether the patch's elements come in the order that it asks for, and are all in it.
pub(super) fn check_order(patch: &[Value], wanted: &[Value], found: &Found) -> Result<(), Error> {
    if patch.is_empty() || wanted.is_empty() {
        return Ok(());
    }
    let mut named = patch.iter().filter(|element| found.key.is_none() || !is_directive(element)).peekable();
    for each in wanted {
        let Some(next) = named.peek() else { break };
        if found.key_of(next)? == found.key_of(each)? {
            named.next();
        }
    }
    if named.peek().is_none() {
        return Ok(());
    }
    let (patch, wanted) = (Value::List(patch.to_vec()), Value::List(wanted.to_vec()));
    Err(Error::List(format!(
        "The order in patch list:\n{}\n doesn't match {ELEMENT_ORDER} list:\n{}\n",
        text::go(&patch),
        text::go(&wanted)
    )))
}
