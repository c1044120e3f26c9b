//! Plays one seed on one apiserver, in a namespace of its own, and records the responses in a comparable form.
//!
//! Each step ends with a write, and resource versions are recorded as steps. A watch is read until a write that it must select.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fairlead_client::rest::{Chunks, Client, Error};
use http::Method;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::kinds::{COLLECTIONS, JSON, Sample, View};

const ROUNDS: usize = 24;
const EVENT_WITHIN: Duration = Duration::from_secs(30);
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// Queries that most collections reject.
const MISTAKES: [&str; 13] = [
    "fieldSelector=spec.env=x",
    "fieldSelector=spec.tier!=x",
    "fieldSelector=regarding.name=x",
    "fieldSelector=involvedObject.name=x",
    "fieldSelector=reason",
    "labelSelector=color+in+x",
    "resourceVersion=x",
    "resourceVersionMatch=Exact",
    "resourceVersion=0&resourceVersionMatch=Exact",
    "resourceVersion=1&resourceVersionMatch=Newest",
    "resourceVersion=999999999&resourceVersionMatch=NotOlderThan",
    "sendInitialEvents=true",
    "limit=1&continue=x",
];

pub(super) struct Exchange {
    pub(super) request: String,
    pub(super) result: String,
}

struct Player<'a> {
    client: &'a Client,
    views: &'static [View],
    namespace: String,
    rng: StdRng,
    /// The resource version at the end of each step.
    steps: Vec<u64>,
    exchanges: Vec<Exchange>,
}

pub(super) async fn play(client: &Client, seed: u64) -> Result<Vec<Exchange>> {
    let (views, rng) = (COLLECTIONS[seed as usize % COLLECTIONS.len()], StdRng::seed_from_u64(seed));
    let mut player =
        Player { client, views, namespace: format!("s{seed}"), rng, steps: Vec::new(), exchanges: Vec::new() };
    player.send(Method::POST, "/api/v1/namespaces", "", &json!({"metadata": {"name": player.namespace}})).await?;
    for _ in 0..8 {
        player.write_any().await?;
    }
    for _ in 0..ROUNDS {
        let view = views.choose(&mut player.rng).unwrap();
        match player.rng.random_range(0..8) {
            0..4 => player.list(view).await?,
            4..6 => player.watch(view).await?,
            6 => player.mistake(view).await?,
            _ => player.change().await?,
        }
    }
    Ok(player.exchanges)
}

