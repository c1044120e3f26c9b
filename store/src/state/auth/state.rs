//! The replicated auth state in memory, and its records in the meta family.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fairlead_proto::served::authpb::{self, permission::Type};
use prost::Message;

use super::ranges::Ranges;
use super::{Error, Identity};
use crate::storage::engine::{Batch, Direction, Family, Snapshot};

/// The name of the user that enabling auth needs, and of the role that permits everything.
pub(super) const ROOT: &str = "root";

const ENABLED: &[u8] = b"auth/enabled";
const REVISION: &[u8] = b"auth/revision";
const USER: &[u8] = b"auth/user/";
const ROLE: &[u8] = b"auth/role/";
const SINCE: &[u8] = b"auth/since/";
const FLOOR: &[u8] = b"auth/floor";

/// Users and roles as of one point in the log.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) enabled: bool,
    pub(crate) revision: u64,
    users: BTreeMap<Bytes, Arc<User>>,
    roles: BTreeMap<Bytes, Arc<authpb::Role>>,
    /// By user. One that was imported, or made by a release up to 0.6.0, has none.
    since: BTreeMap<Bytes, Since>,
    /// A token of a lower revision may be from a history that was lost.
    floor: u64,
}

/// The first auth revisions with a user, and with its present password. No log entry's effect depends on them.
#[derive(Clone, Copy, Default)]
struct Since {
    created: u64,
    password: u64,
}

pub(super) struct User {
    pub(super) record: authpb::User,
    /// Computed at first use; a change of one of the user's roles replaces the user.
    grants: OnceLock<Grants>,
}

/// The permissions of all of a user's roles.
pub(super) struct Grants {
    pub(super) read: Ranges,
    pub(super) write: Ranges,
}

impl User {
    fn new(record: authpb::User) -> Arc<User> {
        Arc::new(User { record, grants: OnceLock::new() })
    }

    pub(super) fn has_role(&self, role: &[u8]) -> bool {
        self.record.roles.iter().any(|held| held.as_bytes() == role)
    }

    pub(super) fn is_root(&self) -> bool {
        self.has_role(ROOT.as_bytes())
    }

    pub(super) fn has_password(&self) -> bool {
        !self.record.options.is_some_and(|options| options.no_password)
    }
}

impl Default for State {
    fn default() -> State {
        State {
            enabled: false,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            since: BTreeMap::new(),
            floor: 0,
        }
    }
}

impl State {
    pub(super) fn load(snapshot: &dyn Snapshot) -> Result<State, String> {
        let (mut state, mut malformed) = (State::default(), None);
        let scanned = snapshot.scan(Family::Meta, b"auth/", Some(b"auth0"), Direction::Ascending, &mut |key, value| {
            if state.read_record(key, value).is_some() {
                return ControlFlow::Continue(());
            }
            malformed = Some(format!("the record {} is malformed", key.escape_ascii()));
            ControlFlow::Break(())
        });
        scanned.map_err(|error| error.to_string())?;
        malformed.map_or(Ok(state), Err)
    }

    fn read_record(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        if let Some(name) = key.strip_prefix(USER) {
            self.users.insert(Bytes::copy_from_slice(name), User::new(authpb::User::decode(value).ok()?));
        } else if let Some(name) = key.strip_prefix(ROLE) {
            self.roles.insert(Bytes::copy_from_slice(name), Arc::new(authpb::Role::decode(value).ok()?));
        } else if let Some(name) = key.strip_prefix(SINCE) {
            let (&[created, password], []) = value.as_chunks() else { return None };
            let [created, password] = [created, password].map(u64::from_be_bytes);
            self.since.insert(Bytes::copy_from_slice(name), Since { created, password });
        } else if key == FLOOR {
            self.floor = u64::from_be_bytes(value.try_into().ok()?);
        } else if key == REVISION {
            self.revision = u64::from_be_bytes(value.try_into().ok()?).max(1);
        } else if key == ENABLED {
            self.enabled = (value == [1]).then_some(true)?;
        }
        Some(())
    }

    pub(super) fn user(&self, name: &[u8]) -> Result<&User, Error> {
        self.users.get(name).map(Arc::as_ref).ok_or(Error::UserNotFound)
    }

    /// Whether the user of that name is the one that existed at the identity's revision.
    pub(super) fn has_same_user(&self, identity: &Identity) -> bool {
        self.users.contains_key(&identity.name) && self.since_of(&identity.name).created <= identity.revision
    }

    /// Whether the user still has the password that it had at the identity's revision.
    pub(super) fn has_same_password(&self, identity: &Identity) -> bool {
        self.since_of(&identity.name).password <= identity.revision
    }

    /// Whether a token of this identity comes from this history, and from its user's present password.
    pub(super) fn honours(&self, token: &Identity) -> bool {
        self.users.contains_key(&token.name)
            && (self.floor.max(self.since_of(&token.name).password)..=self.revision).contains(&token.revision)
    }

