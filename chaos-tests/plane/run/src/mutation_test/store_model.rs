//! Says whether the one operation or watch that a mutation has touched is still right, by a replay of the first member's log.

use std::ops::RangeInclusive;

use fairlead_chaos_tests::history::{Answer, Answered, Request};
use fairlead_chaos_tests::model::Store;
use serde::Deserialize as _;
use serde_json::Value;

use super::Truth::{self, Open, Right, Wrong};
use super::{Mutant, variant};

pub(super) struct Model<'a> {
    records: &'a [Value],
    store: Store,
}

fn answered(record: &Value) -> Option<Answered> {
    Answered::deserialize(record["return"]["outcome"].get("ok")?).ok()
}

impl<'a> Model<'a> {
    pub(super) fn new(records: &'a [Value]) -> Model<'a> {
        let mut store = Store::default();
        let entries = records.iter().filter(|it| it["entry"]["member"] == 1);
        for change in entries.filter_map(|it| it["entry"]["changes"].as_array()).flatten() {
            match variant(change) {
                ("apply", request) => drop(store.apply(&Request::deserialize(request).unwrap())),
                ("expire", expiry) => drop(store.expire(expiry["lease"].as_i64().unwrap())),
                _ => {}
            }
        }
        Model { records, store }
    }

    pub(super) fn judge(&self, mutant: &Mutant) -> Truth {
        let (&pos, new) = mutant.edits.first_key_value().unwrap();
        let (old, field) = (&self.records[pos], mutant.label.rsplit('.').next().unwrap());
        let Some(new) = new.first().filter(|_| mutant.label.contains(" .")) else { return Right };
        let truth = match (variant(new), field) {
            (("return", _), "term" | "unknown") | (_, "client" | "reason") => Some(Right),
            (("invoke" | "return", it), _) => self.operation(&it["op"], pos, new),
            (("watch", it), "revision") => {
                let step = variant(&it["step"]).1;
                let events = step["events"].as_array().into_iter().flatten().map(|it| variant(it).1);
                let newest = events.filter_map(|it| it["mod"].as_i64().or(it["kv"]["mod"].as_i64())).max();
                let [before, revision] = [variant(&old["watch"]["step"]).1, step].map(|it| it["revision"].as_i64());
                let is_possible = newest <= revision && revision <= Some(*self.revisions(pos, pos).end());
                // A watch without a start revision begins after the one at which it was created.
                if is_possible { (revision < before && newest.is_some()).then_some(Right) } else { Some(Wrong) }
            }
            (("member", it), "term") => {
                let terms =
                    self.records.iter().enumerate().map(|(at, old)| &(if at == pos { new } else { old })["member"]);
                let terms = terms
                    .filter(|other| other["id"] == it["id"])
                    .filter_map(|it| it["step"]["status"]["term"].as_u64());
                Some(Truth::of(terms.is_sorted()))
            }
            (("member", _), "applied" | "revision") | (("watch", _), "key" | "end") => None,
            _ => Some(Right),
        };
        truth.unwrap_or(Open)
    }

    fn position(&self, name: &str, op: &Value) -> Option<usize> {
        self.records.iter().position(|it| it[name]["op"] == *op)
    }

    /// The revisions that the store may have had between two positions, as acknowledged writes show.
    fn revisions(&self, from: usize, to: usize) -> RangeInclusive<i64> {
        let (mut low, mut high) = (1, self.store.revision());
        for (pos, record) in self.records.iter().enumerate() {
            let Some(write) = answered(record).filter(|it| it.answer.changed_keys()) else { continue };
            if pos < from {
                low = low.max(write.revision);
            } else if self.position("invoke", &record["return"]["op"]) > Some(to) {
                high = high.min(write.revision - 1);
            }
        }
        low..=high
    }

    fn operation(&self, op: &Value, changed: usize, new: &Value) -> Option<Truth> {
        let (from, to) = (self.position("invoke", op)?, self.position("return", op)?);
        let [invoked, returned] = [from, to].map(|pos| if pos == changed { new } else { &self.records[pos] });
        let (asked, original) = (&invoked["invoke"]["request"], &self.records[from]["invoke"]["request"]);
        let logged = self.records.iter().filter_map(|it| it["entry"]["changes"].as_array()).flatten();
        let is_logged = asked != original && logged.into_iter().any(|it| it["apply"] == *original);
        let request = Request::deserialize(asked).ok()?;
        let Some(Answered { revision, answer, .. }) = answered(returned) else { return (!is_logged).then_some(Right) };
        let (revisions, before) = (self.revisions(from, to), answered(&self.records[to])?);
        let is_right = match (&request, &answer) {
            _ if revision > *revisions.end() || is_logged && answer.changed_keys() => false,
            (Request::Range(range), Answer::Range(told)) => {
                let is_fresh = range.serializable || revisions.contains(&revision);
                is_fresh && self.store.shows(range, if range.revision > 0 { range.revision } else { revision }, told)
            }
            (Request::Txn(txn), Answer::Txn(_))
                if !answer.changed_keys() && txn.success.iter().any(Request::may_write) =>
            {
                revisions.contains(&revision) && self.store.read(&request, revision).as_ref() == Some(&answer)
            }
            (Request::Unlock(it), _) => self.store.get(&it.key, revision).is_none(),
            (Request::Grant(asked), Answer::Granted(it)) => it.ttl >= asked.ttl,
            _ => true,
        };
        // Another revision or lease may contradict what other operations have seen, which takes more than a replay.
        let is_decided = !is_logged
            && (revision, &answer) == (before.revision, &before.answer)
            && (asked == original || matches!(request, Request::Range(_) | Request::Txn(_)));
        if is_right { is_decided.then_some(Right) } else { Some(Wrong) }
    }
}
