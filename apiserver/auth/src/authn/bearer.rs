//! Bearer tokens of requests, shown to all who know tokens.
//!
//! Source: apiserver `pkg/authentication/request/{bearertoken,websocket}`, `pkg/authentication/token/{union,cache}`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_apiserver_base::metrics::Access;

use super::cached::Cached;
use super::service_account::OldKeyUses;
use super::{Authenticated, Authenticator, Known, Peer, Refused, Tokens, headers};
use crate::call::Call;

/// How long a known token is believed without asking again, as upstream.
const KNOWN_FOR: Duration = Duration::from_secs(10);
/// Several who know tokens: the first that knows one wins, and a false one is refused if nobody does.
#[derive(Clone, Debug, Default)]
pub struct TokenChain(pub Vec<Arc<dyn Tokens>>);

#[async_trait]
impl Tokens for TokenChain {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        let mut reasons = Vec::new();
        for tokens in &self.0 {
            match tokens.know(token, audiences).await {
                Ok(None) => {}
                Ok(known) => return Ok(known),
                Err(refused) => reasons.push(refused),
            }
        }
        if reasons.is_empty() { Ok(None) } else { Err(Refused::joined(reasons)) }
    }
}

/// Authenticates requests by their tokens. Also a [`Tokens`] itself, with the same memory, for reviews of tokens.
#[derive(Debug)]
pub struct Bearer {
    tokens: Cached<TokenChain>,
    /// What tokens must be for to be taken from requests.
    pub(super) audiences: Vec<String>,

    old_key_uses: Option<OldKeyUses>,
}

impl Bearer {
    /// Asks these; the apiserver's audiences are those that a request's token must hold for.
    pub fn new(tokens: TokenChain, audiences: Vec<String>) -> Bearer {
        Bearer { tokens: Cached::new(tokens, KNOWN_FOR, Duration::ZERO), audiences, old_key_uses: None }
    }

    /// Also reports who uses a token of an old key.
    #[must_use]
    pub fn counted(self, metrics: &Access) -> Bearer {
        Bearer { old_key_uses: Some(OldKeyUses::new(metrics)), ..self }
    }

    fn record_use(&self, known: &Known) {
        if let Some((uses, holder)) = self.old_key_uses.as_ref().zip(known.old_key.as_ref()) {
            uses.record(holder, fairlead_client::clock::now().seconds);
        }
    }
}

#[async_trait]
impl Tokens for Bearer {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        Ok(self.tokens.know(token, audiences).await?.inspect(|known| self.record_use(known)))
    }
}

#[async_trait]
impl Authenticator for Bearer {
    async fn authenticate(&self, head: &http::request::Parts, _: &Peer) -> Result<Option<Authenticated>, Refused> {
        let Some(token) = headers::token(&head.headers)? else { return Ok(None) };
        let known = self.tokens.know(&token, &self.audiences).await?;
        let known = known.ok_or_else(|| Refused::because("invalid bearer token"))?;
        // The repeated check of an open request has no call. It is no use of the token: the client may have a new one by now.
        if let Some(call) = head.extensions.get::<Arc<Call>>() {
            self.record_use(&known);
            known.warnings.into_iter().for_each(|text| call.warn(text));
            known.annotations.into_iter().for_each(|(key, value)| call.annotate(key, value));
        }
        Ok(Some(known.authenticated))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fairlead_api::user::User;

    use super::*;

    /// Knows `good`, refuses `bad`, and counts.
    #[derive(Debug, Default)]
    struct Counting(AtomicUsize);

    #[async_trait]
    impl Tokens for Counting {
        async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
            self.0.fetch_add(1, Ordering::Relaxed);
            match token {
                "good" => Ok(Some(Known {
                    warnings: vec!["old".to_owned()],
                    ..Known::of(User { name: "joe".into(), ..User::default() }, audiences.to_vec())
                })),
                "bad" => Err(Refused::because("false")),
                _ => Ok(None),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_token_is_believed_for_a_while_and_a_false_one_never() {
        let counting = Arc::new(Counting::default());
        let bearer = Bearer::new(TokenChain(vec![Arc::clone(&counting) as Arc<dyn Tokens>]), vec!["us".into()]);
        let call = Arc::new(Call::new("id".into(), Arc::default()));
        let ask = async |token: &str| {
            let request = http::Request::get("/").header("authorization", format!("Bearer {token}"));
            let (head, ()) = request.extension(Arc::clone(&call)).body(()).unwrap().into_parts();
            bearer.authenticate(&head, &Peer::default()).await
        };
        for _ in 0..3 {
            let authenticated = ask("good").await.unwrap().unwrap();
            assert_eq!((authenticated.user.name.as_str(), authenticated.audiences), ("joe", vec!["us".to_owned()]));
            assert_eq!(call.take_warnings(), ["old"]);
        }
        assert_eq!(counting.0.load(Ordering::Relaxed), 1);
        tokio::time::advance(KNOWN_FOR).await;
        assert!(ask("good").await.is_ok());
        assert_eq!(ask("bad").await, Err(Refused::because("false")));
        assert_eq!(ask("bad").await, Err(Refused::because("false")));
        assert_eq!(ask("other").await, Err(Refused::because("invalid bearer token")));
        assert_eq!(counting.0.load(Ordering::Relaxed), 5);
    }
}
