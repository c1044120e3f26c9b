//! The incarnations of each process.

use std::collections::BTreeMap;

use fairlead_plane_history::{Event, History, ProcessInfo, ProcessStep};

/// One incarnation. A position of `usize::MAX` means that it never happened.
pub(crate) struct Life<'h> {
    pub(crate) info: &'h ProcessInfo,
    pub(crate) start: usize,
    /// The first kill, request to stop, or exit.
    pub(crate) stop: usize,
    /// The kill or exit.
    pub(crate) end: usize,
    pub(crate) pauses: Vec<(usize, usize)>,
}

impl Life<'_> {
    /// Whether it ran without a pause during all of `from..=to`.
    pub(crate) fn runs_throughout(&self, from: usize, to: usize) -> bool {
        self.start <= from && to < self.stop && self.pauses.iter().all(|&(start, end)| end < from || to < start)
    }
}

#[derive(Default)]
pub(crate) struct ProcessLog<'h> {
    pub(crate) lives: Vec<Life<'h>>,
}

pub(super) fn index(history: &History) -> BTreeMap<&str, ProcessLog<'_>> {
    let mut logs = BTreeMap::<&str, ProcessLog<'_>>::new();
    for (pos, record) in history.records.iter().enumerate() {
        let Event::Process(process) = &record.event else { continue };
        let lives = &mut logs.entry(&process.name).or_default().lives;
        if let Some(life) = lives.last_mut() {
            match process.step {
                ProcessStep::Pause => life.pauses.push((pos, usize::MAX)),
                ProcessStep::Terminate => life.stop = life.stop.min(pos),
                ProcessStep::Resume => {}
                _ => (life.stop, life.end) = (life.stop.min(pos), life.end.min(pos)),
            }
            if let Some((_, end)) = life.pauses.last_mut().filter(|_| process.step == ProcessStep::Resume) {
                *end = pos.min(*end);
            }
        }
        if let ProcessStep::Start(info) = &process.step {
            lives.push(Life { info, start: pos, stop: usize::MAX, end: usize::MAX, pauses: Vec::new() });
        }
    }
    logs
}
