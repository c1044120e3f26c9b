//! Work for the garbage collector and the namespace controller.

use std::collections::BTreeSet;

use async_trait::async_trait;
use fairlead_client::rest::{Error, Propagation};
use fairlead_plane_history::IRREVERSIBLE;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::core_v1::{ConfigMap, Namespace, Secret};
use fairlead_typed::meta_v1::OwnerReference;

use crate::actor::{Actor, Me};
use crate::{ASIDE, NAMESPACE, apps};

/// Set on an owner once its real dependents exist.
const COMPLETE: &str = "chaos.fairlead.io/complete";

/// The UID of no object.
const NOBODY: &str = "00000000-0000-4000-8000-000000000000";

pub(crate) struct Garbage;

async fn dependent(me: &Me, namespace: &str, name: &str, owner: OwnerReference) -> Result<ConfigMap, Error> {
    let mut map: ConfigMap = me.object(namespace, name);
    map.meta_mut().set_owner_references([owner]);
    me.create(&map).await
}

#[async_trait]
impl Actor for Garbage {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        for orphan in me.own::<ConfigMap>(ASIDE).await?.iter().filter(|map| map.owner_references().is_empty()) {
            me.delete(orphan, Propagation::Background).await?;
        }
        let mut owners = me.own::<Secret>(ASIDE).await?;
        owners.retain(|owner| !owner.is_terminating());
        if let Some(owner) = me.pick(&owners).filter(|_| owners.len() >= me.size as usize) {
            let policies = [Propagation::Background, Propagation::Foreground, Propagation::Orphan];
            me.delete(owner, policies[me.below(3) as usize]).await?;
        }
        let name = me.unique();
        let mut owner = me.create(&me.object::<Secret>(ASIDE, &name)).await?;
        let real = owner.controller_reference();
        let (namespace, forged) = match me.below(3) {
            0 => (ASIDE, real.clone().with_uid(NOBODY)),
            1 => (ASIDE, real.clone().with_kind("ServiceAccount")),
            _ => (NAMESPACE, real.clone()),
        };
        let child = dependent(me, ASIDE, &format!("{name}-child"), real).await?;
        dependent(me, ASIDE, &format!("{name}-grandchild"), child.controller_reference()).await?;
        dependent(me, namespace, &format!("{name}-forged"), forged).await?;
        owner.meta_mut().set_annotations([(COMPLETE, "true")]);
        me.api(ASIDE).update(&owner).await.map(drop)
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        let (owners, maps) = (me.own::<Secret>(ASIDE).await?, me.own::<ConfigMap>("").await?);
        let live: BTreeSet<_> = (owners.iter().map(|owner| (Secret::KIND, owner.namespace(), owner.uid())))
            .chain(maps.iter().map(|map| (ConfigMap::KIND, map.namespace(), map.uid())))
            .collect();
        let mut unmet = Vec::new();
        for map in &maps {
            if map.controller().is_some_and(|owner| !live.contains(&(owner.kind(), map.namespace(), owner.uid()))) {
                unmet.push(format!("ConfigMap {} has no live owner and is not collected", map.name()));
            }
        }
        for owner in &owners {
            if owner.is_terminating() {
                unmet.push(format!("Secret {} is still terminating", owner.name()));
            } else if owner.annotation(COMPLETE).is_some() {
                let names = ["child", "grandchild"].map(|suffix| format!("{}-{suffix}", owner.name()));
                let lost = names.iter().filter(|name| maps.iter().all(|map| map.name() != *name));
                unmet.extend(
                    lost.map(|name| format!("ConfigMap {name} is gone although its owner lives{IRREVERSIBLE}")),
                );
            }
        }
        Ok(unmet)
    }
}

pub(crate) struct Namespaces;

#[async_trait]
impl Actor for Namespaces {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let name = format!("chaos-{}-{}", me.name, me.below(me.size));
        match me.api::<Namespace>("").get(&name).await? {
            None => {
                me.create(&me.object::<Namespace>("", &name)).await?;
                me.create(&apps::app::<ReplicaSet>(me, &name, 2)).await?;
            }
            Some(namespace) if !namespace.is_terminating() => me.delete(&namespace, Propagation::Background).await?,
            Some(_) => {}
        }
        // In a terminating namespace this races with the controller: it is either refused or removed.
        me.create(&me.object::<ConfigMap>(&name, &me.unique())).await.map(drop)
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        let (namespaces, maps) = (me.own::<Namespace>("").await?, me.own::<ConfigMap>("").await?);
        let terminating = namespaces.iter().filter(|each| each.is_terminating());
        let left = maps.iter().filter(|map| namespaces.iter().all(|each| each.name() != map.namespace()));
        Ok((terminating.map(|each| format!("namespace {} is still terminating", each.name())))
            .chain(left.map(|map| format!("ConfigMap {} has outlived its namespace {}", map.name(), map.namespace())))
            .collect())
    }
}
