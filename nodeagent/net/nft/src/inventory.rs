//! Reads a table from the kernel. Unlike with `nft list`, the cost of its outline does not grow with the number of elements.
//!
//! Source of the numbers: `linux/netfilter/nf_tables.h`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::ops::ControlFlow;

use crate::Name;
use crate::fingerprints::Reading;
use crate::netlink::{ACK, DUMP, Socket, attribute, attributes, field, find};

const INET: u8 = 1;
const IPV4: u8 = 2;
const GET_TABLE: u16 = 0xa01;
const GET_CHAIN: u16 = 0xa04;
const GET_RULE: u16 = 0xa07;
const GET_SET: u16 = 0xa0a;
const GET_ELEMENTS: u16 = 0xa0d;
const GET_GENERATION: u16 = 0xa10;
/// The attribute that names the table, in all of these messages.
const TABLE: u16 = 1;
const TABLE_FLAGS: u16 = 2;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const HOOK_NUMBER: u16 = 1;
const FORWARD: u32 = 2;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const ELEMENT_LIST: u16 = 3;
const GENERATION_ID: u16 = 1;
const TABLE_IS_DORMANT: u32 = 0x1;
const SET_IS_ANONYMOUS: u32 = 0x1;
const SET_IS_MAP: u32 = 0x8;

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// The number of rules in each chain.
    pub(crate) chains: BTreeMap<Name, usize>,
    /// Whether each named set is a map.
    pub(crate) sets: BTreeMap<Name, bool>,
}

fn string(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, &[value.as_bytes(), &[0]].concat())
}

fn name(payload: &[u8], kind: u16) -> Option<Name> {
    Name::parse(str::from_utf8(field(payload, kind)?.strip_suffix(&[0])?).ok()?)
}

fn number(payload: &[u8], kind: u16) -> u32 {
    field(payload, kind).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_be_bytes(*bytes))
}

/// A number that changes with every transaction on any table of the network namespace.
pub(crate) fn generation() -> io::Result<u32> {
    let mut generation = 0;
    Socket::open()?.request((GET_GENERATION, ACK, 0), &[], |payload| {
        generation = number(payload, GENERATION_ID);
        ControlFlow::Break(())
    })?;
    Ok(generation)
}

fn has(socket: &Socket, kind: u16, filter: &[u8]) -> io::Result<bool> {
    match socket.request((kind, ACK, INET), filter, |_| ControlFlow::Continue(())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|()| true),
    }
}

pub(crate) fn has_table(socket: &Socket, table: &str) -> io::Result<bool> {
    has(socket, GET_TABLE, &string(TABLE, table))
}

/// `None` if the table does not exist, or was replaced meanwhile.
pub(crate) fn has_chain(socket: &Socket, table: &str, chain: &Name) -> io::Result<Option<bool>> {
    let filter = [string(TABLE, table), string(CHAIN_NAME, chain.as_str())].concat();
    if has(socket, GET_CHAIN, &filter)? {
        return Ok(Some(true));
    }
    // The same error stands for a missing table.
    let is_absent = has_table(socket, table)? && !has(socket, GET_CHAIN, &filter)? && has_table(socket, table)?;
    Ok(is_absent.then_some(false))
}

/// Passes the payload of each object of a kind in the table to `each`.
fn dump(socket: &Socket, table: &str, kind: u16, each: &mut dyn FnMut(&[u8])) -> io::Result<()> {
    socket.request((kind, DUMP, INET), &string(TABLE, table), |payload| {
        if name(payload, TABLE).is_some_and(|name| name.as_str() == table) {
            each(payload);
        }
        ControlFlow::Continue(())
    })
}

/// Reads the table's chains, and the elements of `sets`.
pub(crate) fn fingerprints(table: &str, sets: &[Name]) -> io::Result<Reading> {
    let (socket, mut chains) = (Socket::open()?, BTreeMap::<_, DefaultHasher>::new());
    for (kind, chain, content) in [(GET_CHAIN, CHAIN_NAME, CHAIN_POLICY), (GET_RULE, RULE_CHAIN, RULE_EXPRESSIONS)] {
        dump(&socket, table, kind, &mut |payload| {
            (field(payload, chain), field(payload, content)).hash(chains.entry(name(payload, chain)).or_default());
        })?;
    }
    let mut reading: Reading = chains.values().map(DefaultHasher::finish).collect();
    for set in sets {
        let filter = [string(TABLE, table), string(SET_NAME, set.as_str())].concat();
        socket.request((GET_ELEMENTS, DUMP, INET), &filter, |payload| {
            for (_, element) in attributes(field(payload, ELEMENT_LIST).unwrap_or_default()) {
                let mut hasher = DefaultHasher::new();
                (set, element).hash(&mut hasher);
                reading.insert(hasher.finish());
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(reading)
}

/// `None` if the table does not exist, is dormant, or has a name in it that we cannot have written.
pub(crate) fn read(table: &str) -> io::Result<Option<Inventory>> {
    let (socket, mut inventory, mut is_usable) = (Socket::open()?, Inventory::default(), false);
    let dump = |kind, each: &mut dyn FnMut(&[u8])| dump(&socket, table, kind, each);
    dump(GET_TABLE, &mut |payload| is_usable = number(payload, TABLE_FLAGS) & TABLE_IS_DORMANT == 0)?;
    if !is_usable {
        return Ok(None);
    }
    dump(GET_CHAIN, &mut |payload| match name(payload, CHAIN_NAME) {
        Some(name) => drop(inventory.chains.insert(name, 0)),
        None => is_usable = false,
    })?;
    dump(GET_RULE, &mut |payload| {
        if let Some(rules) = name(payload, RULE_CHAIN).and_then(|name| inventory.chains.get_mut(&name)) {
            *rules += 1;
        }
    })?;
    dump(GET_SET, &mut |payload| match (name(payload, SET_NAME), number(payload, SET_FLAGS)) {
        (_, flags) if flags & SET_IS_ANONYMOUS != 0 => {}
        (Some(name), flags) => drop(inventory.sets.insert(name, flags & SET_IS_MAP != 0)),
        (None, _) => is_usable = false,
    })?;
    Ok(is_usable.then_some(inventory))
}

/// The family and name of each table that sees forwarded IPv4 packets.
pub(crate) fn forwarding_tables() -> io::Result<BTreeSet<(&'static str, String)>> {
    let (socket, mut tables) = (Socket::open()?, BTreeSet::new());
    for (number, family) in [(INET, "inet"), (IPV4, "ip")] {
        socket.request((GET_CHAIN, DUMP, number), &[], |payload| {
            if field(payload, CHAIN_HOOK).and_then(|hook| find(hook, HOOK_NUMBER)) == Some(&FORWARD.to_be_bytes()) {
                let table = field(payload, TABLE).and_then(|name| name.strip_suffix(&[0]));
                tables.extend(table.map(|table| (family, String::from_utf8_lossy(table).into_owned())));
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(tables)
}

/// Whether a set has an element. Only the first message of its dump is read.
pub(crate) fn has_elements(table: &str, set: &Name) -> io::Result<bool> {
    let (filter, mut found) = ([string(TABLE, table), string(SET_NAME, set.as_str())].concat(), false);
    Socket::open()?.request((GET_ELEMENTS, DUMP, INET), &filter, |payload| {
        found = field(payload, ELEMENT_LIST).is_some_and(|elements| !elements.is_empty());
        ControlFlow::Break(())
    })?;
    Ok(found)
}
