//! Removes or replaces one pseudo-header in a client's header blocks, and decodes the value of no other field.
//!
//! An edited field is withheld from hyper's dynamic table, and later indexes are renumbered. hyper's table is then never fuller
//! than the client's, and evicts nothing earlier, even if a replacement is longer (RFC 7541 §2.3.3, §4.4).

use std::borrow::Cow;
use std::collections::VecDeque;

use super::block::BLOCK_BYTES_MAX;
use super::hpack::{self, Field, Literal};

/// The client's table has at most 4,096 bytes, and an entry takes 32 or more.
const ENTRIES_MAX: u32 = 4096 / 32;
/// Enough for a full table in which every byte is percent-encoded.
const WITHHELD_BYTES_MAX: usize = 3 * 4096;

/// The field that a [`Rewriter`] edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PseudoHeader {
    /// `:authority`, however its name is encoded.
    Authority,
    /// `:path`, where its name is an index of the static table or of an edited entry.
    Path,
}

impl PseudoHeader {
    /// The first index of the name in the static table.
    fn index(self) -> u32 {
        match self {
            PseudoHeader::Authority => 1,
            PseudoHeader::Path => 4,
        }
    }

    /// The value of the static table's entry `index`, if that entry has this name.
    fn static_value(self, index: u32) -> Option<&'static [u8]> {
        match (self, index) {
            (PseudoHeader::Authority, 1) => Some(b""),
            (PseudoHeader::Path, 4) => Some(b"/"),
            (PseudoHeader::Path, 5) => Some(b"/index.html"),
            _ => None,
        }
    }
}

/// What happens to a field.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// The field is passed on.
    Keep,
    /// The field is left out.
    Remove,
    /// The field gets this value.
    Replace(Vec<u8>),
}

impl Edit {
    fn bytes(&self) -> usize {
        if let Edit::Replace(value) = self { value.len() } else { 0 }
    }
}

/// The client's dynamic table. The masks have one bit for each entry, the newest lowest.
#[derive(Debug, Default)]
struct Table {
    entries: u32,
    /// The entries whose name is the edited `:authority`.
    authorities: u128,
    /// The entries that hyper's table lacks.
    withheld: u128,
    /// The edit of each withheld entry, the newest first.
    edits: VecDeque<Edit>,
    edit_bytes: usize,
}

impl Table {
    fn insert(&mut self, is_authority: bool, edit: &Edit) {
        if self.entries == ENTRIES_MAX {
            self.evict();
        }
        let is_withheld = *edit != Edit::Keep;
        self.entries += 1;
        self.authorities = (self.authorities << 1) | u128::from(is_authority);
        self.withheld = (self.withheld << 1) | u128::from(is_withheld);
        if is_withheld {
            self.edit_bytes += edit.bytes();
            self.edits.push_front(edit.clone());
        }
        while self.edit_bytes > WITHHELD_BYTES_MAX {
            self.evict();
        }
    }

    /// Forgets the oldest entry. Its bits stay in the masks, beyond `entries`.
    fn evict(&mut self) {
        self.entries -= 1;
        if (self.withheld >> self.entries) & 1 != 0 {
            self.edit_bytes -= self.edits.pop_back().map_or(0, |edit| edit.bytes());
        }
    }
}

/// Rewrites the header blocks of one connection.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rewriter {
    header: PseudoHeader,
    edit: fn(Option<&[u8]>) -> Edit,
    table: Table,
}

impl Rewriter {
    /// `edit` is called with each value of `header`, or with `None` if the value's Huffman code is malformed.
    pub fn new(header: PseudoHeader, edit: fn(Option<&[u8]>) -> Edit) -> Rewriter {
        Rewriter { header, edit, table: Table::default() }
    }

