//! Carries out the workload's steps through the API.

use std::sync::Mutex;
use std::time::Duration;

use fairlead_api::json;
use fairlead_client::rest::{self, Api, Client, DeleteOptions, Patch, Resource};
use fairlead_errors::chain;
use fairlead_plane_history::{Key, lock, resource_name};
use tokio::time::{Instant, sleep};

use crate::state::State;
use crate::workload::{Condition, Propagation, Selection, Step};
use crate::{Error, fields};

const FIELD_MANAGER: &str = "fairlead-chaos";
/// How long a new CRD may take to appear in discovery.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Steps {
    client: Client,
    known: Vec<Resource>,
}

fn failed(error: rest::Error) -> Error {
    let is_rejected = error.status().is_some_and(|status| (400..429).contains(&status.code));
    if is_rejected { Error::Usage(chain(&error)) } else { Error::Inconclusive(chain(&error)) }
}

impl Steps {
    pub(crate) fn new(client: Client) -> Steps {
        Steps { client, known: Vec::new() }
    }

    /// The API of the selected kind, in the selected namespace.
    pub(crate) async fn api(&mut self, selection: &Selection) -> Result<Api, Error> {
        let is_selected = |resource: &&Resource| {
            resource.kind == selection.kind
                && selection.api_version.as_ref().is_none_or(|version| *version == resource.group_version.to_string())
        };
        let deadline = Instant::now() + DISCOVERY_TIMEOUT;
        loop {
            if let Some(resource) = self.known.iter().find(is_selected) {
                let api = self.client.api(resource);
                return Ok(if resource.namespaced { api.within(&selection.namespace) } else { api });
            }
            if Instant::now() > deadline {
                let version =
                    selection.api_version.as_ref().map(|version| format!(" in {version}")).unwrap_or_default();
                let kind = &selection.kind;
                return Err(Error::Usage(format!("the cluster has no kind {kind}{version}; is its CRD in `setup`?")));
            }
            sleep(Duration::from_millis(if self.known.is_empty() { 0 } else { 100 })).await;
            let offers = self.client.discover().await.map_err(failed)?.offers;
            self.known = offers.into_iter().map(|offer| offer.resource).collect();
        }
    }

    /// The name of a step's resource in the history.
    pub(crate) async fn resource(&mut self, step: &Step) -> Result<String, Error> {
        let api = self.api(&step.selection()).await?;
        Ok(resource_name(&api.resource().group_version.group, &api.resource().name))
    }

    /// Gives an object a new version, if it exists. Only a field manager is added, which no controller acts on.
    pub(crate) async fn touch(&self, key: &Key) -> Result<(), Error> {
        let offers = self.client.discover().await.map_err(failed)?.offers;
        let mut resources = offers.iter().map(|offer| &offer.resource);
        let resource = resources.find(|it| resource_name(&it.group_version.group, &it.name) == key.resource);
        let resource = resource.ok_or_else(|| Error::Inconclusive(format!("{} is not in discovery", key.resource)))?;
        let api = self.client.api(resource);
        let api = if resource.namespaced { api.within(&key.namespace) } else { api };
        let manager = serde_json::json!({
            "manager": FIELD_MANAGER,
            "operation": "Update",
            "apiVersion": resource.group_version.to_string(),
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:annotations": {"f:chaos.fairlead.io/conflict": {}}}},
        });
        let add = |path: &str, value| {
            let operation = serde_json::json!({"op": "add", "path": path, "value": value}).to_string();
            Patch::Json(vec![json::decode_value(operation.as_bytes()).expect("serde_json writes JSON")])
        };
        let touch = async {
            let patch = match fairlead_typed::metadata(&api.get(&key.name).await?).managed_fields().is_empty() {
                true => add("/metadata/managedFields", serde_json::json!([manager])),
                false => add("/metadata/managedFields/-", manager),
            };
            api.patch(&key.name, &patch).await
        };
        match touch.await {
            Err(error) if !error.is_not_found() => Err(failed(error)),
            _ => Ok(()),
        }
    }

    /// Carries out a step that changes something. Returns whether it began a deletion that is not yet complete.
    pub(crate) async fn change(&mut self, step: &Step, state: &Mutex<State>) -> Result<bool, Error> {
        let selection = step.selection();
        let api = self.api(&selection).await?;
        let names: Vec<String> = match &selection.name {
            Some(name) => vec![name.clone()],
            None => {
                lock(state).objects().filter(|object| selection.matches(object)).map(|it| it.name().into()).collect()
            }
        };
        if names.is_empty() {
            return Err(Error::Usage("no object matches".to_owned()));
        }
        let mut is_pending = false;
        match step {
            Step::Apply(object) => drop(api.apply(object, FIELD_MANAGER, true).await.map_err(failed)?),
            Step::Patch(_, merge) => {
                for name in &names {
                    api.patch(name, &Patch::Merge(merge.clone())).await.map_err(failed)?;
                }
            }
            Step::Delete(_, deletion) => {
                let propagation = deletion.propagation.map(|propagation| match propagation {
                    Propagation::Background => rest::Propagation::Background,
                    Propagation::Foreground => rest::Propagation::Foreground,
                    Propagation::Orphan => rest::Propagation::Orphan,
                });
                let options = DeleteOptions { propagation, ..DeleteOptions::default() };
                for name in names.iter().take(deletion.count.unwrap_or(usize::MAX)) {
                    let left = api.delete(name, &options).await.map_err(failed)?;
                    is_pending |= left.is_some_and(|object| object.deletion_timestamp().is_some());
                }
            }
            Step::Wait(..) => {}
        }
        Ok(is_pending)
    }
}

/// Why the condition of a wait step does not hold; `None` if it does.
pub(crate) fn unmet(state: &State, selection: &Selection, condition: &Condition) -> Option<String> {
    let (mut matching, mut example) = (0, String::new());
    for object in state.objects().filter(|object| selection.matches(object)) {
        let fields = if condition.fields.is_empty() { fields::Fields::new() } else { fields::flatten(object) };
        let differs = |(path, wanted): &(&String, &serde_json::Value)| {
            let parse = |text: &str| json::decode_value(text.as_bytes()).ok();
            parse(fields.get(*path).map_or("null", String::as_str)) != parse(&wanted.to_string())
        };
        match condition.fields.iter().find(differs) {
            None => matching += 1,
            Some((path, wanted)) => {
                let shown = |value: String| fields::masked(object, path, value);
                let found = fields.get(path).cloned().map_or_else(|| "not set".to_owned(), shown);
                let wanted = shown(wanted.to_string());
                example = format!("; {path} of {} is {found}, not {wanted}", object.name());
            }
        }
    }
    let wanted = condition.count.map_or_else(|| "at least 1".to_owned(), |count| count.to_string());
    let holds = condition.count.map_or(matching > 0, |count| matching == count);
    (!holds).then(|| format!("{matching} objects match instead of {wanted}{example}"))
}
