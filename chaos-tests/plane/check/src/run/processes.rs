//! The incarnations of each process.

use std::collections::BTreeMap;

use fairlead_plane_history::{Event, History, ProcessInfo, ProcessStep};

/// One incarnation. A position of `usize::MAX` means that it never happened.
pub(crate) struct Incarnation<'h> {
    pub(crate) info: &'h ProcessInfo,
    pub(crate) start: usize,
    /// The first kill, request to stop, or exit.
    pub(crate) stop: usize,
    /// The kill or exit.
    pub(crate) end: usize,
    pub(crate) pauses: Vec<(usize, usize)>,
}

impl Incarnation<'_> {
    /// Whether it ran without a pause during all of `from..=to`.
    pub(crate) fn runs_throughout(&self, from: usize, to: usize) -> bool {
        self.start <= from && to < self.stop && self.pauses.iter().all(|&(start, end)| end < from || to < start)
    }
}

#[derive(Default)]
pub(crate) struct ProcessLog<'h> {
    pub(crate) incarnations: Vec<Incarnation<'h>>,
}

pub(super) fn index(history: &History) -> BTreeMap<&str, ProcessLog<'_>> {
    let mut logs = BTreeMap::<&str, ProcessLog<'_>>::new();
    for (pos, record) in history.records.iter().enumerate() {
        let Event::Process(process) = &record.event else { continue };
        let incarnations = &mut logs.entry(&process.name).or_default().incarnations;
        if let Some(incarnation) = incarnations.last_mut() {
            match process.step {
                ProcessStep::Pause => incarnation.pauses.push((pos, usize::MAX)),
                ProcessStep::Terminate => incarnation.stop = incarnation.stop.min(pos),
                ProcessStep::Resume => {}
                _ => (incarnation.stop, incarnation.end) = (incarnation.stop.min(pos), incarnation.end.min(pos)),
            }
            if let Some((_, end)) = incarnation.pauses.last_mut().filter(|_| process.step == ProcessStep::Resume) {
                *end = pos.min(*end);
            }
        }
        if let ProcessStep::Start(info) = &process.step {
            incarnations.push(Incarnation { info, start: pos, stop: usize::MAX, end: usize::MAX, pauses: Vec::new() });
        }
    }
    logs
}
