//! An import has the effect of etcd's own replay of its log, or is refused with advice that works.

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::{Client, kv};
use fairlead_proto::etcd::authpb::permission::Type;
use fairlead_proto::etcd::etcdserverpb::{
    self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient,
};
use fairlead_test_support::migration::{Server, enable_auth, fairlead};
use pb::AlarmType::{Corrupt, Nospace};
use pb::alarm_request::AlarmAction;
use pb::request_op::Request;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use tonic::transport::Endpoint;

use super::directories::LAGGING_DATABASE;
use super::real_etcd;
use super::served::served;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Grant(i64),
    Revoke(i64),
    Compact(i64),
    Alarm(AlarmAction, pb::AlarmType),
    AddRole(String),
    /// Gives `app` this permission on `/other/`.
    Permit(Type),
    LogIn,
}

/// Sends each request once, with the token from its last login however old that is.
pub(super) struct Caller {
    user: &'static str,
    token: Option<String>,
}

impl Caller {
    pub(super) async fn logged_in(server: &Server, user: &'static str) -> Caller {
        let mut caller = Caller { user, token: None };
        assert!(caller.run(server, Step::LogIn).await);
        caller
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    /// Returns whether etcd has accepted it.
    pub(super) async fn run(&mut self, server: &Server, step: Step) -> bool {
        let channel = Endpoint::new(server.url()).unwrap().connect().await.unwrap();
        let (mut keys, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
        let (mut auth, mut maintenance) = (AuthClient::new(channel.clone()), MaintenanceClient::new(channel));
        match step {
            Step::Put(put) => keys.put(self.request(put)).await.is_ok(),
            Step::Delete(delete) => keys.delete_range(self.request(delete)).await.is_ok(),
            Step::Txn(txn) => keys.txn(self.request(txn)).await.is_ok(),
            Step::Grant(id) => leases.lease_grant(self.request(pb::LeaseGrantRequest { id, ttl: 3600 })).await.is_ok(),
            Step::Revoke(id) => leases.lease_revoke(self.request(pb::LeaseRevokeRequest { id })).await.is_ok(),
            Step::Compact(revision) => {
                keys.compact(self.request(pb::CompactionRequest { revision, physical: true })).await.is_ok()
            }
            Step::Alarm(action, kind) => {
                let alarm = pb::AlarmRequest { action: action.into(), member_id: 7, alarm: kind.into() };
                maintenance.alarm(self.request(alarm)).await.is_ok()
            }
            Step::AddRole(name) => auth.role_add(self.request(pb::AuthRoleAddRequest { name })).await.is_ok(),
            Step::Permit(kind) => {
                let pb::RangeRequest { key, range_end, .. } = kv::prefix("/other/");
                let perm = Some(fairlead_proto::etcd::authpb::Permission { perm_type: kind.into(), key, range_end });
                let grant = pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm };
                auth.role_grant_permission(self.request(grant)).await.is_ok()
            }
            Step::LogIn => {
                let login =
                    pb::AuthenticateRequest { name: self.user.into(), password: format!("{}-password", self.user) };
                self.token = auth.authenticate(login).await.ok().map(|it| it.into_inner().token);
                self.token.is_some()
            }
        }
    }
}

/// The flag for JWTs, which outlast a change of the roles.
pub(super) fn jwt_flag(server: &Server) -> String {
    std::fs::write(server.path("jwt.key"), "the secret of the tests' tokens").unwrap();
    format!(" --auth-token=jwt,sign-method=HS256,priv-key={}", server.path("jwt.key").display())
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn leased(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest { lease, ..kv::put(key, "v") }
}

/// Each step with the index of its caller: root, or `app`.
type Log = Vec<(usize, Step)>;

/// Runs `log` on a new etcd, in which only the WAL gets it, and stops that.
async fn written(etcd: &Target, log: &Log, signal: Signal) -> Server {
    let mut server = Server::alone();
    server.flags += &format!("{LAGGING_DATABASE}{}", jwt_flag(&server));
    server.start(etcd).await;
    let client = server.client();
    for (key, lease) in [("/app/1", 1), ("/other/1", 2)] {
        client.lease_grant(3600, lease).await.unwrap();
        client.put(leased(key, lease)).await.unwrap();
    }
    // This commits the database.
    enable_auth(&client).await;
    let mut callers = [Caller::logged_in(&server, "root").await, Caller::logged_in(&server, "app").await];
    for (caller, step) in log {
        callers[*caller].run(&server, step.clone()).await;
    }
    server.stop(signal).await;
    server
}

/// Returns the alarms that were active.
async fn disarm(root: &Client) -> Vec<pb::AlarmMember> {
    let mut alarms = root.alarm(pb::AlarmRequest::default()).await.unwrap().alarms;
    alarms.sort_by_key(|it| it.alarm);
    for &pb::AlarmMember { member_id, alarm } in &alarms {
        root.alarm(pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm }).await.unwrap();
    }
    alarms
}

/// Clears the alarms, under which not everything can be read.
async fn observed(server: &Server) -> String {
    let root = server.login("root");
    let alarms = disarm(&root).await;
    format!("{alarms:?} {:?} {:?}", served(&root).await, root.role_get("app").await.unwrap().perm)
}

/// Compares an import with a restart of etcd, after following the advice of a refusal. Returns that refusal.
async fn compare(etcd: &Target, log: &Log, signal: Signal) -> Option<String> {
    let mut server = written(etcd, log, signal).await;
    let refusal = server.try_start(&fairlead()).await.err();
    if let Some(refusal) = &refusal {
        let is_advised = refusal.contains("stop it with SIGTERM") && refusal.contains("etcd's files are unchanged");
        server.start(etcd).await;
        // etcd logs that it is ready before it handles SIGTERM.
        Caller::logged_in(&server, "root").await;
        let root = server.login("root");
        // etcd 3.4 saves its position only with a change of a key, so even a clean stop leaves rejected requests after it.
        let is_3_4 = root.status().await.unwrap().version.starts_with("3.4.");
        assert!(is_advised && (signal == Signal::KILL || is_3_4), "{signal:?} after {log:#?}: {refusal}");
        disarm(&root).await;
        root.put(kv::put("/saved", "")).await.unwrap();
        server.stop(Signal::TERM).await;
        server.try_start(&fairlead()).await.unwrap_or_else(|error| panic!("{log:#?}: {error}"));
    }
    let imported = observed(&server).await;
    server.stop(Signal::KILL).await;
    std::fs::remove_dir_all(server.path("data/member")).unwrap();
    std::fs::remove_file(server.path("data/proxy")).unwrap();
    std::fs::rename(server.path("data/member.etcd"), server.path("data/member")).unwrap();
    server.start(etcd).await;
    assert_eq!(imported, observed(&server).await, "{signal:?} after {log:#?}");
    refusal
}

#[tokio::test]
async fn a_nested_put_during_nospace_is_not_lost() {
    let Some(etcd) = real_etcd() else { return };
    let nested = txn([Request::RequestTxn(txn([Request::RequestPut(kv::put("/app/nested", ""))]))]);
    let log = vec![(0, Step::Alarm(AlarmAction::Activate, Nospace)), (0, Step::Txn(nested))];
    assert!(compare(&etcd, &log, Signal::KILL).await.unwrap().contains("nested Txn during the alarm NOSPACE"));
}

#[tokio::test]
async fn a_revocation_with_an_old_token_of_root_deletes_no_key_that_etcd_kept() {
    let Some(etcd) = real_etcd() else { return };
    let log = vec![(0, Step::AddRole("new".into())), (0, Step::Revoke(1))];
    let refusal = compare(&etcd, &log, Signal::KILL).await;
    // A release that accepts the revocation also commits its database for it.
    assert!(refusal.is_none_or(|it| it.contains("revocation of a lease by root")));
}

/// What a generated log has beside writes and leases.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Theme {
    Plain,
    Alarms,
    Tokens,
    Permissions,
    Everything,
}

