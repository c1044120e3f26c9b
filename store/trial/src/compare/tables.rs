//! Compares leases, users and roles, which HashKV leaves out. etcd's API does not reveal passwords.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use fairlead_etcd_client::{Error, authpb};
use fairlead_etcdfile::raftpb::{ENTRY_NORMAL, Entry};
use prost::Message;

use super::agreement;
use crate::cluster::Member;

/// Of each kind, this many have their TTL, roles or permissions read in one comparison. Each read of a user or a role is an
/// entry in etcd's log. Later comparisons take the next ones.
const DETAILS_MAX: usize = 100;
/// etcd raises a short TTL to one and a half election timeouts, which are at most 50 s.
const SHORTEST_TTL_MAX: i64 = 75;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Lease(i64),
    User(String),
    Role(String),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Lease(id) => write!(f, "lease {id:016x}"),
            Item::User(name) => write!(f, "user {name:?}"),
            Item::Role(name) => write!(f, "role {name:?}"),
        }
    }
}

/// The state's leases with their granted TTLs, users with their roles, and roles with their permissions.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) leases: BTreeMap<i64, i64>,
    pub(crate) users: BTreeMap<String, BTreeSet<String>>,
    pub(crate) roles: BTreeMap<String, String>,
}

fn describe_user(roles: &BTreeSet<String>) -> String {
    format!("the roles {roles:?}")
}

/// Takes each permission's type, key and end of range.
pub(crate) fn describe_role<'a>(permissions: impl Iterator<Item = (i32, &'a [u8], &'a [u8])>) -> String {
    let describe = |(kind, key, end): (i32, &[u8], &[u8])| {
        let kind = authpb::permission::Type::try_from(kind).map_or("?", |kind| kind.as_str_name());
        format!("{kind} \"{}\"..\"{}\"", key.escape_ascii(), end.escape_ascii())
    };
    format!("the permissions [{}]", Vec::from_iter(permissions.map(describe).collect::<BTreeSet<_>>()).join(", "))
}

fn describe_lease(ttl: i64) -> String {
    format!("a TTL of {ttl} s")
}

/// The requests of etcd's `InternalRaftRequest` that change these tables.
#[derive(Message)]
struct Request {
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<fairlead_etcd_client::pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<fairlead_etcd_client::pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<Named>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<Named>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<Named>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<Named>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<Named>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<Named>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<Named>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<Named>,
}

#[derive(Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
}

/// What entries have named during one comparison, whose time limits bound it.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    items: BTreeSet<Item>,
    /// Deleting a role also changes its users.
    deleted_roles: BTreeSet<String>,
}

impl Touched {
    pub(crate) fn note(&mut self, entry: &Entry) {
        // A request of the v2 API may not decode, and touches nothing here.
        let Some(it) = Request::decode(entry.data.clone()).ok().filter(|_| entry.kind == ENTRY_NORMAL) else { return };
        self.deleted_roles.extend(it.role_delete.as_ref().map(|role| role.name.clone()));
        let leases = [it.lease_grant.map(|it| it.id), it.lease_revoke.map(|it| it.id)];
        let users = [it.user_add, it.user_delete, it.user_grant_role, it.user_revoke_role];
        let roles = [it.role_add, it.role_delete, it.role_grant_permission, it.role_revoke_permission];
        self.items.extend(leases.into_iter().flatten().map(Item::Lease));
        self.items.extend(users.into_iter().flatten().map(|user| Item::User(user.name)));
        self.items.extend(roles.into_iter().flatten().map(|role| Item::Role(role.name)));
    }

    fn has(&self, item: &Item, ours: &Tables) -> bool {
        let has_lost_role = |name| ours.users.get(name).is_some_and(|roles| !roles.is_disjoint(&self.deleted_roles));
        self.items.contains(item) || matches!(item, Item::User(name) if has_lost_role(name))
    }
}

/// What the members have.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// For each member its items, with the details that were read.
    members: Vec<BTreeMap<Item, Option<String>>>,
    /// The leader responds to LeaseTimeToLive for all of them.
    ttls: BTreeMap<i64, i64>,
}

