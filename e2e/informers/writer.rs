//! Objects that are made, changed, deleted and made anew, a few at a time, through an apiserver that can be reached.

use std::path::PathBuf;

use fairlead_api::object::{Map, Object};
use fairlead_chaos_tests::cluster::process::{Apiserver, Plane};
use fairlead_client::rest::{Api, Client, Config, DeleteOptions, Error, ListOptions, Options, Patch, Resource};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::told::State;

pub(crate) const CONFIG_MAPS: Resource = Resource::namespaced("", "v1", "configmaps", "ConfigMap");
const NAMESPACES: Resource = Resource::cluster("", "v1", "namespaces", "Namespace");
/// Nobody else writes there.
pub(crate) const NAMESPACE: &str = "crowd";

/// Requests under way at a time.
const WRITES_MAX: usize = 16;

/// See above.
pub(crate) struct Writer {
    kubeconfig: PathBuf,
    objects: usize,
    changes: usize,
}

impl Writer {
    pub(crate) fn new(plane: &Plane) -> Writer {
        Writer { kubeconfig: plane.kubeconfig().to_owned(), objects: 0, changes: 0 }
    }

    /// Not through the load balancer, whose links are cut.
    fn client(&self, through: &Apiserver) -> anyhow::Result<Client> {
        let config = Config::of_component(Some(&self.kubeconfig), Some(&through.url()))?;
        Ok(Client::new(config, Options { rate: 0.0, ..Options::default() })?)
    }

    fn api(&self, through: &Apiserver) -> anyhow::Result<Api> {
        Ok(self.client(through)?.api(&CONFIG_MAPS).within(NAMESPACE))
    }

    /// Makes so many objects. Tells what there is then.
    pub(crate) async fn create(&mut self, through: &Apiserver, count: usize) -> anyhow::Result<State> {
        self.objects = count;
        let mut home = Object { kind: NAMESPACES.gvk(), fields: Map::new() };
        home.set_name(NAMESPACE);
        self.client(through)?.api(&NAMESPACES).create(&home).await?;
        let api = &self.api(through)?;
        let created =
            stream::iter(0..count).map(|number| async move { api.create(&object(number, 0)).await.map(drop) });
        created.buffer_unordered(WRITES_MAX).try_collect::<()>().await?;
        self.live(through).await
    }

    /// Makes so many changes: of six one deletes an object, one makes it anew a little later, the others change what is there.
    /// Tells what there is then.
    pub(crate) async fn change(&mut self, through: &Apiserver, count: usize) -> anyhow::Result<State> {
        let (api, objects) = (&self.api(through)?, self.objects);
        let changes = self.changes..self.changes + count;
        self.changes = changes.end;
        let done = stream::iter(changes).map(|change| async move {
            // Far apart, and each object in the end.
            let number = change / 6 * 7_919 % objects;
            let answer = match change % 6 {
                0 => api.delete(&name(number), &DeleteOptions::default()).await.map(drop),
                3 => api.create(&object(number, change)).await.map(drop),
                _ => api.patch(&name((number + change) % objects), &note(change)).await.map(drop),
            };
            match answer {
                // Others were faster.
                Err(error) if error.is_not_found() || error.is_already_exists() => Ok(()),
                // Done or not: what is there afterwards counts.
                Err(Error::Unanswered { .. }) => Ok(()),
                Err(Error::Refused(status)) if status.code >= 500 => Ok(()),
                answer => answer,
            }
        });
        done.buffer_unordered(WRITES_MAX).try_collect::<()>().await?;
        self.live(through).await
    }

    /// What is there now.
    pub(crate) async fn live(&self, through: &Apiserver) -> anyhow::Result<State> {
        State::of(&self.api(through)?.list_all(&ListOptions::default()).await?.items)
    }
}

fn name(number: usize) -> String {
    format!("object-{number:05}")
}

fn object(number: usize, change: usize) -> Object {
    let mut object = Object { kind: CONFIG_MAPS.gvk(), fields: Map::new() };
    object.set_namespace(NAMESPACE);
    object.set_name(&name(number));
    object.fields.map_entry("data").insert("change", change.to_string());
    object
}

fn note(change: usize) -> Patch {
    let mut fields = Map::new();
    fields.map_entry("data").insert("change", change.to_string());
    Patch::Merge(fields)
}