struct Generator {
    rng: StdRng,
    theme: Theme,
}

impl Generator {
    fn has(&self, theme: Theme) -> bool {
        self.theme == theme || self.theme == Theme::Everything
    }

    /// `app` may use the first half of the keys. Without the theme, all its leases have only those.
    fn key_and_lease(&mut self, caller: usize) -> (&'static str, i64) {
        let is_own =
            self.rng.random_bool(if caller == 0 { 0.5 } else { 0.8 }) || (caller == 1 && self.theme == Theme::Plain);
        let keys = if is_own { ["/app/1", "/app/2", "/app/3"] } else { ["/other/1", "/other/2", "/other/3"] };
        let is_own_lease = if self.has(Theme::Permissions) { self.rng.random() } else { is_own };
        let leases = if is_own_lease { [0, 1, 3] } else { [0, 2, 4] };
        (keys[self.rng.random_range(0..keys.len())], *leases.choose(&mut self.rng).unwrap())
    }

    fn put(&mut self, caller: usize) -> pb::PutRequest {
        let (key, lease) = self.key_and_lease(caller);
        pb::PutRequest { prev_kv: self.rng.random_bool(0.2), ..leased(key, lease) }
    }

    fn txn(&mut self, caller: usize, depth: u32) -> pb::TxnRequest {
        let request = |this: &mut Generator| {
            let key = this.key_and_lease(caller).0;
            let revision = if this.has(Theme::Permissions) { this.rng.random_range(-6..8).max(0) } else { 0 };
            match this.rng.random_range(0..8) {
                0..4 if depth == 0 => Request::RequestTxn(this.txn(caller, 1)),
                4 => Request::RequestRange(pb::RangeRequest { revision, ..kv::key(key) }),
                5 => Request::RequestDeleteRange(kv::delete(key)),
                _ => Request::RequestPut(this.put(caller)),
            }
        };
        let mut made = txn(Vec::from_iter((0..self.rng.random_range(1..3)).map(|_| request(self))));
        if self.rng.random_bool(0.3) {
            // It holds if the key does not exist.
            let target_union = Some(pb::compare::TargetUnion::Version(0));
            made.compare.push(pb::Compare {
                key: self.key_and_lease(caller).0.into(),
                target_union,
                ..Default::default()
            });
            made.failure = txn([request(self)]).success;
        }
        made
    }

