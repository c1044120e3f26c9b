//! Exports the member's Services to the hub, imports those of the ClusterSet, and gives the nodes routes to the other members.
//!
//! It runs during a session. Without the hub, the imports stay as they were.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Informer, Key, Processor};
use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, Error, ListOptions, Selection, found};
use fairlead_client::typed::{Api, Index, Lister, resource};
use fairlead_federation_api::{Condition, ProfileStatus};
use fairlead_services::{IMPORT_LABEL, ROUTES_CONFIG_MAP, service_of, slices_of};
use fairlead_typed::core_v1::{ConfigMap, Namespace, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::{Kind as _, metadata};
use serde_json::json;

use super::{Agent, Handle, Link, queue, serve};
use crate::clusterset::{self, Export, Network, derived_name};
use crate::crds;
use crate::kinds::{
    ClusterProfile, Conditions, ServiceExport, ServiceImport, SharedNetwork, SharedService, member_namespace, named,
    spec, status, with,
};
use crate::membership::{SYSTEM, apply, has_code, remove};

/// The queue's key for the routes. All others are `NAMESPACE.NAME`.
const ROUTES: &str = "routes";
const BY_SERVICE: Index<SharedService> = Index::new("service", |shared| Vec::from_iter(service_key(shared)));
const RETRY_DELAY: Duration = Duration::from_secs(2);

fn service_key(copy: &Object) -> Option<String> {
    copy.name().rsplit_once('.').map(|(key, _)| key.into())
}

/// The Service that an object in the member is, exports or was derived from.
fn local_key(object: &Object) -> Option<String> {
    Some(format!("{}.{}", object.namespace(), metadata(object).labels().get(IMPORT_LABEL).unwrap_or(object.name())))
}

fn slice_key(object: &Object) -> Option<String> {
    let own =
        service_of(EndpointSlice::from_ref(object)).filter(|_| !metadata(object).labels().contains_key(IMPORT_LABEL));
    own.map(|key| format!("{}.{}", key.namespace(), key.name())).or_else(|| local_key(object))
}

/// Deletes what was derived from other members. The garbage collector deletes the EndpointSlices.
pub(crate) async fn remove_imports(member: &Client) -> Result<(), Error> {
    let mut options = ListOptions::default();
    options.selection.labels = IMPORT_LABEL.into();
    for api in [resource::<ServiceImport>(), resource::<Service>()].map(|resource| member.api(&resource)) {
        for object in found(api.list_all(&options).await)?.map(|list| list.items).unwrap_or_default() {
            found(api.within(object.namespace()).delete(object.name(), &Default::default()).await)?;
        }
    }
    remove::<ConfigMap>(member, SYSTEM, ROUTES_CONFIG_MAP).await
}

struct Sharing<'a> {
    client: &'a Client,
    link: &'a Link,
    /// Why the member is not in the ClusterSet.
    exclusion: Option<&'a str>,
    namespaces: Lister<Namespace>,
    services: Lister<Service>,
    slices: Lister<EndpointSlice>,
    exports: Lister<ServiceExport>,
    imports: Lister<ServiceImport>,
    own: Lister<SharedService>,
    /// An excluded member cannot read these.
    shared: Option<(Lister<SharedService>, Lister<SharedNetwork>)>,
}

