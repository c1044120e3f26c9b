//! The `AWS_` environment variables. An error names a variable, never its value.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{BackoffConfig, RetryConfig};
use reqwest::Url;

const STALL_DEFAULT: Duration = Duration::from_secs(25);
const RETRIES_MAX: usize = 3;

/// Not `Debug`: it holds credentials.
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(crate) fn from_env(given: &[(String, String)]) -> Settings {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let inherited = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Settings::new(inherited.chain(given.iter().cloned()).collect())
    }

    /// An empty variable counts as unset. Values are trimmed, since one that came from a file often ends in a newline.
    pub(crate) fn new(mut variables: BTreeMap<String, String>) -> Settings {
        variables.retain(|name, value| {
            *value = value.trim().to_owned();
            name.starts_with("AWS_") && !value.is_empty()
        });
        Settings(variables)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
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
        self.duration("AWS_TIMEOUT", self.duration("AWS_READ_TIMEOUT", STALL_DEFAULT)?)
    }

    /// Puts each variable's name in place of its quoted value.
    pub(super) fn redact(&self, text: String) -> String {
        self.0.iter().fold(text, |text, (name, value)| text.replace(&format!("\"{value}\""), name))
    }

    /// None for Amazon's.
    pub(super) fn endpoint(&self) -> Result<Option<Url>, String> {
        let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
        names.into_iter().find_map(|name| self.url(name).transpose()).transpose()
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
        for (name, value) in &self.0 {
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
        // The timeout counts from a request's start, and would keep a long download from resuming.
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

    /// `object_store` asks the instance metadata service whenever none of these sources is complete.
    fn check_credentials(&self) -> Result<(), String> {
        let has = |name| self.0.contains_key(name);
        if has("AWS_ACCESS_KEY_ID") != has("AWS_SECRET_ACCESS_KEY") {
            return Err("incomplete credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
        }
        let has_source = has("AWS_ACCESS_KEY_ID")
            || has("AWS_WEB_IDENTITY_TOKEN_FILE") && has("AWS_ROLE_ARN")
            || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || has("AWS_CONTAINER_CREDENTIALS_FULL_URI") && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        if !has_source && !self.flag("AWS_SKIP_SIGNATURE")? && self.flag("AWS_EC2_METADATA_DISABLED")? {
            return Err("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
        }
        Ok(())
    }
}
