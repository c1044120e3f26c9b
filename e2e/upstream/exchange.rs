//! Both makes of apiserver on one store: each reads of the other's objects what the other reads of them itself, and both make the
//! same of the same file.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use fairlead_chaos_tests::cluster::process::Port;
use fairlead_test_support::wait::blocking;
use serde_json::Value;

use super::stage::{Make, Stage};

/// One object of many kinds; `WHO` becomes the name of the apiserver that makes them.
const OBJECTS: &str = include_str!("exchange.yaml");
/// One of a kind that they define.
const CUSTOM: &str =
    "{apiVersion: WHO.example.org/v1, kind: Fish, metadata: {name: pike, labels: {made-by: WHO}}, spec: {length: 80}}";
/// What is different each time that an object is made.
const OWN: [&str; 11] = [
    "uid",
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "resourceVersion",
    "creationTimestamp",
    "time",
    "lastTransitionTime",
    "lastPhaseTransitionTime",
    "clusterIP",
    "clusterIPs",
    "nodePort",
];

/// How long an apiserver may take to act on a new object.
const SERVED_WITHIN: Duration = Duration::from_secs(60);

/// Upstream's makes objects before ours is there; then ours makes some, and upstream's is started anew.
pub(crate) async fn play(programs: &Path) -> anyhow::Result<()> {
    let stage = Stage::set(programs, Make::Upstream).await?;
    let port = Port::reserve()?;
    let (upstreams, ours) = (stage.layout.url(), format!("https://{}", port.address()));
    make(&stage, &upstreams, "upstream")?;
    let _ours = stage.another(Make::Ours, &port, &[]).await?;
    let theirs = read(&stage, &upstreams, "upstream")?;
    same(&theirs, &read(&stage, &ours, "upstream")?, "made by upstream's apiserver")?;

    make(&stage, &ours, "fairlead")?;
    let others = read(&stage, &ours, "fairlead")?;
    same(&others, &read(&stage, &upstreams, "fairlead")?, "made by ours")?;
    stage.restart(&stage.apiserver).await?;
    same(&others, &read(&stage, &upstreams, "fairlead")?, "made by ours and read after a restart")?;
    same(&levelled(&theirs, "upstream")?, &levelled(&others, "fairlead")?, "made by both of one file")
}

fn make(stage: &Stage, server: &str, who: &str) -> anyhow::Result<()> {
    let create = |name: &str, text: &str| {
        let file = stage.layout.file(&format!("{name}-of-{who}.yaml"));
        std::fs::write(&file, text.replace("WHO", who))?;
        stage.layout.kubectl(server, &["create", "-f", &file.display().to_string()])
    };
    let (first, rest) = OBJECTS.split_at(OBJECTS.find("apiVersion: v1\nkind: Pod\n").unwrap());
    create("first", first)?;
    // Admission takes the pod's defaults from the cache.
    let cached = format!("/api/v1/namespaces/{who}/limitranges?resourceVersion=0");
    eventually(|| {
        let ranges = stage.layout.kubectl(server, &["get", "--raw", &cached])?;
        ensure!(ranges.contains("defaultRequest"), "the LimitRange is not in the cache of {server}");
        Ok(())
    })?;
    create("rest", rest)?;
    // kubectl fails instead of waiting while the conditions are still null.
    let defined = format!("crd/fish.{who}.example.org");
    eventually(|| stage.layout.kubectl(server, &["wait", "--for=condition=Established", &defined]))?;
    await_discovery(stage, server, who)?;
    create("custom", CUSTOM).map(drop)
}

/// Discovery follows a definition with a delay, also after a restart.
fn await_discovery(stage: &Stage, server: &str, who: &str) -> anyhow::Result<()> {
    eventually(|| {
        let served = stage.layout.kubectl(server, &["api-resources", &format!("--api-group={who}.example.org")])?;
        ensure!(served.contains("Fish"), "{server} does not list the definition of {who}");
        Ok(())
    })
}

fn eventually<T>(attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut last = None;
    blocking(SERVED_WITHIN, || last.insert(attempt()).is_ok());
    last.expect("there was an attempt")
}

/// All that `who` has made.
fn read(stage: &Stage, server: &str, who: &str) -> anyhow::Result<Vec<Value>> {
    for server in [&stage.layout.url(), server] {
        await_discovery(stage, server, who)?;
    }
    let selected = format!("made-by={who}");
    // Upstream's server is the older one: what it does not serve is no part of this.
    let kinds = stage.layout.kubectl(&stage.layout.url(), &["api-resources", "--verbs=list,create", "-o", "name"])?;
    let kinds = kinds.lines().collect::<Vec<_>>().join(",");
    let words = ["get", &kinds, "--all-namespaces", "--selector", &selected, "--output=json", "--show-managed-fields"];
    let list: Value = serde_json::from_str(&stage.layout.kubectl(server, &words)?)?;
    let found = list["items"].as_array().cloned().unwrap_or_default();
    let wanted = OBJECTS.matches("made-by: WHO").count() + 1;
    ensure!(found.len() >= wanted, "{} objects of {wanted}", found.len());
    Ok(found)
}

fn same(some: &[Value], others: &[Value], what: &str) -> anyhow::Result<()> {
    let differ = some.iter().zip(others).filter(|(one, other)| one != other);
    let differ: Vec<_> = differ.map(|(one, other)| format!("{one}\n{other}\n")).collect();
    ensure!(differ.is_empty(), "objects {what} differ:\n{}", differ.join("\n"));
    ensure!(some.len() == others.len(), "{} and {} objects {what}", some.len(), others.len());
    println!("upstream: {} objects {what} are the same", some.len());
    Ok(())
}

/// Without what tells one from another of the same text.
fn levelled(objects: &[Value], who: &str) -> anyhow::Result<Vec<Value>> {
    let mut objects = serde_json::from_str(&serde_json::to_string(objects)?.replace(who, "WHO"))?;
    level(&mut objects);
    let mut objects = objects.as_array().cloned().unwrap_or_default();
    // One's custom resources come before all others, and the other's behind them.
    objects.sort_by_cached_key(|object| format!("{} {}", object["kind"], object["metadata"]["name"]));
    Ok(objects)
}

fn level(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !OWN.contains(&name.as_str()));
            fields.values_mut().for_each(level);
        }
        Value::Array(elements) => {
            // Ours does not note what it writes by itself.
            elements.retain(|element| element["manager"] != "kube-apiserver");
            elements.iter_mut().for_each(level);
        }
        _ => {}
    }
}
