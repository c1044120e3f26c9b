//! A whole scheduler with a plugin of its own. It takes kube-scheduler's flags:
//!
//! ```text
//! cargo run -p fairlead-scheduler --example plugin -- --kubeconfig admin.conf --leader-elect=false
//! ```
//!
//! The plugin keeps pods with the label `example.com/team` on that team's nodes, and prefers nodes with a low
//! `example.com/price`. Like a built-in plugin, it can be weighted, disabled and given arguments in the file of `--config`.

use fairlead_scheduler::Scheduler;
use fairlead_scheduler::config::{Request, parse, usage};
use fairlead_scheduler::plugin::{
    NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, SCORE_MAX, Snapshot, Trigger, filter,
    scale_to_highest, scorer,
};
use fairlead_typed::Kind as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

struct TeamNodes {
    label: String,
}

impl Plugin for TeamNodes {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let Some(team) = pod.object.label(&self.label) else { return Ok(None) };
        filter(move |node| {
            Rejection::unresolvable("node(s) belonged to another team")
                .unless(node.node().label(&self.label) == Some(team))
        })
    }

    fn pre_score<'a>(&'a self, _: &'a PendingPod, _: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        let price =
            |node: &NodeInfo| node.node().label("example.com/price").and_then(|price| price.parse().ok()).unwrap_or(0);
        scorer(price, |scores| {
            scale_to_highest(scores);
            scores.iter_mut().for_each(|score| *score = SCORE_MAX - *score);
        })
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let (mut config, notices) = match parse(std::env::args_os().skip(1))? {
        Request::Serve(config, notices) => (*config, notices),
        Request::WriteConfig(path, text) => return Ok(std::fs::write(path, text)?),
        Request::Help | Request::Version => {
            print!("{}", usage());
            return Ok(());
        }
    };
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    config.register("TeamNodes", |args| {
        Ok(TeamNodes { label: args["label"].as_str().unwrap_or("example.com/team").to_owned() })
    });

    let (shutdown, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
    let stop = shutdown.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
        stop.cancel();
    });
    Ok(Scheduler::build(config)?.run(shutdown).await?)
}
