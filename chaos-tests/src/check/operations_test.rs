//! The checkers of membership, auth and restores on hand-written histories: each bad one differs from a good one in one fact.

use super::{Verdict, judge};
use crate::history::admin::{self, *};
use crate::history::*;

/// A history of three members that is written one operation after the other.
#[derive(Clone, Default)]
struct HistoryBuilder {
    events: Vec<Event>,
    ops: u64,
    revision: i64,
    index: u64,
}

fn ok(revision: i64, answer: Answer) -> Outcome {
    Outcome::Ok(Answered { revision, term: 1, answer })
}

fn rejected(code: Code, message: &str) -> Outcome {
    Outcome::Failed(Failure { code, message: message.into() })
}

fn served() -> Outcome {
    ok(1, Answer::Range(Ranged::default()))
}

fn denied() -> Outcome {
    rejected(Code::Other, "etcdserver: permission denied")
}

fn unknown() -> Outcome {
    Outcome::Unknown("no response in time".into())
}

fn get(key: &str) -> Request {
    Request::Range(Range { key: key.into(), ..Range::default() })
}

impl HistoryBuilder {
    fn begin(&mut self, member: u64, request: Request) -> u64 {
        self.ops += 1;
        self.events.push(Event::Invoke(Invoke { op: self.ops, client: self.ops, member, request }));
        self.ops
    }

    fn finish(mut self, op: u64, outcome: Outcome) -> HistoryBuilder {
        self.events.push(Event::Return(Return { op, outcome }));
        self
    }

    fn call(mut self, member: u64, request: Request, outcome: Outcome) -> HistoryBuilder {
        let op = self.begin(member, request);
        self.finish(op, outcome)
    }

    fn try_set(self, register: &str, value: Option<&str>, outcome: Outcome) -> HistoryBuilder {
        self.call(ADMIN_FROM + 1, change([(register.to_owned(), value)]), outcome)
    }

    fn set(self, register: &str, value: Option<&str>) -> HistoryBuilder {
        self.try_set(register, value, ok(0, Answer::Done))
    }

    fn list(self, member: u64, prefix: &str, shown: &[(String, String)]) -> HistoryBuilder {
        self.call(ADMIN_FROM + member, listing(prefix), ok(0, listed(shown.to_vec())))
    }

    fn login(self, password: &str, succeeded: bool) -> HistoryBuilder {
        let answer = Answer::Txn(TxnDone { succeeded, answers: vec![] });
        self.call(ADMIN_FROM + 1, admin::login("u", password), ok(0, answer))
    }

    fn end(mut self) -> HistoryBuilder {
        self.events.push(Event::Phase(Phase::End));
        self
    }

    /// An acknowledged put of a new key, with its log entry.
    fn put(mut self, key: &str) -> HistoryBuilder {
        (self.revision, self.index) = (self.revision.max(1) + 1, self.index + 1);
        let request = Request::Put(Put { key: key.into(), value: key.into(), ..Put::default() });
        let revision = self.revision;
        let changes = vec![Change::Apply(request.clone())];
        self.events.push(Event::Entry(Entry { member: 1, index: self.index, term: 1, revision: None, changes }));
        self.call(1, request, ok(revision, Answer::Put(PutDone::default())))
    }

    fn verdict(&self, checker: &str) -> Verdict {
        let target = "hand".into();
        let version = "0".into();
        let limits = Limits::default();
        let header = Header {
            schema: SCHEMA,
            seed: 0,
            target,
            version,
            argv: vec![],
            members: vec![1, 2, 3],
            limits,
            plan: None,
        };
        let history = History::from_events(header, (1..).zip(self.events.clone()).collect()).unwrap();
        judge(&history).into_iter().find(|judged| judged.checker == checker).unwrap().verdict
    }

    #[track_caller]
    fn passes(&self, checker: &str) {
        let verdict = self.verdict(checker);
        assert!(matches!(verdict, Verdict::Valid { judged: 1.., .. }), "{verdict}");
    }

    #[track_caller]
    fn violates(&self, checker: &str, text: &str) {
        let verdict = self.verdict(checker);
        assert!(verdict.violation().is_some_and(|it| it.explanation.contains(text)), "{text}: {verdict}");
    }
}

/// User `u` may read its key.
fn permitted() -> HistoryBuilder {
    let builder = HistoryBuilder::default().set("password/u", Some("first")).set("auth/permission/u", Some("READ"));
    builder.set("auth/grant/u", Some(SET)).set(AUTH_ENABLED, Some(SET))
}

