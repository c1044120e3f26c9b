//! `KubeSchedulerConfiguration` of `kubescheduler.config.k8s.io/v1`. Unknown and duplicate fields are errors, as upstream.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::yaml;
use fairlead_component::flags;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Config;
use crate::plugin::Point;

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct File {
    api_version: String,
    kind: String,
    client_connection: Connection,
    leader_election: Election,
    /// Cycles run on one thread, whatever this says.
    parallelism: Option<u32>,
    enable_profiling: Option<bool>,
    enable_contention_profiling: Option<bool>,
    /// A replica never has a cache before it leads.
    delay_cache_until_active: Option<bool>,
    pub(crate) percentage_of_nodes_to_score: Option<u8>,
    pub(crate) pod_initial_backoff_seconds: Option<u32>,
    pub(crate) pod_max_backoff_seconds: Option<u32>,
    pub(crate) profiles: Vec<ProfileFile>,
    extenders: Vec<Value>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Connection {
    kubeconfig: String,
    accept_content_types: Option<String>,
    content_type: Option<String>,
    qps: f32,
    burst: u32,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Election {
    leader_elect: Option<bool>,
    lease_duration: String,
    renew_deadline: String,
    retry_period: String,
    resource_lock: String,
    resource_name: String,
    resource_namespace: String,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ProfileFile {
    pub(crate) scheduler_name: Option<String>,
    pub(crate) percentage_of_nodes_to_score: Option<u8>,
    pub(crate) plugins: BTreeMap<Point, Option<PluginSet>>,
    pub(crate) plugin_config: Vec<PluginConfig>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PluginSet {
    pub(crate) enabled: Vec<PluginRef>,
    pub(crate) disabled: Vec<PluginRef>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PluginRef {
    pub(crate) name: String,
    pub(crate) weight: Option<i32>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PluginConfig {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) args: Value,
}

/// A key without a value is the same as no key.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(elements) => elements.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

impl File {
    pub(super) fn parse(text: &[u8]) -> Result<File, String> {
        let converted = yaml::to_json(text).map_err(|error| error.to_string())?;
        if let Some(duplicates) = converted.duplicates {
            return Err(duplicates);
        }
        let mut value: Value = serde_json::from_slice(&converted.json).map_err(|error| error.to_string())?;
        if value["apiVersion"] != API_VERSION || value["kind"] != KIND {
            return Err(format!("the file must have apiVersion {API_VERSION} and kind {KIND}"));
        }
        remove_nulls(&mut value);
        let file: File = serde_json::from_value(value).map_err(|error| error.to_string())?;
        Ok(file.with_default_profile())
    }

    pub(super) fn with_default_profile(mut self) -> File {
        if self.profiles.is_empty() {
            self.profiles.push(ProfileFile::default());
        }
        if let [only] = self.profiles.as_mut_slice() {
            only.scheduler_name.get_or_insert_with(|| "default-scheduler".to_owned());
        }
        self
    }

    pub(super) fn into_config(self) -> Result<Config, String> {
        let mut config = Config::default();
        let (connection, from, election) =
            (&self.client_connection, &self.leader_election, &mut config.common.leader_election);
        config.common.kubeconfig = flags::path(&connection.kubeconfig);
        if connection.qps != 0.0 {
            config.kube_api_rate = connection.qps;
        }
        if connection.burst != 0 {
            config.kube_api_burst = connection.burst;
        }
        election.enabled = from.leader_elect.unwrap_or(true);
        for (name, text, setting) in [
            ("leaseDuration", &from.lease_duration, &mut election.lease_duration),
            ("renewDeadline", &from.renew_deadline, &mut election.renew_deadline),
            ("retryPeriod", &from.retry_period, &mut election.retry_period),
        ] {
            let text = if text.is_empty() { "0" } else { text.as_str() };
            let duration = flags::duration(text).map_err(|why| format!("leaderElection.{name}: {why}"))?;
            *setting = if duration.is_zero() { *setting } else { duration };
        }
        for (text, setting) in
            [(&from.resource_name, &mut election.name), (&from.resource_namespace, &mut election.namespace)]
        {
            if !text.is_empty() {
                setting.clone_from(text);
            }
        }
        config.scheduling = self;
        config.scheduling.validate(&config)?;
        Ok(config)
    }

    fn validate(&self, config: &Config) -> Result<(), String> {
        let timings = config.timings();
        let mut percentages = self
            .profiles
            .iter()
            .map(|each| each.percentage_of_nodes_to_score)
            .chain([self.percentage_of_nodes_to_score]);
        let problems = [
            (!self.extenders.is_empty(), "extenders: not supported; write a plugin instead"),
            (
                !["", "leases"].contains(&self.leader_election.resource_lock.as_str()),
                "leaderElection.resourceLock: must be \"leases\"",
            ),
            (self.parallelism == Some(0), "parallelism: should be an integer value greater than zero"),
            (percentages.any(|each| each > Some(100)), "percentageOfNodesToScore: not in valid range [0-100]"),
            (timings.backoff_first.is_zero(), "podInitialBackoffSeconds: must be greater than 0"),
            (
                timings.backoff_max < timings.backoff_first,
                "podMaxBackoffSeconds: must be greater than or equal to PodInitialBackoffSeconds",
            ),
        ];
        problems.iter().find(|(is_present, _)| *is_present).map_or(Ok(()), |(_, problem)| Err((*problem).to_owned()))
    }

    /// Settings that are accepted and ignored.
    pub(super) fn notices(&self) -> impl Iterator<Item = String> + use<> {
        let ignored = [
            ("parallelism", self.parallelism.is_some()),
            ("enableProfiling", self.enable_profiling == Some(true)),
            ("enableContentionProfiling", self.enable_contention_profiling == Some(true)),
            ("clientConnection.contentType", self.client_connection.content_type.is_some()),
        ];
        ignored
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(name, _)| format!("{name} has no effect in this version"))
    }

    /// The effective settings as YAML. Profiles are written as they were given.
    pub(super) fn yaml(config: &Config) -> Vec<u8> {
        let (election, seconds) =
            (&config.common.leader_election, |duration: Duration| format!("{}s", duration.as_secs_f64()));
        let file = File {
            api_version: API_VERSION.to_owned(),
            kind: KIND.to_owned(),
            client_connection: Connection {
                kubeconfig: config
                    .common
                    .kubeconfig
                    .as_ref()
                    .map(|path| path.display().to_string())
                    .unwrap_or_default(),
                qps: config.kube_api_rate,
                burst: config.kube_api_burst,
                ..Connection::default()
            },
            leader_election: Election {
                leader_elect: Some(election.enabled),
                lease_duration: seconds(election.lease_duration),
                renew_deadline: seconds(election.renew_deadline),
                retry_period: seconds(election.retry_period),
                resource_lock: "leases".to_owned(),
                resource_name: election.name.clone(),
                resource_namespace: election.namespace.clone(),
            },
            ..config.scheduling.clone()
        };
        let mut value = serde_json::json!(file);
        remove_nulls(&mut value);
        yaml::from_json(&value.to_string())
    }
}
