//! The desired content of a table: sets, chains and elements, each counted by its users.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Write as _;

use crate::{Name, Text, Token, text};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Id {
    Set(Name),
    Chain(Name),
    Element(Name, Text),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetKind {
    Set,
    Map,
    /// Filled by rules.
    Dynamic,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Set(SetKind, Text),
    Chain { hook: Option<Text>, rules: Vec<Text> },
    Element(Option<Text>),
}

/// A set, a map, a chain or an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub(crate) id: Id,
    pub(crate) body: Body,
}

impl Item {
    /// A set, declared as in `type ipv4_addr . inet_service`.
    pub fn set(name: &Name, declaration: Text) -> Item {
        Item { id: Id::Set(name.clone()), body: Body::Set(SetKind::Set, declaration) }
    }

    /// A map, declared as in `type ipv4_addr : verdict`.
    pub fn map(name: &Name, declaration: Text) -> Item {
        Item { id: Id::Set(name.clone()), body: Body::Set(SetKind::Map, declaration) }
    }

    /// A set that rules fill, and whose elements expire. They survive a full sync.
    pub fn dynamic_set(name: &Name, declaration: Text, timeout_seconds: u32) -> Item {
        let declaration = text!(declaration, "; flags dynamic,timeout; timeout ", timeout_seconds, "s");
        Item { id: Id::Set(name.clone()), body: Body::Set(SetKind::Dynamic, declaration) }
    }

    /// A chain.
    pub fn chain(name: &Name, rules: Vec<Text>) -> Item {
        Item { id: Id::Chain(name.clone()), body: Body::Chain { hook: None, rules } }
    }

    /// A chain that is named after its rules, so that all users of the same rules share it.
    pub fn shared_chain(prefix: impl Token, rules: Vec<Text>) -> Item {
        let mut content = String::new();
        for rule in &rules {
            let _ = writeln!(content, "{rule}");
        }
        Item::chain(&Name::hashed(prefix, &content), rules)
    }

    /// A chain on a hook, as in `type nat hook prerouting priority -100`. Its policy is to accept.
    pub fn base_chain(name: &Name, hook: Text, rules: Vec<Text>) -> Item {
        Item { id: Id::Chain(name.clone()), body: Body::Chain { hook: Some(hook), rules } }
    }

    /// An element of a set.
    pub fn element(set: &Name, key: Text) -> Item {
        Item { id: Id::Element(set.clone(), key), body: Body::Element(None) }
    }

    /// An element of a map.
    pub fn mapping(map: &Name, key: Text, value: Text) -> Item {
        Item { id: Id::Element(map.clone(), key), body: Body::Element(Some(value)) }
    }

    /// The name of the chain or set; for an element, of its set.
    pub fn name(&self) -> &Name {
        let (Id::Set(name) | Id::Chain(name) | Id::Element(name, _)) = &self.id;
        name
    }
}

/// A collection of items. An item that was added several times stays until it was removed as often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ruleset(BTreeMap<Id, (Body, usize)>);

impl Ruleset {
    /// Adds an item. Of two different items with the same name or key, the later one counts.
    pub fn add(&mut self, item: Item) {
        match self.0.entry(item.id) {
            Entry::Vacant(entry) => drop(entry.insert((item.body, 1))),
            Entry::Occupied(mut entry) => *entry.get_mut() = (item.body, entry.get().1 + 1),
        }
    }

    /// Undoes one [`Ruleset::add`] of this item.
    pub fn remove(&mut self, item: &Item) {
        match self.0.get_mut(&item.id) {
            Some((_, users)) if *users > 1 => *users -= 1,
            _ => drop(self.0.remove(&item.id)),
        }
    }

    pub(crate) fn get(&self, id: &Id) -> Option<&Body> {
        self.0.get(id).map(|(body, _)| body)
    }

    /// Sets, then chains, then elements by set.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Id, &Body)> {
        self.0.iter().map(|(id, (body, _))| (id, body))
    }

    /// The sets and maps that no rule fills.
    pub(crate) fn static_sets(&self) -> impl Iterator<Item = &Name> {
        let sets = self.iter().map_while(|item| match item {
            (Id::Set(name), Body::Set(kind, _)) => Some((name, *kind)),
            _ => None,
        });
        sets.filter(|(_, kind)| *kind != SetKind::Dynamic).map(|(name, _)| name)
    }

    pub(crate) fn has_elements(&self, set: &Name) -> bool {
        let first = self.0.range(Id::Element(set.clone(), Text::default())..).next();
        matches!(first, Some((Id::Element(name, _), _)) if name == set)
    }
}

impl FromIterator<Item> for Ruleset {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Ruleset {
        let mut ruleset = Ruleset::default();
        items.into_iter().for_each(|item| ruleset.add(item));
        ruleset
    }
}