    /// Takes the fields of each block in turn, and borrows them if nothing changes. `None` if they are malformed or grow too large.
    pub fn rewrite<'a>(&mut self, fields: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let (mut rest, mut changed) = (fields, None);
        while !rest.is_empty() {
            let before = &fields[..fields.len() - rest.len()];
            let field = Field::read(&mut rest)?;
            let (index, edit) = self.translate(&field)?;
            if changed.is_none() && index == field.index && edit == Edit::Keep {
                continue;
            }
            let output = changed.get_or_insert_with(|| before.to_vec());
            match edit {
                Edit::Keep => field.write(index, output),
                Edit::Remove => {}
                Edit::Replace(value) => hpack::write_unindexed(self.header.index(), &value, output),
            }
            if output.len() > BLOCK_BYTES_MAX {
                return None;
            }
        }
        Some(changed.map_or(Cow::Borrowed(fields), Cow::Owned))
    }

    /// The field's index in hyper's tables, and its edit. `None` if the client's table lacks the entry.
    fn translate(&mut self, field: &Field<'_>) -> Option<(u32, Edit)> {
        if field.is_size_update() {
            return Some((field.index, Edit::Keep));
        }
        let bit = match field.dynamic_position() {
            Some(position) if position >= self.table.entries => return None,
            Some(position) => 1_u128 << position,
            None => 0,
        };
        let is_withheld = self.table.withheld & bit != 0;
        let newer_withheld = (self.table.withheld & bit.saturating_sub(1)).count_ones();
        let index = if is_withheld { self.header.index() } else { field.index - newer_withheld };
        let static_value = self.header.static_value(index);
        let Some(value) = field.value else {
            let edit = match static_value {
                _ if is_withheld => self.table.edits.get(newer_withheld as usize)?.clone(),
                Some(value) => (self.edit)(Some(value)),
                None => Edit::Keep,
            };
            return Some((index, edit));
        };
        let is_authority = self.header == PseudoHeader::Authority
            && (static_value.is_some()
                || self.table.authorities & bit != 0
                || field.name.and_then(Literal::decode).is_some_and(|name| *name == *b":authority"));
        let is_edited = is_authority || static_value.is_some();
        let edit = if is_edited { (self.edit)(value.decode().as_deref()) } else { Edit::Keep };
        if field.is_inserted() {
            self.table.insert(is_authority, &edit);
        }
        Some((index, edit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tripling_paths() -> Rewriter {
        Rewriter::new(PseudoHeader::Path, |path| path.map_or(Edit::Keep, |path| Edit::Replace(path.repeat(3))))
    }

    #[test]
    fn the_table_keeps_its_newest_128_entries() {
        let mut rewriter = tripling_paths();
        rewriter.rewrite(&[&b"\x44\x01a\x44\x01b"[..], &b"\x41\x00".repeat(127)].concat()).unwrap();
        // The indexes 188, 189 and 190.
        assert_eq!(*rewriter.rewrite(b"\xff\x3d\xff\x3e").unwrap(), *b"\xff\x3d\x04\x03bbb");
        assert_eq!(rewriter.rewrite(b"\xff\x3f"), None);
        assert_eq!((rewriter.table.edits.len(), rewriter.table.edit_bytes), (1, 3));
    }

    #[test]
    fn replacements_beyond_the_size_of_a_table_are_forgotten() {
        let mut rewriter = tripling_paths();
        let path = [&b"\x44\x7f\x81\x0f"[..], &[b'/'; 2048]].concat();
        rewriter.rewrite(&[&path[..], b"\x41\x00", &path, &path].concat()).unwrap();
        assert_eq!(rewriter.table.edit_bytes, WITHHELD_BYTES_MAX);
        assert_eq!(*rewriter.rewrite(b"\xc0").unwrap(), *b"\xbe");
        assert_eq!(rewriter.rewrite(b"\xc1"), None);
    }

    #[test]
    fn a_block_without_an_edit_is_not_copied() {
        let fields = b"\x3f\xe1\x1f\x83\x41\x01h\xbe";
        assert!(matches!(tripling_paths().rewrite(fields), Some(Cow::Borrowed(same)) if same == fields));
    }

    #[test]
    fn an_integer_has_at_most_five_bytes() {
        assert!(tripling_paths().rewrite(b"\x3f\x80\x80\x80\x00").is_some());
        assert_eq!(tripling_paths().rewrite(b"\x3f\x80\x80\x80\x80\x00"), None);
    }
}