    fn since_of(&self, name: &[u8]) -> Since {
        self.since.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn role(&self, name: &[u8]) -> Result<&authpb::Role, Error> {
        self.roles.get(name).map(Arc::as_ref).ok_or(Error::RoleNotFound)
    }

    /// The permissions that clients are shown. Those of the root role are implied, not stored.
    pub(crate) fn permissions_of(&self, role: &[u8]) -> Result<Vec<authpb::Permission>, Error> {
        let stored = &self.role(role)?.key_permission;
        let all = authpb::Permission { perm_type: Type::Readwrite as i32, key: Bytes::new(), range_end: "\0".into() };
        Ok(if role == ROOT.as_bytes() { vec![all] } else { stored.clone() })
    }

    pub(crate) fn roles_of(&self, name: &[u8]) -> Result<Vec<String>, Error> {
        Ok(self.user(name)?.record.roles.clone())
    }

    pub(crate) fn user_names(&self) -> Vec<String> {
        self.users.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
    }

    pub(crate) fn role_names(&self) -> Vec<String> {
        self.roles.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
    }

    /// The hash that a login as `name` is verified against.
    pub(super) fn password_hash(&self, name: &[u8]) -> Result<Bytes, Error> {
        match self.user(name) {
            _ if !self.enabled => Err(Error::NotEnabled),
            Ok(user) if user.has_password() => Ok(user.record.password.clone()),
            Ok(_) => Err(Error::NoPasswordUser),
            Err(_) => Err(Error::AuthFailed),
        }
    }

    pub(super) fn grants<'a>(&self, user: &'a User) -> &'a Grants {
        user.grants.get_or_init(|| {
            let of_type = |wanted: Type| {
                let roles = user.record.roles.iter().filter_map(|name| self.role(name.as_bytes()).ok());
                let permissions = roles.flat_map(|role| &role.key_permission);
                let matching = permissions.filter(|p| [wanted as i32, Type::Readwrite as i32].contains(&p.perm_type));
                Ranges::union(matching.map(|permission| (&permission.key, &permission.range_end)))
            };
            Grants { read: of_type(Type::Read), write: of_type(Type::Write) }
        })
    }

    pub(super) fn set_enabled(&mut self, enabled: bool, batch: &mut Batch) {
        self.enabled = enabled;
        if enabled { batch.put(Family::Meta, ENABLED, vec![1]) } else { batch.delete(Family::Meta, ENABLED) }
    }

    pub(super) fn next_revision(&mut self, batch: &mut Batch) {
        self.revision += 1;
        batch.put(Family::Meta, REVISION, self.revision.to_be_bytes().to_vec());
    }

    /// Ends all signed tokens, and keeps the revisions below `to` from being used again.
    pub(super) fn jump(&mut self, to: u64, batch: &mut Batch) {
        self.revision = self.revision.max(to.saturating_sub(1));
        self.next_revision(batch);
        self.floor = self.revision;
        batch.put(Family::Meta, FLOOR, self.floor.to_be_bytes().to_vec());
    }

    /// Call before [`State::next_revision`].
    pub(super) fn put_user(&mut self, user: authpb::User, batch: &mut Batch) {
        let (before, next) = (self.users.get(&user.name), self.revision + 1);
        if before.is_none_or(|it| it.record.password != user.password) {
            let created = if before.is_some() { self.since_of(&user.name).created } else { next };
            batch.put(Family::Meta, [SINCE, &user.name].concat(), [created, next].map(u64::to_be_bytes).concat());
            self.since.insert(user.name.clone(), Since { created, password: next });
        }
        batch.put(Family::Meta, [USER, &user.name].concat(), user.encode_to_vec());
        self.users.insert(user.name.clone(), User::new(user));
    }

    pub(super) fn delete_user(&mut self, name: &[u8], batch: &mut Batch) {
        batch.delete(Family::Meta, [USER, name].concat());
        self.users.remove(name);
        batch.delete(Family::Meta, [SINCE, name].concat());
        self.since.remove(name);
    }

    pub(super) fn put_role(&mut self, role: authpb::Role, batch: &mut Batch) {
        batch.put(Family::Meta, [ROLE, &role.name].concat(), role.encode_to_vec());
        for user in self.users.values_mut().filter(|user| user.has_role(&role.name)) {
            *user = User::new(user.record.clone());
        }
        self.roles.insert(role.name.clone(), Arc::new(role));
    }

    /// Also takes the role from its users.
    pub(super) fn delete_role(&mut self, name: &[u8], batch: &mut Batch) {
        batch.delete(Family::Meta, [ROLE, name].concat());
        self.roles.remove(name);
        let holders = self.users.values().filter(|user| user.has_role(name));
        for mut user in holders.map(|user| user.record.clone()).collect::<Vec<_>>() {
            user.roles.retain(|role| role.as_bytes() != name);
            self.put_user(user, batch);
        }
    }
}
