//! Turns a query into a response, from the zone, the cache or an upstream resolver.

use std::collections::HashMap;
use std::sync::{Arc, RwLockWriteGuard};

use fairlead_sync::RwLock;
use tokio::sync::SetOnce;

use crate::forward::Forwarder;
use crate::rules::Pattern;
use crate::stubs::{Stub, Stubs};
use crate::wire::{Code, Query, Question, Response, Transport};
use crate::zone::{Answer, Lookup, Zone};

const MEMO_ENTRIES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Resolver {
    zone: RwLock<Zone>,
    pub(crate) forwarder: Arc<Forwarder>,
    stubs: RwLock<Stubs>,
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
        let forwarder = Arc::new(forwarder);
        let stubs = RwLock::new(Stubs::new(&forwarder, Vec::new(), Vec::new()));
        Resolver { zone: RwLock::new(zone), forwarder, stubs, has_stubs: SetOnce::new() }
    }

    /// The `closed` names are forwarded only by a stub of their own.
    pub(crate) fn set_stubs(&self, stubs: Vec<Stub>, closed: Vec<Pattern>) {
        *self.stubs.write() = Stubs::new(&self.forwarder, stubs, closed);
        self.has_stubs.set(()).ok();
    }

    /// The forwarder for a name, or else the code of its response.
    fn forwarder_of(&self, name: &str) -> Result<Arc<Forwarder>, Code> {
        let forwarder = self.stubs.read().forwarder_of(name).ok_or(Code::ServerFailure)?;
        if forwarder.has_upstreams() { Ok(forwarder) } else { Err(Code::Refused) }
    }

    /// The same for the target of an alias. A name that a server block has rewritten goes to that block's resolvers.
    fn forwarder_of_target(&self, answer: &Answer, target: &str) -> Result<Arc<Forwarder>, Code> {
        let original = answer.rewritten_by_server.as_deref().filter(|original| self.stubs.read().has(original));
        self.forwarder_of(original.unwrap_or(target))
    }

    /// Whether an answer is complete without the records of its target, because there is none, or no resolver for it.
    fn is_complete(&self, answer: &Answer) -> bool {
        let lacks_resolvers = |target| matches!(self.forwarder_of_target(answer, target), Err(Code::Refused));
        answer.target.as_deref().is_none_or(lacks_resolvers)
    }

    pub(crate) fn zone_mut(&self) -> RwLockWriteGuard<'_, Zone> {
        self.zone.write()
    }

    /// Writes the response to `out`, or returns false if it needs [`Resolver::forward`].
    pub(crate) fn respond(&self, query: &Query<'_>, memo: &mut Memo, out: &mut Vec<u8>) -> bool {
        if let Some(problem) = query.problem {
            query.reject(problem, out);
            return true;
        }
        query.copy_question(&mut memo.question);
        let (zone, question) = (self.zone.read(), &memo.question);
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
            Lookup::Found(answer) if !self.is_complete(&answer) => return false,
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
            Lookup::Failed(code) => query.reject(code, out),
            Lookup::Outside if !self.has_stubs.initialized() => return false,
            Lookup::Outside => match self.forwarder_of(&name).map(|forwarder| forwarder.cached(question)) {
                Ok(Some((response, age))) => query.respond(&response, age, out),
                Ok(None) => return false,
                Err(code) => query.reject(code, out),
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
        let lookup = self.zone.read().lookup(&name, kind, query.limit);
        match lookup {
            Lookup::Failed(code) => query.reject(code, out),
            Lookup::Outside => match self.forwarder_of(&name) {
                Ok(forwarder) => {
                    let (response, age) = forwarder.resolve(&question).await?;
                    query.respond(&response, age, out);
                }
                Err(code) => query.reject(code, out),
            },
            Lookup::Found(answer) => {
                let outside = match &answer.target {
                    Some(target) => {
                        let forwarder = self.forwarder_of_target(&answer, target).ok()?;
                        Some(forwarder.resolve(&Question::new(target, kind)).await?)
                    }
                    None => None,
                };
                let outside = outside.as_ref().map(|(response, age)| (&**response, *age));
                query.respond(&self.zone.read().encode(&name, kind, &answer, outside)?, 0, out);
            }
        }
        Some(())
    }
}
