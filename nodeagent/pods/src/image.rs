//! Image names, pull policies and registry credentials.

use fairlead_cri::{Error, v1};
use fairlead_typed::core_v1::{Pod, Secret};
use fairlead_volume::Sources;
use serde_json::Value;
use tokio::time::Instant;

use crate::pull_records::{Access, Credential};
use crate::shared::Shared;

pub(crate) const PULL_FAILED: &str = "ErrImagePull";
const DEFAULT_REGISTRY: &str = "docker.io";

/// The registry, if the name has one, and the rest.
fn split_registry(name: &str) -> (Option<&str>, &str) {
    match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (Some(first), rest),
        _ => (None, name),
    }
}

/// The name without tag and digest, the tag, and the digest.
fn split(image: &str) -> (&str, Option<&str>, Option<&str>) {
    let (rest, digest) = image.split_once('@').map_or((image, None), |(rest, digest)| (rest, Some(digest)));
    match rest.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((name, tag)) => (name, Some(tag), digest),
        None => (rest, None, digest),
    }
}

/// A valid image name, with `latest` if it has neither tag nor digest.
pub(crate) fn normalized(image: &str) -> Result<String, String> {
    let (name, tag, digest) = split(image);
    let (registry, path) = split_registry(name);
    let made_of = |text: &str, others: &[u8]| {
        !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || others.contains(&it))
    };
    let is_component =
        |text: &str| made_of(text, b"._-") && text.trim_matches(['.', '_', '-']) == text && !text.contains("..");
    let is_digest = |text: &str| {
        text.split_once(':').is_some_and(|(kind, hex)| {
            matches!((kind, hex.len()), ("sha256", 64) | ("sha384", 96) | ("sha512", 128))
                && hex.bytes().all(|it| it.is_ascii_hexdigit())
        })
    };
    let is_valid = name.len() <= 255
        && registry.is_none_or(|registry| made_of(registry, b".-:[]"))
        && path.split('/').all(is_component)
        && tag.is_none_or(|tag| tag.len() <= 128 && made_of(tag, b"._-") && !tag.starts_with(['.', '-']))
        && digest.is_none_or(is_digest);
    match (tag, digest) {
        _ if path.bytes().any(|byte| byte.is_ascii_uppercase()) => {
            let library = if registry.is_none() && !path.contains('/') { "library/" } else { "" };
            Err(format!("invalid reference format: repository name ({library}{path}) must be lowercase"))
        }
        _ if !is_valid => Err("invalid reference format".into()),
        (None, None) => Ok(format!("{image}:latest")),
        _ => Ok(image.into()),
    }
}

fn matches_label(pattern: &str, label: &str) -> bool {
    pattern
        .split_once('*')
        .map_or(pattern == label, |(start, end)| label.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)))
}

/// Whether a key of a Docker configuration covers an image: the same host and port, with `*` within a label, and a path prefix.
fn covers(key: &str, image: &str) -> bool {
    let key = key.trim_start_matches("https://").trim_start_matches("http://");
    let (host, prefix) = key.split_once('/').unwrap_or((key, ""));
    let prefix = match prefix.split_once('/').unwrap_or((prefix, "")) {
        ("v1" | "v2", rest) => rest.trim_end_matches('/'),
        _ => prefix.trim_end_matches('/'),
    };
    let (registry, path) = split_registry(split(image).0);
    // Only what names the same server counts as equal, since it gets the password.
    let parts = |host: &str| {
        let host = host.trim_suffix(":443");
        let host = if ["index.docker.io", "registry-1.docker.io"].contains(&host) { DEFAULT_REGISTRY } else { host };
        let (name, port) = host.rsplit_once(':').unwrap_or((host, ""));
        (name.split('.').map(str::to_owned).collect::<Vec<_>>(), port.to_owned())
    };
    let is_official = registry.is_none_or(|it| parts(it) == parts(DEFAULT_REGISTRY)) && !path.contains('/');
    let ((patterns, wanted_port), (labels, port)) = (parts(host), parts(registry.unwrap_or(DEFAULT_REGISTRY)));
    (patterns.len(), wanted_port) == (labels.len(), port)
        && patterns.iter().zip(&labels).all(|(pattern, label)| matches_label(pattern, label))
        && (path.starts_with(prefix) || is_official && format!("library/{path}").starts_with(prefix))
}

/// The credentials for an image in a Docker configuration of either format, the most specific first.
pub(crate) fn credentials_in(config: &[u8], image: &str) -> Vec<v1::AuthConfig> {
    let config: Value = serde_json::from_slice(config.trim_prefix(b"\xef\xbb\xbf")).unwrap_or_default();
    // Go, whose programs write and read these files, ignores the case of a field's name.
    fn field<'a>(of: &'a Value, name: &str) -> Option<&'a Value> {
        of.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
    let entries = field(&config, "auths").unwrap_or(&config).as_object().into_iter().flatten();
    let mut entries: Vec<_> = entries.filter(|(key, _)| covers(key, image)).collect();
    entries.sort_by_key(|(key, _)| std::cmp::Reverse(key.len()));
    let credential = |(_, entry): (&String, &Value)| {
        use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
        let text = |name: &str| field(entry, name).and_then(Value::as_str).unwrap_or_default();
        let pair = BASE64_STANDARD_NO_PAD.decode(text("auth").replace(['\r', '\n', ' ', '='], "")).unwrap_or_default();
        let pair = String::from_utf8_lossy(&pair);
        let (username, password) = pair.split_once(':').unwrap_or((text("username"), text("password")));
        let identity_token = text("identitytoken").into();
        v1::AuthConfig { username: username.into(), password: password.into(), identity_token, ..Default::default() }
    };
    entries.into_iter().map(credential).collect()
}

