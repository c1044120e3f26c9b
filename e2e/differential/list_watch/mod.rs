//! Gives generated lists, watches and deletes of collections to our apiserver and to upstream's, and compares the responses.

mod kinds;
mod script;

use anyhow::{Context as _, Result, ensure};
use fairlead_apiserver_base::remote::mock::{Ca, Call, Mock, json};
use futures::{StreamExt as _, stream};

use super::{Origin, Plane, programs};

const CONCURRENT_SEEDS: usize = 4;

#[tokio::test]
async fn generated_lists_and_watches_get_upstreams_responses() -> Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    let ca = Ca::new();
    let webhook = Mock::https(&ca, async |call: Call| match call.path.as_str() {
        "/moved" => http::Response::builder().status(307).header("location", "convert").body("".into()).ok(),
        "/convert" => json(kinds::convert(serde_json::from_str(&call.body).unwrap())),
        _ => None,
    })
    .await;
    let start = async |origin| {
        let plane = Plane::start_apiserver(&programs, origin).await?;
        kinds::install(&plane.client, &format!("{}//moved/", webhook.url), &ca.pem()).await.map(|()| plane)
    };
    let (ours, upstream) = tokio::try_join!(start(Origin::Ours), start(Origin::Upstream))?;
    let runs = stream::iter(super::seeds("0..4")?).map(async |seed| {
        compare(&ours, &upstream, seed).await.inspect_err(|error| println!("seed {seed} fails: {error:#}\n")).ok()
    });
    let results: Vec<Option<usize>> = runs.buffer_unordered(CONCURRENT_SEEDS).collect().await;
    let failed = results.iter().filter(|result| result.is_none()).count();
    let responses: usize = results.iter().flatten().sum();
    println!("list and watch: {} seeds, {failed} differ; the others agree in {responses} responses", results.len());
    ensure!(failed == 0, "{failed} seeds differ");
    Ok(())
}

/// Returns the number of responses.
async fn compare(ours: &Plane, upstream: &Plane, seed: u64) -> Result<usize> {
    let (ours, upstream) = tokio::join!(script::play(&ours.client, seed), script::play(&upstream.client, seed));
    let (ours, upstream) = (ours.context("ours")?, upstream.context("upstream")?);
    for (ours, upstream) in ours.iter().zip(&upstream) {
        ensure!(
            ours.result == upstream.result,
            "{}\n  ours:     {}\n  upstream: {}",
            ours.request,
            ours.result,
            upstream.result
        );
    }
    ensure!(ours.len() == upstream.len(), "{} responses, upstream {}", ours.len(), upstream.len());
    Ok(ours.len())
}
