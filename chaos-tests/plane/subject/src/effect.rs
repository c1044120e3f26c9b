//! The changes of a run, each with the request that made it.

use std::fmt;

use crate::state::{Change, ChangeKind, State};
use crate::traffic::{Author, SUBJECT, Traffic, verb_name};

const EDITS_SHOWN: usize = 3;

#[derive(Clone, Debug)]
pub(crate) struct Effect {
    pub(crate) change: Change,
    /// `None` for the workload and the apiserver, which bypass the proxy.
    pub(crate) author: Option<Author>,
}

/// The changes of what is compared, in the store's order.
pub(crate) fn effects(state: &State, traffic: &Traffic) -> Vec<Effect> {
    let effect = |change: &Change| {
        let author = match change.kind {
            ChangeKind::Deleted | ChangeKind::Terminated => traffic.deleters.get(&change.version.uid),
            ChangeKind::Created | ChangeKind::Updated => traffic.writers.get(&change.version.revision),
        };
        Effect { change: change.clone(), author: author.cloned() }
    };
    state.changes.iter().filter(|change| change.name.is_some()).map(effect).collect()
}

impl Effect {
    pub(crate) fn is_subjects(&self) -> bool {
        self.author.as_ref().is_some_and(|author| author.client == SUBJECT)
    }

    /// Whether the subject deleted whichever object had the name.
    pub(crate) fn is_blind_delete(&self) -> bool {
        self.is_subjects()
            && matches!(self.change.kind, ChangeKind::Deleted | ChangeKind::Terminated)
            && self.author.as_ref().is_some_and(|author| !author.has_precondition)
    }

    pub(crate) fn edits(&self, path: &str) -> bool {
        self.change.edits.iter().any(|edit| edit.path == path)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { key, kind, edits, lost_owner, .. } = &self.change;
        let is_deletion = matches!(kind, ChangeKind::Deleted | ChangeKind::Terminated);
        match &self.author {
            Some(author) if self.is_subjects() => write!(f, "the subject's {}", verb_name(author.verb))?,
            Some(_) if is_deletion && lost_owner.is_some() => f.write_str("the garbage collector")?,
            Some(author) => f.write_str(&author.client)?,
            None => f.write_str("the workload or the cluster")?,
        }
        let done = match kind {
            ChangeKind::Created => "added",
            ChangeKind::Updated => "changed",
            ChangeKind::Terminated => "began to remove",
            ChangeKind::Deleted => "removed",
        };
        write!(f, " {done} {key}")?;
        if self.is_blind_delete() {
            f.write_str(" (by name only, without a UID precondition)")?;
        }
        for (index, edit) in edits.iter().take(EDITS_SHOWN).enumerate() {
            write!(f, "{} {} from {} to {}", if index == 0 { ":" } else { "," }, edit.path, edit.old, edit.new)?;
        }
        if edits.len() > EDITS_SHOWN {
            write!(f, ", and {} more", edits.len() - EDITS_SHOWN)?;
        }
        lost_owner.iter().try_for_each(|owner| write!(f, "; its owner is a deleted {owner}"))
    }
}
