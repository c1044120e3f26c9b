//! Runs the announcement of load balancers' addresses, or removes what an earlier run has left.

use std::path::Path;

use fairlead_announce::{TABLE, remove_addresses};
use fairlead_client::controller::Context;
use fairlead_cni::netlink::Netlink;
use fairlead_cni::{During as _, Result};

use crate::problems::Problems;
use crate::{Claim, Options, Settings};

const PART: &str = "announce";
/// In the node agent's directory.
const RECORD: &str = "announcements";

pub(crate) async fn run(settings: &Settings, options: &Options, context: &Context, problems: &Problems<'_>) {
    if settings.announce {
        let report = |current: Vec<String>| problems.set(PART, current);
        return match &options.root_dir {
            Some(root) => fairlead_announce::run_with_record(problems.node, context, &root.join(RECORD), report).await,
            None => fairlead_announce::run(problems.node, context, report).await,
        };
    }
    let remove = || async {
        remove_addresses(&Netlink::connect()?).await?;
        fairlead_nft::delete_table(TABLE).await.during(format_args!("remove the table {TABLE}"))
    };
    problems.retry(PART, remove).await;
}

/// Gives the load balancers' addresses that a stopped agent has left to other nodes, within 4 s. One that no node takes stays.
///
/// # Errors
/// If the kernel rejects a request.
#[fairlead_task::compiled_once]
pub async fn hand_over_addresses(root_dir: &Path) -> Result<()> {
    let record = root_dir.join(RECORD);
    // Without either, the addresses are those of an agent with another directory.
    match record.exists().then(Claim::take) {
        Some(Ok(_claim)) => fairlead_announce::hand_over(&record).await,
        _ => Ok(()),
    }
}
