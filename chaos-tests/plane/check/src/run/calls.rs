//! Joins each request with its responses and watch steps.

use std::collections::HashMap;

use fairlead_plane_history::{Event, History, Request, Response, Side, Verb, WatchStep};

use super::KeyRef;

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

    /// Whether it deletes or evicts.
    pub(crate) fn is_removal(&self) -> bool {
        matches!(self.request.verb, Verb::Delete | Verb::DeleteCollection) || self.request.subresource == "eviction"
    }

    /// The object that it writes. A generated name is known only from the response, and empty without one.
    pub(crate) fn target(&self) -> KeyRef<'h> {
        let key = &self.request.key;
        let returned = self.sent.and_then(|reply| reply.response.object.as_ref());
        let is_generated = key.name.is_empty() && self.request.verb == Verb::Create && self.is_accepted();
        (&key.resource, &key.namespace, returned.filter(|_| is_generated).map_or(&key.name, |item| &item.name))
    }

    /// The revision at which the initial events of a watch end, and the position of that bookmark.
    pub(crate) fn initial_events_end(&self) -> Option<(u64, usize)> {
        self.sent_steps().filter(|_| self.request.initial_events).find_map(|step| match *step.step {
            WatchStep::Bookmark { rv, initial_events_end: true } => Some((rv, step.pos)),
            _ => None,
        })
    }

    pub(crate) fn is_watch(&self) -> bool {
        self.request.verb == Verb::Watch
    }

    /// The watch stream as the apiserver sent it.
    pub(crate) fn sent_steps(&self) -> impl Iterator<Item = Step<'h>> {
        self.steps.iter().copied().filter(|step| step.side.is_sent())
    }

    /// The position, code and reason of the apiserver's error, in its response or in its stream.
    pub(crate) fn error(&self) -> Option<(usize, u16, &'h str)> {
        let rejected = self.sent.filter(|reply| !reply.response.is_success());
        rejected.map(|reply| (reply.pos, reply.response.code, reply.response.reason.as_str())).or_else(|| {
            self.sent_steps().find_map(|step| match step.step {
                WatchStep::Error { code, reason } => Some((step.pos, *code, reason.as_str())),
                _ => None,
            })
        })
    }

    /// The step with which a watch ended on either side.
    pub(crate) fn end(&self) -> Option<Step<'h>> {
        self.steps.iter().copied().find(|step| matches!(step.step, WatchStep::End | WatchStep::Error { .. }))
    }
}

pub(super) fn index(history: &History) -> Vec<Call<'_>> {
    let mut calls = Vec::<Call<'_>>::new();
    let mut by_id = HashMap::new();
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
