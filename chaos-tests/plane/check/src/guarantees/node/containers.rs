//! Joins the starts and stops of containers, and finds the removal of each pod.

use std::collections::HashMap;

use fairlead_plane_history::{Container, ContainerStep, Event, SANDBOX};

use crate::run::{Run, Version};

/// One run of a container or sandbox.
pub(crate) struct Execution<'a> {
    pub(crate) container: &'a Container,
    pub(crate) start: usize,
    /// `usize::MAX` if it never stopped.
    pub(crate) stop: usize,
    pub(crate) is_lost: bool,
}

impl Execution<'_> {
    pub(crate) fn is_sandbox(&self) -> bool {
        self.container.name == SANDBOX
    }
}

/// All runs, in the order of their starts.
pub(crate) fn executions<'a>(run: &Run<'a>) -> Vec<Execution<'a>> {
    let mut executions = Vec::<Execution<'a>>::new();
    let mut by_name = HashMap::<_, Vec<usize>>::new();
    for (pos, _, event) in run.events() {
        let Event::Container(container) = event else { continue };
        let same = by_name.entry((&container.node, &container.uid, &container.name, container.attempt)).or_default();
        if container.step == ContainerStep::Start {
            same.push(executions.len());
            executions.push(Execution { container, start: pos, stop: usize::MAX, is_lost: false });
            continue;
        }
        for &index in same.iter() {
            let execution = &mut executions[index];
            execution.stop = execution.stop.min(pos);
            execution.is_lost |= container.step == ContainerStep::Lost;
        }
    }
    executions
}

/// The last removal of each pod, by UID. A restore may bring a pod back.
pub(super) fn removals<'a>(run: &'a Run<'a>) -> HashMap<&'a str, &'a Version<'a>> {
    let pods = run.epochs.iter().flat_map(|epoch| epoch.since("pods", 0));
    pods.filter(|version| version.deleted).map(|version| (version.object.uid.as_str(), version)).collect()
}
