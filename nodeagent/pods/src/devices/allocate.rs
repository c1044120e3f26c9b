//! Chooses a container's devices, and adds what their plugin asks for to its configuration.

use std::collections::BTreeSet;

use fairlead_cri::v1;
use fairlead_typed::core_v1::Container;

use super::Devices;
use super::messages::{Access, Allocation, Choice};
use super::plugin::Plugin;
use crate::plan::Role;
use crate::shared::{Shared, Stage};

/// A pod that has no worker yet, after a restart of the agent, still has its directory.
fn is_held(shared: &Shared, allocation: &Allocation) -> bool {
    match shared.slot(&allocation.pod_uid) {
        Some(slot) => slot.stage() < Stage::Stopped,
        None => shared.settings.pod_directory(&allocation.pod_uid).try_exists().unwrap_or(true),
    }
}

/// What a container of the pod `uid` may get. It must reuse the devices of the pod's init containers first.
fn choice(mut available: Vec<String>, held: &[Allocation], uid: &str, size: usize) -> Result<Choice, String> {
    let ids = |is_own: bool| -> BTreeSet<&String> {
        held.iter().filter(|it| (it.is_reusable && it.pod_uid == uid) == is_own).flat_map(|it| &it.ids).collect()
    };
    let (reusable, taken) = (ids(true), ids(false));
    available.retain(|id| !taken.contains(id));
    if available.len() < size {
        return Err(format!("{size} devices are requested, and {} are healthy and free", available.len()));
    }
    let must_include = available.iter().filter(|id| reusable.contains(id)).take(size).cloned().collect();
    Ok(Choice { available, must_include, size: size as i32 })
}

async fn choose(plugin: &Plugin, choice: Choice) -> Result<Vec<String>, String> {
    let preferred = plugin.preferred(choice.clone()).await?;
    let mut left: BTreeSet<&String> = choice.available.iter().collect();
    let ranked = choice.must_include.iter().chain(&preferred).chain(&choice.available);
    Ok(ranked.filter(|id| left.remove(id)).take(choice.size as usize).cloned().collect())
}

/// The container's own settings win.
fn add(access: Access, config: &mut v1::ContainerConfig) {
    for (key, value) in access.envs {
        if config.envs.iter().all(|own| own.key != key) {
            config.envs.push(v1::KeyValue { key, value: value.into() });
        }
    }
    for mount in access.mounts {
        if config.mounts.iter().all(|own| own.container_path != mount.container_path) {
            config.mounts.push(mount);
        }
    }
    for (key, value) in access.annotations {
        config.annotations.entry(key).or_insert(value);
    }
    config.devices.extend(access.devices);
    config.cdi_devices.extend(access.cdi_devices);
}

impl Devices {
    /// Gives a container its devices; the same ones at each start.
    pub(crate) async fn provide(
        &self,
        shared: &Shared,
        uid: &str,
        (container, role): (&Container, Role),
        config: &mut v1::ContainerConfig,
    ) -> Result<(), String> {
        for (name, amount) in container.resources().limits().iter() {
            // Any other extended resource is only counted.
            if !name.contains('/')
                || amount.sign() <= 0
                || !self.checkpoint.lock().await.as_ref()?.resources.iter().any(|it| it == name)
            {
                continue;
            }
            let wanted = Allocation {
                pod_uid: uid.into(),
                container: container.name().into(),
                resource: name.into(),
                is_reusable: role == Role::Init,
                ..Allocation::default()
            };
            let access = Box::pin(self.allocate(shared, wanted, amount.value() as usize)).await;
            add(access.map_err(|error| format!("cannot allocate {name}: {error}"))?, config);
        }
        Ok(())
    }

    async fn allocate(&self, shared: &Shared, mut wanted: Allocation, size: usize) -> Result<Access, String> {
        let (plugin, healthy, allocating) = {
            let mut resources = self.resources.lock();
            let resource = resources.entry(wanted.resource.clone()).or_default();
            let healthy = resource.devices.iter().filter(|(_, is_healthy)| **is_healthy).map(|(id, _)| id.clone());
            (
                resource.plugin.clone().ok_or("its device plugin is not registered")?,
                healthy.collect::<Vec<_>>(),
                resource.allocating.clone(),
            )
        };
        let turn = allocating.lock().await;
        let mut held = self.checkpoint.lock().await.as_ref()?.allocations.clone();
        held.retain(|it| it.resource == wanted.resource && is_held(shared, it));
        if let Some(earlier) = held.iter().find(|it| it.pod_uid == wanted.pod_uid && it.container == wanted.container) {
            if let Some(id) = earlier.ids.iter().find(|id| !healthy.contains(id)) {
                return Err(format!(
                    "the container's device {id:?} is unhealthy or gone; delete the pod to get another"
                ));
            }
            wanted = earlier.clone();
        } else {
            wanted.ids = choose(&plugin, choice(healthy, &held, &wanted.pod_uid, size)?).await?;
            wanted.access = plugin.allocate(wanted.ids.clone()).await?;
            self.record(&|checkpoint| {
                checkpoint.allocations.retain(|it| is_held(shared, it));
                checkpoint.allocations.push(wanted.clone());
            })
            .await?;
        }
        drop(turn);
        plugin.pre_start(wanted.ids).await?;
        Ok(wanted.access)
    }
}
