//! Inviting a member, joining, leaving, and resuming after a restore of the hub.
//!
//! A join token is that of the ServiceAccount `join` in the member's namespace on the hub. The member trades it for one of `agent`,
//! keeps that in a Secret of its own, and deletes `join`. The hub never gets access to the member.

use std::time::Duration;

use fairlead_api::object::{Map, Value};
use fairlead_api::quantity::Format;
use fairlead_api::time::{Instant, Precision};
use fairlead_client::clock;
use fairlead_client::rest::{self, Client, Config, DeleteOptions, ListOptions, Patch, found};
use fairlead_client::typed::{Api, resource};
use fairlead_federation_api::{GROUP, MEMBER, MEMBER_PREFIX, MULTICLUSTER, NAMESPACE};
use fairlead_typed::authentication_v1::TokenRequest;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{ConfigMap, Namespace, ResourceQuota, Secret, ServiceAccount};
use fairlead_typed::rbac_v1::{ClusterRole, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use fairlead_typed::{Bytes, Kind as _, Quantity, ResourceKind};
use serde_json::json;

use crate::kinds::{ClusterProfile, HELD, member_namespace, member_of, named, with};
use crate::{Error, MANAGER, Token, connect};

/// Keeps a ClusterProfile until the member's rights and Works are gone.
pub(crate) const FINALIZER: &str = "federation.fairlead.io/member";
/// The namespace of the agent's Secret and Leases in a member.
pub(crate) const SYSTEM: &str = "kube-system";
/// The name of the Secret with the credentials, and of the Lease that records the last heartbeat.
pub(crate) const STATE: &str = "fairlead-federation";
/// The ClusterRole that reads what the ClusterSet shares.
pub(crate) const IMPORTER_ROLE: &str = "fairlead:federation-importer";
const MEMBER_ROLE: &str = "fairlead:federation-member";
const JOIN_ROLE: &str = "fairlead:federation-join";
pub(crate) const AGENT: &str = "agent";
const JOIN: &str = "join";
const ROOT_CA: &str = "kube-root-ca.crt";
const DAY_SECONDS: i64 = 86_400;
/// A member that is away for longer needs a new token.
const CREDENTIALS_SECONDS: i64 = 365 * DAY_SECONDS;
/// The initial quota of SharedServices, the only kind of which a member can create several on the hub.
const EXPORTS_MAX: i64 = 500;
const READ: &[&str] = &["get", "list", "watch"];
const AUTHORIZED_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn apply<K: ResourceKind>(client: &Client, object: &K) -> Result<K, rest::Error> {
    client.api(&resource::<K>()).keeping_unknown().apply(object, MANAGER, true).await.map(K::from_object)
}

pub(crate) async fn remove<K: ResourceKind>(client: &Client, namespace: &str, name: &str) -> Result<(), rest::Error> {
    found(Api::<K>::new(client).within(namespace).delete(name, &DeleteOptions::default()).await).map(drop)
}

fn rule(group: &str, resource: &str, name: Option<&str>, verbs: &[&str]) -> PolicyRule {
    let rule = PolicyRule::default().with_api_groups([group]).with_resources([resource]);
    rule.with_resource_names(name).with_verbs(verbs.iter().copied())
}

/// Binds a role in `namespace` to a member's ServiceAccount.
pub(crate) fn binding(namespace: &str, member: &str, account: &str, kind: &str, role: &str) -> RoleBinding {
    let subject = Subject::default().with_kind("ServiceAccount").with_namespace(member_namespace(member));
    RoleBinding::named(namespace, &format!("{member}:{account}"))
        .with_subjects([subject.with_name(account)])
        .with_role_ref(RoleRef::default().with_api_group(RoleBinding::GROUP).with_kind(kind).with_name(role))
}

pub(crate) fn cluster_roles() -> [ClusterRole; 4] {
    let joining = vec![
        rule("", "serviceaccounts/token", Some(AGENT), &["create"]),
        rule("", "serviceaccounts", Some(JOIN), &["delete"]),
        rule(Lease::GROUP, "leases", Some(MEMBER), &["get", "update"]),
    ];
    let working = vec![
        rule("", "configmaps", Some(ROOT_CA), &["get"]),
        rule(GROUP, "works", None, READ),
        rule(GROUP, "works/status", None, &["patch"]),
        rule(GROUP, "memberreports", Some(MEMBER), &["create", "patch"]),
        rule(GROUP, "sharedservices", None, &["list", "watch", "create", "update", "delete"]),
    ];
    let reading = |resources: &[&str]| resources.iter().map(|it| rule(GROUP, it, None, READ)).collect::<Vec<_>>();
    let role = |name: &str, rules: Vec<PolicyRule>| ClusterRole::named("", name).with_rules(rules);
    let mut view = role("fairlead:federation-view", reading(&["placements", "placementpolicies"]));
    view.meta_mut().set_labels([("rbac.authorization.k8s.io/aggregate-to-view", "true")]);
    [
        role(MEMBER_ROLE, [joining.clone(), working].concat()),
        role(JOIN_ROLE, joining),
        role(IMPORTER_ROLE, reading(&["sharedservices", "sharednetworks"])),
        view,
    ]
}

async fn request_token(hub: &Client, member: &str, account: &str, seconds: i64) -> Result<(String, i64), rest::Error> {
    let mut request = TokenRequest::default();
    request.spec_mut().set_expiration_seconds(seconds);
    let accounts = Api::<ServiceAccount>::new(hub).within(&member_namespace(member));
    let issued = accounts.post(account, "token", &request).await?;
    Ok((issued.status().token().into(), issued.status().expiration_timestamp().map_or(0, |time| time.seconds)))
}

fn require(condition: bool, otherwise: impl std::fmt::Display) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::Invalid(otherwise.to_string())) }
}

