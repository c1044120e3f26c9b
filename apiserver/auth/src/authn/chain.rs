//! All authenticators as one, and those who do not say who they are.
//!
//! Source: apiserver `pkg/authentication/{request/union,request/anonymous,group}`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::user::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, User};

use super::{Authenticated, Authenticator, Peer, Refused};

/// Where one may ask without saying who one is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anonymous {
    /// Nowhere.
    Never,
    /// Everywhere: authorization alone decides.
    Always,
    /// At these paths.
    At(Vec<String>),
}

/// Authenticators in the order in which they are asked; who is known joins `system:authenticated`.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The authenticators.
    pub authenticators: Vec<Arc<dyn Authenticator>>,
    /// What becomes of requests without credentials. One with a false credential is refused in any case.
    pub anonymous: Anonymous,
}

#[async_trait]
impl Authenticator for Chain {
    async fn authenticate(&self, head: &http::request::Parts, peer: &Peer) -> Result<Option<Authenticated>, Refused> {
        let mut reasons = Vec::new();
        for authenticator in &self.authenticators {
            match authenticator.authenticate(head, peer).await {
                Ok(None) => {}
                Ok(Some(authenticated)) => return Ok(Some(joined(authenticated))),
                Err(refused) => reasons.push(refused),
            }
        }
        if !reasons.is_empty() {
            return Err(Refused::joined(reasons));
        }
        let may = match &self.anonymous {
            Anonymous::Never => false,
            Anonymous::Always => true,
            Anonymous::At(paths) => paths.iter().any(|path| path == head.uri.path()),
        };
        let user = User { name: ANONYMOUS.to_owned(), groups: vec![UNAUTHENTICATED.to_owned()], ..User::default() };
        Ok(may.then(|| Authenticated { user, audiences: Vec::new() }))
    }
}

/// With the group of all who have proved who they are.
fn joined(mut authenticated: Authenticated) -> Authenticated {
    let user = &mut authenticated.user;
    if user.name != ANONYMOUS && !user.is_in(AUTHENTICATED) && !user.is_in(UNAUTHENTICATED) {
        user.groups.push(AUTHENTICATED.to_owned());
    }
    authenticated
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Always the same.
    #[derive(Debug)]
    struct Says(Result<Option<&'static str>, &'static str>);

    #[async_trait]
    impl Authenticator for Says {
        async fn authenticate(&self, _: &http::request::Parts, _: &Peer) -> Result<Option<Authenticated>, Refused> {
            let user = |name: &str| User { name: name.to_owned(), ..User::default() };
            let known = self.0.map(|name| name.map(|name| Authenticated { user: user(name), audiences: Vec::new() }));
            known.map_err(Refused::because)
        }
    }

    async fn asked(
        says: &[Result<Option<&'static str>, &'static str>],
        anonymous: Anonymous,
        path: &str,
    ) -> Result<String, String> {
        let authenticators = says.iter().map(|each| Arc::new(Says(*each)) as Arc<dyn Authenticator>).collect();
        let (head, ()) = http::Request::get(path).body(()).unwrap().into_parts();
        match (Chain { authenticators, anonymous }).authenticate(&head, &Peer::default()).await {
            Ok(Some(Authenticated { user, .. })) => Ok(format!("{} {}", user.name, user.groups.join(","))),
            Ok(None) => Ok(String::new()),
            Err(refused) => Err(refused.reason),
        }
    }

    #[tokio::test]
    async fn the_first_who_knows_wins_and_a_false_credential_is_not_nobody() {
        let joe = Ok("joe system:authenticated".to_owned());
        assert_eq!(asked(&[Ok(None), Err("no"), Ok(Some("joe")), Ok(Some("eve"))], Anonymous::Never, "/").await, joe);
        assert_eq!(asked(&[Err("a"), Ok(None), Err("b")], Anonymous::Always, "/").await, Err("[a, b]".to_owned()));
        let nobody = Ok("system:anonymous system:unauthenticated".to_owned());
        assert_eq!(asked(&[Ok(None)], Anonymous::Always, "/").await, nobody);
        assert_eq!(asked(&[Ok(None)], Anonymous::Never, "/").await, Ok(String::new()));
        let health = || Anonymous::At(vec!["/healthz".to_owned()]);
        assert_eq!(asked(&[], health(), "/healthz").await, nobody);
        assert_eq!(asked(&[], health(), "/api").await, Ok(String::new()));
    }
}
