//! New tokens for service accounts: the subresource `token`.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/serviceaccount/storage/token.go`,
//! `pkg/apis/authentication/validation/validation.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_api::time::{Instant, Precision};
use fairlead_api::user::User;

use super::Keys;
use super::claims::{ACCOUNTS, Bound, Claims, NODES, PODS, Reference, SECRETS};
use crate::answer::Answer;
use crate::objects::Objects;
use crate::request::Info;
use crate::world::{self, World};

const KIND: GroupVersionKind = GroupVersionKind::of("authentication.k8s.io", "v1", "TokenRequest");
const EXPIRATION_SECONDS_DEFAULT: i64 = 3_600;
const EXPIRATION_SECONDS_MIN: i64 = 600;
/// What kubelets ask for when a pod does not say: a token that may live longer, see [`TokenRequests::extend`].
const EXPIRATION_SECONDS_OF_PODS: i64 = 3_607;
const EXPIRATION_SECONDS_EXTENDED: i64 = 365 * 24 * 3_600;

/// Who makes tokens.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// As tokens name it.
    pub url: String,
    /// Signs them.
    pub keys: Keys,
}

/// Answers requests for tokens.
#[derive(Debug)]
pub struct TokenRequests {
    /// Makes them.
    pub issuer: Issuer,
    /// The apiserver's own audiences, for a request that names none.
    pub audiences: Vec<String>,
    /// The longest time that a token may live, in seconds; none is up to the client.
    pub expiration_seconds_max: Option<i64>,
    /// Whether a pod's token for the apiserver lives for a year, though it is to be renewed each hour: old clients read it once.
    pub extend: bool,
    /// Where accounts, and what tokens are bound to, are.
    pub objects: Arc<dyn Objects>,
    /// Time and chance.
    pub world: Arc<dyn World>,
}

#[async_trait]
impl Answer for TokenRequests {
    async fn answer(&self, info: &Info, _: &Arc<User>, mut request: Object) -> Result<Object, Status> {
        check_place(&request, info)?;
        let account = self.find(&ACCOUNTS, &info.namespace, &info.name).await?;
        let (asked, has) =
            (request.metadata().and_then(|metadata| metadata.text("uid")).unwrap_or_default(), account.uid());
        if !asked.is_empty() && asked != has {
            let why =
                format!("the UID in the token request ({asked}) does not match the UID of the service account ({has})");
            let resource = GroupResource { group: KIND.group, resource: KIND.kind };
            return Err(Status::conflict(&resource, &info.name, &why));
        }
        let now = self.world.now();
        request.fields.insert("metadata", account_metadata(&account, now));
        let spec = request.fields.map_entry("spec");
        if spec.list("audiences").is_empty() {
            spec.insert("audiences", self.audiences.iter().cloned().map(Value::String).collect::<Vec<_>>());
        }
        let asked = spec.get("expirationSeconds").and_then(Value::as_int).unwrap_or(EXPIRATION_SECONDS_DEFAULT);
        check_expiration(asked)?;
        let spec = spec.clone();
        let mut bound =
            Bound { namespace: info.namespace.clone(), serviceaccount: Reference::to(&account), ..Bound::default() };
        if let Some(reference) = spec.map("boundObjectRef") {
            self.bind(&mut bound, reference).await?;
        }
        let lives = self.expiration_seconds_max.map_or(asked, |most| asked.min(most));
        let audiences: Vec<_> = spec.texts("audiences").map(str::to_owned).collect();
        let is_extended = self.extend
            && bound.pod.is_some()
            && lives == EXPIRATION_SECONDS_OF_PODS
            && audiences.iter().all(|audience| self.audiences.contains(audience));
        bound.warnafter = is_extended.then(|| now.seconds + lives);
        let token_lives = if is_extended { EXPIRATION_SECONDS_EXTENDED } else { lives };
        let token = self.issue(bound, audiences, now, token_lives)?;

        request.fields.map_entry("spec").insert("expirationSeconds", lives);
        let end = Instant { seconds: now.seconds + lives, ..now }.format(Precision::Seconds);
        let status: Map = [("token", token), ("expirationTimestamp", end)].into_iter().collect();
        request.fields.insert("status", status);
        Ok(request)
    }
}

