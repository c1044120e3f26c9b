//! The resident memory of the idle node agent of `fairlead dev`.

use std::path::Path;
use std::time::Duration;

use fairlead_bench_common::control_plane::KUBECONFIG;
use fairlead_bench_common::error::{Error, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};

const START_TIME_MAX: Duration = Duration::from_secs(120);

pub(crate) async fn agent_mib(fairlead: &Path, retention_size: &str, seconds: u16) -> Result<f64> {
    let (sandbox, flag) = (Sandbox::new(true)?, format!("--log-retention-size={retention_size}"));
    let flags = ["--runtime=containers", "--kubeconfig", KUBECONFIG, "--agent-flag", &flag];
    sandbox.start("dev", &Program::fairlead(fairlead, "dev"), &flags, Stop::Terminate)?;
    sandbox
        .wait("starting fairlead dev", START_TIME_MAX, async || sandbox.directory().join(KUBECONFIG).exists())
        .await?;
    tokio::time::sleep(Duration::from_secs(seconds.into())).await;
    let is_agent = |words: Vec<String>| words.get(1).is_some_and(|role| role == "nodeagent") && words.contains(&flag);
    let agent = sandbox.processes()?.into_iter().find(|process| process.arguments().is_ok_and(is_agent));
    agent.ok_or_else(|| Error::new("the node agent is not running".to_owned()))?.rss_mib()
}