/// Whether a server is a hub whose controllers have prepared it.
///
/// # Errors
/// If the request fails.
pub async fn is_hub(client: &Client) -> Result<bool, Error> {
    Ok(Api::<Namespace>::new(client).get(NAMESPACE).await?.is_some())
}

async fn require_hub(client: &Client) -> Result<(), Error> {
    require(is_hub(client).await?, "this cluster is not a federation hub, or it is still starting")
}

/// Registers a member with these labels, and returns its join token. `servers` defaults to the one of `hub`.
///
/// # Errors
/// If an argument is invalid, or a request fails.
#[fairlead_task::compiled_once]
pub async fn invite(
    hub: &Config,
    member: &str,
    labels: &[(String, String)],
    servers: &[String],
    ttl: Duration,
) -> Result<Token, Error> {
    let (longest, is_allowed) = (63 - MEMBER_PREFIX.len(), |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    require(
        (1..=longest).contains(&member.len()) && member.bytes().all(is_allowed) && member.trim_matches('-') == member,
        format!("the name {member:?} must be a DNS label of at most {longest} characters"),
    )?;
    require((600..=720 * 3600).contains(&ttl.as_secs()), "--ttl must be between 10m and 720h")?;
    let servers = if servers.is_empty() { vec![hub.server.clone()] } else { servers.to_vec() };
    require(servers.iter().all(|server| server.starts_with("https://")), "a hub's URL must begin with https://")?;
    let ca = match &hub.ca {
        Some(ca) => ca.read().await.map_err(|error| Error::Invalid(format!("cannot read the hub's CA: {error}")))?,
        None => Vec::new(),
    };
    let (client, namespace) = (&connect(hub.clone())?, &member_namespace(member));
    require_hub(client).await?;

    let spec = json!({"displayName": member, "clusterManager": {"name": "fairlead"}});
    let mut profile: ClusterProfile = with(named(NAMESPACE, member), "spec", &spec);
    let old = Api::<ClusterProfile>::new(client).within(NAMESPACE).get(member).await?;
    require(!old.as_ref().is_some_and(|old| old.is_terminating()), format!("member {member} is still leaving"))?;
    let given = labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    for (key, value) in old.iter().flat_map(|old| old.labels()).chain(given) {
        profile.meta_mut().labels_mut().insert(key, value);
    }
    profile.meta_mut().labels_mut().insert("x-k8s.io/cluster-manager", "fairlead");
    profile.set_finalizers([FINALIZER.to_owned()]);
    apply(client, &profile).await?;
    apply(client, &Namespace::named("", namespace)).await?;
    apply(client, &Lease::named(namespace, MEMBER)).await?;
    let mut quota = ResourceQuota::named(namespace, "exports");
    if Api::<ResourceQuota>::new(client).within(namespace).get(quota.name()).await?.is_none() {
        let limit = Quantity::from_i64(EXPORTS_MAX, Format::DecimalSi);
        quota.spec_mut().set_hard([(format!("count/sharedservices.{GROUP}"), limit)]);
        apply(client, &quota).await?;
    }
    let own_profile = rule(MULTICLUSTER, "clusterprofiles", Some(member), &["get", "delete"]);
    apply(client, &Role::named(NAMESPACE, member).with_rules([own_profile])).await?;
    apply(client, &binding(NAMESPACE, member, AGENT, "Role", member)).await?;
    for (account, role) in [(AGENT, MEMBER_ROLE), (JOIN, JOIN_ROLE)] {
        apply(client, &binding(namespace, member, account, "ClusterRole", role)).await?;
        apply(client, &ServiceAccount::named(namespace, account)).await?;
    }
    let (bearer, expires) = request_token(client, member, JOIN, ttl.as_secs().cast_signed()).await?;
    let ca = String::from_utf8_lossy(&ca).into_owned();
    Ok(Token { member: member.into(), servers, ca, published_ca: String::new(), bearer, expires, key: String::new() })
}

pub(crate) fn credentials_in(secret: &Secret) -> Result<Token, Error> {
    let parsed = String::from_utf8_lossy(&secret.data().get("credentials").unwrap_or_default()).parse();
    parsed.map_err(|_| Error::Invalid(format!("the Secret {SYSTEM}/{STATE} is damaged; delete it and join again")))
}

async fn load(member: &Client) -> Result<Option<Token>, Error> {
    Api::<Secret>::new(member).within(SYSTEM).get(STATE).await?.as_ref().map(credentials_in).transpose()
}

fn secret(credentials: &Token) -> Secret {
    Secret::named(SYSTEM, STATE).with_data([("credentials", Bytes(credentials.to_string().into_bytes()))])
}

pub(crate) fn has_code(error: &rest::Error, code: u16) -> bool {
    error.status().is_some_and(|status| status.code == code)
}

/// The UID of `kube-system`, which tells one cluster from another.
pub(crate) async fn cluster_id(member: &Client) -> Result<String, rest::Error> {
    Ok(member.api(&resource::<Namespace>()).get(SYSTEM).await?.uid().to_owned())
}

/// A client of the first server that responds, and the member's Lease there.
async fn reach(token: &Token) -> Result<(Client, Lease), rest::Error> {
    let (mut turn, begun) = (0, tokio::time::Instant::now());
    loop {
        let hub = connect(token.config(turn))?;
        match hub.api(&resource::<Lease>()).within(&member_namespace(&token.member)).get(MEMBER).await {
            // A new RoleBinding takes a moment to reach every apiserver.
            Err(error) if has_code(&error, 403) && begun.elapsed() < AUTHORIZED_WITHIN => {
                tokio::time::sleep(AUTHORIZED_WITHIN / 50).await;
            }
            Err(error) if error.status().is_none_or(|it| it.code >= 500) && turn + 1 < token.servers.len() => turn += 1,
            lease => return Ok((hub, Lease::from_object(lease?))),
        }
    }
}

/// Claims the token's name for the cluster `id`, and returns a client with the token and the member's credentials.
pub(crate) async fn redeem(token: &Token, id: &str) -> Result<(Client, Token), Error> {
    const ADVICE: &str = "create another with `fairlead federation token`";
    let expiry = Instant { seconds: token.expires.clamp(0, Instant::MAX.seconds), nanos: 0 };
    let expired = format!("the token expired at {}; {ADVICE}", expiry.format(Precision::Seconds));
    require(clock::now().seconds < token.expires, expired)?;
    let (hub, mut lease) = reach(token).await.map_err(|error| match has_code(&error, 401) {
        true => Error::Invalid(format!("the hub rejects the token: it was used, revoked or altered; {ADVICE}")),
        false => error.into(),
    })?;
    if let Some(holder) = lease.spec().holder_identity() {
        let taken = format!("another cluster has joined as {}; delete that ClusterProfile first", token.member);
        require(holder == id, taken)?;
    } else {
        lease.spec_mut().set_holder_identity(id);
        Api::new(&hub).update(&lease).await?;
    }
    let (bearer, expires) = request_token(&hub, &token.member, AGENT, CREDENTIALS_SECONDS).await?;
    Ok((hub, Token { bearer, expires, ..token.clone() }))
}

/// Trades a join token for credentials, and stores those in the member. A token that the member has already used is ignored.
///
/// # Errors
/// If the token is rejected, or the cluster is a hub or has another membership.
#[fairlead_task::compiled_once]
pub async fn join(member: &Client, token: &Token) -> Result<(), Error> {
    require(!is_hub(member).await?, "this cluster is a hub; use the kubeconfig of the member")?;
    let old = load(member).await?;
    if let Some(old) = &old {
        let joined = format!("this cluster is member {} of {}; leave first", old.member, old.servers[0]);
        require(old.member == token.member && (old.ca == token.ca || old.servers == token.servers), joined)?;
    }
    let (hub, credentials) = match redeem(token, &cluster_id(member).await?).await {
        Err(error) if old.is_some() => {
            tracing::info!(
                reason = fairlead_errors::chain(&error),
                "using the stored credentials instead of the token"
            );
            return Ok(());
        }
        redeemed => redeemed?,
    };
    // A Lease that has never been renewed begins a new membership, whose heartbeats count from zero.
    if reach(token).await?.1.spec().renew_time().is_none() {
        remove::<Lease>(member, SYSTEM, STATE).await?;
    }
    apply(member, &secret(&credentials)).await?;
    Ok(remove::<ServiceAccount>(&hub, &member_namespace(&token.member), JOIN).await?)
}

/// Stores new credentials if these are a day old, or the hub has published other CAs, or asks for tokens of another `key`.
pub(crate) async fn renew(member: &Client, hub: &Client, old: &Token, key: &str) -> Result<(), Error> {
    let published = Api::<ConfigMap>::new(hub).within(&member_namespace(&old.member)).get(ROOT_CA).await?;
    let published_ca =
        published.as_ref().and_then(|it| it.data().get("ca.crt")).unwrap_or(&old.published_ca).to_owned();
    let is_due = old.expires < clock::now().seconds + CREDENTIALS_SECONDS - DAY_SECONDS;
    if is_due || published_ca != old.published_ca || key != old.key {
        let (bearer, expires) = request_token(hub, &old.member, AGENT, CREDENTIALS_SECONDS).await?;
        let new = Token { bearer, expires, key: key.into(), ..old.with_published_ca(published_ca) };
        Api::new(member).update(&secret(&new)).await?;
    }
    Ok(())
}

/// Ends a membership, and returns its name. The member keeps its objects except at-most-one pods, and its agents exit.
///
/// # Errors
/// If the cluster is no member, or the hub cannot be reached and `force` is not set.
#[fairlead_task::compiled_once]
pub async fn leave(member: &Client, force: bool) -> Result<String, Error> {
    let credentials = load(member).await?.ok_or_else(|| Error::Invalid("this cluster is not a member".into()))?;
    let notify =
        async { remove::<ClusterProfile>(&reach(&credentials).await?.0, NAMESPACE, &credentials.member).await };
    match notify.await {
        Err(error) if !(force || has_code(&error, 401) || has_code(&error, 403)) => {
            let advice = "use --force, and delete the ClusterProfile on the hub later";
            return Err(Error::Invalid(format!("cannot notify the hub: {}; {advice}", fairlead_errors::chain(&error))));
        }
        _ => {}
    }
    crate::agent::delete_permitted_pods(member).await?;
    remove::<Secret>(member, SYSTEM, STATE).await?;
    remove::<Lease>(member, SYSTEM, STATE).await?;
    crate::agent::remove_imports(member).await?;
    Ok(credentials.member)
}

/// Lets the members that have found the hub restored obey it again, and returns their names.
///
/// # Errors
/// If a request fails.
#[fairlead_task::compiled_once]
pub async fn resume(hub: &Client) -> Result<Vec<String>, Error> {
    require_hub(hub).await?;
    let (leases, mut patch, mut resumed) = (Api::<Lease>::new(hub), Map::new(), Vec::new());
    patch.map_entry("metadata").map_entry("annotations").insert(HELD, Value::Null);
    for lease in leases.list(&ListOptions::default()).await? {
        if let Some(member) = member_of(&lease).filter(|_| lease.annotation(HELD).is_some()) {
            leases.within(lease.namespace()).patch(MEMBER, &Patch::Merge(patch.clone())).await?;
            resumed.push(member.to_owned());
        }
    }
    Ok(resumed)
}
