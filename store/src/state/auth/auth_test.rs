//! Decisions at apply, reloading, tokens, ranges and the bound on hashing.

use std::time::Duration;

use base64::Engine as _;
use bytes::{BufMut, BytesMut};
use fairlead_proto::served::{authpb, etcdserverpb as pb};
use futures::FutureExt;
use prost::Message;
use rand::SeedableRng as _;

use super::ranges::Ranges;
use super::*;
use crate::base::metrics::Metrics;
use crate::base::net::{Connection, Remote};
use crate::state::apply::{self, Applier, Proposal, Tables};
use crate::state::command::{BatchId, Command, encode_header};
use crate::state::lease::Lessor;
use crate::state::mvcc::{self, Mvcc};
use crate::state::watch::{self, Hub};
use crate::storage::engine::Engine;
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::metered::Metered;

/// The state machine of one member.
struct Machine {
    applier: Applier,
    auth: Auth,
    engine: Arc<Metered>,
    mvcc: Mvcc,
    index: u64,
}

impl Machine {
    fn new() -> Machine {
        let engine = Arc::new(Metered::new());
        let (mvcc, writer) = Mvcc::open(engine.clone(), mvcc::Config::default()).unwrap();
        let tables = Tables::load(&*engine, Lessor::default()).unwrap();
        let hub = Hub::new(Arc::new(mvcc.clone()), watch::Config::default(), StdRng::seed_from_u64(1));
        let (metrics, auth) = (Metrics::new(prometheus::Registry::new()).unwrap(), Auth::default());
        let applier = Applier::new(mvcc.clone(), writer, tables, hub, &metrics, Duration::MAX, Box::new(|_, _| ()));
        Machine { applier: applier.with_auth(auth.clone(), &*engine).unwrap(), auth, engine, mvcc, index: 0 }
    }

    /// With root, and with alice, who reads and writes the key `a`.
    fn enabled() -> Machine {
        let mut machine = Machine::new();
        let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        let perm = Some(authpb::Permission { perm_type: 2, key: "a".into(), range_end: Bytes::new() });
        let setup = [
            add_user("root"),
            add_user("alice"),
            Operation::RoleAdd(pb::AuthRoleAddRequest { name: "r".into() }),
            Operation::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm }),
            Operation::UserGrantRole(grant("root", "root")),
            Operation::UserGrantRole(grant("alice", "r")),
            Operation::Enable(pb::AuthEnableRequest {}),
        ];
        assert_eq!(machine.apply(&setup.map(|operation| Proposal::Auth(Change::new(None, operation)))), [None; 7]);
        machine
    }

    /// Applies one entry; returns what auth rejected.
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Option<Error>> {
        let mut entry = BytesMut::new();
        encode_header(BatchId { member: 1, boot: 1, batch: 1 }, proposals.len() as u32, &mut entry);
        proposals.iter().for_each(|proposal| proposal.encode(&mut entry));
        self.index += 1;
        let mut applying = self.applier.begin();
        let (_, replies) = applying.proposals(1, self.index, entry.freeze()).unwrap();
        applying.commit(1, self.index).unwrap();
        let rejections = replies.into_iter().map(|reply| match reply.answer {
            apply::Answer::Denied(error) | apply::Answer::Auth(Err(error)) => Some(error),
            _ => None,
        });
        rejections.collect()
    }

    fn identity(&self, name: &'static str) -> Identity {
        Identity { name: name.into(), revision: self.auth.revision() }
    }

    fn change(&self, user: &'static str, operation: Operation) -> Proposal {
        Proposal::Auth(Change::new(Some(self.identity(user)), operation))
    }

    /// The proposal of a login as alice, and the credentials that it gives if it is applied next.
    async fn login(&self) -> (Proposal, Credentials) {
        let Ok(Grant::Pending(secret, login)) = self.auth.authenticate("alice", "secret".into()).await else {
            panic!()
        };
        let headers =
            [(http::header::AUTHORIZATION, format!("Bearer {}", secret.into_token(self.index + 1)).parse().unwrap())];
        let credentials = Credentials::of(&headers.into_iter().collect(), &http::Extensions::new());
        (Proposal::Auth(Change::new(None, Operation::Login(login))), credentials)
    }
}

