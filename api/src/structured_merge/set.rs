//! A set of fields: a tree with its branches sorted, each mark a field that is in it.
//!
//! Promises: all operations are one pass over both sides; a branch without a mark does not exist. That a field is in the set
//! says nothing of those below or above it.
//! Source: structured-merge-diff `fieldpath/set.go`.

use std::cmp::Ordering;
use std::fmt;

use super::element::Element;

/// Fields, by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set<'a> {
    branches: Vec<Branch<'a>>,
}

/// A field, and what is below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch<'a> {
    /// The step that leads to it.
    pub element: Element<'a>,
    /// Whether it is in the set itself.
    pub is_member: bool,
    /// The fields below it that are.
    pub below: Set<'a>,
}

impl Branch<'_> {
    fn is_empty(&self) -> bool {
        !self.is_member && self.below.is_empty()
    }
}

impl<'a> Set<'a> {
    /// Without fields.
    pub const fn new() -> Set<'a> {
        Set { branches: Vec::new() }
    }

    /// Whether no field is in it.
    pub fn is_empty(&self) -> bool {
        self.branches.is_empty()
    }

    /// How many fields are in it.
    pub fn len(&self) -> usize {
        self.branches.iter().map(|branch| usize::from(branch.is_member) + branch.below.len()).sum()
    }

    /// The fields that are, or lie above, members; sorted.
    pub fn branches(&self) -> &[Branch<'a>] {
        &self.branches
    }

    /// Adds a branch; cheap when branches come in order.
    pub fn push(&mut self, branch: Branch<'a>) {
        if branch.is_empty() {
            return;
        }
        match self.branches.last().map(|last| last.element.cmp(&branch.element)) {
            None | Some(Ordering::Less) => self.branches.push(branch),
            Some(_) => match self.find(&branch.element) {
                Ok(at) => {
                    let there = &mut self.branches[at];
                    there.is_member |= branch.is_member;
                    there.below.unite(branch.below);
                }
                Err(at) => self.branches.insert(at, branch),
            },
        }
    }

    fn find(&self, element: &Element<'_>) -> Result<usize, usize> {
        self.branches.binary_search_by(|branch| branch.element.cmp(element))
    }

    /// Adds a field by its path; the empty path is no field.
    pub fn insert(&mut self, path: impl IntoIterator<Item = Element<'a>>) {
        let mut path = path.into_iter();
        let Some(mut element) = path.next() else { return };
        let mut at = self;
        loop {
            let found = at.find(&element);
            let place = found.unwrap_or_else(|place| {
                at.branches.insert(place, Branch { element, is_member: false, below: Set::new() });
                place
            });
            let branch = &mut at.branches[place];
            match path.next() {
                None => {
                    branch.is_member = true;
                    return;
                }
                Some(next) => element = next,
            }
            at = &mut branch.below;
        }
    }

    /// The branch of a step.
    pub fn branch(&self, element: &Element<'_>) -> Option<&Branch<'a>> {
        self.find(element).ok().map(|at| &self.branches[at])
    }

    /// Whether the field at a path is in it.
    pub fn has(&self, path: &[Element<'_>]) -> bool {
        let Some((last, before)) = path.split_last() else { return false };
        let set = before.iter().try_fold(self, |set, element| set.branch(element).map(|branch| &branch.below));
        set.and_then(|set| set.branch(last)).is_some_and(|branch| branch.is_member)
    }

    /// Adds the fields of another set.
    pub fn unite(&mut self, other: Set<'a>) {
        if self.is_empty() {
            *self = other;
            return;
        }
        if other.is_empty() {
            return;
        }
        let mut mine = std::mem::take(&mut self.branches).into_iter().peekable();
        for mut branch in other.branches {
            while let Some(before) = mine.next_if(|mine| mine.element < branch.element) {
                self.branches.push(before);
            }
            if let Some(same) = mine.next_if(|mine| mine.element == branch.element) {
                branch.is_member |= same.is_member;
                branch.below.unite(same.below);
            }
            self.branches.push(branch);
        }
        self.branches.extend(mine);
    }

    /// The fields of all sets. By halves: one after the other, each would walk all that came before it.
    pub fn union_of(mut sets: Vec<Set<'a>>) -> Set<'a> {
        if sets.len() <= 1 {
            return sets.pop().unwrap_or_default();
        }
        let mut all = Set::union_of(sets.split_off(sets.len() / 2));
        all.unite(Set::union_of(sets));
        all
    }

    /// Takes the fields of another set out, and tells whether one of them was there.
    pub fn subtract(&mut self, other: &Set<'_>) -> bool {
        self.without(other, |branch, other| {
            let hit = branch.is_member && other.is_member;
            branch.is_member &= !other.is_member;
            branch.below.subtract(&other.below) || hit
        })
    }

    /// Takes the fields of another set out, with all that lies below them.
    pub fn subtract_trees(&mut self, other: &Set<'_>) -> bool {
        self.without(other, |branch, other| {
            if other.is_member {
                branch.is_member = false;
                branch.below = Set::new();
                return true;
            }
            branch.below.subtract_trees(&other.below)
        })
    }

    /// Changes the branches that both have, and drops those that are then empty.
    fn without(&mut self, other: &Set<'_>, mut how: impl FnMut(&mut Branch<'a>, &Branch<'_>) -> bool) -> bool {
        if other.is_empty() {
            return false;
        }
        let (mut others, mut changed) = (other.branches.iter().peekable(), false);
        self.branches.retain_mut(|branch| {
            while others.next_if(|other| other.element < branch.element).is_some() {}
            let Some(other) = others.next_if(|other| other.element == branch.element) else { return true };
            let hit = how(branch, other);
            changed |= hit;
            !hit || !branch.is_empty()
        });
        changed
    }

    /// The fields that are in both.
    #[must_use]
    pub fn intersection(&self, other: &Set<'_>) -> Set<'a> {
        let mut others = other.branches.iter().peekable();
        let mut out = Set::new();
        for branch in &self.branches {
            while others.next_if(|other| other.element < branch.element).is_some() {}
            let Some(other) = others.next_if(|other| other.element == branch.element) else { continue };
            let is_member = branch.is_member && other.is_member;
            let below = branch.below.intersection(&other.below);
            if is_member || !below.is_empty() {
                out.branches.push(Branch { element: branch.element.clone(), is_member, below });
            }
        }
        out
    }

    /// Whether every field of it is in the other one.
    pub fn is_within(&self, other: &Set<'_>) -> bool {
        let mut others = other.branches.iter().peekable();
        self.branches.iter().all(|branch| {
            while others.next_if(|other| other.element < branch.element).is_some() {}
            others
                .next_if(|other| other.element == branch.element)
                .is_some_and(|other| (other.is_member || !branch.is_member) && branch.below.is_within(&other.below))
        })
    }

    /// The paths of all fields, as messages print them; those of one level before those below it.
    pub fn paths(&self) -> Vec<String> {
        let mut out = Vec::new();
        self.write_paths(&mut String::new(), &mut out);
        out
    }

    fn write_paths(&self, prefix: &mut String, out: &mut Vec<String>) {
        for branch in self.branches.iter().filter(|branch| branch.is_member) {
            out.push(format!("{prefix}{}", branch.element));
        }
        for branch in self.branches.iter().filter(|branch| !branch.below.is_empty()) {
            let length = prefix.len();
            prefix.push_str(&branch.element.to_string());
            branch.below.write_paths(prefix, out);
            prefix.truncate(length);
        }
    }

    /// Free of what it was borrowed from.
    #[must_use]
    pub fn into_owned(self) -> Set<'static> {
        let owned = self.branches.into_iter().map(|Branch { element, is_member, below }| Branch {
            element: element.into_owned(),
            is_member,
            below: below.into_owned(),
        });
        Set { branches: owned.collect() }
    }

    /// Of fields by their names alone.
    pub fn of_names<'n>(paths: impl IntoIterator<Item = &'n [&'a str]>) -> Set<'a>
    where
        'a: 'n,
    {
        let mut set = Set::new();
        for path in paths {
            set.insert(path.iter().map(|name| Element::Field((*name).into())));
        }
        set
    }
}

/// One path a line.
impl fmt::Display for Set<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.paths().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    type Path = Vec<u8>;

    fn element(step: u8) -> Element<'static> {
        Element::Field(step.to_string().into())
    }

    fn set(paths: &BTreeSet<Path>) -> Set<'static> {
        let mut set = Set::new();
        for path in paths {
            set.insert(path.iter().map(|step| element(*step)));
        }
        set
    }

    fn paths() -> impl Strategy<Value = BTreeSet<Path>> {
        proptest::collection::btree_set(proptest::collection::vec(0u8..4, 1..5), 0..20)
    }

    proptest! {
        #[test]
        fn a_union_of_many_has_the_paths_of_each(all in proptest::collection::vec(paths(), 0..8)) {
            let union = Set::union_of(all.iter().map(set).collect());
            prop_assert_eq!(union, set(&all.into_iter().flatten().collect()));
        }

        #[test]
        fn it_behaves_as_a_set_of_paths(a in paths(), b in paths()) {
            let (left, right) = (set(&a), set(&b));
            let mut union = left.clone();
            union.unite(right.clone());
            prop_assert_eq!(&union, &set(&a.union(&b).cloned().collect()));
            let mut difference = left.clone();
            prop_assert_eq!(difference.subtract(&right), a.intersection(&b).next().is_some());
            prop_assert_eq!(&difference, &set(&a.difference(&b).cloned().collect()));
            let common = left.intersection(&right);
            prop_assert_eq!(&common, &set(&a.intersection(&b).cloned().collect()));
            let mut trees = left.clone();
            trees.subtract_trees(&right);
            let above = |path: &Path| (1..=path.len()).any(|length| b.contains(&path[..length]));
            prop_assert_eq!(&trees, &set(&a.iter().filter(|path| !above(path)).cloned().collect()));
            prop_assert_eq!(left.is_within(&right), a.is_subset(&b));
            prop_assert!(common.is_within(&left) && left.is_within(&union));
            prop_assert_eq!(left.len(), a.len());
            for path in &b {
                let path: Vec<_> = path.iter().map(|step| element(*step)).collect();
                prop_assert!(right.has(&path) && union.has(&path) && !difference.has(&path));
            }
        }
    }

    #[test]
    fn paths_of_a_level_are_printed_before_those_below() {
        let set = Set::of_names([&["a", "b"][..], &["c"], &["a"]]);
        assert_eq!(set.to_string(), ".a\n.c\n.a.b");
    }
}
