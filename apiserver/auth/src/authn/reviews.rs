//! Who somebody is, asked as an object: `TokenReview` about a token, `SelfSubjectReview` about oneself.
//!
//! Source: k8s.io/kubernetes `pkg/registry/authentication/{tokenreview,selfsubjectreview}`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::user::{ANONYMOUS, AUTHENTICATED, User};

use super::{Bearer, Tokens};
use crate::answer::Answer;
use crate::request::Info;
use crate::world::World;

/// The API group of reviews.
pub(super) const GROUP: &str = "authentication.k8s.io";

fn list(texts: &[String]) -> Vec<Value> {
    texts.iter().cloned().map(Value::String).collect()
}

/// A user as `UserInfo` has it.
fn user_info(User { name, uid, groups, extra }: &User) -> Map {
    let texts = [("username", name), ("uid", uid)].into_iter().filter(|(_, text)| !text.is_empty());
    let mut info: Map = texts.map(|(name, text)| (name, text.clone())).collect();
    if !groups.is_empty() {
        info.insert("groups", list(groups));
    }
    if !extra.is_empty() {
        info.insert("extra", extra.iter().map(|(key, values)| (key.clone(), list(values))).collect::<Map>());
    }
    info
}

/// The user of a `UserInfo`.
pub(crate) fn user_out_of(info: &Map, name_field: &str) -> User {
    let text = |name| info.text(name).unwrap_or_default().to_owned();
    let texts = |map: &Map, name: &str| map.texts(name).map(str::to_owned).collect::<Vec<_>>();
    let extra = info.map("extra").into_iter().flat_map(|extra| extra.iter().map(move |(key, _)| (extra, key)));
    User {
        name: text(name_field),
        uid: text("uid"),
        groups: texts(info, "groups"),
        extra: extra.map(|(extra, key)| (key.to_owned(), texts(extra, key))).collect(),
    }
}

/// Answers whose token it is.
#[derive(Debug)]
pub struct TokenReview {
    /// Who knows.
    pub tokens: Arc<Bearer>,
}

#[async_trait]
impl Answer for TokenReview {
    async fn answer(&self, _: &Info, _: &Arc<User>, mut object: Object) -> Result<Object, Status> {
        let spec = object.fields.map("spec");
        let token = spec.and_then(|spec| spec.text("token")).unwrap_or_default();
        if token.is_empty() {
            return Err(Status::bad_request("token is required for TokenReview in authentication"));
        }
        let asked: Vec<_> = spec.into_iter().flat_map(|spec| spec.texts("audiences")).map(str::to_owned).collect();
        let asked = if asked.is_empty() { &self.tokens.audiences } else { &asked };
        let mut status = Map::new();
        match self.tokens.know(token, asked).await {
            Err(refused) => {
                status.insert("error", refused.reason);
            }
            // As upstream says it of a token that nobody knows.
            Ok(None) => {
                status.insert("error", "invalid bearer token");
            }
            Ok(Some(known)) => {
                let mut authenticated = known.authenticated;
                let user = &mut authenticated.user;
                if user.name != ANONYMOUS && !user.is_in(AUTHENTICATED) {
                    user.groups.push(AUTHENTICATED.to_owned());
                }
                status.insert("authenticated", true);
                status.insert("user", user_info(user));
                if !authenticated.audiences.is_empty() {
                    status.insert("audiences", list(&authenticated.audiences));
                }
            }
        }
        object.fields.insert("status", status);
        Ok(object)
    }
}

/// Answers who asks.
#[derive(Debug)]
pub struct SelfReview {
    /// Tells when it was asked.
    pub world: Arc<dyn World>,
}

#[async_trait]
impl Answer for SelfReview {
    async fn answer(&self, _: &Info, user: &Arc<User>, object: Object) -> Result<Object, Status> {
        let status: Map = [("userInfo", user_info(user))].into_iter().collect();
        let mut answer = Object { fields: [("status", status)].into_iter().collect(), ..object };
        answer.set_creation_timestamp(Some(self.world.now()));
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::TokenChain;
    use super::super::token_file::TokenFile;
    use super::*;
    use crate::objects::testing::object;
    use crate::world::testing::Still;

    async fn reviewed(spec: &str) -> Result<Object, Status> {
        let file = TokenFile::read("abc,joe,7,devs", vec!["us".into(), "me".into()]).unwrap();
        let tokens = Arc::new(Bearer::new(TokenChain(vec![Arc::new(file)]), vec!["us".into()]));
        let question = object(&format!("{{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {spec}}}"));
        TokenReview { tokens }.answer(&Info::default(), &Arc::default(), question).await
    }

    #[tokio::test]
    async fn a_token_is_reviewed_for_the_audiences_asked_for() {
        for (spec, status) in [
            (
                "{token: abc}",
                "{authenticated: true, audiences: [us], user: {username: joe, uid: '7', groups: [devs, 'system:authenticated']}}",
            ),
            (
                "{token: abc, audiences: [me, them]}",
                "{authenticated: true, audiences: [me], user: {username: joe, uid: '7', groups: [devs, 'system:authenticated']}}",
            ),
            ("{token: abc, audiences: [them]}", "{error: invalid bearer token}"),
            ("{token: xyz}", "{error: invalid bearer token}"),
        ] {
            let expected =
                format!("{{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {spec}, status: {status}}}");
            assert_eq!(reviewed(spec).await.unwrap(), object(&expected), "{spec}");
        }
        assert_eq!(reviewed("{}").await.unwrap_err().message, "token is required for TokenReview in authentication");
    }

    #[tokio::test]
    async fn who_asks_is_told_who_it_is() {
        let user = User { name: "joe".into(), extra: [("k".into(), vec!["v".into()])].into(), ..User::default() };
        let question = object("{apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}");
        let review = SelfReview { world: Arc::new(Still::default()) };
        let answer = review.answer(&Info::default(), &Arc::new(user.clone()), question).await.unwrap();
        let info = answer.fields.map("status").and_then(|status| status.map("userInfo")).unwrap();
        assert_eq!(user_out_of(info, "username"), user);
        assert!(answer.creation_timestamp().is_some());
    }
}