fn add_user(name: &str) -> Operation {
    let hashed_password = base64::engine::general_purpose::STANDARD.encode(passwords::hash("secret", 4, [0; 16]));
    Operation::UserAdd(pb::AuthUserAddRequest { name: name.into(), hashed_password, ..Default::default() })
}

fn change_password() -> Operation {
    Operation::UserChangePassword(pb::AuthUserChangePasswordRequest { name: "alice".into(), ..Default::default() })
}

fn put(key: &'static str, lease: i64) -> Command {
    Command::Put(pb::PutRequest { key: key.into(), lease, ..Default::default() })
}

#[tokio::test]
async fn what_was_proposed_before_auth_was_enabled_is_denied_and_the_stores_commands_are_not() {
    let mut machine = Machine::enabled();
    let own = [
        Command::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 5 }),
        Command::LeaseCheckpoint(pb::LeaseCheckpointRequest::default()),
        Command::Compact(pb::CompactionRequest { revision: 1, physical: false }),
        Command::Alarm(pb::AlarmRequest::default()),
        Command::MemberPublish { member: pb::Member::default(), incarnation: 1 },
    ];
    assert_eq!(machine.apply(&own.map(Proposal::Command)), [None; 5]);
    assert_eq!(machine.apply(&[Proposal::Stamped(machine.identity("root"), put("b", 1))]), [None]);
    let late = [
        Proposal::Command(put("a", 0)),
        Proposal::Command(Command::DeleteRange(pb::DeleteRangeRequest { key: "b".into(), ..Default::default() })),
        Proposal::Command(Command::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 })),
        Proposal::Auth(Change::new(None, add_user("eve"))),
    ];
    assert_eq!(machine.apply(&late), [Some(Error::UserEmpty); 4]);
    assert_eq!(machine.mvcc.revision(), 2);
    assert_eq!(machine.apply(&[Proposal::Command(Command::LeaseExpire { id: 1, term: 1 })]), [None]);
    assert_eq!(machine.mvcc.revision(), 3);
}

#[tokio::test]
async fn a_write_is_decided_at_its_place_in_the_entry() {
    let mut machine = Machine::enabled();
    let by = |user, command| Proposal::Stamped(machine.identity(user), command);
    let entry = [
        by("alice", Command::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 5 })),
        by("alice", put("a", 1)),
        by("root", put("b", 1)),
        by("alice", put("a", 1)),
        machine.change("alice", add_user("eve")),
        machine.change("root", Operation::RoleDelete(pb::AuthRoleDeleteRequest { role: "r".into() })),
        by("alice", put("a", 0)),
    ];
    let denied = Some(Error::PermissionDenied);
    assert_eq!(machine.apply(&entry), [None, None, None, denied, denied, None, Some(Error::OldRevision)]);
    assert_eq!(machine.apply(&[Proposal::Stamped(machine.identity("alice"), put("a", 0))]), [denied]);
}

