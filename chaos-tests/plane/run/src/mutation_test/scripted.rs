//! Faults of an external store or cluster that take several records, or a long time, written into a passing run's history.

use serde_json::{Value, json};

const SECOND: u64 = 1_000_000_000;

/// The guarantees that a fault violates, and no others; and the fault.
pub(super) type Scripted = (&'static [&'static str], fn(&mut Vec<Value>));

pub(super) const STORE: &[Scripted] = &[
    (&["completion"], watch_falls_silent),
    (&["future start"], progress_before_the_start),
    (&["liveness"], puts_keep_failing),
    (&["revision order", "unknown once"], lost_put_applies_twice),
];

pub(super) const PLANE: &[Scripted] = &[
    (&["expiry-is-true"], revision_expires_and_returns),
    (&["handover-time"], |records| delay(records, 6 * SECOND, 40 * SECOND)),
    (&["informer-converges"], cache_lacks_an_object),
    (&["no-relist-storm"], informer_keeps_listing),
    (&["requests-succeed"], request_hangs),
    (&["workload-assertions"], |records| insert(records, 5 * SECOND, json!({"event": {"failure": "a lost write"}}))),
];

fn time(record: &Value) -> u64 {
    record["at"].as_u64().unwrap()
}

fn insert(records: &mut Vec<Value>, at: u64, mut record: Value) {
    record["at"] = at.into();
    records.insert(records.partition_point(|it| time(it) <= at), record);
}

fn delay(records: &mut [Value], from: u64, by: u64) {
    records.iter_mut().filter(|it| time(it) >= from).for_each(|it| it["at"] = (time(it) + by).into());
}

fn watch_falls_silent(records: &mut Vec<Value>) {
    records.retain(|it| time(it) < 4 * SECOND || it["watch"]["watch"] != 1);
    let last = time(records.last().unwrap());
    delay(records, last, 31 * SECOND);
}

fn progress_before_the_start(records: &mut Vec<Value>) {
    let created = &records.iter().find(|it| it["watch"]["watch"] == 2 && it["watch"]["step"]["created"].is_object());
    let (at, revision) = created.map(|it| (time(it), it["watch"]["step"]["created"].clone())).unwrap();
    insert(records, at, json!({"watch": {"watch": 2, "step": {"progress": revision}}}));
}

fn put_without_response(records: &mut Vec<Value>, at: u64, op: u64, key: &str) {
    let request = json!({"put": {"key": key, "value": op.to_string()}});
    insert(records, at, json!({"invoke": {"op": op, "client": op, "member": 1, "request": request}}));
    insert(records, at + 1, json!({"return": {"op": op, "outcome": {"unknown": "reset"}}}));
}

fn puts_keep_failing(records: &mut Vec<Value>) {
    (0..3).for_each(|index| put_without_response(records, (10 + 6 * index) * SECOND, 1_000 + index, "r/1"));
}

fn lost_put_applies_twice(records: &mut Vec<Value>) {
    let last = records.last().unwrap()["return"]["outcome"]["ok"]["revision"].as_u64().unwrap();
    put_without_response(records, 10 * SECOND, 1_000, "~twice");
    for version in 1..=2 {
        let kv =
            json!({"key": "~twice", "value": "1000", "create": last + 1, "mod": last + version, "version": version});
        let events = json!({"revision": last + version, "events": [{"put": {"kv": kv}}]});
        insert(records, 11 * SECOND, json!({"watch": {"watch": 1, "step": {"events": events}}}));
    }
}

/// A copy of the first such request, with a new ID.
fn repeat(records: &[Value], id: u64, is_wanted: fn(&Value) -> bool) -> Value {
    let mut record = records.iter().find(|it| is_wanted(&it["event"]["request"])).unwrap().clone();
    record["event"]["request"]["id"] = id.into();
    record
}

fn outlast_the_catch_up_time(records: &mut [Value]) {
    let last_phase = time(records.iter().find(|it| it["event"]["phase"] == "final").unwrap());
    delay(records, last_phase, 31 * SECOND);
}

fn revision_expires_and_returns(records: &mut Vec<Value>) {
    let list = repeat(records, 1_000, |it| it["version"]["exact"].is_u64());
    let at = time(&list) - 1;
    insert(records, at, list);
    insert(records, at, json!({"event": {"response": {"id": 1_000, "code": 410, "reason": "Expired"}}}));
}

#[allow(clippy::ptr_arg, reason = "the type of all faults")]
fn cache_lacks_an_object(records: &mut Vec<Value>) {
    outlast_the_catch_up_time(records);
    let snapshot = records.iter_mut().rev().find_map(|it| it.pointer_mut("/event/informer/step/snapshot"));
    snapshot.unwrap().as_array_mut().unwrap().pop().unwrap();
}

fn informer_keeps_listing(records: &mut Vec<Value>) {
    for id in 1_000..1_021 {
        let list = repeat(records, id, |it| it["client"] == "informer-1");
        insert(records, 5 * SECOND, list);
        insert(records, 5 * SECOND, json!({"event": {"response": {"id": id, "code": 500}}}));
    }
}

fn request_hangs(records: &mut Vec<Value>) {
    let get = repeat(records, 1_000, |it| it["verb"] == "get");
    insert(records, 5 * SECOND, get);
    outlast_the_catch_up_time(records);
}
