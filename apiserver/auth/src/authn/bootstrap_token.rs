//! Tokens with which new nodes introduce themselves: `id.secret`, each a Secret in `kube-system`.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/auth/authenticator/token/bootstrap/bootstrap.go`, cluster-bootstrap `token/{api,util}`.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::time::{Instant, Precision};
use fairlead_api::user::User;

use super::{Known, Refused, Tokens, shared};
use crate::expiring::Key;
use crate::objects::Objects;
use crate::world::World;

pub(super) const SECRETS: GroupResource = GroupResource::of("", "secrets");
const TYPE: &str = "bootstrap.kubernetes.io/token";
const GROUP: &str = "system:bootstrappers";

/// Knows bootstrap tokens.
#[derive(Debug)]
pub struct BootstrapTokens {
    /// Where the secrets are.
    pub objects: Arc<dyn Objects>,
    /// Tells which have expired.
    pub world: Arc<dyn World>,
    /// The apiserver's own audiences, for which they hold.
    pub audiences: Vec<String>,
}

/// What a secret holds under a key, decoded.
pub(super) fn data(secret: &Object, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.fields.map("data")?.text(key)?).ok()?).ok()
}

/// The two parts of a token, if it is one of this kind.
fn parts(token: &str) -> Option<(&str, &str)> {
    let (id, secret) = token.split_once('.')?;
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    (id.len() == 6 && secret.len() == 16 && is_plain(id) && is_plain(secret)).then_some((id, secret))
}

/// The groups that the secret adds; `None` if one of them is not for bootstrappers.
fn groups(secret: &Object) -> Option<Vec<String>> {
    let extra = data(secret, "auth-extra-groups").unwrap_or_default();
    let mut groups = BTreeSet::from([GROUP.to_owned()]);
    for group in extra.split(',').filter(|_| !extra.is_empty()) {
        let name = group.strip_prefix("system:bootstrappers:")?;
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b':' | b'-'));
        if !is_plain || name.is_empty() || name.len() > 256 || name.ends_with([':', '-']) {
            return None;
        }
        groups.insert(group.to_owned());
    }
    Some(groups.into_iter().collect())
}

fn has_expired(secret: &Object, now: Instant) -> bool {
    let end = data(secret, "expiration").filter(|end| !end.is_empty());
    // One that cannot be read has passed.
    end.is_some_and(|end| Instant::parse(&end, Precision::Seconds).map_or(true, |end| end <= now))
}

/// Whose token it is, if the secret says that it may be used so.
fn user(secret: &Object, id: &str, token_secret: &str, now: Instant) -> Option<User> {
    // Digests are compared, so that time tells nothing about the secret.
    let is_same = Key::of([data(secret, "token-secret")?]) == Key::of([token_secret]);
    let may = secret.deletion_timestamp().is_none()
        && secret.fields.text("type") == Some(TYPE)
        && is_same
        && data(secret, "token-id").as_deref() == Some(id)
        && !has_expired(secret, now)
        && data(secret, "usage-bootstrap-authentication").as_deref() == Some("true");
    let groups = groups(secret).filter(|_| may)?;
    Some(User { name: format!("system:bootstrap:{id}"), groups, ..User::default() })
}

#[async_trait]
impl Tokens for BootstrapTokens {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        let (Some((id, secret)), Some(shared)) = (parts(token), shared(&self.audiences, audiences)) else {
            return Ok(None);
        };
        let found = self.objects.get(&SECRETS, "kube-system", &format!("bootstrap-token-{id}")).await;
        let found = found.map_err(Refused::because)?.ok_or_else(|| Refused::revoked("invalid bearer token"))?;
        Ok(user(&found, id, secret, self.world.now()).map(|user| Known::of(user, shared)))
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Map;

    use super::*;
    use crate::objects::memory::Memory;
    use crate::objects::testing::object;
    use crate::world::testing::Still;

    /// The groups of the user whose token `abcdef.0123456789abcdef` is, with this data beside the usual.
    async fn known(token: &str, changes: &[(&'static str, &str)], kind: &str) -> Option<Vec<String>> {
        let mut data: Map = [
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
            ("expiration", "2023-12-31T00:00:00Z"),
        ]
        .into_iter()
        .chain(changes.iter().copied())
        .collect();
        data.iter_mut().for_each(|(_, value)| *value = STANDARD.encode(value.as_str().unwrap()).into());
        let mut secret =
            object("{apiVersion: v1, kind: Secret, metadata: {name: bootstrap-token-abcdef, namespace: kube-system}}");
        secret.fields.insert("type", kind);
        secret.fields.insert("data", data);
        let objects = Memory::default();
        objects.create(&SECRETS, secret).await.unwrap();
        let (objects, world) = (Arc::new(objects), Arc::new(Still::default()));
        let tokens = BootstrapTokens { objects, world, audiences: Vec::new() };
        let user = tokens.know(token, &[]).await;
        assert_eq!(
            user.as_ref().is_err_and(|it| it.is_revoked),
            token.starts_with("abcdeg"),
            "only without its Secret"
        );
        let user = user.ok()??.authenticated.user;
        assert_eq!(user.name, "system:bootstrap:abcdef");
        Some(user.groups)
    }

    const GOOD: &str = "abcdef.0123456789abcdef";

    #[tokio::test]
    async fn a_token_gives_its_groups() {
        assert_eq!(known(GOOD, &[], TYPE).await, Some(vec![GROUP.to_owned()]));
        let extra = [("auth-extra-groups", "system:bootstrappers:kubeadm:default-node-token")];
        let groups = known(GOOD, &extra, TYPE).await.unwrap();
        assert_eq!(groups, [GROUP, "system:bootstrappers:kubeadm:default-node-token"]);
    }

    #[tokio::test]
    async fn false_expired_and_foreign_ones_are_nobodys() {
        for (token, changes, kind) in [
            ("abcdef.0123456789abcdeX", vec![], TYPE),
            ("abcdef.0123456789abcde0", vec![], TYPE),
            ("abcdeg.0123456789abcdef", vec![], TYPE),
            ("abcdef", vec![], TYPE),
            (GOOD, vec![], "Opaque"),
            (GOOD, vec![("token-id", "abcdeg")], TYPE),
            (GOOD, vec![("expiration", "2023-11-01T00:00:00Z")], TYPE),
            (GOOD, vec![("expiration", "soon")], TYPE),
            (GOOD, vec![("usage-bootstrap-authentication", "false")], TYPE),
            (GOOD, vec![("auth-extra-groups", "system:masters")], TYPE),
        ] {
            assert_eq!(known(token, &changes, kind).await, None, "{token} {changes:?} {kind}");
        }
    }
}
