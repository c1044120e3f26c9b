//! Evaluates one entry of `spec.metrics`.

use fairlead_api::quantity::Format;
use fairlead_typed::Quantity;
use fairlead_typed::autoscaling_v2::{
    ExternalMetricSource, MetricIdentifier, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ObjectMetricSource, PodsMetricSource,
};

use super::metrics::Metrics;
use super::replicas::{Goal, Workload};
use crate::catalog::Catalog;

pub(super) struct Proposal {
    pub(super) replicas: i64,
    /// The metric, as conditions and events name it.
    pub(super) description: String,
    pub(super) status: MetricStatus,
}

pub(super) struct Failure {
    pub(super) reason: &'static str,
    /// The metric, as the summary of all failures names it.
    pub(super) subject: String,
    pub(super) error: String,
}

pub(super) struct Proposer<'a> {
    pub(super) workload: Workload<'a>,
    pub(super) metrics: Metrics<'a>,
    pub(super) catalog: &'a Catalog,
    /// The label selector of the workload's pods.
    pub(super) selector: &'a str,
}

fn decimal(milli: i64) -> Quantity {
    Quantity::from_milli(milli, Format::DecimalSi)
}

fn selector_of(metric: &MetricIdentifier) -> Result<String, String> {
    metric.selector().map_or(Ok(String::new()), |selector| Ok(selector.parse()?.to_string()))
}

