//! Turns a query into a response, from the zone, the cache or an upstream resolver.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::sync::SetOnce;

use crate::forward::Forwarder;
use crate::wire::{Code, Query, Question, Response, Transport};
use crate::zone::{Lookup, Zone, ancestors};

const MEMO_ENTRIES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Resolver {
    zone: RwLock<Zone>,
    pub(crate) forwarder: Arc<Forwarder>,
    /// By domain. The root is the empty string.
    stubs: RwLock<HashMap<String, Arc<Forwarder>>>,
    /// Nothing is forwarded before, because any name may belong to a stub domain.
    has_stubs: SetOnce<()>,
}

/// One listener's encoded cluster responses, valid until the zone changes.
#[derive(Debug, Default)]
pub(crate) struct Memo {
    serial: u32,
    responses: HashMap<Question, Response>,
    question: Question,
}

impl Resolver {
    pub(crate) fn new(zone: Zone, forwarder: Forwarder) -> Resolver {
        Resolver {
            zone: RwLock::new(zone),
            forwarder: Arc::new(forwarder),
            stubs: RwLock::default(),
            has_stubs: SetOnce::new(),
        }
    }

    pub(crate) fn set_stubs(&self, stubs: impl Iterator<Item = (String, Vec<SocketAddr>)>) {
        let stubs = stubs.filter(|(domain, to)| !(domain.is_empty() && to.is_empty())).map(|(domain, to)| {
            match to.is_empty() {
                true => (domain, self.forwarder.clone()),
                false => (domain, Arc::new(Forwarder::new(to, self.forwarder.timeout))),
            }
        });
        *self.stubs.write().unwrap_or_else(PoisonError::into_inner) = stubs.collect();
        self.has_stubs.set(()).ok();
    }

    /// That of the longest stub domain of a name, or else the node's.
    fn forwarder_of(&self, name: &str) -> Arc<Forwarder> {
        let stubs = self.stubs.read().unwrap_or_else(PoisonError::into_inner);
        ancestors(name).chain([""]).find_map(|domain| stubs.get(domain)).unwrap_or(&self.forwarder).clone()
    }

    fn zone(&self) -> RwLockReadGuard<'_, Zone> {
        self.zone.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn zone_mut(&self) -> RwLockWriteGuard<'_, Zone> {
        self.zone.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the response to `out`, or returns false if it needs [`Resolver::forward`].
    pub(crate) fn respond(&self, query: &Query<'_>, memo: &mut Memo, out: &mut Vec<u8>) -> bool {
        if let Some(problem) = query.problem {
            query.reject(problem, out);
            return true;
        }
        query.copy_question(&mut memo.question);
        let (zone, question) = (self.zone(), &memo.question);
        if memo.serial != zone.serial || memo.responses.len() >= MEMO_ENTRIES_MAX {
            memo.serial = zone.serial;
            memo.responses.clear();
        }
        if let Some(response) = memo.responses.get(question) {
            query.respond(response, 0, out);
            return true;
        }
        let (name, kind) = (question.name(), question.kind());
        match zone.lookup(&name, kind, query.limit) {
            Lookup::Found(answer) if answer.target.as_ref().is_some_and(|it| self.forwarder_of(it).has_upstreams()) => {
                return false;
            }
            Lookup::Found(answer) => match zone.encode(&name, kind, &answer, None) {
                Some(response) => {
                    query.respond(&response, 0, out);
                    // Several records rotate with each query.
                    if answer.records.len() <= 1 {
                        memo.responses.insert(question.clone(), response);
                    }
                }
                None => query.reject(Code::ServerFailure, out),
            },
            Lookup::Failed => query.reject(Code::ServerFailure, out),
            Lookup::Outside if !self.has_stubs.initialized() => return false,
            Lookup::Outside if !self.forwarder_of(&name).has_upstreams() => query.reject(Code::Refused, out),
            Lookup::Outside => match self.forwarder_of(&name).cached(question) {
                Some((response, age)) => query.respond(&response, age, out),
                None => return false,
            },
        }
        true
    }

    /// The response to a query that needs an upstream resolver.
    pub(crate) async fn forward(&self, message: &[u8], transport: Transport) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(query) = Query::parse(message, transport)
            && self.try_forward(&query, &mut out).await.is_none()
        {
            query.reject(Code::ServerFailure, &mut out);
        }
        out
    }

    async fn try_forward(&self, query: &Query<'_>, out: &mut Vec<u8>) -> Option<()> {
        tokio::time::timeout(self.forwarder.timeout, self.has_stubs.wait()).await.ok()?;
        let mut question = Question::default();
        query.copy_question(&mut question);
        let (name, kind) = (question.name(), question.kind());
        let lookup = self.zone().lookup(&name, kind, query.limit);
        match lookup {
            Lookup::Failed => return None,
            Lookup::Outside if !self.forwarder_of(&name).has_upstreams() => query.reject(Code::Refused, out),
            Lookup::Outside => {
                let (response, age) = self.forwarder_of(&name).resolve(&question).await?;
                query.respond(&response, age, out);
            }
            Lookup::Found(answer) => {
                let outside = match &answer.target {
                    Some(target) => Some(self.forwarder_of(target).resolve(&Question::new(target, kind)).await?),
                    None => None,
                };
                let outside = outside.as_ref().map(|(response, age)| (&**response, *age));
                query.respond(&self.zone().encode(&name, kind, &answer, outside)?, 0, out);
            }
        }
        Some(())
    }
}
