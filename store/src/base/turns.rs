//! A queue in which clients take turns by bytes, and so do the prefixes of each client.
//!
//! Next is whoever's item would end first if all were served at equal rates, so a small item overtakes large ones, and a flow
//! gains nothing by having many waiting. Items of one flow keep their order. Only flows with waiting items use memory.
//! Source: Golestani, "A self-clocked fair queueing scheme for broadband applications" (1994).

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

use bytes::Bytes;

use crate::base::flow::{Client, Flow};
use crate::base::planted::{self, Bug};

/// Waiting items, each with its size in bytes.
pub(crate) struct Turns<T> {
    clients: Fair<Client, Fair<Bytes, Fifo<T>>>,
    len: usize,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Turns { clients: Fair::default(), len: 0 }
    }
}

impl<T> Turns<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn bytes(&self) -> usize {
        self.clients.bytes
    }

    pub(crate) fn push(&mut self, flow: Flow, item: T, bytes: usize) {
        let Flow { client, prefix } =
            if planted::is(Bug::TurnsByArrival) { Flow { client: Client::Member, prefix: Bytes::new() } } else { flow };
        self.len += 1;
        self.clients.change(client, |prefixes| {
            prefixes.line.change(prefix, |fifo| {
                fifo.line.bytes += bytes;
                fifo.line.items.push_back((item, bytes));
            });
        });
    }

    /// Takes the item whose turn it is.
    pub(crate) fn pop(&mut self) -> Option<(T, usize)> {
        self.clients.pop().inspect(|_| self.len -= 1)
    }

    /// Takes the newest item under the longest prefix of the client that has most bytes waiting.
    pub(crate) fn shed(&mut self) -> Option<(T, usize)> {
        self.clients.shed().inspect(|_| self.len -= 1)
    }
}

/// What takes turns: one flow's items, or one client's flows.
trait Line: Default {
    type Item;

    fn bytes(&self) -> usize;
    /// The size of the item that [`Line::pop`] would give.
    fn next_bytes(&self) -> Option<usize>;
    fn pop(&mut self) -> Option<(Self::Item, usize)>;
    fn shed(&mut self) -> Option<(Self::Item, usize)>;
}

struct Fifo<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Fifo { items: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Line for Fifo<T> {
    type Item = T;

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn next_bytes(&self) -> Option<usize> {
        self.items.front().map(|(_, bytes)| *bytes)
    }

    fn pop(&mut self) -> Option<(T, usize)> {
        self.items.pop_front().inspect(|(_, bytes)| self.bytes -= bytes)
    }

    fn shed(&mut self) -> Option<(T, usize)> {
        self.items.pop_back().inspect(|(_, bytes)| self.bytes -= bytes)
    }
}

/// Lines that take turns. Virtual time counts the bytes that a line which was never idle would have had.
struct Fair<K, L> {
    entries: HashMap<K, Entry<L>>,
    /// By the virtual time at which the line's next item ends, and then by age.
    by_end: BTreeMap<(u64, u64), K>,
    /// By the bytes that wait, and then by age.
    by_bytes: BTreeMap<(usize, u64), K>,
    virtual_now: u64,
    next_id: u64,
    bytes: usize,
}

struct Entry<L> {
    line: L,
    id: u64,
    /// The virtual time at which its next item starts.
    start: u64,
}

impl<L: Line> Entry<L> {
    /// Its keys in `by_end` and `by_bytes`, unless it is empty.
    fn ranks(&self) -> Option<((u64, u64), (usize, u64))> {
        let end = self.start + self.line.next_bytes()? as u64;
        Some(((end, self.id), (self.line.bytes(), self.id)))
    }
}

impl<K, L> Default for Fair<K, L> {
    fn default() -> Self {
        Fair {
            entries: HashMap::new(),
            by_end: BTreeMap::new(),
            by_bytes: BTreeMap::new(),
            virtual_now: 0,
            next_id: 0,
            bytes: 0,
        }
    }
}

impl<K: Clone + Eq + Hash, L: Line> Fair<K, L> {
    /// Every change of a line passes here, which keeps both orders right and forgets a line that is empty.
    fn change<R>(&mut self, key: K, change: impl FnOnce(&mut Entry<L>) -> R) -> R {
        let mut entry = self.entries.remove(&key).unwrap_or_else(|| {
            self.next_id += 1;
            Entry { line: L::default(), id: self.next_id, start: self.virtual_now }
        });
        if let Some((end, bytes)) = entry.ranks() {
            self.by_end.remove(&end);
            self.by_bytes.remove(&bytes);
        }
        self.bytes -= entry.line.bytes();
        let result = change(&mut entry);
        self.bytes += entry.line.bytes();
        if let Some((end, bytes)) = entry.ranks() {
            self.by_end.insert(end, key.clone());
            self.by_bytes.insert(bytes, key.clone());
            self.entries.insert(key, entry);
        }
        result
    }
}

impl<K: Clone + Eq + Hash, L: Line> Line for Fair<K, L> {
    type Item = L::Item;

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn next_bytes(&self) -> Option<usize> {
        self.entries[self.by_end.first_key_value()?.1].line.next_bytes()
    }

    fn pop(&mut self) -> Option<(L::Item, usize)> {
        let (&(end, _), key) = self.by_end.first_key_value()?;
        let key = key.clone();
        if !planted::is(Bug::NewFlowsFirst) {
            self.virtual_now = self.virtual_now.max(end);
        }
        self.change(key, |entry| {
            entry.start = end;
            entry.line.pop()
        })
    }

    fn shed(&mut self) -> Option<(L::Item, usize)> {
        let key = self.by_bytes.last_key_value()?.1.clone();
        self.change(key, |entry| entry.line.shed())
    }
}

#[cfg(test)]
#[path = "turns_test.rs"]
mod tests;