#[test]
fn request_after_an_acknowledged_revocation_must_be_denied() {
    permitted().call(2, get("acl/own/u"), served()).passes("permissions");
    for (register, value) in [("auth/grant/u", None), ("auth/permission/u", None), ("auth/permission/u", Some("WRITE"))]
    {
        let revoked = permitted().set(register, value);
        revoked.clone().call(2, get("acl/own/u"), denied()).passes("permissions");
        revoked.call(2, get("acl/own/u"), served()).violates("permissions", "served, although");
    }
    permitted().put("acl/own/u").violates("permissions", "a WRITE");
    permitted().call(2, get("acl/foreign/u"), served()).violates("permissions", "served, although");
    permitted().call(2, get("acl/anonymous/2"), served()).violates("permissions", "served, although");
    permitted().set(AUTH_ENABLED, None).call(2, get("acl/anonymous/2"), served()).passes("permissions");
}

#[test]
fn request_that_was_permitted_throughout_must_not_be_denied() {
    permitted().call(2, get("acl/own/u"), denied()).violates("permissions", "denied, although");
    let anonymous = || rejected(Code::Other, "etcdserver: user name is empty");
    permitted().call(2, get("acl/anonymous/2"), anonymous()).passes("permissions");
    let disabled = permitted().set(AUTH_ENABLED, None);
    disabled.call(2, get("acl/anonymous/2"), anonymous()).violates("permissions", "denied, although");
    let forgotten = permitted().call(2, get("acl/own/u"), rejected(Code::Other, "etcdserver: invalid auth token"));
    assert!(forgotten.verdict("permissions").is_valid());
}

#[test]
fn concurrent_or_unknown_revocation_allows_both_and_a_rejected_one_does_not() {
    for outcome in [served(), denied()] {
        let mut concurrent = permitted();
        let op = concurrent.begin(2, get("acl/own/u"));
        concurrent.set("auth/grant/u", None).finish(op, outcome.clone()).passes("permissions");
        // The unknown revocation may take effect even after the second grant.
        let late = permitted().try_set("auth/grant/u", None, unknown()).set("auth/grant/u", Some(SET));
        late.call(2, get("acl/own/u"), outcome).passes("permissions");
    }
    let kept = permitted().try_set("auth/grant/u", None, denied());
    kept.call(2, get("acl/own/u"), denied()).violates("permissions", "denied, although");
}

#[test]
fn only_the_present_password_logs_in() {
    let changed = || permitted().login("first", true).set("password/u", Some("second"));
    changed().login("first", false).login("second", true).passes("permissions");
    changed().login("first", true).violates("permissions", "accepted a login");
    changed().login("second", false).violates("permissions", "rejected a login");
    changed().set("password/u", None).login("second", true).violates("permissions", "accepted a login");
}

#[test]
fn members_end_with_the_same_auth_state() {
    let with = [("auth/user/u".to_owned(), SET.to_owned())];
    let without = [];
    let two = |builder: HistoryBuilder| builder.end().list(1, AUTH, &with).list(2, AUTH, &with);
    let added = || two(HistoryBuilder::default().set("auth/user/u", Some(SET)));
    added().list(3, AUTH, &with).passes("auth state");
    added().list(3, AUTH, &without).violates("auth state", "auth/user/u = None");
    assert!(matches!(added().verdict("auth state"), Verdict::Unknown { .. }), "member 3 is missing");
    let perhaps_added = two(HistoryBuilder::default().try_set("auth/user/u", Some(SET), unknown()));
    perhaps_added.list(3, AUTH, &without).violates("auth state", "different");
}

fn members(roles: &[(u64, &str)]) -> Vec<(String, String)> {
    let both =
        |(id, role): &(u64, &str)| [(register(ROLE, id), (*role).into()), (register(PEER_URL, id), FIRST_URL.into())];
    roles.iter().flat_map(both).collect()
}

fn remove_3(outcome: Outcome) -> HistoryBuilder {
    HistoryBuilder::default().call(
        ADMIN_FROM + 1,
        change([(register(ROLE, 3), None), (register(PEER_URL, 3), None)]),
        outcome,
    )
}

#[test]
fn member_lists_follow_the_changes() {
    let left = members(&[(1, VOTER), (2, VOTER)]);
    let ends_with = |shown: &[_]| remove_3(ok(0, Answer::Done)).end().list(1, MEMBERS, &left).list(2, MEMBERS, shown);
    ends_with(&left).passes("member lists");
    for (roles, text) in [
        (&[(1, VOTER), (2, VOTER), (3, VOTER)][..], "role/3"),
        (&[(1, VOTER)], "role/2"),
        (&[(1, VOTER), (2, LEARNER)], "learner"),
        (&[(1, VOTER), (2, VOTER), (9, VOTER)], "role/9"),
        (&[(1, VOTER), (2, VOTER), (2, VOTER)], "twice"),
    ] {
        ends_with(&members(roles)).violates("member lists", text);
    }
}

