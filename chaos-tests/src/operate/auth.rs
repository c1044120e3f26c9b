//! F-78: auth is enabled and disabled, and users are created, granted a permission, and lose it again in one of several ways.
//!
//! Every user has a new name, because a change with an unknown outcome may take effect at any later time and leaves the checker
//! uncertain about that user for good. Auth stays as the script leaves it, and its users go on until the traffic stops.

use std::time::Duration;

use fairlead_etcd_client::Channel;
use fairlead_proto::etcd::authpb::{Permission, permission};
use fairlead_proto::etcd::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::Operator;
use super::call::{AUDIT_WITHIN, RETRY_AFTER, barrier, connect, record, within};
use super::users::{self, Users};
use crate::fault::figures;
use crate::history::admin::{
    self, AUTH_ENABLED, AUTH_GRANT, AUTH_PERMISSION, AUTH_ROLE, AUTH_USER, OWN_KEY, PASSWORD, SET, register,
};
use crate::history::{Answer, Figures, Request};
use crate::model::random::Random;
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::token::{NOT_ENABLED, ROOT, ROOT_PASSWORD};

/// How long the users work between two rounds of changes.
const PAUSE: Duration = Duration::from_millis(250);

/// What the script has done so far.
#[derive(Default)]
pub(super) struct State {
    is_enabled: bool,
    users: Users,
    /// The users' clients; `None` before the first script.
    clients: Option<JoinSet<()>>,
    /// The user that is next to lose something.
    permitted: Option<String>,
    turn: usize,
}

impl State {
    pub(super) async fn stop_clients(&mut self) {
        if let Some(clients) = &mut self.clients {
            clients.shutdown().await;
        }
    }
}

/// One call of the Auth service, on a user or on the role of the same name.
#[derive(Clone, Copy)]
enum Call<'a> {
    Enable,
    Disable,
    AddUser { password: &'a str },
    ChangePassword { password: &'a str },
    DeleteUser,
    AddRole,
    DeleteRole,
    GrantRole,
    RevokeRole,
    GrantPermission(permission::Type),
    RevokePermission,
}

impl Call<'_> {
    fn recorded(self, name: &str) -> Request {
        let of = |prefix| register(prefix, name);
        admin::change(match self {
            Call::Enable => vec![(AUTH_ENABLED.to_owned(), Some(SET))],
            Call::Disable => vec![(AUTH_ENABLED.to_owned(), None)],
            Call::AddUser { password } => vec![(of(AUTH_USER), Some(SET)), (of(PASSWORD), Some(password))],
            Call::ChangePassword { password } => vec![(of(PASSWORD), Some(password))],
            Call::DeleteUser => vec![(of(AUTH_USER), None), (of(PASSWORD), None), (of(AUTH_GRANT), None)],
            Call::AddRole => vec![(of(AUTH_ROLE), Some(SET))],
            Call::DeleteRole => vec![(of(AUTH_ROLE), None), (of(AUTH_PERMISSION), None), (of(AUTH_GRANT), None)],
            Call::GrantRole => vec![(of(AUTH_GRANT), Some(SET))],
            Call::RevokeRole => vec![(of(AUTH_GRANT), None)],
            Call::GrantPermission(kind) => vec![(of(AUTH_PERMISSION), Some(kind.as_str_name()))],
            Call::RevokePermission => vec![(of(AUTH_PERMISSION), None)],
        })
    }

    async fn send(self, channel: Channel, name: &str) -> Result<(), Status> {
        let (mut stub, key) = (AuthClient::new(channel), register(OWN_KEY, name).into());
        let (name, role) = (name.to_owned(), name.to_owned());
        match self {
            Call::Enable => within(stub.auth_enable(pb::AuthEnableRequest {})).await.map(drop),
            Call::Disable => within(stub.auth_disable(pb::AuthDisableRequest {})).await.map(drop),
            Call::AddUser { password } => {
                let request = pb::AuthUserAddRequest { name, password: password.to_owned(), ..Default::default() };
                within(stub.user_add(request)).await.map(drop)
            }
            Call::ChangePassword { password } => {
                let password = password.to_owned();
                let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
                within(stub.user_change_password(request)).await.map(drop)
            }
            Call::DeleteUser => within(stub.user_delete(pb::AuthUserDeleteRequest { name })).await.map(drop),
            Call::AddRole => within(stub.role_add(pb::AuthRoleAddRequest { name })).await.map(drop),
            Call::DeleteRole => within(stub.role_delete(pb::AuthRoleDeleteRequest { role })).await.map(drop),
            Call::GrantRole => {
                within(stub.user_grant_role(pb::AuthUserGrantRoleRequest { user: name, role })).await.map(drop)
            }
            Call::RevokeRole => {
                within(stub.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role })).await.map(drop)
            }
            Call::GrantPermission(kind) => {
                let perm = Some(Permission { perm_type: kind.into(), key, ..Default::default() });
                within(stub.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name, perm })).await.map(drop)
            }
            Call::RevokePermission => {
                let request = pb::AuthRoleRevokePermissionRequest { role, key, ..Default::default() };
                within(stub.role_revoke_permission(request)).await.map(drop)
            }
        }
    }
}

struct Script<'a> {
    operator: &'a Operator,
    state: &'a mut State,
    random: Random,
    acknowledged: u64,
}

