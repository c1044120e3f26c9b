//! Reads the resource, custom and external metrics APIs. Values are in thousandths.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object};
use fairlead_api::text::percent_encode;
use fairlead_api::time::Precision;
use fairlead_client::rest::{self, Client, Resource};
use fairlead_typed::{Instant, Quantity};

/// A pod's value, measured over the `window` before `time`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) value: i64,
    pub(super) time: Instant,
    pub(super) window: Duration,
}

/// Samples by pod name.
pub(super) type Samples = HashMap<String, Sample>;

/// The metrics of one namespace.
pub(super) struct Metrics<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
}

fn escape(text: &str) -> String {
    percent_encode(text, b"*")
}

fn milli(map: &Map, field: &str) -> Option<i64> {
    let value = map.get(field)?;
    let whole = || value.as_int().map(|number| number.saturating_mul(1000));
    whole().or_else(|| Some(Quantity::parse(value.as_str()?).ok()?.milli_value()))
}

fn sample(item: &Map, value: i64) -> Sample {
    let time = item.text("timestamp").and_then(|text| Instant::parse(text, Precision::Seconds).ok());
    let window = item.text("window").and_then(|text| fairlead_api::time::Duration::parse(text).ok());
    let window = Duration::from_nanos(window.and_then(|window| u64::try_from(window.0).ok()).unwrap_or(0));
    Sample { value, time: time.unwrap_or(Instant::ZERO), window }
}

impl Metrics<'_> {
    async fn get(
        &self,
        group: &'static str,
        version: &str,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Object, rest::Error> {
        let path: Vec<String> =
            ["namespaces", self.namespace].iter().chain(path).map(|segment| escape(segment)).collect();
        let query = query.iter().filter(|(_, value)| !value.is_empty());
        let query: Vec<String> = query.map(|(name, value)| format!("{name}={}", escape(value))).collect();
        // These paths and `metricLabelSelector` do not fit the client's model of a resource. It sends a version verbatim, so the
        // escaped remainder of the URL goes there.
        let version =
            format!("{version}/{}{}{}", path.join("/"), if query.is_empty() { "" } else { "?" }, query.join("&"));
        let group_version = GroupVersion { group: group.into(), version: version.into() };
        let resource = Resource { group_version, name: "".into(), kind: "List".into(), namespaced: false };
        self.client.api(&resource).get("").await
    }

    /// The usage of one container in each pod, or of all. Pods with an incomplete report are left out.
    pub(super) async fn resource(
        &self,
        resource: &str,
        container: Option<&str>,
        selector: &str,
    ) -> Result<Samples, String> {
        let list = self.get("metrics.k8s.io", "v1beta1", &["pods"], &[("labelSelector", selector)]).await;
        let list = list.map_err(|error| {
            let unserved = "the server could not find the requested resource (get pods.metrics.k8s.io)";
            let cause = if error.is_not_found() { unserved.to_owned() } else { error.to_string() };
            format!("unable to fetch metrics from resource metrics API: {cause}")
        })?;
        if list.fields.list("items").is_empty() {
            return Err("no metrics returned from resource metrics API".into());
        }
        let samples = list.fields.maps("items").filter_map(|pod| {
            let containers =
                pod.maps("containers").filter(|each| container.is_none() || each.text("name") == container);
            let values: Option<Vec<i64>> = containers.map(|each| milli(each.map("usage")?, resource)).collect();
            let total = values?.into_iter().reduce(i64::saturating_add)?;
            Some((pod.map("metadata")?.text("name")?.to_owned(), sample(pod, total)))
        });
        Ok(samples.collect())
    }

    /// A custom metric by object name. `path` is the resource, the object's name or `*`, and the metric.
    pub(super) async fn custom(&self, path: &[&str], selector: &str, metric_selector: &str) -> Result<Samples, String> {
        let query = [("labelSelector", selector), ("metricLabelSelector", metric_selector)];
        let mut list = self.get("custom.metrics.k8s.io", "v1beta2", path, &query).await;
        if list.as_ref().is_err_and(rest::Error::is_not_found) {
            list = self.get("custom.metrics.k8s.io", "v1beta1", path, &query).await.or(list);
        }
        let list = list.map_err(|error| format!("unable to fetch metrics from custom metrics API: {error}"))?;
        let samples = list.fields.maps("items").filter_map(|item| {
            let name = item.map("describedObject").and_then(|object| object.text("name")).unwrap_or("");
            Some((name.to_owned(), sample(item, milli(item, "value")?)))
        });
        Some(samples.collect::<Samples>())
            .filter(|samples| !samples.is_empty())
            .ok_or_else(|| "no metrics returned from custom metrics API".into())
    }

    /// The sum of an external metric's selected series.
    pub(super) async fn external(&self, metric: &str, selector: &str) -> Result<i64, String> {
        let list = self.get("external.metrics.k8s.io", "v1beta1", &[metric], &[("labelSelector", selector)]).await;
        let list = list.map_err(|error| format!("unable to fetch metrics from external metrics API: {error}"))?;
        let total = list.fields.maps("items").filter_map(|item| milli(item, "value")).reduce(i64::saturating_add);
        total.ok_or_else(|| "no metrics returned from external metrics API".into())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_cannot_leave_its_place_in_a_url() {
        assert_eq!(super::escape("a/b?c=d&e f#"), "a%2Fb%3Fc%3Dd%26e%20f%23");
    }
}
