//! Follows the objects that configure priority and fairness, and tells in their status whether they make sense.
//!
//! Does not: fail when a status cannot be written; another apiserver does the same.
//! Source: apiserver `pkg/util/flowcontrol/apf_controller.go`.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Reason;
use fairlead_api::time::Precision;
use tokio_util::sync::CancellationToken;

use super::FlowControl;
use crate::objects::{Known, Objects};
use crate::registry::world::{Real, World as _};

const SCHEMAS: GroupResource = GroupResource::of("flowcontrol.apiserver.k8s.io", "flowschemas");
const LEVELS: GroupResource = GroupResource::of("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations");

/// How often seats are divided anew.
const PERIOD: Duration = Duration::from_secs(10);

/// See above. A task: run it.
#[derive(Debug)]
pub(crate) struct Feed {
    control: Arc<FlowControl>,
    objects: Arc<dyn Objects>,
    /// Stand in for what is mandatory and missing.
    mandatory: Vec<Object>,
    schemas: Known,
    levels: Known,
}

impl Feed {
    /// Feeds `control`.
    pub(crate) fn new(control: Arc<FlowControl>, objects: Arc<dyn Objects>, mandatory: Vec<Object>) -> Feed {
        Feed { control, objects, mandatory, schemas: Known::new(), levels: Known::new() }
    }

    /// Runs until `shutdown`.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let (mut schemas, mut levels) = (self.objects.follow(&SCHEMAS), self.objects.follow(&LEVELS));
        let mut period = tokio::time::interval(PERIOD);
        period.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                change = schemas.next() => change.note(&mut self.schemas),
                change = levels.next() => change.note(&mut self.levels),
                _ = period.tick() => {
                    self.control.rebalance();
                    continue;
                }
            }
            // Half of a configuration is none: the defaults count until there is a level and a schema.
            if !self.schemas.is_empty() && !self.levels.is_empty() {
                self.configure();
                self.tell().await;
            }
        }
    }

    fn configure(&self) {
        let is_missing = |object: &&Object| {
            let known = if object.kind.kind == "FlowSchema" { &self.schemas } else { &self.levels };
            !known.contains_key(object.name())
        };
        let stored = self.schemas.values().chain(self.levels.values()).map(|object| &**object);
        self.control.set(stored.chain(self.mandatory.iter().filter(is_missing)));
    }

    /// Writes the condition `Dangling` where it is not yet what it should be.
    async fn tell(&self) {
        for schema in self.schemas.values() {
            let level = schema.fields.get("spec").and_then(|spec| spec.at(&["priorityLevelConfiguration", "name"]));
            let level = level.and_then(Value::as_str).unwrap_or_default();
            let Some(changed) = with_condition(schema, level, !self.levels.contains_key(level)) else { continue };
            match self.objects.update(&SCHEMAS, "status", changed).await {
                Ok(_) => {}
                // Somebody else was faster; the change will come to us.
                Err(status) if matches!(status.reason, Some(Reason::Conflict | Reason::NotFound)) => {}
                Err(status) => {
                    tracing::warn!(schema = schema.name(), error = %status, "failed to update a FlowSchema's status");
                }
            }
        }
    }
}

/// The schema with the condition as it should be; `None` if it is so already.
fn with_condition(schema: &Object, level: &str, is_dangling: bool) -> Option<Object> {
    const TYPE: &str = "Dangling";
    let begin = format!("This FlowSchema references the PriorityLevelConfiguration object named \"{level}\"");
    let (status, reason, message) = match is_dangling {
        true => ("True", "NotFound", format!("{begin} but there is no such object")),
        false => ("False", "Found", format!("{begin} and it exists")),
    };
    let conditions = schema.fields.get("status").and_then(|status| status.at(&["conditions"])).and_then(Value::as_list);
    let mut conditions = conditions.unwrap_or_default().to_vec();
    let is_it = |condition: &Value| condition.at(&["type"]).and_then(Value::as_str) == Some(TYPE);
    if let Some(old) = conditions.iter().find(|condition| is_it(condition)).and_then(Value::as_map)
        && (old.text("status"), old.text("reason"), old.text("message")) == (Some(status), Some(reason), Some(&message))
    {
        return None;
    }
    conditions.retain(|condition| !is_it(condition));
    let now = Real.now().format(Precision::Seconds);
    let fields =
        [("type", TYPE), ("status", status), ("reason", reason), ("message", &message), ("lastTransitionTime", &now)];
    conditions.push(fields.into_iter().collect::<Map>().into());
    let mut changed = schema.clone();
    changed.fields.map_entry("status").insert("conditions", conditions);
    Some(changed)
}
