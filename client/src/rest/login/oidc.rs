//! A kubeconfig's `auth-provider: oidc`: its ID token, which is refreshed at the issuer when it expires.
//!
//! An issuer may accept a refresh token only once. So the kubeconfig is read before a refresh and written after it, and kubectl
//! can share it. Source: client-go `plugin/pkg/client/auth/oidc/oidc.go`, RFC 6749 sections 2.3.1 and 6.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use http::{Method, Uri};
use serde_json::Value;
use tokio::time::Instant;

use super::{Fresh, bearer, instant_at};
use crate::rest::config::{Config, Entry, Login, Origin};
use crate::rest::error::BoxError;
use crate::rest::proxy::Proxy;
use crate::rest::{Client, Options};

/// A token is not used in its last seconds.
const MARGIN_SECONDS: i64 = 10;

#[derive(Clone)]
pub(crate) struct Oidc {
    pub(crate) origin: Origin,
    /// The way to the issuer.
    pub(in crate::rest) proxy: Proxy,
}

/// The server verifies the token; only its expiry is read here.
pub(super) fn parse(token: &str) -> Result<Fresh, BoxError> {
    let claims = token.split('.').nth(1).and_then(|claims| BASE64_URL_SAFE_NO_PAD.decode(claims).ok());
    let claims = claims.and_then(|claims| serde_json::from_slice::<Value>(&claims).ok());
    let expiry = claims.ok_or("the ID token is not a JWT")?["exp"].as_f64().unwrap_or_default() as i64;
    let until = instant_at(expiry.saturating_sub(MARGIN_SECONDS));
    Ok(Fresh { authorization: Some(bearer(token)?), identity: None, until })
}

impl Oidc {
    pub(super) async fn run(self) -> Result<Fresh, BoxError> {
        let settings = self.origin.user().await.provider_settings();
        let stored = settings.text("id-token").map(parse).transpose()?;
        if let Some(fresh) = stored.filter(|fresh| fresh.until.is_none_or(|until| until > Instant::now())) {
            return Ok(fresh);
        }
        let old = settings.text("refresh-token").ok_or("there is no valid id-token, and no refresh-token")?;
        let tokens = self.refresh(&settings, old).await?;
        let id_token = tokens["id_token"].as_str().ok_or("the issuer's response has no id_token")?;
        let refresh_token = tokens["refresh_token"].as_str().filter(|token| !token.is_empty()).unwrap_or(old);
        let (fresh, pair) = (parse(id_token)?, (id_token.to_owned(), refresh_token.to_owned()));
        fairlead_task::spawn_blocking(move || settings.save_tokens(&pair.0, &pair.1)).await??;
        Ok(fresh)
    }

    async fn refresh(&self, settings: &Entry, refresh_token: &str) -> Result<Value, BoxError> {
        let issuer = settings.text("idp-issuer-url").ok_or("there is no idp-issuer-url")?.trim_end_matches('/');
        let id = settings.text("client-id").ok_or("there is no client-id")?;
        let discovery = format!("{issuer}/.well-known/openid-configuration");
        let metadata = self.request(settings, &discovery, Login::None, None).await?;
        let endpoint = metadata["token_endpoint"].as_str().ok_or("the issuer names no token_endpoint")?;

        let secret = settings.text("client-secret");
        let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let basic = Login::Basic { name: escape(id), password: escape(secret.unwrap_or_default()) };
        let mut form = format!("grant_type=refresh_token&refresh_token={}", escape(refresh_token));
        // Issuers differ in where they expect the client's credentials.
        let first = match self.request(settings, endpoint, basic, Some(form.clone())).await {
            Ok(tokens) => return Ok(tokens),
            Err(error) => error.to_string(),
        };
        form += &format!("&client_id={}", escape(id));
        form.extend(secret.map(|secret| format!("&client_secret={}", escape(secret))));
        let second = self.request(settings, endpoint, Login::None, Some(form)).await;
        second.map_err(|error| match error.to_string() {
            second if second == first => error,
            second => format!("{first}; with the client's credentials in the form: {second}").into(),
        })
    }

    async fn request(
        &self,
        settings: &Entry,
        url: &str,
        login: Login,
        form: Option<String>,
    ) -> Result<Value, BoxError> {
        let url: Uri = url.parse()?;
        let (scheme, authority) = url.scheme().zip(url.authority()).ok_or_else(|| format!("{url} is not a URL"))?;
        let config = Config {
            ca: settings.source("idp-certificate-authority", "idp-certificate-authority-data")?,
            login,
            proxy: self.proxy.clone(),
            ..Config::of_server(format!("{scheme}://{authority}"))
        };
        let client = Client::new(config, Options::default())?;
        let (path, query) = (url.path().to_owned(), url.query().unwrap_or_default().to_owned());
        let body = match form.map(|form| ("application/x-www-form-urlencoded", form.into())) {
            Some(body) => client.write_raw(Method::POST, path, query, body).await?,
            None => client.get_raw(path, query, "application/json").await?,
        };
        Ok(serde_json::from_slice(&body).map_err(|error| format!("the response of {url} is not JSON: {error}"))?)
    }
}
