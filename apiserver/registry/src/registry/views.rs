//! What readers make of an object, made once a revision and shared: decoded, in other versions and forms, as rows of a table.
//!
//! Views lie in the object's own [`crate::storage::Memo`], so that finding one costs no shared lock, and are gone with it. A
//! [`Budget`] bounds what all of them take: the oldest are forgotten first, and made again if somebody asks. Decoded objects and
//! watch events each have a part of their own: they are large, and wanted soon after a write or not at all.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard, OnceLock, Weak};

use bytes::Bytes;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object;
use fairlead_kinds::Cell;
use fairlead_sync::Mutex;

use super::versioned::Versions;
use crate::storage::Object;

/// What a view takes beside its own size: its slot, its place in the order, and what is left of an object that is gone.
const VIEW_BYTES: usize = 64 + size_of::<Object>();
/// Entries that are added between two sweeps, at least.
const SWEEP_ENTRIES_MIN: usize = 256;

/// What a view shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// The object, decoded.
    Decoded,
    /// The object in JSON.
    Json,
    /// The object in protobuf, in its envelope.
    Protobuf,
    /// Its metadata as PartialObjectMetadata, in JSON.
    Metadata,
    /// The same in protobuf.
    MetadataProtobuf,
    /// As a row of a table.
    Row,
    /// A watch's event with the object in this form; which event is told by its first letter.
    Event(u8, &'static Form),
}

impl Form {
    /// Its part of the budget.
    fn part(self) -> usize {
        match self {
            Form::Decoded => 0,
            Form::Event(..) => 1,
            _ => 2,
        }
    }
}

/// A view.
#[derive(Clone, Debug)]
pub enum View {
    /// Encoded.
    Bytes(Bytes),
    /// Decoded.
    Object(Arc<object::Object>),
    /// As a row.
    Row(Arc<Row>),
}

/// What a row of a table needs of an object.
#[derive(Debug)]
pub struct Row {
    /// Its cells.
    pub cells: Vec<Cell>,
    /// What else the row says, in JSON; empty for nothing.
    pub conditions: Bytes,
    /// The object's metadata in JSON, as a part of its own bytes; `None` where it has to be put into order first.
    pub metadata: Option<Bytes>,
}

impl View {
    /// About how much memory it takes; decoded objects take a multiple of their text.
    fn bytes(&self, object: &Object) -> usize {
        let own = match self {
            View::Bytes(bytes) => bytes.len(),
            View::Object(_) => 4 * object.encoded.len(),
            View::Row(row) => 64 * row.cells.len(),
        };
        own + VIEW_BYTES
    }
}

type Slot = Arc<OnceLock<View>>;

/// The views of one object.
#[derive(Debug, Default)]
struct Views(Mutex<Vec<(Form, GroupVersion, Slot)>>, OnceLock<Box<Versions>>);

/// What a webhook has made of an object. No budget drops that: it cannot be made again at will.
pub(super) fn versions(object: &Object) -> &Versions {
    object.memo.of::<Views>().1.get_or_init(Box::default)
}

impl Views {
    fn slots(&self) -> MutexGuard<'_, Vec<(Form, GroupVersion, Slot)>> {
        self.0.lock()
    }

    fn slot(&self, form: Form, version: &GroupVersion) -> Slot {
        let mut slots = self.slots();
        if let Some((.., slot)) = slots.iter().find(|(other, of, _)| *other == form && of == version) {
            return Arc::clone(slot);
        }
        let slot = Slot::default();
        slots.push((form, version.clone(), Arc::clone(&slot)));
        slot
    }
}

/// Bounds the memory of all views.
#[derive(Debug)]
pub struct Budget {
    parts: [Part; 3],
}

/// A part of the budget.
#[derive(Debug)]
struct Part {
    bytes_max: usize,
    made: Mutex<Made>,
}

/// Whose views were made, oldest first.
#[derive(Debug, Default)]
struct Made {
    order: VecDeque<(Weak<Object>, usize)>,
    bytes: usize,
    /// Entries that can be added until the next sweep.
    until_sweep: usize,
}

impl Made {
    fn push(&mut self, object: &Arc<Object>, bytes: usize) {
        if self.until_sweep == 0 {
            self.sweep();
        }
        self.until_sweep -= 1;
        self.order.push_back((Arc::downgrade(object), bytes));
        self.bytes += bytes;
    }

    /// Removes the entries of dropped objects, whose weak references keep their allocations. Their bytes count for the entry
    /// before them, so that its view is forgotten no later.
    fn sweep(&mut self) {
        for (object, bytes) in std::mem::take(&mut self.order) {
            match self.order.back_mut() {
                _ if object.strong_count() > 0 => self.order.push_back((object, bytes)),
                Some((_, older)) => *older += bytes,
                None => self.bytes -= bytes,
            }
        }
        self.until_sweep = self.order.len().max(SWEEP_ENTRIES_MIN);
    }
}