#[test]
fn removed_or_wiped_member_serves_nothing() {
    let no_leader = || rejected(Code::Other, "etcdserver: no leader");
    let removed = || remove_3(ok(0, Answer::Done));
    removed().call(3, get("a"), no_leader()).call(2, get("a"), served()).passes("removed");
    removed().call(3, get("a"), served()).violates("removed", "a linearizable read after its removal");
    let local = Request::Range(Range { serializable: true, ..Range::default() });
    assert!(removed().call(3, local, served()).verdict("removed").is_valid());
    assert!(remove_3(unknown()).call(3, get("a"), served()).verdict("removed").is_valid());
    let listed = remove_3(unknown()).list(1, MEMBERS, &members(&[(1, VOTER), (2, VOTER)]));
    listed.call(3, get("a"), served()).violates("removed", "after its removal");
    HistoryBuilder::default()
        .set("wiped/1", Some(SET))
        .put("a")
        .violates("removed", "a write after it had lost its data");
}

#[test]
fn voter_and_learner_alone_serve_nothing() {
    let mut isolated =
        HistoryBuilder::default().set(ISOLATED, Some("1,4")).call(1, get("a"), rejected(Code::Other, "late"));
    isolated.clone().call(1, get("a"), served()).set(ISOLATED, None).violates("learner", "cut off");
    let answered_later = isolated.begin(1, get("a"));
    isolated.call(2, get("a"), served()).set(ISOLATED, None).finish(answered_later, served()).passes("learner");
}

fn keys(revision: i64, keys: &[(&str, i64)]) -> Outcome {
    let kv = |&(key, revision): &(&str, i64)| KeyValue {
        key: key.into(),
        value: key.into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        lease: 0,
    };
    ok(revision, Answer::Range(Ranged { kvs: keys.iter().map(kv).collect(), more: false, count: keys.len() as i64 }))
}

fn read_all(revision: i64) -> Request {
    Request::Range(Range { key: "\0".into(), end: Some("\0".into()), revision, ..Range::default() })
}

/// Puts of `a` and `b`, a backup at revision `saved`, a put of `c`, and a restore of member 1 during which `reads` are made.
fn restored(saved: i64, bump: i64, reads: &[(i64, Outcome)]) -> HistoryBuilder {
    let mut builder =
        HistoryBuilder::default().put("a").put("b").try_set(BACKUP, Some(SET), ok(saved, Answer::Done)).put("c");
    let amount = bump.to_string();
    let request = change([(RESTORE_MEMBERS.to_owned(), Some("1")), (RESTORE_BUMP.to_owned(), Some(amount.as_str()))]);
    let op = builder.begin(ADMIN_FROM, request);
    (builder.revision, builder.index) = (saved + bump, 2);
    let builder = reads.iter().fold(builder, |builder, (at, outcome)| builder.call(1, read_all(*at), outcome.clone()));
    builder.finish(op, ok(0, Answer::Done)).put("d")
}

#[test]
fn restored_cluster_holds_the_history_at_the_backup_and_goes_on_from_there() {
    let a = ("a", 2);
    let b = ("b", 3);
    let good = || restored(3, 0, &[(3, keys(3, &[a, b]))]);
    good().violates("restore", "revision 4 has a second meaning");
    restored(4, 0, &[(4, keys(4, &[a, b, ("c", 4)]))]).passes("restore");
    good().call(1, read_all(0), keys(4, &[a, b, ("d", 4)])).passes("revision order");
    good().call(1, read_all(0), keys(4, &[a, b, ("c", 4)])).violates("revision order", "\"c\"");
    restored(4, 0, &[(4, keys(4, &[a]))]).violates("restore", "differs from the history");
    restored(4, 0, &[(4, rejected(Code::FutureRevision, "future"))]).violates("restore", "cannot be read");
    assert!(matches!(restored(4, 0, &[]).verdict("restore"), Verdict::Unknown { .. }));
    // `b` was acknowledged before the backup began.
    restored(2, 0, &[(2, keys(2, &[a]))]).violates("durable", "acknowledged at revision 3");
}

#[test]
fn bumped_restore_moves_the_revision_and_compacts_what_is_below() {
    let a = ("a", 2);
    let b = ("b", 3);
    let bumped = |old| restored(3, 100, &[(103, keys(103, &[a, b])), (3, old)]);
    let good = bumped(rejected(Code::Compacted, "compacted"));
    good.passes("restore");
    good.clone().call(1, read_all(0), keys(104, &[a, b, ("d", 104)])).passes("revision order");
    good.call(1, read_all(0), keys(3, &[a, b])).violates("revisions", "decreases");
    bumped(keys(103, &[a, b])).violates("restore", "marked as compacted");
}

#[test]
fn violation_before_a_restore_is_not_hidden_by_it() {
    let mut builder = restored(3, 0, &[(3, keys(3, &[("a", 2), ("b", 3)]))]);
    builder.events.insert(0, Event::Panic(Panic { member: 1, expected: false, text: "in the first epoch".into() }));
    builder.violates("panics", "first epoch");
}