/// Changes auth for `time`, and for at least two rounds.
pub(super) async fn change_for(
    operator: &Operator,
    state: &mut State,
    fault: u64,
    time: Duration,
) -> anyhow::Result<Figures> {
    let until = Instant::now() + time;
    let mut script = Script { operator, state, random: Random::new(operator.seed ^ (fault << 32)), acknowledged: 0 };
    if script.state.clients.is_none() {
        script.state.clients = Some(users::start(operator, &script.state.users)?);
        for call in [Call::AddUser { password: ROOT_PASSWORD }, Call::AddRole, Call::GrantRole] {
            script.send(ROOT, call).await?;
        }
    }
    let mut rounds = 0;
    while rounds < 2 || Instant::now() < until {
        rounds += 1;
        script.round(&format!("u{fault}-{rounds}")).await?;
    }
    Ok(figures([("users", rounds), ("acknowledged", script.acknowledged)]))
}

impl Script<'_> {
    /// Creates a user, and takes something from the user of the round before.
    async fn round(&mut self, name: &str) -> anyhow::Result<()> {
        use permission::Type::{Read, Readwrite, Write};
        if self.state.is_enabled && self.random.chance(150) {
            self.send(name, Call::Disable).await?;
            self.state.is_enabled = false;
            sleep(PAUSE).await;
        }
        self.state.users.announce(name, "first");
        let kind = [Read, Write, Readwrite, Readwrite][self.random.below(4) as usize];
        for call in [Call::AddRole, Call::GrantPermission(kind), Call::AddUser { password: "first" }, Call::GrantRole] {
            self.send(name, call).await?;
        }
        if !self.state.is_enabled {
            self.send(name, Call::Enable).await?;
            self.state.is_enabled = true;
        }
        if let Some(earlier) = self.state.permitted.replace(name.to_owned()) {
            let call = match self.random.below(6) {
                0 => Call::RevokePermission,
                1 => Call::RevokeRole,
                2 => Call::DeleteRole,
                3 => Call::DeleteUser,
                4 => Call::GrantPermission(if self.random.chance(500) { Read } else { Write }),
                _ => {
                    self.state.users.announce(&earlier, "second");
                    Call::ChangePassword { password: "second" }
                }
            };
            self.send(&earlier, call).await?;
        }
        sleep(PAUSE).await;
        Ok(())
    }

    /// Sends a call through one voter after the other, until it is acknowledged or an earlier attempt turns out to have worked.
    async fn send(&mut self, name: &str, call: Call<'_>) -> anyhow::Result<()> {
        let mut is_uncertain = false;
        loop {
            self.state.turn += 1;
            let seat = self.operator.voter(self.state.turn)?;
            let channel = connect(seat)?;
            // A member without a quorum would leave the outcome unknown.
            if barrier(&channel).await.is_ok() {
                let (recorder, sending) = (&self.operator.recorder, call.send(channel, name));
                match record(recorder, seat.member, call.recorded(name), sending, |()| Answer::Done).await {
                    Ok(()) => {
                        self.acknowledged += 1;
                        return Ok(());
                    }
                    Err(status) if status.code() == Code::FailedPrecondition && is_uncertain => return Ok(()),
                    Err(_) => is_uncertain = true,
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }
}

/// Records every voter's auth state and a login with every password, if auth was changed.
pub(super) async fn audit(operator: &Operator, state: &State) {
    for seat in operator.voters().into_iter().filter(|_| state.clients.is_some()) {
        let listing = async {
            let answer = |registers: &Vec<(String, String)>| admin::listed(registers.clone());
            while record(&operator.recorder, seat.member, admin::listing(admin::AUTH), list(seat), answer)
                .await
                .is_err()
            {
                sleep(RETRY_AFTER).await;
            }
            for (name, password) in state.users.all() {
                users::login(&operator.recorder, seat, &name, password).await;
            }
        };
        // The checker reports a listing that is missing.
        timeout(AUDIT_WITHIN, listing).await.ok();
    }
}

/// A member's auth state as registers.
async fn list(seat: &Seat) -> Result<Vec<(String, String)>, Status> {
    let channel = connect(seat)?;
    barrier(&channel).await?;
    let (mut stub, mut registers) = (AuthClient::new(channel), Vec::new());
    // etcd 3.4 has no AuthStatus.
    let login = pb::AuthenticateRequest { name: ROOT.to_owned(), password: ROOT_PASSWORD.to_owned() };
    match within(stub.authenticate(login)).await {
        Ok(_) => registers.push((AUTH_ENABLED.to_owned(), SET.to_owned())),
        Err(status) if status.message().contains(NOT_ENABLED) => {}
        Err(status) => return Err(status),
    }
    for name in within(stub.user_list(pb::AuthUserListRequest {})).await?.users {
        registers.push((register(AUTH_USER, &name), SET.to_owned()));
        for role in within(stub.user_get(pb::AuthUserGetRequest { name: name.clone() })).await?.roles {
            registers.push((register(AUTH_GRANT, &name), if role == name { SET.to_owned() } else { role }));
        }
    }
    for role in within(stub.role_list(pb::AuthRoleListRequest {})).await?.roles {
        registers.push((register(AUTH_ROLE, &role), SET.to_owned()));
        // Root's permission on everything is implied; only some versions show it.
        if role != ROOT {
            let granted = within(stub.role_get(pb::AuthRoleGetRequest { role: role.clone() })).await?.perm;
            let kinds = granted.iter().map(|permission| permission.perm_type().as_str_name().to_owned());
            registers.extend(kinds.map(|kind| (register(AUTH_PERMISSION, &role), kind)));
        }
    }
    Ok(registers)
}
