//! The files of configMap, secret, downwardAPI and projected volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::authentication_v1::{BoundObjectReference, TokenRequest};
use fairlead_typed::core_v1::{
    ConfigMap, DownwardAPIVolumeFile, KeyToPath, Node, Pod, ProjectedVolumeSource, Secret, ServiceAccount,
    ServiceAccountTokenProjection, Volume,
};
use fairlead_typed::{InstantExt as _, List};
use tokio::time::Instant;

use crate::atomic::{File, Files};
use crate::downward;
use crate::sources::{Sources, retry_forbidden};

/// Of one volume. It bounds items and sources that repeat a large value.
const SIZE_MAX: usize = 64 << 20;
const TOO_LARGE: &str = "the volume's files are larger than 64 MiB";
const TOKEN_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct Renderer<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) node: Option<&'a Node>,
    pub(crate) sources: &'a Sources,
}

fn file(data: Vec<u8>, mode: Option<i64>) -> File {
    File { data, mode: mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(0o644), owner: None }
}

fn check_size(sizes: impl Iterator<Item = usize>) -> Result<(), String> {
    if sizes.sum::<usize>() > SIZE_MAX { Err(TOO_LARGE.into()) } else { Ok(()) }
}

fn selected_sizes(data: &BTreeMap<&str, Vec<u8>>, items: List<'_, KeyToPath>) -> impl Iterator<Item = usize> {
    items.iter().filter_map(|item| data.get(item.key())).map(Vec::len)
}

/// All of `data`, or the `items` of it. The error is a key that is required and missing.
fn select<'a>(
    data: BTreeMap<&str, Vec<u8>>,
    items: List<'a, KeyToPath>,
    optional: Option<bool>,
    mode: Option<i64>,
) -> Result<Files, &'a str> {
    if items.is_empty() {
        return Ok(data.into_iter().map(|(key, value)| (key.into(), file(value, mode))).collect());
    }
    let wanted = items.iter().filter(|item| optional != Some(true) || data.contains_key(item.key()));
    wanted
        .map(|item| {
            Ok((item.path().into(), file(data.get(item.key()).ok_or(item.key())?.clone(), item.mode().or(mode))))
        })
        .collect()
}

/// The user that all containers run as, if there is one.
fn common_user(pod: &Pod) -> Option<u32> {
    let default = pod.spec().security_context().and_then(|context| context.run_as_user());
    let mut users =
        pod.spec().all_containers().map(|each| each.security_context().and_then(|it| it.run_as_user()).or(default));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}

