//! How an object ends: at once, when its finalizers are done, or after its time of grace.
//!
//! Pure: an object and options in, what becomes of it out.
//! Source: apiserver `pkg/registry/rest/delete.go`, `pkg/registry/generic/registry/store.go` (`markAsDeleting`,
//! `deletionFinalizersForGarbageCollection`).

use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_api::time::Instant;
use fairlead_kinds::{Grace, Propagation, Strategy};

use super::terms::Place;

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// What becomes of dependents, where a delete says it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependents {
    /// The garbage collector deletes them once the object is gone.
    Background,
    /// They go first.
    Foreground,
    /// They stay.
    Orphan,
}

/// What a delete asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Seconds that the end may take.
    pub grace: Option<i64>,
    /// Only this life of the object.
    pub uid: Option<String>,
    /// Only this state of it.
    pub resource_version: Option<String>,
    /// What becomes of dependents.
    pub dependents: Option<Dependents>,
}

impl Options {
    /// Whether the object is the one that is meant.
    ///
    /// # Errors
    /// The conflict, which names the kind and not the resource.
    pub fn check(&self, place: &Place, object: &Object) -> Result<(), Status> {
        let kind =
            fairlead_api::gvk::GroupResource { group: place.kind.group.clone(), resource: place.kind.kind.clone() };
        let (uid, version) = (object.uid(), object.resource_version());
        let conflict = |why: String| Err(Status::conflict(&kind, object.name(), &why));
        match (&self.uid, &self.resource_version) {
            (Some(wanted), _) if wanted != uid => conflict(format!(
                "the UID in the precondition ({wanted}) does not match the UID in record ({uid}). The object might have been \
                 deleted and then recreated"
            )),
            (_, Some(wanted)) if wanted != version => conflict(format!(
                "the ResourceVersion in the precondition ({wanted}) does not match the ResourceVersion in record ({version}). The \
                 object might have been modified"
            )),
            _ => Ok(()),
        }
    }
}

/// What a delete makes of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Nothing new: it is ending already.
    Begun,
    /// It is marked, and stays until somebody finishes it.
    Marked,
    /// It is marked, and then goes.
    MarkedAndGone,
    /// It goes.
    Gone,
}

/// Prepares an object for its end.
pub(crate) fn end(strategy: &dyn Strategy, object: &mut Object, options: &Options, now: Instant) -> Ending {
    let asked = options.grace.map(|seconds| if seconds < 0 { 1 } else { seconds });
    let graceful = match graceful(strategy, object, asked, now) {
        Some(None) => return Ending::Begun,
        Some(Some(seconds)) => Some(seconds),
        None => None,
    };
    let finalizers = finalizers(strategy, object, options.dependents);
    let is_held = !finalizers.is_empty();
    object.set_finalizers(finalizers);
    match graceful {
        Some(seconds) if is_held || seconds > 0 => Ending::Marked,
        Some(_) => Ending::MarkedAndGone,
        None if is_held => {
            mark(object, now);
            Ending::Marked
        }
        None => Ending::Gone,
    }
}

/// The time that the end may take, which is marked in the object; `Some(None)` when it is ending already, `None` when the kind
/// knows no grace.
fn graceful(strategy: &dyn Strategy, object: &mut Object, asked: Option<i64>, now: Instant) -> Option<Option<i64>> {
    let Grace::Seconds(granted) = strategy.grace(object, asked) else { return None };
    let Some(due) = object.deletion_timestamp() else {
        set_end(object, Instant { seconds: now.seconds.saturating_add(granted), nanos: 0 }, granted);
        if object.generation() > 0 {
            object.set_generation(object.generation().saturating_add(1));
        }
        return Some(Some(granted));
    };
    let left = object.deletion_grace_period_seconds().unwrap_or_default();
    match asked {
        _ if left == 0 => None,
        Some(asked) if asked < left => {
            // A clamped deadline no longer shows when the deletion began.
            let begun =
                if due.seconds == Instant::MAX.seconds { now.seconds } else { due.seconds.saturating_sub(left) };
            let sooner = begun.saturating_add(asked);
            let seconds = if sooner < now.seconds { asked.min(1) } else { asked };
            set_end(object, Instant { seconds: sooner.max(now.seconds), nanos: 0 }, seconds);
            Some(Some(seconds))
        }
        _ => Some(None),
    }
}

fn set_end(object: &mut Object, at: Instant, grace: i64) {
    object.set_deletion_timestamp(Some(at));
    object.set_deletion_grace_period_seconds(Some(grace));
}