    fn step(&mut self) -> (usize, Step) {
        let (caller, lease) = (usize::from(self.rng.random_bool(0.4)), self.rng.random_range(1..5));
        let kind = if self.rng.random_bool(0.8) { Nospace } else { Corrupt };
        match self.rng.random_range(0..20) {
            0 if self.has(Theme::Alarms) => (0, Step::Alarm(AlarmAction::Activate, kind)),
            1 if self.has(Theme::Alarms) => (0, Step::Alarm(AlarmAction::Deactivate, kind)),
            2 if self.has(Theme::Tokens) => (caller, Step::AddRole(format!("role{lease}"))),
            3 if self.has(Theme::Tokens) => {
                (0, Step::Permit(*[Type::Read, Type::Write].choose(&mut self.rng).unwrap()))
            }
            4 if self.has(Theme::Tokens) => (caller, Step::LogIn),
            5 if self.theme == Theme::Everything => (0, Step::Compact(lease)),
            6 | 7 => (caller, Step::Grant(lease)),
            8..11 => (caller, Step::Revoke(lease)),
            11 => (caller, Step::Delete(kv::delete(self.key_and_lease(caller).0))),
            12..18 => (caller, Step::Txn(self.txn(caller, 0))),
            _ => (caller, Step::Put(self.put(caller))),
        }
    }

    fn log(&mut self) -> Log {
        let mut log = Vec::from_iter((0..self.rng.random_range(6..14)).map(|_| self.step()));
        let event = match self.theme {
            Theme::Alarms => Some(Step::Alarm(AlarmAction::Activate, Nospace)),
            Theme::Tokens => Some(Step::AddRole("first".into())),
            _ => None,
        };
        event.into_iter().for_each(|step| log.insert(self.rng.random_range(0..3), (0, step)));
        log
    }
}

#[tokio::test]
async fn generated_logs_are_imported_as_etcd_replays_them_or_are_refused() {
    const THEMES: [Theme; 5] = [Theme::Plain, Theme::Alarms, Theme::Tokens, Theme::Permissions, Theme::Everything];
    let Some(etcd) = real_etcd() else { return };
    let (mut logs, mut refused) = ([0; 2], [0; 2]);
    for seed in super::seeds(5, 100) {
        let theme = THEMES[seed as usize % THEMES.len()];
        let log = Generator { rng: StdRng::seed_from_u64(seed), theme }.log();
        let signal = if seed % 4 == 3 { Signal::TERM } else { Signal::KILL };
        eprintln!("seed {seed}: {theme:?}");
        let refusal = compare(&etcd, &log, signal).await;
        assert!(theme != Theme::Plain || refusal.is_none(), "{log:#?}: {refusal:?}");
        let kind = usize::from(signal == Signal::TERM);
        (logs[kind], refused[kind]) = (logs[kind] + 1, refused[kind] + u32::from(refusal.is_some()));
    }
    eprintln!("after SIGKILL and after SIGTERM, {refused:?} of {logs:?} logs were refused");
}