impl Renderer<'_> {
    pub(crate) async fn files(&self, volume: &Volume) -> Result<Files, String> {
        if let Some(source) = volume.config_map() {
            self.config_map(source.name(), source.items(), source.optional(), source.default_mode()).await
        } else if let Some(source) = volume.secret() {
            self.secret(source.secret_name(), source.items(), source.optional(), source.default_mode()).await
        } else if let Some(source) = volume.downward_api() {
            self.downward(source.items(), source.default_mode())
        } else if let Some(source) = volume.projected() {
            self.projected(source).await
        } else {
            Ok(Files::new())
        }
    }

    async fn config_map(
        &self,
        name: &str,
        items: List<'_, KeyToPath>,
        optional: Option<bool>,
        mode: Option<i64>,
    ) -> Result<Files, String> {
        let Some(object) = self.sources.get::<ConfigMap>(name, optional).await? else { return Ok(Files::new()) };
        let text = object.data().iter().map(|(key, value)| (key, value.as_bytes().to_vec()));
        let data = text.chain(object.binary_data().iter()).collect();
        check_size(selected_sizes(&data, items))?;
        select(data, items, optional, mode)
            .map_err(|key| format!("configmap references non-existent config key: {key}"))
    }

    async fn secret(
        &self,
        name: &str,
        items: List<'_, KeyToPath>,
        optional: Option<bool>,
        mode: Option<i64>,
    ) -> Result<Files, String> {
        let Some(object) = self.sources.get::<Secret>(name, optional).await? else { return Ok(Files::new()) };
        let data = object.data().iter().collect();
        check_size(selected_sizes(&data, items))?;
        select(data, items, optional, mode).map_err(|key| format!("references non-existent secret key: {key}"))
    }

    fn downward(&self, items: List<'_, DownwardAPIVolumeFile>, mode: Option<i64>) -> Result<Files, String> {
        let mut size = 0;
        let render = |item: &DownwardAPIVolumeFile| {
            let text = match (item.field_ref(), item.resource_field_ref()) {
                (Some(field), _) => downward::field(self.pod, field.field_path())?,
                (_, Some(selector)) => downward::resource(self.pod, None, selector, self.node)?,
                _ => String::new(),
            };
            size += text.len();
            check_size([size].into_iter())?;
            Ok((item.path().into(), file(text.into(), item.mode().or(mode))))
        };
        items.iter().map(render).collect()
    }

    async fn projected(&self, volume: &ProjectedVolumeSource) -> Result<Files, String> {
        let (mut files, mode) = (Files::new(), volume.default_mode());
        for source in volume.sources() {
            if let Some(source) = source.config_map() {
                files.extend(self.config_map(source.name(), source.items(), source.optional(), mode).await?);
            } else if let Some(source) = source.secret() {
                files.extend(self.secret(source.name(), source.items(), source.optional(), mode).await?);
            } else if let Some(source) = source.downward_api() {
                files.extend(self.downward(source.items(), mode)?);
            } else if let Some(source) = source.service_account_token() {
                let mut token = file(self.token(source).await?.into(), mode);
                token.owner = common_user(self.pod);
                if token.owner.is_some() || crate::pod::fs_group(self.pod).is_some() {
                    token.mode = 0o600;
                }
                files.insert(source.path().into(), token);
            } else if source.cluster_trust_bundle().is_some() || source.pod_certificate().is_some() {
                return Err("clusterTrustBundle and podCertificate projections are not supported".into());
            }
            check_size(files.values().map(|file| file.data.len()))?;
        }
        Ok(files)
    }

    /// A token that is bound to the pod, replaced after 80% of its lifetime or a day.
    async fn token(&self, source: &ServiceAccountTokenProjection) -> Result<String, String> {
        let seconds = source.expiration_seconds().unwrap_or(3600);
        let (wanted, key) = ((source.audience().to_owned(), seconds), self.sources.token_key());
        if let Some(token) = self.sources.tokens.current(&wanted, &key) {
            return Ok(token);
        }
        let pod = self.pod;
        let bound = BoundObjectReference::default().with_api_version("v1").with_kind("Pod");
        let mut request = TokenRequest::default();
        request.spec_mut().set_audiences(Some(source.audience()).filter(|audience| !audience.is_empty()));
        request.spec_mut().set_expiration_seconds(seconds);
        request.spec_mut().set_bound_object_ref(bound.with_name(pod.name()).with_uid(pod.uid()));
        let accounts = Api::<ServiceAccount>::new(self.sources.client()).within(pod.namespace());
        let response = retry_forbidden(|| accounts.post(pod.spec().service_account_name(), "token", &request)).await;
        let response = response.map_err(|error| format!("failed to fetch token: {}", chain(&error)))?;
        // The server may shorten the lifetime.
        let granted = response.status().expiration_timestamp().map(|end| end.since(fairlead_client::clock::now()));
        let lifetime = Duration::from_secs(seconds.unsigned_abs()).min(granted.unwrap_or(Duration::MAX));
        let age = (lifetime / 5 * 4).clamp(Duration::from_secs(10), TOKEN_AGE_MAX);
        let token = response.status().token().to_owned();
        self.sources.tokens.insert(wanted, token.clone(), Instant::now() + age, key);
        Ok(token)
    }
}
