//! Evicting a pod: a deletion that the pod's disruption budget has to allow.
//!
//! ```text
//! pending, finished or ending ─▶ deleted at once
//! covered by one budget ─▶ one disruption less in its status ─▶ marked as disrupted and deleted, in one write
//! ```
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/storage/eviction.go`.

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::body;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::{GroupResource, GroupVersionKind};
use fairlead_api::json::Unknown;
use fairlead_api::object::{Object, Value};
use fairlead_api::schema::Definition;
use fairlead_api::status::{Reason, Status};
use fairlead_kinds::Part;
use http::Response;

use super::super::negotiate::{Offer, body_form, negotiate};
use super::super::parameters::WriteOptions;
use super::super::{Ask, delete, respond};
use super::{condition, disruption};
use crate::admission::Operation;
use crate::objects::Objects;
use crate::registry::deletion::Options;
use crate::registry::store::Store;
use crate::registry::terms::{Gate, Place, Terms};
use crate::storage::At;

const BUDGETS: GroupResource = GroupResource::of("policy", "poddisruptionbudgets");
const EVICTION: GroupVersionKind = GroupVersionKind::of("policy", "v1", "Eviction");

/// An eviction under way.
struct Evicting<'e> {
    ask: &'e Ask,
    store: Arc<Store>,
    place: Place,
    /// Only whether for real counts: the eviction itself is what is reviewed.
    terms: Terms,
    options: Options,
}

pub(in crate::endpoints) async fn evict(ask: &Ask, pods: &Definition, body: Body) -> Result<Response<Body>, Status> {
    let wish = negotiate(&ask.headers, &ask.parameters, Offer { protobuf: true, table: false }, false)?;
    let (form, bytes) = (body_form(&ask.headers)?, ask.read(body).await?);
    let options = WriteOptions::read(&ask.parameters, "CreateOptions", Vec::new())?;
    let eviction = body::decode(&bytes, form, Some(&EVICTION), Unknown::Ignore);
    let eviction = eviction.map_err(|error| Status::undecodable(&EVICTION, &error.to_string()))?.object;
    let place = ask.place(&pods.resource.kind);
    if eviction.kind.kind != EVICTION.kind || eviction.kind.group != EVICTION.group {
        let (found, expected) = (eviction.kind.group_version(), EVICTION.group_version());
        let why = format!("the API version in the data ({found}) does not match the expected API version ({expected})");
        return Err(Status::bad_request(why));
    }
    if eviction.name() != place.name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let asked = eviction.fields.get("deleteOptions").and_then(Value::as_map).cloned().unwrap_or_default();
    if delete::is_unsafe(&asked) {
        let why = "can not be set for pod eviction, try after removing the option";
        let error = Error::invalid(&Path::new("deleteOptions").child(delete::UNSAFE), true, why);
        return Err(Status::invalid(&EVICTION, &place.name, &[error]));
    }
    let (delete_options, dry_run) = delete::read(&asked)?;
    let mut terms = ask.terms(Part::Main, &options)?;
    terms.dry_run |= dry_run;
    let reviewed = Place { kind: EVICTION, ..place.clone() };
    let eviction = terms.admit(&reviewed, Operation::Create, eviction, None).await?;
    terms.judge(&reviewed, Operation::Create, eviction, None).await?;
    let terms = Terms { gate: Arc::new(Gate::default()), ..terms };
    let store = ask.store(&pods.resource)?;
    Evicting { ask, store, place, terms, options: delete_options }.run().await?;
    let status = Status { code: 201, ..Status::success(None) };
    Ok(respond::made(201, &status.to_object(), wish))
}

fn phase(pod: &Object) -> &str {
    let phase = pod.fields.get("status").and_then(|status| status.at(&["phase"])?.as_str());
    phase.unwrap_or_default()
}

fn is_ready(pod: &Object) -> bool {
    let conditions = pod.fields.get("status").and_then(|status| status.at(&["conditions"])?.as_list());
    let is = |condition: &Value, field: &str, word: &str| condition.at(&[field]).and_then(Value::as_str) == Some(word);
    let mut conditions = conditions.unwrap_or_default().iter();
    conditions.any(|each| is(each, "type", "Ready") && is(each, "status", "True"))
}

fn is_conflict(status: &Status) -> bool {
    status.reason == Some(Reason::Conflict)
}

impl Evicting<'_> {
    async fn run(&self) -> Result<(), Status> {
        let Some(pod) = self.delete_what_no_budget_counts().await? else { return Ok(()) };
        let (options, budget) = match self.budget(&pod).await? {
            None => (self.options.clone(), None),
            Some(budget) if !is_ready(&pod) && disruption::lets_unhealthy_go(&budget) => {
                // It must not have become ready meanwhile.
                let resource_version = Some(pod.resource_version().to_owned());
                (Options { resource_version, ..self.options.clone() }, Some(budget.name().to_owned()))
            }
            Some(budget) => {
                self.spend(budget, pod.name()).await?;
                (self.options.clone(), None)
            }
        };
        match (self.mark_and_delete(options).await, budget) {
            (Err(status), Some(budget)) if is_conflict(&status) && self.options.resource_version.is_none() => {
                Err(disruption::unsettled(&budget))
            }
            (deleted, _) => deleted,
        }
    }

    async fn pod(&self) -> Result<Arc<Object>, Status> {
        let pod = self.store.get(&self.place, At::MostRecent).await?;
        self.store.decoded(&pod)
    }

    /// Deletes a pod that disturbs nobody; returns one that may.
    async fn delete_what_no_budget_counts(&self) -> Result<Option<Arc<Object>>, Status> {
        loop {
            let pod = self.pod().await?;
            let is_over = matches!(phase(&pod), "Succeeded" | "Failed") || pod.deletion_timestamp().is_some();
            if !is_over && phase(&pod) != "Pending" {
                return Ok(Some(pod));
            }
            let mut options = self.options.clone();
            if !is_over {
                options.resource_version.get_or_insert_with(|| pod.resource_version().to_owned());
            }
            self.options.check(&self.place, &pod)?;
            match self.mark_and_delete(options).await {
                Err(status) if is_conflict(&status) && self.options.resource_version.is_none() => {
                    // Only a concurrent write is a reason to try again. The request's deadline ends the loop.
                    if self.pod().await?.resource_version() == pod.resource_version() {
                        return Err(status);
                    }
                }
                deleted => return deleted.map(|()| None),
            }
        }
    }

    /// The budget that covers a pod.
    async fn budget(&self, pod: &Object) -> Result<Option<Arc<Object>>, Status> {
        const SEVERAL: &str =
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        let budgets = self.ask.api.stores.list_live(&BUDGETS, &self.place.namespace).await?;
        let mut covering = budgets.into_iter().filter(|budget| disruption::covers(budget, pod));
        match (covering.next(), covering.next()) {
            (_, Some(_)) => Err(crate::registry::errors::plain(SEVERAL)),
            (budget, None) => Ok(budget),
        }
    }

    async fn spend(&self, mut budget: Arc<Object>, pod: &str) -> Result<(), Status> {
        let stores = &self.ask.api.stores;
        loop {
            let mut next = Object::clone(&budget);
            disruption::spend(&mut next, pod, self.store.now())?;
            if self.terms.dry_run {
                return Ok(());
            }
            match stores.update(&BUDGETS, "status", next).await {
                Err(status) if is_conflict(&status) => {}
                updated => return updated.map(drop),
            }
            let again = stores.get_live(&BUDGETS, budget.namespace(), budget.name()).await?;
            budget = again.ok_or_else(|| Status::not_found(&BUDGETS, budget.name()))?;
        }
    }

    async fn mark_and_delete(&self, options: Options) -> Result<(), Status> {
        let now = self.store.now();
        let mark = |pod: &mut Object| {
            condition::set(pod, "DisruptionTarget", "EvictionByEvictionAPI", "Eviction API: evicting", now);
            Ok(())
        };
        self.store.delete_adjusted(&self.place, &self.terms, &options, Some(&mark)).await.map(drop)
    }
}
