//! The history of a control-plane chaos run: record types, a recorder and a bounded reader.
//!
//! A history is a file of JSON lines: a [`Header`], then one [`Record`] per line in time order. The ground truth is the
//! store's own sequence of revisions ([`Event::Store`]); all other records are compared with it.
//!
//! Processes, clients and apiservers are identified by name. A name stays the same across restarts, and a process uses
//! its name as `client` in its requests. A missing field has its default value, so fields can be added later.

use std::sync::{Mutex, MutexGuard, PoisonError};

mod api;
mod content;
mod event;
mod file;
mod header;
mod matrix;
mod object;

pub use api::{EventType, List, Request, Response, Scope, Side, Verb, Version, Watch, WatchStep};
pub use content::{ChangeJournal, Content, Contents, Digest, Recording};
pub use event::{
    Change, Container, ContainerStep, Election, Elector, ElectorStep, Event, Fault, FaultStep, IRREVERSIBLE, Impact,
    Informer, InformerStep, Memory, Phase, Process, ProcessInfo, ProcessStep, Record, Restore, Role, SANDBOX,
};
pub use file::{History, LINE_BYTES_MAX, RECORDS_MAX, ReadError, Recorder};
pub use header::{EXTERNAL, FORMAT, Header, Limits};
pub use matrix::{BAD_OBJECT, Cell, Mode, Part, WATCH_PROBE};
pub use object::{
    CronJob, DaemonSet, Deployment, Facts, Item, Job, Key, Lease, Node, ONCE_LABEL, Object, Owner, Pod, PodPhase,
    ReplicaSet, ReplicaStatus, Resources, SIDE_LABEL, StatefulSet, Taint, WIDGETS, resource_name,
};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Locks a mutex, also after a panic of its holder: the history of such a run is still wanted.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