impl Proposer<'_> {
    pub(super) async fn propose(&self, spec: &MetricSpec) -> Result<Proposal, Failure> {
        let (reason, subject, result) = if let Some(source) = spec.resource() {
            let result = self.resource(source.name(), None, source.target()).await;
            ("FailedGetResourceMetric", format!("{} resource", source.name()), result)
        } else if let Some(source) = spec.container_resource() {
            let result = self.resource(source.name(), Some(source.container()), source.target()).await;
            ("FailedGetContainerResourceMetric", format!("{} container", source.container()), result)
        } else if let Some(source) = spec.pods() {
            ("FailedGetPodsMetric", "pods".to_owned(), self.pods(source).await)
        } else if let Some(source) = spec.object() {
            ("FailedGetObjectMetric", "object".to_owned(), self.object(source).await)
        } else if let Some(source) = spec.external() {
            ("FailedGetExternalMetric", format!("{} external", source.metric().name()), self.external(source).await)
        } else {
            (
                "InvalidMetricSourceType",
                spec.type_().to_owned(),
                Err(format!("unknown metric source type {:?}", spec.type_())),
            )
        };
        result.map_err(|error| Failure { reason, subject, error })
    }

    async fn resource(
        &self,
        resource: &str,
        container: Option<&str>,
        target: &MetricTarget,
    ) -> Result<Proposal, String> {
        let (goal, measure, suffix) = match (target.average_value(), target.average_utilization()) {
            (Some(average), _) => (Goal::Average(average.milli_value()), "usage", ""),
            (None, Some(percent)) => (
                Goal::Utilization { percent, resource, container },
                "utilization",
                " utilization (percentage of request)",
            ),
            (None, None) => {
                return Err("invalid resource metric source: neither an average utilization target nor an average value (usage) target was set".into());
            }
        };
        let samples = self.metrics.resource(resource, container, self.selector).await;
        let estimate = samples
            .map_err(|error| format!("unable to get metrics for resource {resource}: {error}"))
            .and_then(|samples| self.workload.per_pod(&samples, goal, resource == "cpu"))
            .map_err(|error| format!("failed to get {resource} {measure}: {error}"))?;
        let mut current = MetricValueStatus::default().with_average_value(decimal(estimate.average));
        if let Some(percent) = estimate.utilization {
            current.set_average_utilization(percent);
        }
        let mut status = MetricStatus::default();
        if let Some(container) = container {
            status.set_type("ContainerResource");
            status.container_resource_mut().set_name(resource);
            status.container_resource_mut().set_container(container);
            status.container_resource_mut().set_current(current);
        } else {
            status.set_type("Resource");
            status.resource_mut().set_name(resource);
            status.resource_mut().set_current(current);
        }
        let description = format!("{resource} {}resource{suffix}", container.map_or("", |_| "container "));
        Ok(Proposal { replicas: estimate.replicas, description, status })
    }

    async fn pods(&self, source: &PodsMetricSource) -> Result<Proposal, String> {
        let name = source.metric().name();
        let target =
            source.target().average_value().ok_or("invalid pods metric source: no average value target was set")?;
        let samples = self.metrics.custom(&["pods", "*", name], self.selector, &selector_of(source.metric())?).await;
        let samples = samples.map_err(|error| format!("unable to get metric {name}: {error}"))?;
        let estimate = self.workload.per_pod(&samples, Goal::Average(target.milli_value()), false)?;
        let mut status = MetricStatus::default().with_type("Pods");
        status.pods_mut().set_metric(source.metric().clone());
        status.pods_mut().current_mut().set_average_value(decimal(estimate.average));
        Ok(Proposal { replicas: estimate.replicas, description: format!("pods metric {name}"), status })
    }

    async fn object(&self, source: &ObjectMetricSource) -> Result<Proposal, String> {
        let (name, object) = (source.metric().name(), source.described_object());
        let resource = self.catalog.resource(object.api_version(), object.kind()).await?.group_resource().to_string();
        // Whatever namespace the autoscaler names, it reads only the metrics of its own.
        let path =
            if resource == "namespaces" { vec!["metrics", name] } else { vec![resource.as_str(), object.name(), name] };
        let samples = self.metrics.custom(&path, "", &selector_of(source.metric())?).await.map_err(|error| {
            format!(
                "unable to get metric {name}: {} on {} {}/{error}",
                object.kind(),
                self.metrics.namespace,
                object.name()
            )
        })?;
        let [sample] = samples.values().collect::<Vec<_>>()[..] else {
            return Err(format!(
                "the custom metrics API server returned {} results when we asked for exactly one",
                samples.len()
            ));
        };
        let (replicas, current) = self.single(sample.value, source.target())?;
        let mut status = MetricStatus::default().with_type("Object");
        status.object_mut().set_metric(source.metric().clone());
        status.object_mut().set_described_object(object.clone());
        status.object_mut().set_current(current);
        Ok(Proposal { replicas, description: format!("{} metric {name}", object.kind()), status })
    }

    async fn external(&self, source: &ExternalMetricSource) -> Result<Proposal, String> {
        let (name, selector) = (source.metric().name(), selector_of(source.metric())?);
        let shown = if selector.is_empty() { "nil" } else { selector.as_str() };
        let value = self.metrics.external(name, &selector).await;
        let value = value.map_err(|error| {
            format!("unable to get external metric {}/{name}/{shown}: {error}", self.metrics.namespace)
        })?;
        let (replicas, current) = self.single(value, source.target())?;
        let mut status = MetricStatus::default().with_type("External");
        status.external_mut().set_metric(source.metric().clone());
        status.external_mut().set_current(current);
        Ok(Proposal { replicas, description: format!("external metric {name}({shown})"), status })
    }

    /// For a metric with one value for the whole workload.
    fn single(&self, value: i64, target: &MetricTarget) -> Result<(i64, MetricValueStatus), String> {
        let current = MetricValueStatus::default();
        match (target.value(), target.average_value()) {
            (Some(whole), share) if share.is_none() || target.type_() == "Value" => {
                Ok((self.workload.for_value(value, whole.milli_value())?, current.with_value(decimal(value))))
            }
            (_, Some(share)) => {
                let estimate = self.workload.for_share(value, share.milli_value());
                Ok((estimate.replicas, current.with_average_value(decimal(estimate.average))))
            }
            _ => Err("invalid metric source: neither a value target nor an average value target was set".into()),
        }
    }
}