impl Budget {
    /// For so many bytes of decoded objects, and of all else; about. Watch events may take a sixteenth of the latter on top.
    pub fn new(trees_bytes_max: usize, others_bytes_max: usize) -> Budget {
        let part = |bytes_max| Part { bytes_max, made: Mutex::default() };
        Budget { parts: [trees_bytes_max, others_bytes_max / 16, others_bytes_max].map(part) }
    }

    /// A view of an object, made unless it is there.
    ///
    /// # Errors
    /// Those of `make`; nothing is kept then.
    pub fn view<E>(
        &self,
        object: &Arc<Object>,
        form: Form,
        version: &GroupVersion,
        make: impl FnOnce() -> Result<View, E>,
    ) -> Result<View, E> {
        let slot = object.memo.of::<Views>().slot(form, version);
        if let Some(view) = slot.get() {
            return Ok(view.clone());
        }
        let mut made = Some(make()?);
        let view = slot.get_or_init(|| {
            let view = made.take().expect("it was just made");
            self.count(object, form.part(), view.bytes(object));
            view
        });
        Ok(view.clone())
    }

    /// A view that is there.
    pub fn find(&self, object: &Object, form: Form, version: &GroupVersion) -> Option<View> {
        let slots = object.memo.of::<Views>().slots();
        slots.iter().find(|(other, of, _)| *other == form && of == version).and_then(|(.., slot)| slot.get().cloned())
    }

    /// Bytes that all views take, about.
    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.made.lock().bytes).sum()
    }

    fn count(&self, object: &Arc<Object>, index: usize, bytes: usize) {
        let part = &self.parts[index];
        let mut forgotten = Vec::new();
        let mut made = part.made.lock();
        made.push(object, bytes);
        while made.bytes > part.bytes_max {
            let Some((object, bytes)) = made.order.pop_front() else { break };
            made.bytes -= bytes;
            forgotten.push(object);
        }
        drop(made);
        for object in forgotten.iter().filter_map(Weak::upgrade) {
            let mut slots = object.memo.of::<Views>().slots();
            slots.retain(|(form, ..)| form.part() != index);
            if slots.is_empty() {
                *slots = Vec::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::storage::{Attributes, Key, Memo, Revision, SealId};

    fn object() -> Arc<Object> {
        let (key, attributes, seal) = (Key::new("/registry/a"), Attributes::default(), SealId::PLAIN);
        let encoded = Bytes::from_static(b"{}");
        Arc::new(Object { key, revision: Revision::new(1), encoded, attributes, seal, memo: Memo::default() })
    }

    fn seen(budget: &Budget, object: &Arc<Object>, form: Form) -> bool {
        let mut made = false;
        let make = || {
            made = true;
            Ok::<_, Infallible>(View::Bytes(Bytes::from_static(b"0123456789")))
        };
        budget.view(object, form, &GroupVersion::of("", "v1"), make).unwrap();
        made
    }

    #[test]
    fn a_view_is_made_once_and_the_oldest_are_forgotten_when_there_are_too_many() {
        let (budget, [a, b, c]) = (Budget::new(VIEW_BYTES + 15, 2 * VIEW_BYTES + 25), [object(), object(), object()]);
        assert!(seen(&budget, &a, Form::Json) && !seen(&budget, &a, Form::Json));
        assert!(seen(&budget, &b, Form::Json) && seen(&budget, &c, Form::Json));
        assert!(!seen(&budget, &c, Form::Json) && !seen(&budget, &b, Form::Json));
        assert!(seen(&budget, &a, Form::Json), "it was the oldest");
        assert!(seen(&budget, &a, Form::Protobuf), "another form is another view");
        assert!(
            seen(&budget, &a, Form::Decoded) && seen(&budget, &b, Form::Decoded),
            "decoded objects are counted apart"
        );
        assert!(!seen(&budget, &a, Form::Protobuf) && seen(&budget, &a, Form::Decoded));
    }

    #[test]
    fn dropped_objects_leave_no_entries_and_still_age_older_views() {
        let (budget, first) = (Budget::new(0, 2_000 * (VIEW_BYTES + 10)), object());
        assert!(seen(&budget, &first, Form::Json) && (1..2_000).all(|_| seen(&budget, &object(), Form::Json)));
        assert!(budget.parts[Form::Json.part()].made.lock().order.len() <= 1 + SWEEP_ENTRIES_MIN);
        assert!(!seen(&budget, &first, Form::Json));
        assert!(seen(&budget, &object(), Form::Json) && seen(&budget, &first, Form::Json));
    }

    #[test]
    fn watch_events_are_forgotten_early_and_push_out_nothing_else() {
        let (budget, first) = (Budget::new(0, 32 * VIEW_BYTES), object());
        let event = Form::Event(b'A', &Form::Json);
        assert!(seen(&budget, &first, Form::Protobuf) && seen(&budget, &first, event) && !seen(&budget, &first, event));
        assert!((0..40).all(|_| seen(&budget, &object(), event)));
        assert!(!seen(&budget, &first, Form::Protobuf) && seen(&budget, &first, event));
    }
}