/// The hub's verdict on the member's network; `None` until there is one.
async fn verdict(link: &Link) -> Result<Option<Condition>, Error> {
    let profile =
        Api::<ClusterProfile>::new(&link.hub).within(fairlead_federation_api::NAMESPACE).get(&link.member).await?;
    Ok(profile.and_then(|it| {
        status::<ProfileStatus>(&it).conditions.into_iter().find(|it| it.r#type == clusterset::CONDITION)
    }))
}

impl Agent {
    pub(super) async fn share_services(&self) -> Infallible {
        loop {
            let link = self.link.subscribe().wait_for(Option::is_some).await.ok().and_then(|link| link.clone());
            let result = match link.filter(|_| self.settings.clusterset) {
                Some(link) => self.share_while_unchanged(&link).await,
                None => remove_imports(self.client()).await,
            };
            match result {
                Ok(()) if !self.settings.clusterset => std::future::pending().await,
                Ok(()) => {}
                Err(error) => tracing::warn!(error = fairlead_errors::chain(&error), "cannot share Services; retrying"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns when the hub's verdict has changed.
    async fn share_while_unchanged(&self, link: &Link) -> Result<(), Error> {
        crds::install(self.client(), &[resource::<ServiceExport>(), resource::<ServiceImport>()]).await?;
        let Some(first) = verdict(link).await? else { return Ok(()) };
        let changed = async {
            while verdict(link).await?.as_ref() == Some(&first) {
                tokio::time::sleep(self.settings.lease).await;
            }
            Ok(())
        };
        tokio::select! {
            result = changed => result,
            never = self.share(link, (first.status != "True").then_some(&*first.message)) => match never {},
        }
    }

    async fn share(&self, link: &Link, exclusion: Option<&str>) -> Infallible {
        let stop = self.context.shutdown().child_token();
        let _stop_when_dropped = stop.clone().drop_guard();
        let (hub, local) = (Context::new(link.hub.clone(), stop.clone()), &self.context);
        let selection = Selection { fields: format!("metadata.name={ROUTES_CONFIG_MAP}"), ..Selection::default() };
        let routes = Context::new(self.client().clone(), stop).partial_informer::<ConfigMap>(SYSTEM, selection);
        let own = hub.partial_informer::<SharedService>(&member_namespace(&link.member), Selection::default());
        let shared = exclusion.is_none().then(|| {
            let services = hub.partial_informer::<SharedService>(clusterset::NAMESPACE, Selection::default());
            (services, hub.partial_informer::<SharedNetwork>(clusterset::NAMESPACE, Selection::default()))
        });
        type KeyOf = fn(&Object) -> Option<String>;
        let mut sources: Vec<(Informer, KeyOf)> = vec![
            (local.untyped_informer(&resource::<Service>()), local_key),
            (local.untyped_informer(&resource::<ServiceExport>()), local_key),
            (local.untyped_informer(&resource::<ServiceImport>()), local_key),
            (local.untyped_informer(&resource::<EndpointSlice>()), slice_key),
            (own.untyped().clone(), |own| Some(own.name().into())),
            (routes.untyped().clone(), |_| Some(ROUTES.into())),
        ];
        let (queue, mut handlers, namespaces) =
            (queue("federation_services", &self.metrics), Processor::default(), local.informer::<Namespace>());
        if let Some((services, networks)) = &shared {
            sources.push((services.untyped().clone(), service_key));
            sources.push((networks.untyped().clone(), |_| Some(ROUTES.into())));
            let (queue, services) = (queue.clone(), services.lister());
            handlers.add(namespaces.untyped().every_change(), move |delta| {
                let within =
                    services.list().into_iter().filter(|it| it.name().split('.').next() == Some(delta.object().name()));
                within.filter_map(|it| service_key(&it)).for_each(|key| queue.add(key));
            });
        }
        namespaces.synced().await;
        for (informer, key_of) in sources {
            informer.synced().await;
            let queue = queue.clone();
            handlers.add(informer.every_change(), move |delta| {
                key_of(delta.object()).into_iter().for_each(|key| queue.add(key))
            });
        }
        let sharing = &Sharing {
            client: self.client(),
            link,
            exclusion,
            namespaces: namespaces.lister(),
            services: local.informer().lister(),
            slices: local.informer().lister(),
            exports: local.informer().lister(),
            imports: local.informer().lister(),
            own: own.lister(),
            shared: shared.map(|(services, networks)| (services.lister(), networks.lister())),
        };
        let handle: Handle<'_> = &|key| Box::pin(sharing.sync(key));
        serve(&queue, "share a Service", handle).await
    }
}

impl Sharing<'_> {
    async fn sync(&self, key: String) -> Result<(), Error> {
        let Some((namespace, name)) = key.split_once('.') else { return self.sync_routes().await };
        let copies = self.shared.as_ref().map(|(services, _)| services.indexed(&BY_SERVICE, &key)).unwrap_or_default();
        let exports: Vec<Export> = copies.iter().map(|copy| spec(copy)).collect();
        let (service, merged) = (Key::new(namespace, name), Export::merge(&exports));
        let conflict = merged.as_ref().and_then(|(oldest, conflict)| Some(((*conflict)?, &*oldest.cluster)));
        let exported = self.export(&key, &service, conflict).await;
        let has_namespace = self.namespaces.named("", namespace).is_some_and(|it| !it.is_terminating());
        self.import(&service, merged.as_ref().map(|(merged, _)| merged).filter(|_| has_namespace), &exports)
            .await
            .and(exported)
    }

    async fn sync_routes(&self) -> Result<(), Error> {
        let mut routes = ConfigMap::named(SYSTEM, ROUTES_CONFIG_MAP);
        for network in self.shared.as_ref().map(|(_, networks)| networks.list()).unwrap_or_default() {
            if network.name() != self.link.member {
                routes.data_mut().insert(network.name(), spec::<Network>(&network).routes());
            }
        }
        apply(self.client, &routes).await.map(drop)
    }

    async fn export(&self, name: &str, key: &Key, conflict: Option<(&str, &str)>) -> Result<(), Error> {
        let (export, namespace) = (self.exports.get(key), member_namespace(&self.link.member));
        let service = match self.services.get(key) {
            None => Err(("NoService", "there is no Service of this name")),
            Some(it) if it.spec().type_() == "ExternalName" => {
                Err(("InvalidServiceType", "an ExternalName cannot be exported"))
            }
            Some(service) => Ok(service),
        };
        let wanted = export.as_ref().zip(service.as_ref().ok());
        let wanted = wanted
            .map(|(export, service)| Export::of(export, service, slices_of(&self.slices, key).iter().map(|it| &**it)));
        let hub = Api::<SharedService>::new(&self.link.hub);
        let sent = match (self.own.named(&namespace, name), wanted) {
            (None, Some(new)) => hub.create(&with(named(&namespace, name), "spec", &new)).await.map(drop),
            (Some(old), Some(new)) if spec::<Export>(&old) != new => {
                hub.update(&with(old.to_mut(), "spec", &new)).await.map(drop)
            }
            (Some(_), None) => remove::<SharedService>(&self.link.hub, &namespace, name).await,
            _ => Ok(()),
        };
        let rejection = match &sent {
            Err(error) if has_code(error, 403) => Some(format!("the hub rejects it: {error}")),
            Err(_) => return sent,
            Ok(()) => None,
        };
        let Some(export) = export else { return sent };
        let old: Conditions = status(&export);
        let condition = |name, good: &str, bad: Option<(&str, &str)>| {
            let (reason, message) = bad.unwrap_or((good, ""));
            Condition::new(&old.conditions, name, bad.is_none() != (name == "Conflict"), reason, message)
        };
        let (invalid, winner) = (service.err(), conflict.map(|(_, it)| format!("the oldest export, of {it}, decides")));
        let conditions = vec![
            condition(
                "Ready",
                "Exported",
                invalid.or(self.exclusion.or(rejection.as_deref()).map(|message| ("Failed", message))),
            ),
            condition("Valid", "Valid", invalid),
            condition("Conflict", "NoConflicts", conflict.map(|(reason, _)| reason).zip(winner.as_deref())),
        ];
        if conditions != old.conditions {
            Api::new(self.client)
                .subresource("status")
                .update(&with(export.to_mut(), "status", &Conditions { conditions }))
                .await?;
        }
        sent
    }

    async fn import(&self, key: &Key, merged: Option<&Export>, exports: &[Export]) -> Result<(), Error> {
        let (client, namespace, name) = (self.client, key.namespace(), key.name());
        let derived = Key::new(namespace, &derived_name(name));
        let (old_service, old_import) = (self.services.get(&derived), self.imports.get(key));
        // Another implementation of the API, or a user, has the name.
        if old_service.as_ref().is_some_and(|it| it.label(IMPORT_LABEL).is_none())
            || old_import.as_ref().is_some_and(|it| it.label(IMPORT_LABEL).is_none())
        {
            return Ok(());
        }
        // A Service cannot become headless, or cease to be.
        if let Some(old) =
            old_service.filter(|it| merged.is_none_or(|merged| merged.headless != (it.spec().cluster_ip() == "None")))
        {
            found(
                Api::<Service>::new(client).within(namespace).delete(old.name(), &rest::DeleteOptions::of(&old)).await,
            )?;
        }
        let Some(merged) = merged else {
            return if old_import.is_some() { remove::<ServiceImport>(client, namespace, name).await } else { Ok(()) };
        };
        let service = apply(client, &merged.derived_service(namespace, name)).await?;
        let slices: Vec<_> = exports.iter().flat_map(|export| export.derived_slices(&service, name)).collect();
        let mut result = Ok(());
        for new in &slices {
            let is_stored = self.slices.get(&Key::of(new)).is_some_and(|old| {
                (old.endpoints(), old.ports(), old.controller()) == (new.endpoints(), new.ports(), new.controller())
            });
            if !is_stored {
                result = result.and(apply(client, new).await.map(drop));
            }
        }
        for old in slices_of(&self.slices, &derived) {
            if !slices.iter().any(|new| new.name() == old.name()) {
                remove::<EndpointSlice>(client, namespace, old.name()).await?;
            }
        }
        let spec = json!({
            "type": if merged.headless { "Headless" } else { "ClusterSetIP" },
            "ips": Vec::from_iter(service.spec().cluster_ips().iter().filter(|_| !merged.headless)),
            "ports": merged.ports,
            "sessionAffinity": merged.session_affinity,
        });
        let mut import: ServiceImport = with(named(namespace, name), "spec", &spec);
        import.meta_mut().set_annotations(merged.exported_annotations.clone());
        import.meta_mut().set_labels(merged.exported_labels.clone());
        import.meta_mut().labels_mut().insert(IMPORT_LABEL, name);
        let old = apply(client, &import).await?;
        let clusters = Vec::from_iter(exports.iter().map(|export| json!({"cluster": export.cluster})));
        let new = with(old.clone(), "status", &json!({"clusters": clusters}));
        if new != old {
            Api::new(client).subresource("status").update(&new).await?;
        }
        result
    }
}