#[tokio::test]
async fn the_keys_of_a_lease_are_checked_without_listing_them() {
    let mut machine = Machine::enabled();
    let perm = Some(authpb::Permission { perm_type: 2, key: "k".into(), range_end: "l".into() });
    let grant = Operation::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm });
    machine.apply(&[machine.change("root", grant)]);
    let [root, alice] = ["root", "alice"].map(|user| machine.identity(user));
    let by = |user: &Identity, command| Proposal::Stamped(user.clone(), command);
    let revoke = || Command::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 });
    let mut fill = vec![by(&root, Command::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 5 }))];
    let keys = (0..1000).map(|number| format!("k{number}")).chain(["a", "y", "z"].map(String::from));
    let attach = |key: String| Command::Put(pb::PutRequest { key: key.into(), lease: 1, ..Default::default() });
    fill.extend(keys.map(|key| by(&root, attach(key))));
    machine.apply(&fill);

    machine.engine.take_read_bytes();
    let (denied, stale) = (Some(Error::PermissionDenied), Identity { revision: 1, ..alice.clone() });
    let refused = [by(&alice, revoke()), by(&alice, put("a", 1)), by(&stale, revoke())];
    assert_eq!(machine.apply(&refused), [denied, denied, Some(Error::OldRevision)]);
    let read_bytes = machine.engine.take_read_bytes();
    assert!(read_bytes < 1000, "{read_bytes}");

    // The group's own changes count: it takes `y` and then `z` from the lease.
    let entry = [by(&root, put("y", 0)), by(&alice, revoke()), by(&root, put("z", 0)), by(&alice, revoke())];
    assert_eq!(machine.apply(&entry), [None, denied, None, None]);
    assert_eq!(machine.mvcc.keys(), 2);
}

#[tokio::test]
async fn a_password_change_ends_the_lasting_calls_of_a_login_and_not_those_of_a_certificate() {
    let mut machine = Machine::enabled();
    let (login, credentials) = machine.login().await;
    machine.apply(&[login]);
    let of_login = machine.auth.resolve(&machine.auth.resolve(&credentials));
    let of_certificate = Credentials::default().verified(machine.identity("alice"));
    assert_eq!(machine.auth.access(&of_login).err(), None);
    machine.apply(&[machine.change("root", change_password())]);
    assert_eq!([of_login, of_certificate].map(|it| machine.auth.access(&it).err()), [Some(Error::InvalidToken), None]);
}

#[tokio::test]
async fn a_login_that_races_a_password_change_gives_no_token() {
    let mut machine = Machine::enabled();
    let (login, credentials) = machine.login().await;
    assert_eq!(machine.apply(&[machine.change("root", change_password()), login]), [None, Some(Error::OldRevision)]);
    assert_eq!(machine.auth.access(&credentials).err(), Some(Error::InvalidToken));
}

#[tokio::test]
async fn a_login_is_applied_whatever_the_local_salt_and_not_when_it_is_replayed_after_its_expiry() {
    let rehash = |machine: &mut Machine, salt| {
        let hashed_password =
            base64::engine::general_purpose::STANDARD.encode(passwords::hash("secret", 4, [salt; 16]));
        let request = pb::AuthUserChangePasswordRequest { name: "alice".into(), hashed_password, ..Default::default() };
        machine.apply(&[machine.change("root", Operation::UserChangePassword(request))]);
    };
    for (age, is_valid) in [(0, true), (3600, false)] {
        let (mut issuer, mut other) = (Machine::enabled(), Machine::enabled());
        rehash(&mut issuer, 1);
        rehash(&mut other, 2);
        let (Proposal::Auth(mut change), credentials) = issuer.login().await else { panic!() };
        let Some(Operation::Login(login)) = &mut change.operation else { panic!() };
        login.issued -= age;
        assert_eq!(other.apply(&[Proposal::Auth(change)]), [None]);
        assert_eq!(other.auth.access(&credentials).is_ok(), is_valid);
    }
}

/// Whether a token still works after a snapshot in which its user's password has changed.
async fn token_outlives_install() -> bool {
    let (mut leader, mut follower) = (Machine::enabled(), Machine::enabled());
    let (login, credentials) = follower.login().await;
    follower.apply(&[login]);
    follower.applier.replace_engine(leader.engine.clone()).unwrap();
    assert_eq!(follower.auth.access(&credentials).unwrap().read(b"a", b""), Ok(()), "auth has not changed");
    leader.apply(&[leader.change("root", change_password())]);
    follower.applier.replace_engine(leader.engine.clone()).unwrap();
    follower.auth.access(&credentials).is_ok()
}

