//! A container's environment.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use fairlead_typed::core_v1::{
    ConfigMap, Container, EnvFromSource, EnvVarSource, FileKeySelector, Pod, Secret, Service,
};
use fairlead_volume::{MountedVolumes, Sources, downward, read_beneath};

use crate::shared::Shared;

/// A value from a Secret may be any bytes.
pub(crate) type Variables = BTreeMap<String, Vec<u8>>;

/// More than the kernel passes to a program; it bounds references that double each other.
const SIZE_MAX: usize = 4 << 20;
const FILE_MAX: u64 = 1 << 20;
const SERVICES_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces `$(NAME)` by its value and `$$` by `$`. A reference to an unknown name stays as it is.
pub(crate) fn expand(mut text: &str, variables: &Variables) -> Vec<u8> {
    let mut result = Vec::new();
    while let Some((before, after)) = text.split_once('$').filter(|_| result.len() <= SIZE_MAX) {
        result.extend(before.as_bytes());
        if let Some((name, rest)) = after.strip_prefix('(').and_then(|inner| inner.split_once(')')) {
            match variables.get(name) {
                Some(value) => result.extend(value),
                None => result.extend(format!("$({name})").as_bytes()),
            }
            text = rest;
        } else {
            result.push(b'$');
            text = after.trim_prefix('$');
        }
    }
    result.extend(text.as_bytes());
    result
}

/// [`expand`] for an argument or a path, which CRI passes only as UTF-8.
pub(crate) fn expand_text(text: &str, variables: &Variables) -> Result<String, String> {
    String::from_utf8(expand(text, variables)).map_err(|_| format!("a variable in {text:?} is not valid UTF-8"))
}

/// Expands the words of a command, up to a total size.
pub(crate) fn expand_all<'a>(
    words: impl Iterator<Item = &'a str>,
    variables: &Variables,
) -> Result<Vec<String>, String> {
    let mut size = 0;
    let within_limit = |word: &str| {
        let word = expand_text(word, variables)?;
        size += word.len();
        if size > SIZE_MAX { Err("the command is larger than 4 MiB".to_owned()) } else { Ok(word) }
    };
    words.map(within_limit).collect()
}

/// The value of a key in a file of `KEY='value'` entries.
pub(crate) fn from_file(text: &str, key: &str) -> Result<Option<String>, String> {
    let mut rest = text.trim_start_matches('\u{feff}').trim_start();
    while !rest.is_empty() {
        if !rest.starts_with('#') {
            let entry = rest.split_once("='").filter(|(name, _)| !name.contains(['\n', '=']));
            let entry = entry.and_then(|(name, after)| Some((name, after.split_once('\'')?)));
            let (name, (value, after)) = entry.ok_or("an entry is not of the form KEY='value'")?;
            if name == key {
                return Ok(Some(value.into()));
            }
            rest = after;
        }
        rest = rest.split_once('\n').map_or("", |(_, next)| next).trim_start();
    }
    Ok(None)
}

fn add_links(variables: &mut Variables, service: &Service) {
    let ip = service.spec().cluster_ip();
    if ["", "None"].contains(&ip) {
        return;
    }
    let upper = |name: &str| name.to_uppercase().replace('-', "_");
    let mut set =
        |suffix: &str, value: &str| variables.insert(format!("{}_{suffix}", upper(service.name())), value.into());
    set("SERVICE_HOST", ip);
    for (index, port) in service.spec().ports().iter().enumerate() {
        let (number, protocol) = (port.port().to_string(), port.protocol().to_lowercase());
        let url = if ip.contains(':') {
            format!("{protocol}://[{ip}]:{number}")
        } else {
            format!("{protocol}://{ip}:{number}")
        };
        if index == 0 {
            set("SERVICE_PORT", &number);
            set("PORT", &url);
        }
        if !port.name().is_empty() {
            set(&format!("SERVICE_PORT_{}", upper(port.name())), &number);
        }
        for (suffix, value) in [("", url.as_str()), ("_PROTO", &protocol), ("_PORT", &number), ("_ADDR", ip)] {
            set(&format!("PORT_{number}_{}{suffix}", port.protocol()), value);
        }
    }
}

pub(crate) struct Environment<'a> {
    pub(crate) shared: &'a Shared,
    /// With its current status.
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    pub(crate) is_static: bool,
    pub(crate) sources: &'a Sources,
    pub(crate) volumes: &'a MountedVolumes,
}

