//! Rewrites a sentence about an external store's history so that it has the store's own names.
//!
//! The history has keys without the run's prefix, small lease IDs and numbered endpoints. The store's logs and `etcdctl` have
//! whole keys, hexadecimal IDs and URLs. Only names that occur in the history are rewritten: a key in quotes, and a number after
//! `lease`, `member` or `endpoint`.

use std::collections::HashSet;

use super::external::External;
use super::{Answer, Event, History, Outcome, Request, WatchEvent, WatchStep};

/// How a range of all the history's keys is described.
const ALL_KEYS: &str = r#"all keys from "\0""#;

#[derive(Debug)]
pub(crate) struct Names {
    external: External,
    /// Quoted and escaped.
    keys: HashSet<String>,
    leases: HashSet<i64>,
}

impl Names {
    /// `None` if the suite started the store itself.
    pub(crate) fn of(history: &History) -> Option<Names> {
        let external = External::of(history.header())?;
        let (mut keys, mut leases) = (HashSet::new(), HashSet::new());
        for record in history.records() {
            match &record.event {
                Event::Invoke(invoke) => collect(&invoke.request, &mut keys, &mut leases),
                Event::Return(back) => {
                    if let Outcome::Ok(response) = &back.outcome
                        && let Answer::Held(held) = &response.answer
                    {
                        keys.insert(held.key.as_str());
                    }
                }
                Event::Watch(watch) => match &watch.step {
                    WatchStep::Open(open) => keys.extend(open.end.iter().chain([&open.key]).map(String::as_str)),
                    // The placeholder for a key from outside the prefix has no slash.
                    WatchStep::Events(batch) => {
                        keys.extend(batch.events.iter().map(WatchEvent::key).filter(|key| key.contains('/')));
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        Some(Names { external, keys: keys.into_iter().map(|key| format!("{key:?}")).collect(), leases })
    }

    pub(crate) fn rewrite(&self, sentence: &str) -> String {
        let prefix = format!("{:?}", self.external.prefix);
        let sentence = sentence.replace(ALL_KEYS, &format!("all keys below {prefix}"));
        let (mut rewritten, mut rest) = (String::new(), sentence.as_str());
        while !rest.is_empty() {
            let token;
            (token, rest) = rest.split_at(token_length(rest));
            if self.keys.contains(token) {
                rewritten.extend([&prefix[..prefix.len() - 1], &token[1..]]);
            } else if let Some(id) = self.lease(token).filter(|_| rewritten.ends_with("lease ")) {
                rewritten += &format!("{id:016x}");
            } else if let Some(url) = self.url(token)
                && let Some(before) = ["member ", "endpoint "].iter().find_map(|noun| rewritten.strip_suffix(noun))
            {
                rewritten = format!("{before}{url}");
            } else {
                rewritten += token;
            }
        }
        rewritten
    }

    fn lease(&self, token: &str) -> Option<i64> {
        let lease = token.parse().ok().filter(|lease| self.leases.contains(lease))?;
        Some(self.external.lease_base?.wrapping_add(lease))
    }

    fn url(&self, token: &str) -> Option<&String> {
        self.external.endpoints.get(token.parse::<usize>().ok()?.checked_sub(1)?)
    }
}

/// The bytes of the quoted string, the word or the other character that a text starts with.
fn token_length(text: &str) -> usize {
    if !text.starts_with('"') {
        let word = text.find(|c: char| !c.is_alphanumeric()).unwrap_or(text.len());
        return word.max(text.chars().next().map_or(0, char::len_utf8));
    }
    let mut is_escaped = false;
    let closing = text.bytes().skip(1).position(|byte| {
        let is_closing = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_closing
    });
    closing.map_or(text.len(), |index| index + 2)
}

fn collect<'h>(request: &'h Request, keys: &mut HashSet<&'h str>, leases: &mut HashSet<i64>) {
    match request {
        Request::Range(it) => keys.extend(it.end.iter().chain([&it.key]).map(String::as_str)),
        Request::Delete(it) => keys.extend(it.end.iter().chain([&it.key]).map(String::as_str)),
        Request::Put(it) => _ = keys.insert(&it.key),
        Request::Lock(it) => _ = keys.insert(&it.name),
        Request::Campaign(it) => _ = keys.insert(&it.name),
        Request::Grant(it) => _ = leases.insert(it.lease),
        Request::Txn(it) => {
            keys.extend(it.compares.iter().map(|compare| compare.key.as_str()));
            it.success.iter().chain(&it.failure).for_each(|op| collect(op, keys, leases));
        }
        _ => {}
    }
}