async fn credentials(shared: &Shared, pod: &Pod, sources: &Sources, image: &str) -> Vec<Credential> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for reference in pod.spec().image_pull_secrets() {
        match sources.get::<Secret>(reference.name(), None).await {
            Ok(Some(secret)) => {
                let config = secret.data().get(".dockerconfigjson").or_else(|| secret.data().get(".dockercfg"));
                let credential = |auth| Credential { secret_uid: secret.uid().into(), auth };
                found.extend(credentials_in(&config.unwrap_or_default(), image).into_iter().map(credential));
            }
            _ => missing.push(reference.name()),
        }
    }
    if !missing.is_empty() {
        let names = missing.join(", ");
        let message = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        shared.warn(pod, "FailedToRetrieveImagePullSecret", message);
    }
    found
}

/// Tries each credential in turn, or none if there is none. Returns the image, and the credential that was accepted.
async fn pull_with_any<'a>(
    shared: &Shared,
    image: &str,
    credentials: &'a [Credential],
) -> Result<(v1::Image, Option<&'a Credential>), Error> {
    let mut used = credentials.first();
    let mut pulled = shared.runtime.pull_image(image, used.map(|credential| &credential.auth)).await;
    for credential in credentials.iter().skip(1) {
        if pulled.is_err() {
            (used, pulled) = (Some(credential), shared.runtime.pull_image(image, Some(&credential.auth)).await);
        }
    }
    let found = shared.runtime.image_status(&pulled?).await?;
    Ok((found.ok_or_else(|| Error::NotFound("the image was removed after its pull".into()))?, used))
}

async fn pull(shared: &Shared, image: &str, credentials: &[Credential]) -> Result<v1::Image, Error> {
    let begun = shared.pull_records.begin(image, !credentials.is_empty()).await?;
    let result = pull_with_any(shared, image, credentials).await;
    let pulled = result.as_ref().ok().map(|(pulled, credential)| (pulled.id.as_str(), *credential));
    if let Err(error) = shared.pull_records.finish(begun, image, pulled).await {
        tracing::warn!(image, %error, "cannot record an image pull");
    }
    result.map(|(pulled, _)| pulled)
}

/// The node's copy of an image, if there is one and the pod may use it.
async fn usable(shared: &Shared, pod: &Pod, sources: &Sources, image: &str) -> Result<Option<v1::Image>, Error> {
    let Some(present) = shared.runtime.image_status(image).await? else { return Ok(None) };
    let access = shared.pull_records.access(&present).await?;
    let is_allowed =
        access == Access::Open || access.allows(&present.id, &credentials(shared, pod, sources, image).await);
    Ok(is_allowed.then_some(present))
}

/// Returns an image, pulling it if the policy says so. The error is a reason and a message for a container's status.
pub(crate) async fn ensure(
    shared: &Shared,
    pod: &Pod,
    name: &str,
    policy: &str,
    sources: &Sources,
) -> Result<v1::Image, (&'static str, String)> {
    let fail = |event, reason, message: String| {
        shared.warn(pod, event, message.clone());
        (reason, message)
    };
    let image = normalized(name).map_err(|cause| {
        let message =
            format!("Failed to apply default image tag {name:?}: couldn't parse image name {name:?}: {cause}");
        fail("InspectFailed", "InvalidImageName", message)
    })?;
    if policy != "Always" && !(policy.is_empty() && image.ends_with(":latest")) {
        let present = usable(shared, pod, sources, &image).await;
        let present = present.map_err(|error| {
            fail("InspectFailed", "ImageInspectError", format!("Failed to inspect image {name:?}: {error}"))
        })?;
        if let Some(present) = present {
            shared.note(pod, "Pulled", format!("Container image {name:?} already present on machine"));
            return Ok(present);
        }
        if policy == "Never" {
            let message = format!("Container image {name:?} is not present with pull policy of Never");
            return Err(fail("ErrImageNeverPull", "ErrImageNeverPull", message));
        }
    }
    let credentials = credentials(shared, pod, sources, &image).await;
    shared.note(pod, "Pulling", format!("Pulling image {name:?}"));
    let queued = Instant::now();
    let _turn = shared.pulls.acquire().await;
    let started = Instant::now();
    let pulled = pull(shared, &image, &credentials).await.map_err(|error| {
        shared.warn(pod, "Failed", format!("Failed to pull image {name:?}: {error}"));
        (PULL_FAILED, error.to_string())
    })?;
    let [own, total] = [started, queued].map(|since| crate::config::go_duration(since.elapsed()));
    let size = pulled.size;
    shared.note(
        pod,
        "Pulled",
        format!("Successfully pulled image {name:?} in {own} ({total} including waiting). Image size: {size} bytes."),
    );
    Ok(pulled)
}
