//! Joins each request with its responses and watch steps.

use std::collections::HashMap;

use fairlead_plane_history::{Event, History, Request, Response, Side, Verb, WatchStep};

#[derive(Clone, Copy)]
pub(crate) struct Reply<'h> {
    pub(crate) pos: usize,
    pub(crate) at: u64,
    pub(crate) response: &'h Response,
}

#[derive(Clone, Copy)]
pub(crate) struct Step<'h> {
    pub(crate) pos: usize,
    pub(crate) at: u64,
    pub(crate) side: Side,
    pub(crate) step: &'h WatchStep,
}

pub(crate) struct Call<'h> {
    pub(crate) pos: usize,
    pub(crate) at: u64,
    pub(crate) request: &'h Request,
    /// The apiserver's response.
    pub(crate) sent: Option<Reply<'h>>,
    /// The response that the client was given.
    pub(crate) delivered: Option<Reply<'h>>,
    pub(crate) steps: Vec<Step<'h>>,
    /// The version that it wrote, as an index into the epoch of its request.
    pub(crate) effect: Option<usize>,
}

impl<'h> Call<'h> {
    /// Whether the apiserver accepted it, and it was no dry run.
    pub(crate) fn is_accepted(&self) -> bool {
        !self.request.dry_run && self.sent.is_some_and(|reply| reply.response.is_success())
    }

    pub(crate) fn is_watch(&self) -> bool {
        self.request.verb == Verb::Watch
    }

    /// The watch stream as the apiserver sent it.
    pub(crate) fn sent_steps(&self) -> impl Iterator<Item = Step<'h>> {
        self.steps.iter().copied().filter(|step| step.side.is_sent())
    }

    /// The step with which a watch ended on either side.
    pub(crate) fn end(&self) -> Option<Step<'h>> {
        self.steps.iter().copied().find(|step| matches!(step.step, WatchStep::End | WatchStep::Error { .. }))
    }
}

pub(super) fn index(history: &History) -> Vec<Call<'_>> {
    let (mut calls, mut by_id) = (Vec::<Call<'_>>::new(), HashMap::new());
    for (pos, record) in history.records.iter().enumerate() {
        let at = record.at;
        match &record.event {
            Event::Request(request) => {
                by_id.insert(request.id, calls.len());
                calls.push(Call { pos, at, request, sent: None, delivered: None, steps: Vec::new(), effect: None });
            }
            Event::Response(response) => {
                let Some(call) = by_id.get(&response.id).map(|&index| &mut calls[index]) else { continue };
                let reply = Reply { pos, at, response };
                if response.side.is_sent() && response.code != 0 {
                    call.sent.get_or_insert(reply);
                }
                if response.side.is_delivered() {
                    call.delivered.get_or_insert(reply);
                }
            }
            Event::Watch(watch) => {
                if let Some(&index) = by_id.get(&watch.id) {
                    calls[index].steps.push(Step { pos, at, side: watch.side, step: &watch.step });
                }
            }
            _ => {}
        }
    }
    calls
}
