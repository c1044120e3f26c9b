//! Every RPC and HTTP path, called without a token, with a bad token, as a user and as root, on ours and on a real etcd.
//!
//! The expected answers are those of etcd 3.7.1. A row says where 3.4 or 3.5.30 differs.

use std::collections::BTreeSet;

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_store::base::metrics::METHODS;

use super::message::{Message, grant_permission, grant_role, key, message, name, password, range, role};
use super::session::{BAD_TOKEN, DENIED, ENDED, NO_USER, OK, Session, USER_PASSWORD, etcd_is_3_4, path, start};

/// For a caller without a token, with a bad one, for the user and for root.
type Answers = [&'static str; 4];

const PUBLIC: Answers = [OK; 4];
const USER: Answers = [NO_USER, BAD_TOKEN, OK, OK];
const ROOT: Answers = [NO_USER, BAD_TOKEN, DENIED, OK];
/// etcd 3.4 and 3.5 pass on their internal error.
const ROOT_UNTRANSLATED: Answers =
    ["Unknown: auth: user name is empty", "Unknown: auth: invalid auth token", "Unknown: auth: permission denied", OK];
/// The lock and election services are clients of the store, and lose the code.
const INDIRECT_ROOT: Answers = [
    "Unknown: etcdserver: user name is empty",
    "Unknown: etcdserver: invalid auth token",
    "Unknown: etcdserver: permission denied",
    OK,
];
const INDIRECT_USER: Answers = [INDIRECT_ROOT[0], INDIRECT_ROOT[1], OK, OK];
const WATCH_ROOT: Answers = [
    "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
    "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    OK,
];
const WATCH_USER: Answers = [WATCH_ROOT[0], WATCH_ROOT[1], OK, OK];
const VALID_OR_NO_TOKEN: Answers = [OK, BAD_TOKEN, OK, OK];

/// Leases with one key each: one that the user may read and write, and one that it may not.
const OWN_LEASE: u64 = 1;
const OTHER_LEASE: u64 = 2;
const NO_LEASE: u64 = 3;

struct Row {
    method: &'static str,
    /// Below `/v3/`, separated by spaces.
    paths: &'static str,
    request: Message,
    answers: Answers,
    /// The request is one that fails after it has been authorized, so that it changes nothing. That counts as `OK`.
    is_futile: bool,
    /// `None`: not sent to that version.
    etcd_3_4: Option<Answers>,
    etcd_3_5: Option<Answers>,
}

fn row(method: &'static str, paths: &'static str, request: Message, answers: Answers) -> Row {
    Row { method, paths, request, answers, is_futile: false, etcd_3_4: Some(answers), etcd_3_5: Some(answers) }
}

impl Row {
    fn futile(self) -> Row {
        Row { is_futile: true, ..self }
    }

    fn in_3_4(self, answers: Answers) -> Row {
        Row { etcd_3_4: Some(answers), ..self }
    }

    fn not_in_3_4(self) -> Row {
        Row { etcd_3_4: None, ..self }
    }

    fn in_etcd(self, answers: Option<Answers>) -> Row {
        Row { etcd_3_4: answers, etcd_3_5: answers, ..self }
    }
}

fn kv_rows() -> Vec<Row> {
    let branch = |tag, name, op: Message| message().nested(tag, name, op).repeated(name);
    let (success, failure) = (|op| branch(2, "success", op), |op| branch(3, "failure", op));
    let get = |request| message().nested(1, "request_range", request);
    let put = |request| message().nested(2, "request_put", request);
    let delete = |request| message().nested(3, "request_delete_range", request);
    let txn = |request| message().nested(4, "request_txn", request);
    let compare = |key| branch(1, "compare", message().bytes(3, "key", key));
    let leased = |lease| key("app/own").number(3, "lease", lease);
    // The branch that is not taken is checked too, and leaves the leases as they are.
    let attach = || failure(put(leased(OTHER_LEASE)));
    let previous = || key("drop/a").flag(4, "prev_kv");
    vec![
        row("KV/Range", "kv/range", key("app/a"), USER),
        row("KV/Range", "kv/range", key("secret"), ROOT),
        row("KV/Range", "kv/range", key("secret").flag(7, "serializable"), ROOT),
        row("KV/Range", "kv/range", range("app/", "app0"), USER),
        row("KV/Range", "kv/range", range("app/", "app1"), ROOT),
        row("KV/Range", "kv/range", range("app/", "\0"), ROOT),
        row("KV/Range", "kv/range", range("read/a", "read/z"), USER),
        row("KV/Range", "kv/range", key("drop/a"), ROOT),
        // Since etcd 3.7.
        row("KV/RangeStream", "", range("app/", "app0"), USER).in_etcd(None),
        row("KV/RangeStream", "", range("app/", "\0"), ROOT).in_etcd(None),
        row("KV/Put", "kv/put", key("app/a"), USER),
        row("KV/Put", "kv/put", key("read/a"), ROOT),
        row("KV/Put", "kv/put", key("drop/a"), USER),
        row("KV/Put", "kv/put", previous(), ROOT),
        row("KV/Put", "kv/put", leased(OWN_LEASE), USER),
        row("KV/Put", "kv/put", key("app/other").number(3, "lease", OTHER_LEASE), ROOT),
        row("KV/DeleteRange", "kv/deleterange", range("drop/", "drop0"), USER),
        row("KV/DeleteRange", "kv/deleterange", range("drop/", "drop1"), ROOT),
        row("KV/DeleteRange", "kv/deleterange", key("drop/a").flag(3, "prev_kv"), ROOT),
        row("KV/Txn", "kv/txn", message(), VALID_OR_NO_TOKEN),
        row("KV/Txn", "kv/txn", compare("app/a"), USER),
        row("KV/Txn", "kv/txn", compare("secret"), ROOT),
        row("KV/Txn", "kv/txn", failure(get(key("secret"))), ROOT),
        row("KV/Txn", "kv/txn", success(put(key("app/a"))), USER),
        row("KV/Txn", "kv/txn", failure(put(key("secret"))), ROOT),
        row("KV/Txn", "kv/txn", failure(delete(key("secret"))), ROOT),
        row("KV/Txn", "kv/txn", success(put(previous())), ROOT).in_3_4(USER),
        row("KV/Txn", "kv/txn", attach(), ROOT).in_3_4(USER),
        row("KV/Txn", "kv/txn", success(txn(success(put(key("app/a"))))), USER).in_3_4(VALID_OR_NO_TOKEN),
        row("KV/Txn", "kv/txn", success(txn(compare("secret"))), ROOT).in_3_4(VALID_OR_NO_TOKEN),
        row("KV/Txn", "kv/txn", failure(txn(failure(txn(success(get(key("secret"))))))), ROOT)
            .in_3_4(VALID_OR_NO_TOKEN),
        row("KV/Txn", "kv/txn", success(txn(attach())), ROOT).in_3_4(VALID_OR_NO_TOKEN),
        row("KV/Compact", "kv/compaction", message().number(1, "revision", 1 << 30), ROOT)
            .futile()
            .in_3_4(VALID_OR_NO_TOKEN),
    ]
}

fn watch_and_lease_rows() -> Vec<Row> {
    let watch = |request| message().nested(1, "create_request", request);
    let lease = |id| message().number(1, "ID", id);
    let (revoke, ttl) = ("lease/revoke kv/lease/revoke", "lease/timetolive kv/lease/timetolive");
    vec![
        row("Watch/Watch", "watch", watch(range("app/", "app0")), WATCH_USER),
        row("Watch/Watch", "watch", watch(range("app/", "app1")), WATCH_ROOT),
        // etcd 3.4 and 3.5.30 check only the first key of a watch without an end (GHSA-xg4h-6gfc-h4m8). 3.7 answers as we do.
        row("Watch/Watch", "watch", watch(range("app/", "\0")), WATCH_ROOT).in_etcd(Some(WATCH_USER)),
        row("Lease/LeaseGrant", "lease/grant", message().number(1, "TTL", 600), USER).in_3_4(VALID_OR_NO_TOKEN),
        row("Lease/LeaseRevoke", revoke, lease(NO_LEASE), USER).futile().in_3_4(VALID_OR_NO_TOKEN),
        row("Lease/LeaseRevoke", revoke, lease(OTHER_LEASE), ROOT),
        row("Lease/LeaseKeepAlive", "lease/keepalive", lease(OWN_LEASE), USER).in_3_4(PUBLIC),
        row("Lease/LeaseKeepAlive", "lease/keepalive", lease(OTHER_LEASE), ROOT).in_3_4(PUBLIC),
        row("Lease/LeaseTimeToLive", ttl, lease(OTHER_LEASE), USER).in_3_4(PUBLIC),
        row("Lease/LeaseTimeToLive", ttl, lease(OWN_LEASE).flag(2, "keys"), USER).in_3_4(PUBLIC),
        row("Lease/LeaseTimeToLive", ttl, lease(OTHER_LEASE).flag(2, "keys"), ROOT).in_3_4(PUBLIC),
        row("Lease/LeaseLeases", "lease/leases kv/lease/leases", message(), ROOT).in_3_4(PUBLIC),
    ]
}

fn lock_and_election_rows() -> Vec<Row> {
    let named = |name| message().bytes(1, "name", name);
    let queued = |name, lease| named(name).number(2, "lease", lease);
    let leader = |key| {
        message().nested(1, "leader", message().bytes(2, "key", key).number(3, "rev", 1).number(4, "lease", OWN_LEASE))
    };
    vec![
        row("Lock/Lock", "lock/lock", queued("app/lock", OWN_LEASE), INDIRECT_USER),
        row("Lock/Lock", "lock/lock", queued("lock", OTHER_LEASE), INDIRECT_ROOT),
        row("Lock/Unlock", "lock/unlock", key("app/lock/1"), INDIRECT_USER),
        row("Lock/Unlock", "lock/unlock", key("lock/2"), INDIRECT_ROOT),
        row("Election/Campaign", "election/campaign", queued("app/vote", OWN_LEASE), INDIRECT_USER),
        row("Election/Campaign", "election/campaign", queued("vote", OTHER_LEASE), INDIRECT_ROOT),
        row("Election/Leader", "election/leader", named("app/vote"), INDIRECT_USER),
        row("Election/Leader", "election/leader", named("vote"), INDIRECT_ROOT),
        row("Election/Observe", "election/observe", named("app/vote"), [ENDED, ENDED, OK, OK]),
        row("Election/Observe", "election/observe", named("vote"), [ENDED, ENDED, ENDED, OK]),
        row("Election/Proclaim", "election/proclaim", leader("app/vote/1"), INDIRECT_USER).futile(),
        row("Election/Proclaim", "election/proclaim", leader("vote/2"), INDIRECT_ROOT).futile(),
        row("Election/Resign", "election/resign", leader("app/vote/1"), INDIRECT_USER),
        row("Election/Resign", "election/resign", leader("vote/2"), INDIRECT_ROOT),
    ]
}

fn administrative_rows(peer_url: &str) -> Vec<Row> {
    let (none, id) = (message, || message().number(1, "ID", 1));
    let urls = |request: Message, tag| request.string(tag, "peerURLs", peer_url).repeated("peerURLs");
    let disarm = message().number(1, "action", 2).number(3, "alarm", 1);
    let old_alarm = [OK, ROOT_UNTRANSLATED[1], OK, OK];
    let transfer = message().number(1, "targetID", 1);
    vec![
        row("Cluster/MemberList", "cluster/member/list", none(), USER).in_3_4(PUBLIC),
        row("Cluster/MemberAdd", "cluster/member/add", urls(none(), 1), ROOT).futile(),
        row("Cluster/MemberRemove", "cluster/member/remove", id(), ROOT).futile(),
        row("Cluster/MemberUpdate", "cluster/member/update", urls(id(), 2), ROOT).futile(),
        row("Cluster/MemberPromote", "cluster/member/promote", id(), ROOT).futile(),
        row("Maintenance/Alarm", "maintenance/alarm", none(), USER).in_3_4(old_alarm),
        row("Maintenance/Alarm", "maintenance/alarm", disarm, ROOT).in_3_4(old_alarm),
        row("Maintenance/Status", "maintenance/status", none(), USER).in_etcd(Some(ROOT)).in_3_4(PUBLIC),
        row("Maintenance/Defragment", "maintenance/defragment", none(), ROOT).in_etcd(Some(ROOT_UNTRANSLATED)),
        row("Maintenance/Hash", "maintenance/hash", none(), ROOT).in_etcd(Some(ROOT_UNTRANSLATED)),
        // In etcd 3.5, the gateway has this RPC under the path of Hash.
        row("Maintenance/HashKV", "", none(), ROOT).in_etcd(Some(ROOT_UNTRANSLATED)),
        row("Maintenance/HashKV", "maintenance/hashkv", none(), ROOT).in_etcd(None),
        row("Maintenance/Snapshot", "maintenance/snapshot", none(), ROOT).in_etcd(Some(ROOT_UNTRANSLATED)),
        row("Maintenance/MoveLeader", "maintenance/transfer-leadership", transfer, ROOT).futile().in_3_4(PUBLIC),
        row("Maintenance/Downgrade", "maintenance/downgrade", none(), ROOT).futile().not_in_3_4(),
        row("Usage/Flows", "", none(), ROOT).in_etcd(None),
        row("Health/Check", "", none(), PUBLIC),
        row("Health/Watch", "", none(), PUBLIC),
    ]
}

fn auth_rows() -> Vec<Row> {
    vec![
        row("Auth/Authenticate", "auth/authenticate", password("alice", USER_PASSWORD), PUBLIC)
            .in_3_4(VALID_OR_NO_TOKEN),
        row("Auth/AuthEnable", "auth/enable", message(), ROOT),
        row("Auth/AuthStatus", "auth/status", message(), VALID_OR_NO_TOKEN).in_etcd(Some(ROOT)).not_in_3_4(),
        row("Auth/UserAdd", "auth/user/add", password("alice", "x"), ROOT).futile(),
        row("Auth/UserGet", "auth/user/get", name("alice"), USER),
        row("Auth/UserGet", "auth/user/get", name("root"), ROOT),
        row("Auth/UserList", "auth/user/list", message(), ROOT),
        row("Auth/UserDelete", "auth/user/delete", name("missing"), ROOT).futile(),
        row("Auth/UserChangePassword", "auth/user/changepw", password("missing", "x"), ROOT).futile(),
        row("Auth/UserGrantRole", "auth/user/grant", grant_role("alice", "app"), ROOT),
        row("Auth/UserRevokeRole", "auth/user/revoke", name("alice").string(2, "role", "x"), ROOT).futile(),
        row("Auth/RoleAdd", "auth/role/add", name("app"), ROOT).futile(),
        row("Auth/RoleGet", "auth/role/get", role("app"), USER),
        row("Auth/RoleGet", "auth/role/get", role("missing"), ROOT).futile(),
        row("Auth/RoleList", "auth/role/list", message(), ROOT),
        row("Auth/RoleDelete", "auth/role/delete", role("missing"), ROOT).futile(),
        row("Auth/RoleGrantPermission", "auth/role/grant", grant_permission("app", 2, "app/", "app0"), ROOT),
        row("Auth/RoleRevokePermission", "auth/role/revoke", role("app").bytes(2, "key", "x"), ROOT).futile(),
        row("Auth/AuthDisable", "auth/disable", message(), ROOT),
    ]
}

fn rows(peer_url: &str) -> Vec<Row> {
    let groups =
        [kv_rows(), watch_and_lease_rows(), lock_and_election_rows(), administrative_rows(peer_url), auth_rows()];
    groups.into_iter().flatten().collect()
}

/// Paths that any caller gets, and whether etcd 3.4.23 has them.
const PAGES: [(&str, bool); 8] = [
    ("/health", true),
    ("/metrics", true),
    ("/version", true),
    ("/debug/vars", true),
    ("/debug/pprof/cmdline", true),
    ("/livez", false),
    ("/readyz", false),
    ("/readyz/serializable_read", false),
];

async fn callers(anonymous: &Session) -> [Session; 4] {
    [anonymous.clone(), anonymous.with_token("AAAAAAAAAAAAAAAA.1"), anonymous.alice().await, anonymous.root().await]
}

async fn create_leases(root: &Session) {
    for (id, attached) in [(OWN_LEASE, "app/own"), (OTHER_LEASE, "secret")] {
        root.outcome("Lease/LeaseGrant", message().number(1, "TTL", 600).number(2, "ID", id)).await;
        root.must("KV/Put", key(attached).number(3, "lease", id)).await;
    }
}

/// [`OK`], or the error's message or the watch's reason. The gateway's mapping of codes has tests of its own.
fn through_gateway(caller: &Session, path: &str, request: &Message) -> String {
    let (status, body) = caller.http("POST", &format!("/v3/{path}"), &serde_json::to_string(&request.json).unwrap());
    let text = |field: &str| Some(body.split_once(&format!("\"{field}\":\""))?.1.split('"').next()?.to_owned());
    match text("message").or_else(|| text("cancel_reason")) {
        Some(error) => error,
        None if status == 200 && body.contains('{') => OK.to_owned(),
        None if status == 200 => ENDED.to_owned(),
        None => format!("auth or route: {status} {body}"),
    }
}

async fn check(target: Target) {
    let is_etcd = matches!(target, Target::Etcd(_));
    let is_3_4 = is_etcd && etcd_is_3_4();
    let cluster = start(target, 1, &["--enable-pprof"]).await;
    let anonymous = Session::new(&cluster.client_urls()[0]);
    anonymous.enable().await;
    let mut sessions = callers(&anonymous).await;
    // Two ranges that touch, and one that can only be written.
    for (kind, start, end) in [(0, "read/", "read/m"), (0, "read/m", "read0"), (1, "drop/", "drop0")] {
        sessions[3].must("Auth/RoleGrantPermission", grant_permission("app", kind, start, end)).await;
    }
    create_leases(&sessions[3]).await;
    let mut wrong = Vec::new();
    for row in rows(&cluster.members()[0].peer_url()) {
        let expected = if is_3_4 {
            row.etcd_3_4
        } else if is_etcd {
            row.etcd_3_5
        } else {
            Some(row.answers)
        };
        let Some(expected) = expected else { continue };
        for path in [None].into_iter().chain(row.paths.split_whitespace().map(Some)) {
            let mut got = Vec::new();
            for caller in &sessions {
                if is_etcd && row.method.starts_with("Cluster/") {
                    // etcd drops a change that directly follows another (etcd#14040). A write in between orders them.
                    sessions[3].must("KV/Put", key("app/a")).await;
                }
                let answer = match path {
                    None => caller.outcome(row.method, row.request.clone()).await,
                    Some(path) => through_gateway(caller, path, &row.request),
                };
                let is_rejection =
                    ["user name is empty", "auth ", "permission denied"].iter().any(|text| answer.contains(text));
                got.push(if row.is_futile && !is_rejection { OK.to_owned() } else { answer });
            }
            let without_code = |answer: &'static str| match answer.split_once(": ") {
                Some((code, text)) if path.is_some() && code.starts_with(char::is_uppercase) => text,
                _ => answer,
            };
            if got != expected.map(without_code) {
                wrong.push(format!("{} {path:?} {}: {got:?}", row.method, serde_json::json!(row.request.json)));
            }
            if row.method == "Auth/AuthDisable" {
                anonymous.must("Auth/AuthEnable", message()).await;
                sessions = callers(&anonymous).await;
            } else if row.method == "Lease/LeaseRevoke" {
                create_leases(&sessions[3]).await;
            }
        }
    }
    for (page, _) in PAGES.into_iter().filter(|(_, in_3_4)| *in_3_4 || !is_3_4) {
        let statuses = sessions.each_ref().map(|caller| caller.http("GET", page, "").0);
        wrong.extend((statuses != [200; 4]).then(|| format!("{page}: {statuses:?}")));
    }
    assert!(wrong.is_empty(), "{} answers differ from the table:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_matrix() {
    check(crate::settings::ours()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_matrix_holds_on_etcd() {
    check(Target::etcd().unwrap()).await;
}

/// The layer rejects a method that is not in `METHODS`, so that list is complete.
#[test]
fn every_rpc_has_a_row_and_a_gateway_path() {
    let rows = rows("");
    let served: BTreeSet<_> = METHODS.iter().map(|method| format!("/{}/{}", method.service, method.name)).collect();
    assert_eq!(rows.iter().map(|row| path(row.method)).collect::<BTreeSet<_>>(), served);
    let routed = rows.iter().filter(|row| !row.paths.is_empty()).map(|row| row.method);
    let routed = routed.chain(["KV/RangeStream", "Usage/Flows", "Health/Check", "Health/Watch"]);
    assert_eq!(routed.map(path).collect::<BTreeSet<_>>(), served);
}
