//! What writers know of objects that have yet to come back from the store.
//!
//! Whoever writes an object has it decoded, and others want it so a moment later. He says so before he writes, since a change is
//! often watched before its write is answered; whoever reads the object first tells it what its writer knew.
//! Does not: promise anything. What nobody has foretold is decoded by whoever needs it.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use fairlead_sync::Mutex;

use super::{Key, Object};

/// Tells an object what its writer knows of it.
pub type Known = Box<dyn FnOnce(&Arc<Object>) + Send>;

/// What is known of the writes that are under way: one for each key, and none longer than its [`Telling`].
#[derive(Default)]
pub struct Foretold(Mutex<HashMap<Key, (Bytes, Known)>>);

impl Foretold {
    fn all(&self) -> MutexGuard<'_, HashMap<Key, (Bytes, Known)>> {
        self.0.lock()
    }

    /// These bytes are about to be written.
    pub fn tell(self: &Arc<Self>, key: &Key, value: &Bytes, known: Known) -> Telling {
        self.all().insert(key.clone(), (value.clone(), known));
        Telling { foretold: Arc::clone(self), key: key.clone(), value: value.clone() }
    }

    /// This object was read from these bytes.
    pub fn meet(&self, object: &Arc<Object>, value: &[u8]) {
        let known = {
            let mut all = self.all();
            let is_it = all.get(&object.key).is_some_and(|(foretold, _)| foretold == value);
            if is_it { all.remove(&object.key) } else { None }
        };
        if let Some((_, known)) = known {
            known(object);
        }
    }
}

impl fmt::Debug for Foretold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.all().keys()).finish()
    }
}

/// A write under way; what was foretold of it is forgotten with this, whatever has become of it.
#[derive(Debug)]
pub struct Telling {
    foretold: Arc<Foretold>,
    key: Key,
    value: Bytes,
}

impl Drop for Telling {
    fn drop(&mut self) {
        let mut all = self.foretold.all();
        // Somebody else may write there meanwhile.
        if all.get(&self.key).is_some_and(|(value, _)| value.as_ptr() == self.value.as_ptr()) {
            all.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::storage::{Attributes, Memo, Revision, SealId};

    fn read(value: &'static [u8]) -> Arc<Object> {
        let (key, attributes, seal) = (Key::new("/registry/a"), Attributes::default(), SealId::PLAIN);
        let encoded = Bytes::from_static(value);
        Arc::new(Object { key, revision: Revision::new(7), encoded, attributes, seal, memo: Memo::default() })
    }

    #[test]
    fn an_object_learns_once_what_the_writer_of_just_these_bytes_knew_while_he_writes() {
        let (foretold, told) = (Arc::new(Foretold::default()), Arc::new(AtomicUsize::new(0)));
        let tell = |value: &'static [u8]| {
            let told = Arc::clone(&told);
            let known = Box::new(move |object: &Arc<Object>| {
                assert_eq!(object.revision, Revision::new(7));
                told.fetch_add(1, Ordering::Relaxed);
            });
            foretold.tell(&Key::new("/registry/a"), &Bytes::from_static(value), known)
        };
        let telling = tell(b"one");
        foretold.meet(&read(b"other"), b"other");
        assert_eq!(told.load(Ordering::Relaxed), 0, "somebody else has written that");
        foretold.meet(&read(b"one"), b"one");
        foretold.meet(&read(b"one"), b"one");
        assert_eq!(told.load(Ordering::Relaxed), 1);
        drop(telling);

        let first = tell(b"one");
        let second = tell(b"two");
        drop(first);
        foretold.meet(&read(b"two"), b"two");
        assert_eq!(told.load(Ordering::Relaxed), 2, "the end of one write leaves another's");
        drop(second);
        drop(tell(b"three"));
        foretold.meet(&read(b"three"), b"three");
        assert_eq!(told.load(Ordering::Relaxed), 2, "its write was given up");
    }
}