/// The part of `all` that comparison `round` reads in detail.
fn sample<T>(all: impl ExactSizeIterator<Item = T> + Clone, round: usize) -> Vec<T> {
    let count = all.len();
    all.cycle().skip(round * DETAILS_MAX % count.max(1)).take(count.min(DETAILS_MAX)).collect()
}

/// `None` if the user or the role was deleted meanwhile.
fn unless_deleted<T>(response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(error) if error.message().ends_with(" name not found") => Ok(None),
        response => response.map(Some),
    }
}

pub(super) async fn read(members: &[Member], ours: &Tables, round: usize) -> Result<Seen, String> {
    let mut seen = Seen::default();
    for member in members {
        let items = read_member(member, ours, round).await;
        seen.members.push(items.map_err(|error| member.failed("reading leases, users and roles", &error))?);
    }
    let Some(member) = members.first() else { return Ok(seen) };
    for &id in sample(ours.leases.keys(), round) {
        let lease = member.client.lease_time_to_live(id, false).await;
        let ttl = lease.map_err(|error| member.failed("LeaseTimeToLive", &error))?.granted_ttl;
        seen.ttls.extend((ttl > 0).then_some((id, ttl)));
    }
    Ok(seen)
}

async fn read_member(member: &Member, ours: &Tables, round: usize) -> Result<BTreeMap<Item, Option<String>>, Error> {
    let client = &member.client;
    let leases = client.leases().await?.leases.into_iter().map(|lease| Item::Lease(lease.id));
    let users = client.user_list().await?.users.into_iter().map(Item::User);
    let roles = client.role_list().await?.roles.into_iter().map(Item::Role);
    let mut items: BTreeMap<Item, Option<String>> = leases.chain(users).chain(roles).map(|item| (item, None)).collect();
    for name in sample(ours.users.keys(), round) {
        let user = unless_deleted(client.user_get(name).await)?;
        let details = user.map(|user| describe_user(&user.roles.into_iter().collect()));
        items.entry(Item::User(name.clone())).and_modify(|known| *known = details);
    }
    // From 3.5 on, etcd reports a permission on all keys for root, whatever it has stored.
    for name in sample(ours.roles.keys(), round).into_iter().filter(|name| *name != "root") {
        let role = unless_deleted(client.role_get(name).await)?;
        let details =
            role.map(|it| describe_role(it.perm.iter().map(|it| (it.perm_type, &it.key[..], &it.range_end[..]))));
        items.entry(Item::Role(name.clone())).and_modify(|known| *known = details);
    }
    Ok(items)
}

