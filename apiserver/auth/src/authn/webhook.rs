//! Tokens that somebody else knows: a webhook that answers `TokenReview`.
//!
//! Source: apiserver `plugin/pkg/authenticator/token/webhook/webhook.go`.

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object, Value};

use super::reviews::{GROUP, user_out_of};
use super::{Known, Refused, Tokens, shared};
use crate::webhook::Webhook;

/// Knows tokens as a webhook says.
#[derive(Debug)]
pub struct WebhookTokens {
    /// Whom to ask.
    pub webhook: Webhook,
    /// The apiserver's own audiences: for these a token holds of which the webhook says nothing.
    pub audiences: Vec<String>,
}

#[async_trait]
impl Tokens for WebhookTokens {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        let mut spec: Map = [("token", token)].into_iter().collect();
        if !audiences.is_empty() {
            spec.insert("audiences", audiences.iter().cloned().map(Value::String).collect::<Vec<_>>());
        }
        let kind = GroupVersionKind {
            version: self.webhook.version().to_owned().into(),
            ..GroupVersionKind::of(GROUP, "", "TokenReview")
        };
        let question = Object { kind, fields: [("spec", spec)].into_iter().collect() };
        let answer = self.webhook.ask(&question).await.map_err(Refused::because)?;
        let empty = Map::new();
        let status = answer.fields.map("status").unwrap_or(&empty);
        let is_known = status.get("authenticated").and_then(Value::as_bool).unwrap_or_default();
        if let (false, Some(error)) = (is_known, status.text("error")) {
            return Err(Refused::because(error));
        }
        let user = status.map("user").filter(|_| is_known).map(|info| user_out_of(info, "username"));
        let told: Vec<_> = status.texts("audiences").map(str::to_owned).collect();
        let held = shared(if told.is_empty() { &self.audiences } else { &told }, audiences);
        Ok(user.zip(held).map(|(user, held)| Known::of(user, held)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::testing::serve;
    use crate::webhook::testing::webhook;

    #[tokio::test]
    async fn the_webhook_says_whose_token_it_is() {
        let server = serve(|_, question| {
            let question = String::from_utf8_lossy(question);
            let status = match () {
                () if question.contains(r#""token":"good""#) => {
                    r#"{"authenticated":true,"user":{"username":"joe","groups":["devs"],"extra":{"k":["v"]}}}"#
                }
                () if question.contains(r#""token":"bad""#) => r#"{"error":"stolen"}"#,
                () => r#"{"authenticated":false}"#,
            };
            format!(r#"{{"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","status":{status}}}"#)
        })
        .await;
        let tokens = WebhookTokens { webhook: webhook(&server, "/"), audiences: vec!["us".into()] };
        let us = ["us".to_owned()];
        let known = tokens.know("good", &us).await.unwrap().unwrap().authenticated;
        assert_eq!(
            (known.user.name.as_str(), &known.user.extra["k"], known.audiences.as_slice()),
            ("joe", &vec!["v".to_owned()], &us[..])
        );
        assert_eq!(tokens.know("bad", &us).await, Err(Refused::because("stolen")));
        assert_eq!(tokens.know("other", &us).await, Ok(None));
        assert_eq!(tokens.know("good", &["them".to_owned()]).await, Ok(None));
    }
}