#[tokio::test]
async fn a_snapshot_install_reloads_auth() {
    assert!(!token_outlives_install().await);
    #[cfg(feature = "planted")]
    {
        crate::base::planted::on_this_thread(Some(crate::base::planted::Bug::AuthNotReloaded));
        let outlives = token_outlives_install().await;
        crate::base::planted::on_this_thread(None);
        assert!(outlives, "the planted bug shows");
    }
}

#[test]
fn a_malformed_record_is_an_error_and_does_not_turn_auth_off() {
    for key in ["auth/enabled", "auth/revision", "auth/user/a", "auth/role/a"] {
        let (engine, mut batch) = (MemEngine::new(), Batch::default());
        batch.put(crate::storage::engine::Family::Meta, key, vec![0xff]);
        engine.write(batch).unwrap();
        assert!(Auth::default().reload(&*engine.snapshot()).unwrap_err().contains(key));
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_expire_unless_used_and_are_bounded() {
    let (mut tokens, mut rng) = (Tokens::new(Duration::from_secs(10)), StdRng::seed_from_u64(1));
    let mut issue = |tokens: &mut Tokens| {
        let secret = Secret::generate(&mut rng);
        tokens.insert(&Login { name: "u".into(), token_digest: secret.digest(), ..Default::default() }, 1);
        secret.into_token(1).into_bytes()
    };
    let (used, unused) = (issue(&mut tokens), issue(&mut tokens));
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(tokens.user(&used).is_some());
    }
    assert_eq!(tokens.user(&unused), None);
    tokio::time::advance(Duration::from_secs(1)).await;
    let newer = issue(&mut tokens);
    for number in 1..tokens::TOKENS_MAX {
        tokens.insert(&Login { token_digest: format!("{number:032}").into(), ..Default::default() }, 1);
    }
    assert_eq!((tokens.user(&used).is_some(), tokens.user(&newer).is_some()), (false, true));
}

#[tokio::test]
async fn hashes_beyond_the_queue_are_rejected_at_once() {
    let hasher = Hasher::new(4);
    let mut pending = Vec::new();
    while pending.len() < passwords::PENDING_MAX {
        let mut hashing = hasher.hash(String::new(), [0; 16]).boxed();
        if futures::poll!(tokio::task::unconstrained(&mut hashing)).is_pending() {
            pending.push(hashing);
        }
    }
    assert_eq!(hasher.verify(String::new(), Bytes::new()).now_or_never(), Some(Err(Error::Busy)));
    drop(pending);
    assert!(hasher.hash(String::new(), [0; 16]).await.unwrap().starts_with("$2a$04$"));
}

#[test]
fn a_union_covers_a_range_exactly_if_it_has_each_key() {
    let bounds = ["a", "a\0", "b", "c", "d"];
    let samples = ["a", "a\0", "a\0\0", "b", "b\0", "c", "c\0", "d", "d\0"];
    let all = bounds.into_iter().flat_map(|key| bounds.into_iter().chain(["", "\0"]).map(move |end| (key, end)));
    let all: Vec<_> = all.filter(|(key, end)| matches!(*end, "" | "\0") || key < end).collect();
    let has = |(start, end): (&str, &str), key: &str| key == start || (key > start && (end == "\0" || key < end));
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..500 {
        let granted: Vec<_> = (0..rng.random_range(0..5)).map(|_| all[rng.random_range(0..all.len())]).collect();
        let pairs: Vec<(Bytes, Bytes)> = granted.iter().map(|&(key, end)| (key.into(), end.into())).collect();
        let union = Ranges::union(pairs.iter().map(|(key, end)| (key, end)));
        for &wanted in &all {
            let expected = samples.iter().all(|key| !has(wanted, key) || granted.iter().any(|range| has(*range, key)));
            assert_eq!(union.covers(wanted.0.as_bytes(), wanted.1.as_bytes()), expected, "{wanted:?} in {granted:?}");
        }
    }
}

#[test]
fn a_certificate_identifies_no_user_through_the_gateway() {
    let certificate = Some(Arc::new(Certificate { common_name: "root".into(), ..Default::default() }));
    let (mut headers, mut extensions) = (http::HeaderMap::new(), http::Extensions::new());
    extensions.insert(Connection { id: 1, listener: "client", remote: Remote::Unix, is_tls: true, certificate });
    assert_eq!(Credentials::of(&headers, &extensions).common_name(), Some("root".into()));
    headers.insert("grpcgateway-accept", "*/*".parse().unwrap());
    assert_eq!(Credentials::of(&headers, &extensions).common_name(), None);
}

#[test]
fn a_clear_password_in_etcds_log_is_hashed_alike_on_every_member_and_never_shown() {
    let request = pb::AuthUserAddRequest { name: "u".into(), password: "in clear".into(), ..Default::default() };
    let clear = Change::new(None, Operation::UserAdd(request));
    let imported = Change::from_etcd(clear.encode_to_vec().into(), false).unwrap().unwrap();
    assert_eq!(Change::from_etcd(clear.encode_to_vec().into(), false), Ok(Some(imported.clone())));
    let Some(Operation::UserAdd(added)) = &imported.operation else { panic!("{imported:?}") };
    let hash = base64::engine::general_purpose::STANDARD.decode(&added.hashed_password).unwrap();
    assert!(added.password.is_empty() && bcrypt::verify("in clear", str::from_utf8(&hash).unwrap()).unwrap());
    let shown = format!("{clear:?} {imported:?}");
    assert!(!shown.contains("in clear") && !shown.contains(&added.hashed_password), "{shown}");
}

#[test]
fn a_stamp_needs_the_new_cluster_version_and_cannot_be_cut_short() {
    assert_eq!(Proposal::on_behalf(String::new(), 0, put("a", 0)).version_needed(), 1);
    let stamped = Proposal::on_behalf("alice".into(), 3, put("a", 0));
    let mut encoded = BytesMut::new();
    stamped.encode(&mut encoded);
    assert_eq!((stamped.version_needed(), encoded.len()), (3, 5 + stamped.body_len()));
    for length in 0..stamped.body_len() {
        let mut cut = vec![encoded[0]];
        cut.put_u32(length as u32);
        cut.put_slice(&encoded[5..5 + length]);
        assert!(Proposal::decode(&mut cut.into()).is_err(), "{length}");
    }
    assert_eq!(Proposal::decode(&mut encoded.freeze()), Ok(stamped));
}

#[test]
fn malformed_token_options_are_rejected() {
    for (token, reason) in [
        ("oauth", "unknown token type"),
        ("jwt,ttl", "name=value"),
        ("jwt,a=1,a=2", "twice"),
        ("jwt,sign-method=HS256,ttl=5", "not a duration"),
    ] {
        let settings = Settings { token: token.into(), ..Settings::default() };
        assert!(settings.provider().err().unwrap().contains(reason), "{token}");
    }
}

#[test]
fn a_valid_token_is_never_rejected_while_auth_is_disabled() {
    let auth = Machine::enabled().auth;
    let apply = |operation| {
        let root = Identity { name: "root".into(), revision: auth.revision() };
        auth.apply(Change::new(Some(root), operation), 1, &mut Batch::default()).unwrap();
    };
    for _ in 0..200 {
        let secret = Secret::generate(&mut auth.rng());
        let (token_digest, revision) = (secret.digest(), auth.revision());
        apply(Operation::Login(Login { name: "alice".into(), token_digest, revision, issued: 0 }));
        let headers = [(http::header::AUTHORIZATION, secret.into_token(1).parse().unwrap())];
        let credentials = Credentials::of(&headers.into_iter().collect(), &http::Extensions::new());
        let started = std::sync::Barrier::new(5);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    started.wait();
                    for _ in 0..100 {
                        assert_eq!(auth.access(&credentials).and_then(|access| access.read(b"a", b"")), Ok(()));
                    }
                });
            }
            started.wait();
            apply(Operation::Disable(pb::AuthDisableRequest {}));
        });
        apply(Operation::Enable(pb::AuthEnableRequest {}));
    }
}