/// Adds the first difference of each kind. Returns how many leases, users and roles were compared.
pub(super) fn compare(
    labels: &[&str],
    ours: &Tables,
    seen: &Seen,
    touched: &Touched,
    differences: &mut Vec<String>,
) -> [usize; 3] {
    let leases = ours.leases.iter().map(|(id, ttl)| (Item::Lease(*id), describe_lease(*ttl)));
    let users = ours.users.iter().map(|(name, roles)| (Item::User(name.clone()), describe_user(roles)));
    let roles = ours.roles.iter().map(|(name, permissions)| (Item::Role(name.clone()), permissions.clone()));
    let own: BTreeMap<Item, String> = leases.chain(users).chain(roles).collect();
    let all: BTreeSet<&Item> = own.keys().chain(seen.members.iter().flat_map(BTreeMap::keys)).collect();
    let (mut counts, mut first) = ([0; 3], [None, None, None]);
    for item in all.into_iter().filter(|item| !touched.has(item, ours)) {
        let kind = match item {
            Item::Lease(_) => 0,
            Item::User(_) => 1,
            Item::Role(_) => 2,
        };
        counts[kind] += 1;
        let (our, theirs) = (own.get(item), Vec::from_iter(seen.members.iter().map(|items| items.get(item))));
        let is_equal = |their: &Option<&Option<String>>| match their {
            Some(Some(details)) => our == Some(details),
            their => our.is_some() == their.is_some(),
        };
        if let Some(at) = theirs.iter().position(|their| !is_equal(their)).filter(|_| first[kind].is_none()) {
            let has = |details: Option<&str>| details.map_or("lacks it".to_owned(), |details| format!("has {details}"));
            let (our, their) = (has(our.map(String::as_str)), has(theirs[at].map(|it| it.as_deref().unwrap_or("it"))));
            let agreement = agreement(&Vec::from_iter(theirs.iter().map(Some)));
            first[kind] = Some(format!("{item}: Fairlead {our}, and member {} {their}; {agreement}", labels[at]));
        }
    }
    differences.extend(first.into_iter().flatten());

    // The log has the TTL that was requested, and the trial does not know etcd's election timeout.
    let shortest = seen.ttls.values().min().copied().filter(|ttl| *ttl <= SHORTEST_TTL_MAX).unwrap_or(0);
    let mut ttls = seen.ttls.iter().filter_map(|(id, theirs)| Some((Item::Lease(*id), *ours.leases.get(id)?, *theirs)));
    if let Some((item, our, their)) =
        ttls.find(|(item, our, their)| shortest.max(*our) != *their && !touched.has(item, ours))
    {
        differences.push(format!(
            "{item}: Fairlead has {}, and etcd's leader has {}",
            describe_lease(our),
            describe_lease(their)
        ));
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ours() -> Tables {
        let users = [("app".to_owned(), ["reader".to_owned()].into())].into();
        Tables { leases: [(1, 1), (2, 600)].into(), users, roles: BTreeMap::new() }
    }

    /// Two members that equal [`ours`], with a shortest TTL of 2 s.
    fn equal() -> Seen {
        let user = (Item::User("app".to_owned()), Some(describe_user(&ours().users["app"])));
        let items = BTreeMap::from([(Item::Lease(1), None), (Item::Lease(2), None), user]);
        Seen { members: vec![items; 2], ttls: [(1, 2), (2, 600)].into() }
    }

    fn found(seen: &Seen, request: Request) -> String {
        let (mut touched, mut differences) = (Touched::default(), Vec::new());
        touched.note(&Entry { data: request.encode_to_vec().into(), ..Entry::default() });
        compare(&["a", "b"], &ours(), seen, &touched, &mut differences);
        differences.concat()
    }

    #[test]
    fn lease_that_one_member_lacks_is_a_difference_unless_an_entry_has_touched_it() {
        let mut seen = equal();
        assert_eq!(found(&seen, Request::default()), "");
        seen.members[1].remove(&Item::Lease(2));
        let revoke = |id| Request {
            lease_revoke: Some(fairlead_etcd_client::pb::LeaseRevokeRequest { id }),
            ..Default::default()
        };
        let expected = "Fairlead has a TTL of 600 s, and member b lacks it; etcd's members disagree among themselves";
        assert_eq!(found(&seen, revoke(1)), format!("lease 0000000000000002: {expected}"));
        assert_eq!(found(&seen, revoke(2)), "");
    }

    #[test]
    fn other_ttls_roles_and_users_are_differences() {
        let mut seen = equal();
        seen.ttls.insert(2, 601);
        assert!(found(&seen, Request::default()).ends_with("etcd's leader has a TTL of 601 s"));

        let mut seen = equal();
        for items in &mut seen.members {
            items.insert(Item::User("app".to_owned()), Some(describe_user(&BTreeSet::new())));
        }
        assert!(
            found(&seen, Request::default())
                .ends_with("member a has the roles {}; etcd's members agree among themselves")
        );
        assert_eq!(
            found(&seen, Request { role_delete: Some(Named { name: "reader".to_owned() }), ..Default::default() }),
            ""
        );

        let mut seen = equal();
        seen.members[0].insert(Item::Role("new".to_owned()), None);
        assert!(found(&seen, Request::default()).starts_with("role \"new\": Fairlead lacks it, and member a has it"));
    }
}
