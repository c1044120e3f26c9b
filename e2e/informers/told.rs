//! What a reader was told, and whether it may be told so: of each object first its beginning, then its changes, then its end;
//! never an older state behind a newer one, nor anything after the end.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::{Context as _, ensure};
use fairlead_api::object::Object;
use fairlead_client::cache::{Delta, Key};

/// An object's uid and the revision of its state.
type Life = (String, u64);

/// Objects, with a sum that tells two such states apart without a look at each object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    sum: u64,
    lives: HashMap<Key, Life>,
}

fn life(object: &Object) -> anyhow::Result<Life> {
    Ok((object.uid().to_owned(), object.resource_version().parse().context("a resource version is a number")?))
}

fn hash(key: &Key, life: &Life) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, life).hash(&mut hasher);
    hasher.finish()
}

impl State {
    pub(crate) fn of<'o>(objects: impl IntoIterator<Item = &'o Object>) -> anyhow::Result<State> {
        let mut state = State::default();
        for object in objects {
            state.put(Key::of(object), life(object)?);
        }
        Ok(state)
    }

    /// Whether they differ for sure; where they do not, only a whole comparison tells.
    pub(crate) fn differs(&self, other: &State) -> bool {
        (self.sum, self.lives.len()) != (other.sum, other.lives.len())
    }

    fn put(&mut self, key: Key, life: Life) -> Option<Life> {
        self.sum = self.sum.wrapping_add(hash(&key, &life));
        let old = self.lives.insert(key.clone(), life);
        self.sum = self.sum.wrapping_sub(old.as_ref().map_or(0, |old| hash(&key, old)));
        old
    }

    fn remove(&mut self, key: &Key) -> Option<Life> {
        let old = self.lives.remove(key);
        self.sum = self.sum.wrapping_sub(old.as_ref().map_or(0, |old| hash(key, old)));
        old
    }
}

/// See above.
#[derive(Debug, Default)]
pub(crate) struct Told {
    pub(crate) state: State,
    ended: HashSet<String>,
    pub(crate) differences: usize,
    /// Ends that were told, but not as they happened.
    pub(crate) missed_ends: usize,
}

impl Told {
    pub(crate) fn hear(&mut self, delta: &Delta) -> anyhow::Result<()> {
        let (key, (uid, revision)) = (Key::of(delta.object()), life(delta.object())?);
        self.differences += 1;
        ensure!(!self.ended.contains(&uid), "{key} at {revision} was told after its end");
        match delta {
            Delta::Added(_) => {
                let old = self.state.put(key.clone(), (uid, revision));
                ensure!(old.is_none(), "{key} at {revision} is new, and {old:?} has not ended");
            }
            Delta::Updated { .. } => {
                let old = self.state.put(key.clone(), (uid.clone(), revision));
                ensure!(
                    old.as_ref().is_some_and(|(of, at)| *of == uid && *at < revision),
                    "{key} at {revision} was told behind {old:?}"
                );
            }
            Delta::Deleted { is_final, .. } => {
                let old = self.state.remove(&key);
                ensure!(
                    old.as_ref().is_some_and(|(of, at)| *of == uid && *at <= revision),
                    "the end of {key} at {revision} was told behind {old:?}"
                );
                self.missed_ends += usize::from(!is_final);
                self.ended.insert(uid);
            }
        }
        Ok(())
    }
}