fn version(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

impl Player<'_> {
    fn path(&self, view: &View, name: &str) -> String {
        view.resource.path(&self.namespace, name, "")
    }

    async fn send(&self, method: Method, path: &str, query: &str, body: &Value) -> Result<Value, Error> {
        let body =
            (if method == Method::PATCH { "application/merge-patch+json" } else { JSON }, body.to_string().into());
        Ok(serde_json::from_slice(&self.client.write_raw(method, path.into(), query.into(), body).await?).unwrap())
    }

    /// Without the client's retries.
    async fn get(&self, path: &str, query: &str, accept: &'static str) -> Result<Value, Error> {
        let (mut chunks, mut body) = (self.client.stream_raw(path.into(), query.into(), accept).await?, Vec::new());
        while let Some(chunk) = chunks.next().await? {
            body.extend_from_slice(&chunk);
        }
        Ok(serde_json::from_slice(&body).unwrap())
    }

    async fn write(&mut self, sample: Sample) -> Result<()> {
        // Events are immutable in their newer group.
        let view = self.views.choose(&mut self.rng).filter(|it| it.resource.kind != "Event").unwrap_or(&self.views[0]);
        let mut body = sample.body(view, &self.namespace, self.steps.len());
        let mut written = self.send(Method::PATCH, &self.path(view, sample.name), "", &body).await;
        if written.as_ref().is_err_and(Error::is_not_found) {
            body["metadata"]["labels"].as_object_mut().unwrap().retain(|_, value| !value.is_null());
            written = self.send(Method::POST, &self.path(view, ""), "", &body).await;
        }
        self.steps.push(version(&written?).unwrap());
        Ok(())
    }

    async fn write_any(&mut self) -> Result<()> {
        let sample = Sample::random(&mut self.rng);
        self.write(sample).await
    }

    /// A write, sometimes after the deletion of a collection.
    async fn change(&mut self) -> Result<()> {
        if self.rng.random_bool(0.2) {
            let view = self.views.choose(&mut self.rng).unwrap();
            let (path, (_, mut query, _)) = (self.path(view, ""), self.select(view));
            query += ["", "", "&limit=2"].choose(&mut self.rng).unwrap();
            let options = if self.rng.random_bool(0.2) { json!({"dryRun": ["All"]}) } else { json!({}) };
            self.catch_up(view).await?;
            let deleted = self.send(Method::DELETE, &path, &query, &options).await?;
            let left = self.get(&path, "", JSON).await?;
            let result = format!("{}, left {}", self.describe_items(view, &deleted), self.describe_items(view, &left));
            self.exchanges.push(Exchange { request: format!("DELETE {path}?{query} {options}"), result });
        }
        self.write_any().await
    }

    /// A path, a query with selectors, and a sample that they select.
    fn select(&mut self, view: &View) -> (String, String, Sample) {
        let (sample, mut path) = (Sample::random(&mut self.rng), self.path(view, ""));
        let [labels, mut fields] = sample.selectors(view, &mut self.rng);
        if self.rng.random_bool(0.1) {
            path = view.resource.path("", "", "");
            fields.push(format!("metadata.namespace={}", self.namespace));
        }
        (path, format!("labelSelector={}&fieldSelector={}", labels.join(","), fields.join(",")), sample)
    }

    /// Waits for the cache, so that a read that may be stale has one right result. Returns an earlier resource version.
    async fn catch_up(&mut self, view: &View) -> Result<u64> {
        self.client
            .get_raw(self.path(view, ""), format!("resourceVersion={}", self.steps.last().unwrap()), JSON)
            .await?;
        Ok(*self.steps.choose(&mut self.rng).unwrap())
    }

    async fn list(&mut self, view: &View) -> Result<()> {
        let ((path, selectors, _), earlier) = (self.select(view), self.catch_up(view).await?);
        let mut start = match self.rng.random_range(0..6) {
            0 => "resourceVersion=0".to_owned(),
            // With a limit this means Exact, which upstream ignores for a single name.
            1 if !selectors.contains("metadata.name=") => format!("resourceVersion={earlier}"),
            2 => format!("resourceVersion={earlier}&resourceVersionMatch=Exact"),
            3 => format!("resourceVersion={earlier}&resourceVersionMatch=NotOlderThan"),
            _ => String::new(),
        };
        let limit = *[0, 0, 1, 2, 3, 500].choose(&mut self.rng).unwrap();
        // Upstream repeats the first page of a list that selects its namespace by a field.
        let path = if limit == 0 { path } else { self.path(view, "") };
        let accept = *[JSON, JSON, METADATA, TABLE].choose(&mut self.rng).unwrap();
        let request = format!("GET {path}?{selectors}&limit={limit}&{start} as {accept}");
        let mut pages = Vec::new();
        for number in 0.. {
            let page = self
                .get(&path, &format!("{selectors}&limit={limit}&{start}"), accept)
                .await
                .context(request.clone())?;
            let (items, remaining) = (self.describe_items(view, &page), &page["metadata"]["remainingItemCount"]);
            pages.push(format!("{items} at {:?}, remaining {remaining}", self.step_of(&page)));
            if number == 0 {
                self.write_any().await?;
            }
            let Some(token) = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) else { break };
            start = format!("continue={token}");
        }
        self.exchanges.push(Exchange { request, result: pages.join("; ") });
        Ok(())
    }

    async fn mistake(&mut self, view: &View) -> Result<()> {
        let (path, query) = (self.path(view, ""), MISTAKES.choose(&mut self.rng).unwrap());
        self.catch_up(view).await?;
        let (method, response) = match self.rng.random() {
            true => ("GET", self.get(&path, query, JSON).await),
            false => ("DELETE", self.send(Method::DELETE, &path, query, &json!({})).await),
        };
        let result = match response {
            Ok(list) => self.describe_items(view, &list),
            Err(Error::Refused(status)) => format!("{} {:?}", status.code, status.reason),
            Err(error) => return Err(error.into()),
        };
        self.exchanges.push(Exchange { request: format!("{method} {path}?{query}"), result });
        self.write_any().await
    }

    async fn watch(&mut self, view: &View) -> Result<()> {
        const STREAMING: &str = "resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&sendInitialEvents";
        let (path, selectors, sample) = self.select(view);
        let earlier = *self.steps.choose(&mut self.rng).unwrap();
        self.write(sample).await?;
        self.catch_up(view).await?;
        let (start, has_state) = match self.rng.random_range(0..7) {
            0 => (String::new(), true),
            1 => ("resourceVersion=0".to_owned(), true),
            2 => (format!("{STREAMING}=true"), true),
            3 => (format!("{STREAMING}=true&resourceVersion={earlier}"), true),
            4 => (format!("{STREAMING}=false&resourceVersion={earlier}"), false),
            _ => (format!("resourceVersion={earlier}"), false),
        };
        let (query, state) = (format!("watch=true&{selectors}&{start}"), has_state.then_some(self.steps.len()));
        let request = format!("GET {path}?{query}");
        let (mut chunks, mut received) = (self.client.stream_raw(path, query, JSON).await?, Vec::new());
        self.read_to_last_step(&mut chunks, &mut received).await.context(request.clone())?;
        for _ in 0..3 {
            self.change().await?;
        }
        self.write(sample).await?;
        let mut events = self.read_to_last_step(&mut chunks, &mut received).await.context(request.clone())?;
        events.retain(|event| event["type"] != "BOOKMARK" || event["object"]["metadata"]["annotations"].is_object());
        // The initial state and the deletions of one request may come in any order.
        let batch = |event: &Value| (event["type"].clone(), self.step_of(&event["object"]).max(state));
        for batch in events.chunk_by_mut(|one, other| batch(one) == batch(other)) {
            batch.sort_by_key(|event| event["object"]["metadata"]["name"].to_string());
        }
        let lines = events.iter().map(|event| format!("{} {}", event["type"], self.describe(view, &event["object"])));
        let result = lines.collect::<Vec<_>>().join(", ");
        self.exchanges.push(Exchange { request, result });
        Ok(())
    }

    /// Returns all events so far.
    async fn read_to_last_step(&self, chunks: &mut Chunks, received: &mut Vec<u8>) -> Result<Vec<Value>> {
        let deadline = tokio::time::Instant::now() + EVENT_WITHIN;
        loop {
            let events: Vec<Value> =
                serde_json::Deserializer::from_slice(received).into_iter().map_while(Result::ok).collect();
            if events.iter().any(|event| version(&event["object"]).as_ref() == self.steps.last()) {
                return Ok(events);
            }
            let chunk = tokio::time::timeout_at(deadline, chunks.next()).await.unwrap_or(Ok(None))?;
            received.extend(chunk.with_context(|| format!("an event is missing after {}", json!(events.last())))?);
        }
    }

    /// The number of steps up to the resource version of an object or a list.
    fn step_of(&self, object: &Value) -> Option<usize> {
        version(object).map(|version| self.steps.partition_point(|step| *step <= version))
    }

    fn describe(&self, view: &View, object: &Value) -> String {
        let fields: Vec<_> =
            view.fields.iter().map(|field| field.split('.').fold(object, |value, key| &value[key])).collect();
        let [name, labels, annotations] = ["name", "labels", "annotations"].map(|key| &object["metadata"][key]);
        json!([name, self.step_of(object), object["apiVersion"], labels, annotations, fields])
            .to_string()
            .replace('"', "")
    }

    fn describe_items(&self, view: &View, list: &Value) -> String {
        let rows = list["rows"].as_array().into_iter().flatten().map(|row| &row["object"]);
        let items = list["items"].as_array().into_iter().flatten().chain(rows);
        let items: Vec<_> = items.map(|item| self.describe(view, item)).collect();
        format!("{} {} [{}]", list["apiVersion"], list["kind"], items.join(" "))
    }
}
