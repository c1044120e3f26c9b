//! The `AWS_` environment variables. An error names a variable, never its value.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{BackoffConfig, RetryConfig};
use reqwest::Url;

use super::profile;
use super::retry::RETRIES_MAX;
use super::wording::Wording;

const STALL_DEFAULT: Duration = Duration::from_secs(25);
const STALLS: [&str; 2] = ["AWS_TIMEOUT", "AWS_READ_TIMEOUT"];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const TOKENS: [&str; 2] = ["AWS_SESSION_TOKEN", "AWS_TOKEN"];

/// Not `Debug`: it holds credentials.
pub(crate) struct Settings {
    variables: BTreeMap<String, String>,
    /// The hosts that are reached without a proxy, separated by commas.
    pub(super) proxy_excludes: String,
    pub(super) wording: Wording,
    /// Empty, or the end of a message: why the files in `~/.aws` gave no key.
    pub(super) profile_note: String,
}

impl Settings {
    pub(crate) fn from_env(given: &[(String, String)]) -> Settings {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        // A system service has no HOME.
        let home = std::env::home_dir().map(|home| ("HOME".into(), home.into()));
        let inherited = std::env::vars_os().chain(home).map(|(name, value)| (text(name), text(value)));
        Settings::overriding(inherited.collect(), given)
    }

    pub(crate) fn overriding(mut inherited: BTreeMap<String, String>, given: &[(String, String)]) -> Settings {
        for (name, value) in given {
            let outdated: &[&str] = match name.as_str() {
                // An inherited token is that of another key.
                "AWS_SECRET_ACCESS_KEY" if !value.is_empty() => &TOKENS,
                name if ENDPOINTS.contains(&name) && !value.is_empty() => &ENDPOINTS,
                _ => &[],
            };
            inherited.retain(|name, _| !outdated.contains(&name.as_str()));
        }
        inherited.extend(given.iter().cloned());
        Settings::new(inherited)
    }

    /// An empty variable counts as unset. Values are trimmed, since one that came from a file often ends in a newline.
    pub(crate) fn new(mut all: BTreeMap<String, String>) -> Settings {
        all.retain(|_, value| {
            *value = value.trim().to_owned();
            !value.is_empty()
        });
        let get = |name: &str| all.get(name).cloned();
        let proxy_excludes = match get("AWS_PROXY_URL") {
            Some(_) => get("AWS_PROXY_EXCLUDES"),
            None => get("NO_PROXY").or_else(|| get("no_proxy")),
        };
        let is_k3s = get("FAIRLEAD_S3_SETTINGS").is_some_and(|value| value == "k3s");
        let mut settings = Settings {
            variables: all.clone().into_iter().filter(|(name, _)| name.starts_with("AWS_")).collect(),
            proxy_excludes: proxy_excludes.unwrap_or_default(),
            wording: if is_k3s { Wording::k3s() } else { Wording::default() },
            profile_note: String::new(),
        };
        if !settings.has_source() && settings.get("AWS_SECRET_ACCESS_KEY").is_none() {
            match profile::load(&get) {
                Ok(found) => settings.add_profile(found),
                // The instance may have a role, with which earlier releases worked.
                Err(reason) => settings.profile_note = format!("; {reason}"),
            }
        }
        settings
    }

    fn add_profile(&mut self, found: Vec<profile::Setting>) {
        let has_region = self.get("AWS_REGION").or(self.get("AWS_DEFAULT_REGION")).is_some();
        if !found.is_empty() {
            self.variables.retain(|name, _| !TOKENS.contains(&name.as_str()));
        }
        for setting in found.into_iter().filter(|it| !has_region || it.variable != "AWS_REGION") {
            self.variables.insert(setting.variable.clone(), setting.value);
            self.wording.rename(setting.variable, setting.origin);
        }
    }