impl Environment<'_> {
    async fn service_links(&self) -> Result<Variables, String> {
        let mut variables = Variables::new();
        let Some(services) = &self.shared.services else { return Ok(variables) };
        if !self.is_static && tokio::time::timeout(SERVICES_TIMEOUT, services.synced()).await.is_err() {
            return Err("services have not yet been read at least once, cannot construct envvars".into());
        }
        services.lister().named("default", "kubernetes").iter().for_each(|service| add_links(&mut variables, service));
        if self.pod.spec().enable_service_links() != Some(false) {
            services
                .lister()
                .within(self.pod.namespace())
                .iter()
                .for_each(|service| add_links(&mut variables, service));
        }
        Ok(variables)
    }

    async fn all_of(&self, source: &EnvFromSource) -> Result<Vec<(String, Vec<u8>)>, String> {
        let name = |key: &str| format!("{}{key}", source.prefix());
        if let Some(from) = source.config_map_ref()
            && let Some(object) = self.sources.get::<ConfigMap>(from.name(), from.optional()).await?
        {
            return Ok(object.data().iter().map(|(key, value)| (name(key), value.into())).collect());
        }
        if let Some(from) = source.secret_ref()
            && let Some(object) = self.sources.get::<Secret>(from.name(), from.optional()).await?
        {
            return Ok(object.data().iter().map(|(key, value)| (name(key), value)).collect());
        }
        Ok(Vec::new())
    }

    fn in_file(&self, from: &FileKeySelector) -> Result<Option<String>, String> {
        if self.shared.settings.fake {
            return Ok(None);
        }
        let volume = self
            .volumes
            .get(from.volume_name())
            .ok_or_else(|| format!("cannot find volume {:?}", from.volume_name()))?;
        let fail = |cause: String| format!("couldn't parse env file {:?}: {cause}", from.path());
        let value = match read_beneath(&volume.path, Path::new(from.path()), FILE_MAX) {
            Ok(bytes) => str::from_utf8(&bytes)
                .map_err(|error| error.to_string())
                .and_then(|text| from_file(text, from.key()))
                .map_err(fail)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(fail(error.to_string())),
        };
        if value.is_none() && from.optional() != Some(true) {
            return Err(format!("environment variable key {:?} not found in file {:?}", from.key(), from.path()));
        }
        Ok(value)
    }

    /// `None` for what is optional and missing.
    async fn value(&self, source: &EnvVarSource) -> Result<Option<Vec<u8>>, String> {
        let (kind, name, key, optional, value) = if let Some(from) = source.config_map_key_ref() {
            let object = self.sources.get::<ConfigMap>(from.name(), from.optional()).await?;
            let value = object.and_then(|object| object.data().get(from.key()).map(Vec::from));
            ("ConfigMap", from.name(), from.key(), from.optional(), value)
        } else if let Some(from) = source.secret_key_ref() {
            let object = self.sources.get::<Secret>(from.name(), from.optional()).await?;
            let value = object.and_then(|object| object.data().get(from.key()));
            ("Secret", from.name(), from.key(), from.optional(), value)
        } else if let Some(from) = source.field_ref() {
            return downward::field(self.pod, from.field_path()).map(|text| Some(text.into()));
        } else if let Some(from) = source.resource_field_ref() {
            return downward::resource(self.pod, Some(self.container), from, self.shared.node().as_deref())
                .map(|text| Some(text.into()));
        } else {
            return source.file_key_ref().map_or(Ok(Some(Vec::new())), |from| Ok(self.in_file(from)?.map(Vec::from)));
        };
        if value.is_none() && optional != Some(true) {
            return Err(format!("couldn't find key {key} in {kind} {}/{name}", self.pod.namespace()));
        }
        Ok(value)
    }

    /// Service links, overridden by `envFrom`, overridden by `env`.
    pub(crate) async fn variables(&self) -> Result<Variables, String> {
        let mut variables = self.service_links().await?;
        let mut size = 0;
        let mut count = |bytes: usize| {
            size += bytes;
            if size > SIZE_MAX { Err("the environment is larger than 4 MiB".to_owned()) } else { Ok(()) }
        };
        for source in self.container.env_from() {
            let all = self.all_of(source).await?;
            count(all.iter().map(|(name, value)| name.len() + value.len()).sum())?;
            variables.extend(all);
        }
        for variable in self.container.env() {
            let value = match variable.value_from() {
                Some(source) => self.value(source).await?,
                None => Some(expand(variable.value(), &variables)),
            };
            count(value.as_ref().map_or(0, Vec::len))?;
            variables.extend(value.map(|value| (variable.name().to_owned(), value)));
        }
        Ok(variables)
    }
}
