//! Typed objects: pages, an update that comes too late, server-side apply and its conflicts, the end.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::Status;
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::{config_map, config_maps, value};

const COUNT: usize = 25;

pub(super) async fn play(client: &Client) -> anyhow::Result<()> {
    let maps = config_maps(client);
    let names: Vec<_> = (0..COUNT).map(|number| format!("page-{number:02}")).collect();
    for name in &names {
        maps.create(&PostParams::default(), &config_map(name, "page", "0")).await?;
    }
    let (found, versions) = pages(&maps).await?;
    ensure!(found == names && versions == 1, "{found:?} as of {versions} resource versions");
    conflict(&maps).await?;
    apply(&maps).await?;

    maps.delete(&names[0], &DeleteParams::default()).await?;
    ensure!(maps.get_opt(&names[0]).await?.is_none());
    maps.delete_collection(&DeleteParams::default(), &ListParams::default().labels("role=page")).await?;
    ensure!(maps.list(&ListParams::default().labels("role=page")).await?.items.is_empty());
    Ok(())
}

/// All names, ten at a time, and of how many moments they are.
async fn pages(maps: &Api<ConfigMap>) -> anyhow::Result<(Vec<String>, usize)> {
    let (mut names, mut versions) = (Vec::new(), BTreeSet::new());
    let mut page = ListParams::default().labels("role=page").limit(10);
    loop {
        let list = maps.list(&page).await?;
        ensure!(list.items.len() <= 10);
        names.extend(list.items.iter().map(|map| map.name_any()));
        versions.insert(list.metadata.resource_version);
        match list.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok((names, versions.len())),
        }
    }
}

async fn conflict(maps: &Api<ConfigMap>) -> anyhow::Result<()> {
    let old = maps.get("page-01").await?;
    let mut new = old.clone();
    new.data = config_map("", "", "1").data;
    let new = maps.replace("page-01", &PostParams::default(), &new).await?;
    ensure!(value(&new) == "1" && new.resource_version() != old.resource_version());
    let refused = refused(maps.replace("page-01", &PostParams::default(), &old).await)?;
    let expected = "Operation cannot be fulfilled on configmaps \"page-01\": the object has been modified; \
                    please apply your changes to the latest version and try again";
    ensure!(refused.is_conflict() && refused.message == expected, "{refused:?}");
    Ok(())
}

async fn apply(maps: &Api<ConfigMap>) -> anyhow::Result<()> {
    let wish = |value: &str| {
        Patch::Apply(
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}, "data": {"value": value}}),
        )
    };
    let (one, two) = (PatchParams::apply("one"), PatchParams::apply("two"));
    maps.patch("applied", &one, &wish("1")).await?;
    let refused = refused(maps.patch("applied", &two, &wish("2")).await)?;
    ensure!(refused.is_conflict() && refused.message.contains("conflict with \"one\": .data.value"), "{refused:?}");
    let map = maps.patch("applied", &two.force(), &wish("2")).await?;
    ensure!(value(&map) == "2");
    let managers: Vec<_> = map.managed_fields().iter().filter_map(|entry| entry.manager.as_deref()).collect();
    ensure!(managers.contains(&"two"), "{managers:?}");
    Ok(())
}

/// What the server says where it must say no.
pub(super) fn refused<T>(answer: kube::Result<T>) -> anyhow::Result<Status> {
    match answer {
        Ok(_) => bail!("this should have been refused"),
        Err(kube::Error::Api(status)) => Ok(*status),
        Err(error) => Err(error).context("no answer"),
    }
}