/// Marks an object whose finalizers are pending.
fn mark(object: &mut Object, now: Instant) {
    if object.deletion_timestamp().is_none() && object.generation() > 0 {
        object.set_generation(object.generation().saturating_add(1));
    }
    let at = object.deletion_timestamp().filter(|at| at.seconds <= now.seconds);
    set_end(object, at.unwrap_or(now), 0);
}

/// The finalizers with those that tell the garbage collector what to do.
pub(crate) fn finalizers(strategy: &dyn Strategy, object: &Object, asked: Option<Dependents>) -> Vec<String> {
    let told = object.finalizers().find_map(|finalizer| match finalizer {
        ORPHAN => Some(Dependents::Orphan),
        FOREGROUND => Some(Dependents::Foreground),
        _ => None,
    });
    let usual = match strategy.propagation() {
        Propagation::Background => Dependents::Background,
        Propagation::Orphan => Dependents::Orphan,
    };
    let others = object.finalizers().filter(|finalizer| !matches!(*finalizer, ORPHAN | FOREGROUND));
    let mut finalizers: Vec<String> = others.map(str::to_owned).collect();
    match asked.or(told).unwrap_or(usual) {
        Dependents::Orphan => finalizers.push(ORPHAN.to_owned()),
        Dependents::Foreground => finalizers.push(FOREGROUND.to_owned()),
        Dependents::Background => {}
    }
    finalizers
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersionKind;
    use fairlead_api::object::Map;

    use super::*;

    const NOW: Instant = Instant { seconds: 1_000, nanos: 0 };

    /// A kind that ends at once, or is given 30 seconds, or what it is asked for.
    #[derive(Debug)]
    struct Kind {
        is_graceful: bool,
    }

    impl Strategy for Kind {
        fn grace(&self, _: &Object, asked: Option<i64>) -> Grace {
            if self.is_graceful { Grace::Seconds(asked.unwrap_or(30)) } else { Grace::None }
        }
    }

    fn object(finalizers: &[&str]) -> Object {
        let mut object = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
        object.set_generation(1);
        object.set_finalizers(finalizers.iter().map(|name| (*name).to_owned()));
        object
    }

    fn grace(grace: Option<i64>) -> Options {
        Options { grace, ..Options::default() }
    }

    #[test]
    fn what_has_neither_grace_nor_finalizers_goes_at_once() {
        let strategy = Kind { is_graceful: false };
        let mut free = object(&[]);
        assert_eq!(end(&strategy, &mut free, &grace(None), NOW), Ending::Gone);
        let mut held = object(&["a/b"]);
        assert_eq!(end(&strategy, &mut held, &grace(None), NOW), Ending::Marked);
        assert_eq!((held.deletion_timestamp(), held.generation()), (Some(NOW), 2));
        assert_eq!(held.deletion_grace_period_seconds(), Some(0));
        assert_eq!(end(&strategy, &mut held, &grace(None), NOW), Ending::Marked);
        assert_eq!(held.generation(), 2, "it rises once");
    }

    #[test]
    fn grace_is_given_once_and_can_only_be_shortened() {
        let strategy = Kind { is_graceful: true };
        let mut pod = object(&[]);
        let time = |pod: &Object| (pod.deletion_timestamp().unwrap().seconds, pod.deletion_grace_period_seconds());
        // Asked; what happens, until when, and how long that is.
        for (asked, ending, at, seconds) in [
            (None, Ending::Marked, 1_030, 30),
            (None, Ending::Begun, 1_030, 30),
            (Some(60), Ending::Begun, 1_030, 30),
            (Some(10), Ending::Marked, 1_010, 10),
            (Some(-7), Ending::Marked, 1_001, 1),
            (Some(0), Ending::MarkedAndGone, 1_000, 0),
            (Some(5), Ending::Gone, 1_000, 0),
        ] {
            assert_eq!(end(&strategy, &mut pod, &grace(asked), NOW), ending, "{asked:?}");
            assert_eq!(time(&pod), (at, Some(seconds)), "{asked:?}");
        }
        assert_eq!(pod.generation(), 2);
    }

    #[test]
    fn finalizers_tell_the_garbage_collector_what_was_asked_for() {
        let strategy = Kind { is_graceful: false };
        for (has, asked, becomes) in [
            (&["a/b"][..], None, &["a/b"][..]),
            (&["a/b"], Some(Dependents::Orphan), &["a/b", "orphan"]),
            (&["orphan"], Some(Dependents::Foreground), &["foregroundDeletion"]),
            (&["orphan"], Some(Dependents::Background), &[]),
            (&["foregroundDeletion"], None, &["foregroundDeletion"]),
        ] {
            assert_eq!(finalizers(&strategy, &object(has), asked), becomes, "{has:?} {asked:?}");
        }
    }
}
