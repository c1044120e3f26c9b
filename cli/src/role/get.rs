//! `fairlead get`: a key's value, decoded if an apiserver has written it.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context as _;
use fairlead_etcd_client::{kv, pb};
use fairlead_store_cli::access::AccessFlags;

use super::process::{exit_code, print, runtime};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The key, such as /registry/pods/default/web.
    #[arg(id = "name", value_name = "KEY")]
    key: OsString,
    /// Read the key as it was at this revision.
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    rev: i64,
    /// Print the values of a Secret too.
    #[arg(long)]
    reveal: bool,
    #[command(flatten)]
    store: AccessFlags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let text = runtime("get").and_then(|runtime| runtime.block_on(read(args)));
    exit_code(text.map(|text| u8::from(print(&text) != ExitCode::SUCCESS)))
}

async fn read(args: &Args) -> anyhow::Result<String> {
    let access = args.store.access()?.context("set --endpoints or ETCDCTL_ENDPOINTS")?;
    let request = pb::RangeRequest { revision: args.rev, ..kv::key(args.key.clone().into_encoded_bytes()) };
    let found = access.client(&access.urls())?.range(request).await?;
    let stored = found.kvs.first().with_context(|| format!("there is no key {}", args.key.display()))?;
    let text = fairlead_dashboard::value_text(stored, args.reveal);
    Ok(if text.ends_with('\n') { text } else { text + "\n" })
}