/// A request may repeat the URL, and not contradict it.
fn check_place(request: &Object, info: &Info) -> Result<(), Status> {
    for (field, said, expected) in
        [("name", request.name(), &info.name), ("namespace", request.namespace(), &info.namespace)]
    {
        if !said.is_empty() && said != expected {
            let why = format!("must match the service account {field} if specified");
            let error = Error::invalid(&Path::new("metadata").child(field), said, why);
            return Err(Status::invalid(&KIND, &info.name, &[error]));
        }
    }
    Ok(())
}

fn check_expiration(seconds: i64) -> Result<(), Status> {
    let why = match seconds {
        ..EXPIRATION_SECONDS_MIN => "may not specify a duration less than 10 minutes",
        0x1_0000_0001.. => "may not specify a duration larger than 2^32 seconds",
        _ => return Ok(()),
    };
    let error = Error::invalid(&Path::new("spec").child("expirationSeconds"), seconds, why);
    Err(Status::invalid(&KIND, "", &[error]))
}

fn account_metadata(account: &Object, now: Instant) -> Map {
    let texts = [("name", account.name()), ("namespace", account.namespace()), ("uid", account.uid())];
    let mut metadata: Map = texts.into_iter().collect();
    metadata.insert("creationTimestamp", now.format(Precision::Seconds));
    metadata
}

impl TokenRequests {
    async fn find(&self, resource: &GroupResource, namespace: &str, name: &str) -> Result<Arc<Object>, Status> {
        let found = self.objects.get_live(resource, namespace, name).await?;
        found.ok_or_else(|| Status::not_found(resource, name))
    }

    /// Binds the token to what `boundObjectRef` names.
    async fn bind(&self, bound: &mut Bound, reference: &Map) -> Result<(), Status> {
        let text = |name| reference.text(name).unwrap_or_default();
        let (kind, name, namespace) = (text("kind"), text("name"), bound.namespace.clone());
        let version =
            GroupVersion::parse(text("apiVersion")).map_err(|error| Status::bad_request(error.to_string()))?;
        let object = match (&*version.group, kind) {
            ("", "Pod") => {
                let pod = self.find(&PODS, &namespace, name).await?;
                self.bind_pod(bound, &pod).await?;
                pod
            }
            ("", "Secret") => {
                let secret = self.find(&SECRETS, &namespace, name).await?;
                bound.secret = Some(Reference::to(&secret));
                secret
            }
            ("", "Node") => {
                let node = self.find(&NODES, "", name).await?;
                bound.node = Some(Reference::to(&node));
                node
            }
            _ => {
                let kind = version.kind(kind.to_owned());
                return Err(Status::bad_request(format!("cannot bind token to object of type {kind}")));
            }
        };
        let (uid, has) = (text("uid"), object.uid());
        if uid.is_empty() || uid == has {
            return Ok(());
        }
        let why = format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted \
             and then recreated"
        );
        let resource = GroupResource { group: version.group, resource: kind.to_owned().into() };
        Err(Status::conflict(&resource, name, &why))
    }

    /// A pod's token also tells on which node it is.
    async fn bind_pod(&self, bound: &mut Bound, pod: &Object) -> Result<(), Status> {
        let spec = pod.fields.map("spec");
        let text = |name| spec.and_then(|spec| spec.text(name)).unwrap_or_default();
        let account = &bound.serviceaccount.name;
        if text("serviceAccountName") != account {
            let account = quote(account);
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {account} to pod running with different serviceaccount name."
            )));
        }
        let node = text("nodeName");
        if !node.is_empty() {
            let found = self.objects.get(&NODES, "", node).await?;
            // One that is not there yet is told by its name alone.
            let unknown = || Reference { name: node.to_owned(), uid: String::new() };
            bound.node = Some(found.map_or_else(unknown, |node| Reference::to(&node)));
        }
        bound.pod = Some(Reference::to(pod));
        Ok(())
    }

    fn issue(&self, bound: Bound, aud: Vec<String>, now: Instant, lives: i64) -> Result<String, Status> {
        let claims = Claims {
            aud,
            exp: Some(now.seconds + lives),
            iat: Some(now.seconds),
            iss: self.issuer.url.clone(),
            jti: world::uid(&*self.world),
            nbf: Some(now.seconds),
            sub: format!("system:serviceaccount:{}:{}", bound.namespace, bound.serviceaccount.name),
            bound,
        };
        let signed = self.issuer.keys.current().signing.sign(&claims);
        signed.map_err(|error| Status::internal(&format!("failed to generate token: {error}")))
    }
}