    /// Puts the names that the user wrote in place of those of the variables.
    pub(crate) fn reword(&self, message: &str) -> String {
        self.wording.apply(message)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// With the spellings that `object_store` accepts.
    pub(super) fn flag(&self, name: &str) -> Result<bool, String> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            Some("true" | "1" | "on" | "yes" | "y") => Ok(true),
            Some("false" | "0" | "off" | "no" | "n") | None => Ok(false),
            Some(_) => Err(format!("{name} must be true or false")),
        }
    }

    pub(super) fn duration(&self, name: &str, default: Duration) -> Result<Duration, String> {
        let Some(text) = self.get(name) else { return Ok(default) };
        let duration = fairlead_gocompat::parse_duration(text).ok().filter(|duration| !duration.is_zero());
        duration.ok_or_else(|| format!("{name} must be a positive duration, such as 30s"))
    }

    pub(super) fn stall_max(&self) -> Result<Duration, String> {
        self.duration(STALLS[0], self.duration(STALLS[1], STALL_DEFAULT)?)
    }

    pub(super) fn sets_stall_max(&self) -> bool {
        STALLS.iter().any(|name| self.get(name).is_some())
    }

    /// Puts each variable's name in place of its quoted value.
    pub(super) fn redact(&self, text: String) -> String {
        self.variables.iter().fold(text, |text, (name, value)| text.replace(&format!("\"{value}\""), name))
    }

    /// None for Amazon's.
    pub(super) fn endpoint(&self) -> Result<Option<Url>, String> {
        ENDPOINTS.into_iter().find_map(|name| self.url(name).transpose()).transpose()
    }

    fn url(&self, name: &str) -> Result<Option<Url>, String> {
        let Some(text) = self.get(name) else { return Ok(None) };
        if text.contains(['@', '?', '#']) {
            return Err(format!("{name} cannot have credentials or a query"));
        }
        match Url::parse(text) {
            Ok(url) if url.scheme() == "http" && !self.flag("AWS_ALLOW_HTTP")? => {
                Err(format!("{name} is not encrypted: use https://, or set AWS_ALLOW_HTTP=true"))
            }
            Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
            _ => Err(format!("{name} must be a URL, such as https://s3.example.com")),
        }
    }

    pub(super) fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, String> {
        let mut builder = AmazonS3Builder::new();
        for (name, value) in &self.variables {
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let is_valid = |c: char| match key {
                Key::Region | Key::DefaultRegion => c.is_ascii_alphanumeric() || "-_.:".contains(c),
                Key::AccessKeyId | Key::Token => c.is_ascii_graphic(),
                Key::Client(_) => true,
                _ => !c.is_control(),
            };
            if !value.chars().all(is_valid) {
                return Err(format!("{name} contains a line break or another invalid character"));
            }
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = self.endpoint()? {
            builder = builder.with_config(Key::S3Endpoint, self.address(endpoint, bucket)?);
        }
        self.url("AWS_ENDPOINT_URL_STS")?;
        self.check_credentials()?;
        let backoff =
            BackoffConfig { init_backoff: Duration::from_millis(200), max_backoff: Duration::from_secs(1), base: 3.0 };
        // These retries are for the source of credentials. A bucket makes its own.
        let retry = RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: Duration::MAX };
        Ok(builder.with_bucket_name(bucket).with_retry(retry))
    }

    /// `object_store` expects the bucket in a virtual-hosted endpoint, and Amazon's tools add it. Both forms work here.
    fn address(&self, mut endpoint: Url, bucket: &str) -> Result<String, String> {
        let host = endpoint.host_str().unwrap_or_default().to_owned();
        if self.flag("AWS_VIRTUAL_HOSTED_STYLE_REQUEST")? && !host.starts_with(&format!("{bucket}.")) {
            endpoint
                .set_host(Some(&format!("{bucket}.{host}")))
                .map_err(|_| "AWS_VIRTUAL_HOSTED_STYLE_REQUEST needs an endpoint with a DNS name")?;
        }
        Ok(endpoint.as_str().trim_end_matches('/').to_owned())
    }

    /// Whether the variables settle how requests are signed. If not, `object_store` asks the instance's metadata.
    fn has_source(&self) -> bool {
        let has = |name| self.variables.contains_key(name);
        has("AWS_ACCESS_KEY_ID")
            || has("AWS_WEB_IDENTITY_TOKEN_FILE") && has("AWS_ROLE_ARN")
            || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || has("AWS_CONTAINER_CREDENTIALS_FULL_URI") && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
            || self.flag("AWS_SKIP_SIGNATURE") != Ok(false)
    }

    fn check_credentials(&self) -> Result<(), String> {
        if self.get("AWS_ACCESS_KEY_ID").is_some() != self.get("AWS_SECRET_ACCESS_KEY").is_some() {
            return Err("incomplete credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
        }
        if !self.has_source() && self.flag("AWS_EC2_METADATA_DISABLED")? {
            return Err(format!(
                "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY{}",
                self.profile_note
            ));
        }
        Ok(())
    }
}
