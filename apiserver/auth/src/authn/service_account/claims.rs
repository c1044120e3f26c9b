//! What a service account's token says, and whether it still holds.
//!
//! ```text
//! iss, sub, aud, iat, nbf, exp, jti
//! kubernetes.io: namespace, serviceaccount ── and the one object that it is bound to: pod (with its node), secret, or node
//! ```
//!
//! A token ends with its time, with its account, and with the object that it is bound to; each must still have its uid.
//! Source: k8s.io/kubernetes `pkg/serviceaccount/claims.go`, apiserver `pkg/authentication/serviceaccount/util.go`.

use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::user::User;
use serde::{Deserialize, Deserializer, Serialize};

use crate::authn::{CREDENTIAL_ID, Refused};
use crate::objects::Objects;

pub(super) const ACCOUNTS: GroupResource = GroupResource::of("", "serviceaccounts");
pub(super) const PODS: GroupResource = GroupResource::of("", "pods");
pub(super) const NODES: GroupResource = GroupResource::of("", "nodes");
pub(super) use crate::authn::bootstrap_token::SECRETS;

/// Clocks differ, and what is deleted may end slowly: so many seconds do not count.
const LEEWAY_SECONDS: i64 = 60;

/// An object that a token is bound to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reference {
    #[serde(default)]
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) uid: String,
}

impl Reference {
    pub(super) fn to(object: &Object) -> Reference {
        Reference { name: object.name().to_owned(), uid: object.uid().to_owned() }
    }
}

/// The claims of our own. Fields of these types stand in alphabetical order, as upstream's tokens have them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Bound {
    pub(super) namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pod: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<Reference>,
    pub(super) serviceaccount: Reference,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warnafter: Option<i64>,
}

/// All claims of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Claims {
    #[serde(deserialize_with = "one_or_many")]
    pub(super) aud: Vec<String>,
    pub(super) exp: Option<i64>,
    pub(super) iat: Option<i64>,
    pub(super) iss: String,
    pub(super) jti: String,
    #[serde(rename = "kubernetes.io")]
    pub(super) bound: Bound,
    pub(super) nbf: Option<i64>,
    pub(super) sub: String,
}

/// Audiences are a list or a single text (RFC 7519 §4.1.3).
pub(super) fn one_or_many<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Audiences {
        One(String),
        Many(Vec<String>),
    }
    Audiences::deserialize(from).map(|audiences| match audiences {
        Audiences::One(audience) => vec![audience],
        Audiences::Many(audiences) => audiences,
    })
}

/// The user that an account is.
pub(super) fn user(namespace: &str, account: &Reference) -> User {
    User { uid: account.uid.clone(), ..User::of_service_account(namespace, &account.name) }
}

/// An object as the cache has it, or, where that lacks it or has another one of the name, as the store has it.
pub(super) async fn find(
    objects: &dyn Objects,
    resource: &GroupResource,
    namespace: &str,
    reference: &Reference,
) -> Result<Option<Arc<Object>>, Refused> {
    let cached = objects.get(resource, namespace, &reference.name).await.map_err(Refused::because)?;
    match cached.filter(|object| object.uid() == reference.uid) {
        Some(object) => Ok(Some(object)),
        None => objects.get_live(resource, namespace, &reference.name).await.map_err(Refused::because),
    }
}

impl Claims {
    /// Whether it is the token's time, in seconds since 1970.
    pub(super) fn check_times(&self, now: i64) -> Result<(), Refused> {
        let refused = |why: &str| Err(Refused::because(format!("service account token {why}")));
        match () {
            () if self.exp.is_some_and(|end| now - LEEWAY_SECONDS > end) => refused("has expired"),
            () if self.nbf.is_some_and(|start| now + LEEWAY_SECONDS < start) => refused("is not valid yet"),
            () if self.iat.is_some_and(|made| now + LEEWAY_SECONDS < made) => refused("is issued in the future"),
            () => Ok(()),
        }
    }

    /// Whether the account and what the token is bound to are still there, and who that makes the user.
    pub(super) async fn check_objects(&self, objects: &dyn Objects, now: i64) -> Result<User, Refused> {
        let Bound { namespace, node, pod, secret, serviceaccount: account, .. } = &self.bound;
        let has_ended =
            |object: &Object| object.deletion_timestamp().is_some_and(|end| end.seconds < now - LEEWAY_SECONDS);
        let found = find(objects, &ACCOUNTS, namespace, account).await?;
        let found = found.ok_or_else(|| Refused::revoked(format!("serviceaccount \"{}\" not found", account.name)))?;
        if found.uid() != account.uid {
            let why = format!("service account UID ({}) does not match claim ({})", found.uid(), account.uid);
            return Err(Refused::revoked(why));
        }
        if has_ended(&found) {
            let why = format!("service account {namespace}/{} has been deleted", account.name);
            return Err(Refused::revoked(why));
        }
        // The node of a pod is only told, and may be gone before the pod.
        let own_node = node.as_ref().filter(|_| pod.is_none());
        for (resource, namespace, what, reference) in [
            (&SECRETS, namespace.as_str(), "secret", secret.as_ref()),
            (&PODS, namespace, "pod", pod.as_ref()),
            (&NODES, "", "node", own_node),
        ] {
            let Some(reference) = reference else { continue };
            let found = find(objects, resource, namespace, reference).await?;
            let gone = || Refused::revoked("service account token has been invalidated");
            let found = found.filter(|object| !has_ended(object)).ok_or_else(gone)?;
            if found.uid() != reference.uid {
                let (is, was) = (found.uid(), &reference.uid);
                let why = format!("{what} UID ({is}) does not match service account {what} ref claim ({was})");
                return Err(Refused::revoked(why));
            }
        }
        Ok(self.user())
    }

    fn user(&self) -> User {
        let Bound { namespace, node, pod, serviceaccount: account, .. } = &self.bound;
        let mut user = user(namespace, account);
        let mut add = |key: &str, value: &str| {
            if !value.is_empty() {
                user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
            }
        };
        if let Some(pod) = pod {
            add("pod-name", &pod.name);
            add("pod-uid", &pod.uid);
        }
        if let Some(node) = node {
            add("node-name", &node.name);
            add("node-uid", &node.uid);
        }
        if !self.jti.is_empty() {
            user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={}", self.jti)]);
        }
        user
    }
}
