//! Runs the announcement of load balancers' addresses, or removes what an earlier run has left.

use fairlead_announce::{TABLE, remove_addresses};
use fairlead_client::controller::Context;
use fairlead_cni::During as _;
use fairlead_cni::netlink::Netlink;

use crate::problems::Problems;
use crate::{Options, Settings};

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
