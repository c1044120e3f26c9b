//! What a secret for a token lacks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::token_refresh;

use super::jwt::Signer;

/// The type of these secrets.
pub(super) const TYPE: &str = "kubernetes.io/service-account-token";

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// What is done to a secret, unless it has changed since it was read.
#[derive(Debug, PartialEq)]
pub(super) enum Action {
    Update(Object),
    Delete,
}

fn annotation<'o>(secret: &'o Object, name: &str) -> &'o str {
    secret.annotations().find(|(each, _)| *each == name).map_or("", |(_, value)| value)
}

/// The account that a secret names.
pub(super) fn account_of(secret: &Object) -> Option<Key> {
    let name = annotation(secret, ACCOUNT_NAME);
    (!name.is_empty()).then(|| Key::new(secret.namespace(), name))
}

/// Whether the secret is for this account, and not for another one of the same name.
pub(super) fn is_for(secret: &Object, account: &Object) -> bool {
    ["", account.uid()].contains(&annotation(secret, ACCOUNT_UID))
}

/// `account` is the one that the secret names, if there is one.
///
/// # Errors
/// When the token cannot be signed.
pub(super) fn plan(
    secret: &Object,
    account: Option<&Object>,
    ca: Option<&str>,
    signer: &Signer,
) -> Result<Option<Action>, String> {
    let account = account.filter(|account| is_for(secret, account));
    let Some(account) = account else {
        return Ok(Some(Action::Delete));
    };
    let mut filled = secret.clone();
    filled.metadata_mut().map_entry("annotations").insert(ACCOUNT_UID, account.uid());
    let is_immutable = secret.fields.get("immutable") == Some(&Value::Bool(true));
    let requested = token_refresh::pending(secret).filter(|_| !is_immutable);
    if let Some(key) = requested {
        filled.metadata_mut().map_entry("annotations").insert(token_refresh::CONFIRMED, key);
    }
    let data = filled.fields.map_entry("data");
    if let Some(ca) = ca {
        data.insert("ca.crt", STANDARD.encode(ca));
    }
    data.insert("namespace", STANDARD.encode(secret.namespace()));
    let old = data.text("token").unwrap_or_default().to_owned();
    if old.is_empty() {
        data.insert("token", STANDARD.encode(signer.sign(&claims(secret, account))?));
        data.remove(token_refresh::PREVIOUS_TOKEN);
    } else if requested.is_some() {
        let new = signer.sign(&claims(secret, account))?;
        // The header names the key.
        let header = new.split_inclusive('.').next().unwrap_or_default();
        if !STANDARD.decode(&old).is_ok_and(|old| old.starts_with(header.as_bytes())) {
            data.insert("token", STANDARD.encode(&new));
            data.insert(token_refresh::PREVIOUS_TOKEN, old);
        }
    }
    Ok((filled != *secret).then_some(Action::Update(filled)))
}

/// Such tokens do not expire; the server looks whether secret and account are still there.
fn claims(secret: &Object, account: &Object) -> Value {
    let namespace = secret.namespace();
    let subject = format!("system:serviceaccount:{namespace}:{}", account.name());
    Value::Map(Map::from_iter([
        ("iss", "kubernetes/serviceaccount"),
        ("kubernetes.io/serviceaccount/namespace", namespace),
        ("kubernetes.io/serviceaccount/secret.name", secret.name()),
        ("kubernetes.io/serviceaccount/service-account.name", account.name()),
        ("kubernetes.io/serviceaccount/service-account.uid", account.uid()),
        ("sub", &subject),
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::{SECRETS, SERVICE_ACCOUNTS};

    fn object(kind: fairlead_api::gvk::GroupVersionKind, name: &str, uid: &str) -> Object {
        let mut object = Object { kind, fields: Map::new() };
        object.set_namespace("x");
        object.set_name(name);
        object.set_uid(uid);
        object
    }

    #[test]
    fn a_secret_is_filled_once_and_goes_with_its_account() {
        let signer = Signer::read(rcgen::KeyPair::generate().unwrap().serialize_pem().as_bytes()).unwrap();
        let account = object(SERVICE_ACCOUNTS.gvk(), "a", "u1");
        let mut secret = object(SECRETS.gvk(), "s", "u2");
        secret.metadata_mut().map_entry("annotations").insert(ACCOUNT_NAME, "a");
        assert_eq!(account_of(&secret), Some(Key::new("x", "a")));
        let planned = |secret: &Object, account: Option<&Object>| plan(secret, account, Some("CA"), &signer).unwrap();
        let Some(Action::Update(filled)) = planned(&secret, Some(&account)) else { panic!() };
        assert_eq!(filled.fields.get("data").unwrap().as_map().unwrap().len(), 3);
        assert_eq!(planned(&filled, Some(&account)), None);
        let another = object(SERVICE_ACCOUNTS.gvk(), "a", "u3");
        for account in [None, Some(&another)] {
            assert!(matches!(planned(&filled, account), Some(Action::Delete)));
        }
    }

    #[test]
    fn a_token_is_replaced_on_request_and_only_if_another_key_has_signed_it() {
        let [old, new] =
            [(); 2].map(|()| Signer::read(rcgen::KeyPair::generate().unwrap().serialize_pem().as_bytes()).unwrap());
        let account = object(SERVICE_ACCOUNTS.gvk(), "a", "u1");
        let settled = |secret: &Object, signer| match plan(secret, Some(&account), None, signer).unwrap() {
            Some(Action::Update(filled)) => filled,
            _ => secret.clone(),
        };
        let tokens = |secret: &Object| {
            ["token", token_refresh::PREVIOUS_TOKEN]
                .map(|it| secret.fields.map("data").unwrap().text(it).map(str::to_owned))
        };
        let mut secret = settled(&object(SECRETS.gvk(), "s", "u2"), &old);
        assert_eq!(settled(&secret, &new), secret);
        secret.metadata_mut().map_entry("annotations").insert(token_refresh::REQUESTED, "new");
        assert_eq!(tokens(&settled(&secret, &old)), tokens(&secret));

        let mut replaced = settled(&secret, &new);
        let ([first, _], [second, previous]) = (tokens(&secret), tokens(&replaced));
        assert!(second != first && previous == first && token_refresh::pending(&replaced).is_none());
        replaced.fields.map_entry("data").remove("token");
        assert_eq!(tokens(&settled(&replaced, &new))[1], None, "emptying the token revokes both");

        secret.fields.insert("immutable", true);
        assert_eq!(settled(&secret, &new), secret);
    }
}
